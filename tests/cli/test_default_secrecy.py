"""By default, private keys reach neither git nor a cloud's API, and passwords only root."""

import gzip

import pytest

from tests.documents.rendered import files_in
from tests.helpers.command import Run, append, spec_of
from tests.helpers.git import git
from tests.helpers.kinds import list_kinds

RENDER = ("render", "--member", "c-1", "--encoding", "gzip")
PROXY = "'http://user:hunter2@proxy.example.org'"
RELEASE = f"version: 3.6.18, sha256: {{amd64: {'ab' * 32}}}"


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "cluster.yaml").write_text(spec_of("c"))
    return tmp_path


def test_git_ignores_the_folders_that_a_build_creates(folder):
    assert "delete pki/.gitignore" in Run("build", cwd=folder).err
    git(folder, "init")
    git(folder, "add", "--all")
    assert git(folder, "ls-files") == "cluster.yaml\n"


def test_existing_folders_do_not_change(folder):
    for name in ("pki", "out"):
        (folder / name).mkdir(mode=0o700)
    assert "ignored-by-git" not in list_kinds(Run("build", cwd=folder).err)
    assert not list(folder.rglob(".gitignore"))


def test_encoded_user_data_has_the_keys_only_on_request(folder):
    Run("build", cwd=folder)
    run = Run(*RENDER, cwd=folder)
    assert b"PRIVATE KEY-----" not in gzip.decompress(run.data)
    assert "lacks the private keys" in run.err
    assert b"PRIVATE KEY-----" in gzip.decompress(Run(*RENDER, "--secrets=embed", cwd=folder).data)
    assert "PRIVATE KEY-----" in Run(*RENDER[:-2], cwd=folder).out


def test_a_spec_that_embeds_the_keys_is_no_consent_for_that(folder):
    append(folder / "cluster.yaml", "secrets: embed\n")
    Run("build", cwd=folder)
    run = Run(*RENDER, cwd=folder)
    assert (run.status, run.data, list_kinds(run.err)) == (1, b"", ["exposed-keys"])


@pytest.mark.parametrize("first_boot", ["guarded", "plain"])
@pytest.mark.parametrize(
    "setting",
    [
        f"install: {{apt: {{proxy: {PROXY}}}}}",
        f"extra_user_data: {{apt: {{https_proxy: {PROXY}}}}}",
        f"install: {{mode: release, release: {{{RELEASE}, proxy: {PROXY}}}}}",
    ],
    ids=["apt", "site", "release"],
)
def test_only_a_file_for_root_has_the_password_of_a_proxy(setting, first_boot, folder):
    append(folder / "cluster.yaml", f"{setting}\nfirst_boot: {first_boot}\n")
    run = Run("build", cwd=folder)
    assert run.status == 0, run.err
    user_data = (folder / "out/c/members/c-1/user-data").read_text()
    [file] = (file for file in files_in(user_data).values() if "hunter2" in file["content"])
    assert file["permissions"] == "0600"
    assert user_data.count("hunter2") == file["content"].count("hunter2")
    assert Run("check", "out", cwd=folder).status == 0
