"""Change your mind before the cluster is live. IMAGEGEN_DRAFTS=100 tries more random edits."""

import json
import os
import random
import re
import shlex
import shutil
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest
import yaml

from imagegen.documents import guest
from imagegen.documents.env_file import parse_env
from imagegen.pki.pem import get_sans, parse_certificates
from tests.documents.rendered import files_in
from tests.harness.simulation.operator import BUILD, STATUS, run_printed
from tests.helpers.command import Run, append, edit, run_on_terminal, spec_of, tree
from tests.helpers.kinds import list_kinds

START_OVER = ("build", "--new-cluster")


def list_builds(output: str) -> list[list[str]]:
    """Return the arguments of each build that is printed as a command to paste."""
    return [shlex.split(line) for line in re.findall(r"(?m)^ +imagegen (build.*)", output)]


def change_mind(operator, chance: random.Random) -> None:
    """Make one random change to the spec or to the directory."""
    spec, number = yaml.safe_load(operator.path.read_text()), chance.randrange(20, 250)
    members = spec["members"]
    address = next(a for n in range(number, 255) if (a := f"192.0.2.{n}") not in str(spec))
    name = f"m{chance.getrandbits(24)}"
    changes = [
        lambda: chance.choice(members).update(address=address),
        lambda: chance.choice(members).update(name=name),
        lambda: chance.choice(members).update(dns_names=[f"{name}.example.org"]),
        lambda: members.append({"name": name, "address": address}),
        lambda: spec.update(members=members[1:] or members),
        lambda: spec.update(cluster=f"c{name}"),
        lambda: spec.update(
            network={"prefix": 16, "gateway": f"192.0.1.{number}", "dns": ["192.0.1.1"]}
        ),
        lambda: spec.update(etcd={"quota": f"{number % 7 + 1}GiB"}),
        lambda: spec.update(etcd={"peer_port": 3000 + number}),
        lambda: spec.update(pki={"layout": chance.choice(("lab", "separate"))}),
        lambda: spec.update(pki={"algorithm": "ecdsa-p384"}),
        lambda: spec.update(clients=[{"name": f"app{number}"}]),
        lambda: shutil.rmtree(operator.pki, ignore_errors=True),
        lambda: shutil.rmtree(operator.folder / "out", ignore_errors=True),
    ]
    chance.choice(changes)()
    operator.path.write_text(yaml.safe_dump(spec))


def assert_seeds_match(operator, now: datetime) -> None:
    spec = operator.loaded.spec
    output, names = operator.folder / "out" / spec.cluster, {m.name for m in spec.members}
    assert {path.parent.name for path in output.glob("members/*/seed.iso")} == names
    peers = {f"{m.name}=https://{m.address}:{spec.etcd.peer_port}" for m in spec.members}
    for member in spec.members:
        folder = output / "members" / member.name
        files = {p: f["content"] for p, f in files_in((folder / "user-data").read_text()).items()}
        settings = parse_env(files[guest.ETCD_DEFAULTS])
        assert set(settings["ETCD_INITIAL_CLUSTER"].split(",")) == peers
        assert spec.etcd.explicit_variables.items() <= settings.items()
        [certificate] = parse_certificates(files[settings["ETCD_CERT_FILE"]])
        assert {member.address, *member.dns_names} <= set(get_sans(certificate))
        assert datetime.fromisoformat(json.loads(files[guest.CONFIG])["bootstrap_until"]) > now
        if spec.network:
            assert str(spec.network.gateway) in (folder / "network-config").read_text()


@pytest.fixture
def draft(simulated):
    """Return a cluster that was built, and whose machines do not answer."""
    for name in simulated.names:
        simulated.power_off(name)
    return simulated


SEEDS = range(int(os.environ.get("IMAGEGEN_DRAFTS", "6")))


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_after_any_edit_the_build_or_its_one_command_gives_the_seeds(draft, seed):
    chance, now = random.Random(seed), datetime.now(UTC)
    for _ in range(8):
        for _ in range(chance.choice((1, 1, 2))):
            change_mind(draft, chance)
        now += timedelta(days=chance.choice((1, 1, 1, 40)))
        done = draft.try_imagegen("build", "--now", f"{now:%FT%TZ}")
        commands = list_builds(done.stderr)
        assert commands or not done.returncode, done.stderr
        assert all(command == commands[0] for command in commands)
        for command in commands[:1]:
            output = draft.imagegen(*command)
            if "deadline-passed" in list_kinds(output):  # a refusal does not judge the age
                draft.imagegen(*list_builds(output)[0])
        assert_seeds_match(draft, now)
    draft.imagegen("check", f"out/{draft.loaded.spec.cluster}", "--now", f"{now:%FT%TZ}")


@pytest.mark.sampled(2)
@pytest.mark.parametrize("seed", SEEDS)
def test_no_printed_command_replaces_a_running_cluster(simulated, tmp_path, seed):
    chance = random.Random(seed)
    simulated.imagegen(*STATUS)
    for number in range(8):
        copy = simulated.share_with(tmp_path / "copy")
        if number % 2:  # a git clone lacks this folder, and the output
            shutil.rmtree(copy.pki / "made/observed")
        else:
            shutil.copytree(simulated.output, copy.output)
        change_mind(copy, chance)
        if not (copy.pki.exists() or copy.output.exists()):
            continue  # nothing is left that a build could replace
        copy.has_route = number < 4 or not copy.pki.exists()  # only a store knows without asking
        commands = [["build"]]
        for command in commands:
            done = copy.try_imagegen(*command)
            assert done.returncode or "--new-cluster" not in command
            commands += [c for c in list_builds(done.stderr + done.stdout) if c not in commands]
        assert not copy.pki.exists() or copy.record.cluster_id == simulated.etcd.cluster_id


