"""imagegen.cli.next_steps: what a build advises fits the targets and the state of the cluster."""

import re
import shlex
import shutil
import subprocess
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from imagegen.builder.key_files import find_key_files
from imagegen.cli.git import NOT_IGNORED
from imagegen.cluster.identity import MemberAdopted, RecordedMember
from imagegen.store.record import MemberAdded, ObservedStatus
from imagegen.store.store import Store
from tests.conftest import NOW, require_program
from tests.helpers.command import Run, edit, spec_of, tree
from tests.targets.packaging import USABLE_TARGETS

MEMBERS = ("c-1", "c-2", "c-3")


@pytest.fixture
def here(tmp_path: Path) -> Path:
    (tmp_path / "c.yaml").write_text(spec_of("c"))
    return tmp_path


def build(here: Path, *flags: str) -> str:
    run = Run("build", "c.yaml", *flags, cwd=here)
    assert run.status == 0, run.err
    return run.out


def change_spec(here: Path) -> None:
    with (here / "c.yaml").open("a") as spec:
        spec.write('etcd: {settings: {ETCD_SNAPSHOT_COUNT: "5000"}}\n')


def record_running(here: Path) -> Store:
    """Record what `imagegen status` records of a healthy cluster."""
    store = Store(here / "pki", "c")
    record = store.load_existing().record
    counters = {"raft_term": 2, "raft_index": 9, "revision": 1}
    with store.lock():
        store.record_event(
            ObservedStatus(at=NOW, cluster_id=record.cluster_id, members=record.members, **counters)
        )
    return store


def list_commands(output: str) -> list[str]:
    return re.findall(r"(?m)^ {7}(\S.*)", output)


@pytest.mark.slow
def test_every_target_names_files_that_exist(here):
    """Use a directory with a blank, which each command must quote."""
    targets = [f"--target={name}" for name in USABLE_TARGETS]
    steps = build(here, "-o", "my out", *targets).partition("Next:")[2]
    paths = re.findall(r"(['\"])(?:\./)?(my out/.+?)\1", steps)
    assert len(paths) == steps.count("my out/") >= len(targets)
    assert not [path for _, path in paths if not (here / path.replace("NAME", "c-2")).exists()]
    assert not re.findall(r"(?<!/c/)members/|OUT/|`", steps)
    assert not [command for command in list_commands(steps) if re.search(r"\bNAME\b", command)]


@pytest.mark.parametrize(("target", "program"), [("hetzner", "hcloud"), ("azure", "az")])
def test_each_member_has_a_command(target, program, here):
    commands = [shlex.split(line) for line in list_commands(build(here, "--target", target))]
    creations = [words for words in commands if words[2:3] == ["create"]]
    for member, words in zip(MEMBERS, creations, strict=True):
        assert words[0] == program
        assert member in words
        assert (here / words[-1]).parent == here / "out/c/members" / member / target
    assert commands[-1][:2] == ["imagegen", "status"]


def test_a_build_of_one_member_names_only_its_seed(here):
    build(here, "-o", "first")
    steps = build(here, "--member", "c-2").partition("Next:")[2]
    assert "out/c/members/c-2/seed.iso" in steps


def test_only_a_second_store_causes_a_warning(here):
    first = Run("build", "c.yaml", cwd=here).err
    assert "note: created pki/c, which holds this cluster's keys\n" in first
    assert "stop" not in first
    second = Run("build", "c.yaml", "--pki", "keys", "-o", "seeds", cwd=here).err
    assert "warning: keys/c: created a new store, but pki/c " in second


def test_corrected_modes_need_no_steps(here):
    build(here)
    (here / "out/c/members/c-1/seed.iso").chmod(0o644)
    assert "  only the mode differs: 1 file or directory\n" in Run("diff", "c.yaml", cwd=here).out
    assert build(here) == "out/c: corrected the mode of 1 file or directory\n"


def test_a_cluster_that_may_be_running_gets_both_cases(here):
    assert "imagegen apply" not in build(here)
    change_spec(here)
    output = build(here, "--force", "--verbose")
    otherwise = output.index("If no machine has booted yet")
    assert output.index("imagegen apply c.yaml") < otherwise < output.index("Power")


def test_a_running_cluster_is_not_booted_again(here):
    build(here, "-o", "my out")
    record_running(here)
    change_spec(here)
    output = build(here, "--force", "-o", "my out")
    assert not re.search("Attach|Power on", output)
    assert "imagegen apply c.yaml --ssh --output 'my out'" in list_commands(output)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "flags", [(), ("--secrets", "external"), ("--target", "vsphere", "--target", "proxmox")]
)
def test_keys_that_are_written_back_are_named(flags, here):
    """Run the printed commands: afterwards only the named keys of clients are left."""
    build(here, *flags)
    record_running(here)
    shutil.rmtree(here / "out")
    commands = list_commands(build(here, *flags))
    for command in commands[:-1]:
        assert command.startswith("rm out/c/members/")
        subprocess.run(shlex.split(command), cwd=here, check=True)
    left = [name for name in tree(here / "out") if b"PRIVATE" in (here / "out" / name).read_bytes()]
    assert [f"out/{name}" for name in left] == commands[-1:] == ["out/c/client/client-key.pem"]
    build(here, *flags)


