"""Templates that users exported from an earlier version can still be used."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from imagegen import Options, Software, apply_settings, build_cluster, load_spec
from imagegen.cluster.cluster import TOKEN_KEY
from imagegen.day2.rollout.old_scripts import UPGRADE_PROGRAMS as PROGRAMS
from imagegen.day2.upgrade import render_upgrade_script
from imagegen.documents import guest
from imagegen.documents.old_programs import load_script_programs
from imagegen.documents.readback import drop_file_defaults
from imagegen.documents.template_faults import check_templates, find_template_faults
from imagegen.documents.templates import Templates
from imagegen.media.encodings import decode_file_content
from tests.conftest import EXAMPLES, FROZEN, NOW, TEMPLATES
from tests.documents.rendered import RENDERED, built, documents, files_of
from tests.helpers.command import Run, append
from tests.helpers.releases import install_section
from tests.releases.files import list_versions, read_templates, write_templates

GUARDED, PLAIN = "user-data.yaml.j2", "user-data-plain.yaml.j2"
ALL_PROGRAMS = ("firstboot.py", *PROGRAMS)
VERSIONS = list_versions(since="0.2.0")
#: The versions that also exported the members' programs.
WITH_PROGRAMS = [version for version in VERSIONS if "firstboot.py" in read_templates(version)]
with_programs = pytest.mark.parametrize("exported", WITH_PROGRAMS, indirect=True)


@pytest.fixture(params=VERSIONS)
def exported(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """Return the templates of an earlier version, each with a change, so that it is used."""
    folder = write_templates(request.param, tmp_path / "exported")
    for path in folder.glob("*.j2"):
        path.write_text(path.read_text() + "{# changed #}")
    for path in folder.glob("*.py"):
        path.write_text(path.read_text() + "# changed\n")
    return folder


@pytest.mark.sampled(1)
@pytest.mark.parametrize("example", RENDERED)
def test_seeds_are_rendered(exported: Path, example: str) -> None:
    templates = Templates(exported)
    for secrets in ("embed", "split"):
        assert documents(example, templates=templates, secrets=secrets).user_data


@pytest.mark.slow
def test_client_files_and_scripts_are_rendered(exported: Path, tmp_path: Path) -> None:
    options = Options(
        now=NOW, output=tmp_path / "out", pki=tmp_path / "pki", templates=exported,
        served=(Software.KUBEADM, Software.PATRONI),
    )  # fmt: skip
    loaded = load_spec(EXAMPLES / "smallest.yaml", now=NOW)
    warnings = build_cluster(loaded, options).warnings
    assert (
        any("no longer templates" in p.what for p in warnings)
        is (exported / "firstboot.py").exists()
    )
    assert len(apply_settings(loaded, options).members) == 3
    cluster, _ = built("release")
    assert render_upgrade_script(cluster, cluster.members[0], Templates(exported)).data


@pytest.mark.parametrize("exported", ["0.2.0+457a81a"], indirect=True)
@pytest.mark.parametrize("has_authentication", [False, True])
def test_an_old_script_asks_for_the_token_key_only_with_authentication(
    exported: Path, has_authentication: bool, tmp_path: Path
) -> None:
    spec = Path(shutil.copy(EXAMPLES / "smallest.yaml", tmp_path))
    if has_authentication:
        append(spec, "authentication: true\n" + install_section("3.6.16"))
    options = Options(now=NOW, output=tmp_path / "out", pki=tmp_path / "pki", templates=exported)
    loaded = load_spec(spec, now=NOW)
    build_cluster(loaded, options)
    delivery = apply_settings(loaded, options)
    script = delivery.directory / delivery.members[0] / "apply.sh"
    assert (f"{TOKEN_KEY} is missing" in script.read_text()) is has_authentication


@pytest.mark.sampled(1)
@with_programs
@pytest.mark.parametrize("names", [ALL_PROGRAMS, *((name,) for name in ALL_PROGRAMS)], ids=len)
def test_programs_of_scripts_find_each_other(
    exported: Path, names: tuple[str, ...], tmp_path: Path
) -> None:
    """Import them as on a member. Users keep only the templates that they have changed."""
    (tmp_path / "mine").mkdir()
    for name in names:
        shutil.copy(exported / name, tmp_path / "mine")
    firstboot, programs = load_script_programs(Templates(tmp_path / "mine"), PROGRAMS)
    (tmp_path / "firstboot.py").write_bytes(decode_file_content(firstboot, "gz+b64"))
    for name, text in programs.items():
        (tmp_path / name).write_text(text)
    subprocess.run([sys.executable, "-c", "import upgrade"], cwd=tmp_path, check=True)


@with_programs
def test_old_and_new_programs_are_never_mixed(exported: Path) -> None:
    """One changed script selects the whole old set; exported documents and units do not."""
    texts = {}
    for name, is_old in (("user-data.yaml.j2", False), ("upgrade.sh.j2", True)):
        texts[name] = (exported / name).read_text()
        templates = Templates.from_texts(texts)
        program = files_of(documents("icc-etcd", templates=templates))[guest.PROGRAM]
        assert ("imagegen/on_member" not in program["content"]) is is_old
        assert any(check_templates(templates)) is is_old


@with_programs
def test_exported_files_with_known_faults_cause_warnings(exported: Path) -> None:
    faulty = {"firstboot.py", "apply.sh.j2", "upgrade.sh.j2", "backup.py", "renew.py"}
    faulty |= {"imagegen-backup.service.j2", "imagegen-renewal.service.j2"}
    warned = {problem.where for problem in find_template_faults(Templates(exported))}
    assert warned == faulty & {path.name for path in exported.iterdir()}


def test_corrected_files_cause_no_warning_about_faults(tmp_path: Path) -> None:
    for path in (*TEMPLATES.glob("*.j2"), *FROZEN.glob("*.*")):
        shutil.copy(path, tmp_path)
    assert list(find_template_faults(Templates(tmp_path))) == []


@pytest.mark.parametrize("released", VERSIONS)
def test_unchanged_templates_do_not_hold_back_fixes(released: str, tmp_path: Path) -> None:
    assert not Templates(write_templates(released, tmp_path)).replacements


@pytest.mark.parametrize("released", WITH_PROGRAMS)
def test_a_changed_program_does_not_keep_the_faults_of_the_others(released: str) -> None:
    texts = read_templates(released)
    texts["etcd_log.py"] += "# changed\n"
    templates = Templates.from_texts(texts)

    assert [warning.where for warning in check_templates(templates)] == ["etcd_log.py"]
    assert templates.text("firstboot.py") == (FROZEN / "firstboot.py").read_text()


@with_programs
def test_check_warns_of_changed_programs(exported: Path, tmp_path: Path) -> None:
    spec = Path(shutil.copy(EXAMPLES / "smallest.yaml", tmp_path))
    append(spec, f"templates: {exported.name}")
    checked = Run("check", spec, cwd=tmp_path)
    assert "firstboot.py" in checked.out + checked.err


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    "exported", [v for v in VERSIONS if PLAIN in read_templates(v)], indirect=True
)
@pytest.mark.parametrize("names", [[GUARDED], [PLAIN], [GUARDED, PLAIN]], ids=" ".join)
@pytest.mark.parametrize("example", ["icc-etcd", "icc-etcd-plain"])
def test_old_layouts_of_user_data_mean_the_same(exported: Path, names, example) -> None:
    def load(templates: Templates) -> dict:
        config = yaml.safe_load(documents(example, templates=templates).user_data)
        return config | {"write_files": [*map(drop_file_defaults, config["write_files"])]}

    old = Templates.from_texts({name: (exported / name).read_text() for name in names})
    assert list(old.replacements) == names
    assert load(old) == load(Templates())