def test_age_does_not_turn_a_changed_setting_into_a_new_cluster(draft, calendar):
    calendar.skip(days=40)
    append(draft.path, "etcd: {quota: 4GiB}\n")
    assert list_builds(draft.imagegen("build", status=1)) == [["build", "--force"]]
    warning = draft.imagegen(*BUILD)
    assert warning.index("imagegen status") < warning.index("--new-cluster")


def test_on_a_terminal_only_yes_replaces_a_cluster_that_has_run(simulated):
    simulated.imagegen(*STATUS)
    shutil.rmtree(simulated.output)
    start_over = partial(run_on_terminal, *START_OVER, "--offline", cwd=simulated.folder)
    status, output = start_over(typed="n\n")
    assert "made has run. Replace it with a new cluster?" in output
    assert (status, simulated.record.cluster_id) == (1, simulated.etcd.cluster_id)
    assert start_over(typed="y\n")[0] == 0
    assert simulated.record.is_draft


@pytest.mark.slow
def test_a_corrected_gateway_fits_on_one_screen(tmp_path, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    assert [Run(command, cwd=tmp_path).status for command in ("init", "build")] == [0, 0]
    edit(tmp_path / "cluster.yaml", "gateway: 10.240.0.1", "gateway: 10.240.0.254")
    status, output = run_on_terminal("build", cwd=tmp_path, typed="y\n")
    assert (status, "10.240.0.254" in output.partition("[y/N]")[0]) == (0, True)
    assert sum(1 + len(line) // 81 for line in output.splitlines()) <= 24
    assert (output.count("imagegen "), "generation" in output) == (1, False)


def test_check_reports_what_a_build_would_refuse(draft):
    edit(draft.path, "192.0.2.13", "192.0.2.14")
    assert "c has moved" in draft.imagegen("check", "--strict", status=1)


def test_a_deleted_store_does_not_hide_the_old_addresses(simulated):
    shutil.rmtree(simulated.pki)
    simulated.path.write_text("cluster: made\nmembers: [{name: x, address: 10.9.0.1}]\n")
    assert "old-cluster-running" in list_kinds(simulated.imagegen(*START_OVER, status=1))


def test_a_deleted_store_does_not_hide_the_machines_of_terraform(draft):
    draft.imagegen(*BUILD, "--target", "terraform")
    shutil.rmtree(draft.pki)
    assert "terraform-replaces" in list_kinds(draft.imagegen(*START_OVER, status=1))


def test_the_way_back_is_named_after_a_mistake(simulated):
    simulated.imagegen(*START_OVER, "--offline")
    assert "store use 1" in simulated.imagegen("snapshot", "save", "cluster.yaml", "f", status=1)
    output = simulated.imagegen(*STATUS, status=1)
    assert list_kinds(output, about="error") == ["abandoned-cluster"]
    run_printed(simulated, output, "store use")
    simulated.imagegen(*STATUS)
    assert simulated.record.has_run


def test_a_build_says_what_reaches_machines_that_have_booted(draft):
    append(draft.path, "etcd: {quota: 4GiB}\n")
    assert "a, b, c: ETCD_QUOTA_BACKEND_BYTES. Running members take that" in draft.imagegen(*BUILD)
    append(draft.path, "ntp: {servers: [10.0.0.9]}\n")
    output = draft.imagegen(*BUILD, "--target", "qemu")
    assert "a, b, c: user-data ntp. A machine that has booted ignores that" in output
    assert list_builds(output) == [["build", "cluster.yaml", "--new-cluster", "--target", "qemu"]]


@pytest.mark.slow
def test_seeds_past_their_deadline_get_a_warning_instead_of_steps(draft, calendar):
    calendar.skip(days=40)
    shutil.rmtree(draft.output)
    assert "Power on" not in draft.imagegen("build")
    seed = "out/made/members/a/seed.iso"
    for command in ("build -q", "check", "check out", f"check {seed}", f"inspect {seed}"):
        assert "bootstrap deadline" in draft.imagegen(*command.split())


def test_diff_reports_members_that_the_seeds_lack(draft):
    edit(draft.path, "members:\n", "members:\n  - {name: d, address: 10.0.0.99}\n")
    assert "not-built" in list_kinds(draft.imagegen("diff", "--exit-code", status=2))


@pytest.mark.slow
def test_on_a_terminal_the_build_shows_the_change_and_asks(draft):
    edit(draft.path, "name: a,", "name: a, dns_names: [a.example.org],")
    before = tree(draft.folder)
    status, output = run_on_terminal("build", cwd=draft.folder, typed="n\n")
    assert (status, "a.example.org" in output, tree(draft.folder)) == (1, True, before)
    assert run_on_terminal("build", cwd=draft.folder, typed="y\n")[0] == 0
    assert_seeds_match(draft, draft.now)


def test_leftovers_of_a_copied_spec_are_named(tmp_path):
    (tmp_path / "one.yaml").write_text(spec_of("one"))
    assert Run("build", "one.yaml", cwd=tmp_path).status == 0
    (tmp_path / "two.yaml").write_text(
        spec_of("two") + "distribution: ubuntu-24.04\nssh: {user: debian}\n"
    )
    for command in ("check", "build"):
        warnings = Run(command, "two.yaml", cwd=tmp_path).err
        assert "that cluster one also has" in warnings
        assert "delete pki/one and out/one" in warnings
        assert "do not have a user debian" in warnings