SMALLEST_LIMITS = ("--target=ec2", "--target=linode")  # only a plain seed fits with its keys


def test_keys_are_found_in_the_smallest_payloads(here):
    (here / "c.yaml").write_text(spec_of("c") + "first_boot: plain\n")
    build(here, *SMALLEST_LIMITS, "--secrets", "embed", "--allow-secrets-over-network")
    found = find_key_files(here / "out/c", tree(here / "out/c"))
    assert {"ec2", "linode"} <= {part for name in found for part in Path(name).parts}


@pytest.mark.slow
def test_keys_are_found_in_every_encoding(here):
    """With embedded keys, each target has a file with keys; otherwise only keys.iso has them."""
    targets = [f"--target={name}" for name in USABLE_TARGETS]
    flags = (*targets, "--seed-url", "https://192.0.2.9/s", "--allow-secrets-over-network")
    build(here, *(flag for flag in flags if flag not in SMALLEST_LIMITS), "--secrets", "embed")
    found = find_key_files(here / "out/c", tree(here / "out/c"))
    folders = {part for name in found for part in Path(name).parts}
    assert USABLE_TARGETS.keys() - folders == {"nocloud-iso", "ec2", "linode"}
    assert "members/c-1/seed.iso" in found
    build(here, *flags, "--secrets", "split", "--force")
    found = find_key_files(here / "out/c", tree(here / "out/c"))
    assert {Path(name).name for name in found} == {"keys.iso", "keys.yaml", "client-key.pem"}


def test_the_seed_of_a_joining_member_is_kept(here):
    build(here)
    store = record_running(here)
    first, *others = store.load_existing().record.members
    learner = RecordedMember(name=first.name, peer_url=first.peer_url, member_id=7)
    with store.lock():
        store.record_event(MemberAdded(at=NOW, name=first.name, members=(learner, *others)))
    shutil.rmtree(here / "out")
    output = build(here)
    assert "Boot a new machine from out/c/members/c-1," in output
    assert "rm out/c/members/c-2/" in output
    assert "out/c/members/c-1/" not in output


def test_an_adopted_cluster_gets_no_steps_about_seeds(here):
    build(here, "-o", "first")
    store = Store(here / "pki", "c")
    with store.open_locked() as stored:
        record = replace(stored.record, members=(), cluster_id=0xABC)
        for old in stored.record.members:
            client_url = old.peer_url.replace("2380", "2379")
            adopted = MemberAdopted(at=NOW, **asdict(old), client_url=client_url)
            record = record.add_event(adopted)
        store.replace(record, stored.pki)
    output = build(here)
    assert output.startswith("c: 3 members, cluster ID abc\n")
    assert "c is already running." in output
    assert not re.search("MEMBER|members/|Power on", output)


def test_each_cluster_of_a_fleet_gets_its_own_advice(here):
    build(here)
    record_running(here)
    shutil.rmtree(here / "out")
    (here / "d.yaml").write_text(spec_of("d").replace("10.0.0.", "10.0.1."))
    output = build(here, "d.yaml")
    assert "c is already running." in output
    assert "Attach out/d/" in output
    assert "imagegen status d.yaml --wait 15m" in list_commands(output)


def test_a_wrong_address_after_the_first_boot(here):
    """The machines have booted, but never formed a cluster: they take new seeds."""
    build(here)
    edit(here / "c.yaml", "10.0.0.2", "10.0.0.22")
    hint = Run("build", "c.yaml", cwd=here).err
    assert "start-over" in hint
    [flags] = re.findall(r"(?m)^  imagegen build c.yaml (.+)", hint)
    assert "replace its seed" in build(here, *flags.split(), "--offline")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "later"),
    [
        (("--target", "proxmox"), ()),
        (("--target", "libvirt"), ("--target", "qemu")),
        (("--secrets", "split"), ()),
        (("--target", "ec2", "--secrets", "external"), ("--target", "ec2")),
    ],
)
def test_force_keeps_the_files_of_earlier_choices(first, later, here):
    build(here, *first)
    before = tree(here / "out")
    change_spec(here)
    build(here, *later, "--force")
    after = tree(here / "out")
    assert before.keys() <= after.keys()
    assert before["c/members/c-1/user-data"] != after["c/members/c-1/user-data"]
    assert Run("check", "out", cwd=here).status == 0


def test_the_backup_of_the_store_stays_out_of_git(here, tmp_path_factory):
    subprocess.run([require_program("git"), "init", "--quiet"], cwd=here, check=True)
    home = tmp_path_factory.mktemp("home")
    steps = Run("build", "c.yaml", cwd=here, env={"HOME": str(home)}).out
    _, *arguments = shlex.split(list_commands(steps)[0])
    assert NOT_IGNORED not in Run(*arguments, cwd=here).err
    [backup] = home.glob("*.tar.gz")
    inside = [word.replace(str(backup), "store.tar.gz") for word in arguments]
    assert NOT_IGNORED in Run(*inside, cwd=here).err
