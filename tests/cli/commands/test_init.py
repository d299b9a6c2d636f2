"""imagegen.cli.commands.init: the questions, and the file that it writes."""

import re
import subprocess
import sys

import pytest
import yaml

from tests.conftest import require_program
from tests.helpers.command import Run, run_on_terminal, tree
from tests.helpers.releases import archive, elf


@pytest.mark.slow
def test_invalid_answer_is_asked_again(tmp_path):
    """Check that each error is shown at once, and that earlier valid answers are kept."""
    answers = {
        "My Site": "write my-site",
        "my-site": "",
        "0": "3 or 5",
        "-2": "3 or 5",
        "many": "not a number",
        "3": "",
        "10.0.0.254": "from 10.0.0.2 to 10.0.0.252",
        "10.0.0.11": "",
        "debian 13": "did you mean debian-13?",
        "debian-13": "",
        "helm": "not kubeadm",
        "patroni": "",
    }
    status, output = run_on_terminal("init", cwd=tmp_path, typed="\n".join((*answers, "")))
    assert status == 0, output
    places = [output.index(hint) for hint in answers.values() if hint]
    assert places == sorted(places)
    spec = yaml.safe_load((tmp_path / "cluster.yaml").read_text())
    assert (spec["cluster"], len(spec["members"])) == ("my-site", 3)
    assert spec["clients"] == [{"name": "patroni"}]


def test_a_spec_for_kubeadm_has_an_etcd_that_it_accepts(tmp_path):
    """The distribution's etcd is too old. The hint has the URL of a release, and the command."""
    refused = Run("init", "--for", "kubeadm", "--members", "3", cwd=tmp_path)
    assert refused.status == 1
    download, command = refused.err.splitlines()[-2:]
    name = download.rpartition("/")[2]
    archive(tmp_path, name.split("-")[1][1:], {"etcd": elf(), "etcdctl": elf()})
    assert Run(*command.split()[1:], cwd=tmp_path).status == 0
    built = Run("build", "cluster.yaml", "--for", "kubeadm", cwd=tmp_path)
    assert built.status == 0
    assert "kubeadm" not in built.err
    assert len(yaml.safe_load((tmp_path / "cluster.yaml").read_text())["members"]) == 3


def test_full_disk_leaves_no_partial_spec(tmp_path):
    """Check this because a partial file would prevent the next run."""
    full = ("sh", "-c", 'ulimit -f 0; exec "$0" -m imagegen init', sys.executable)
    done = subprocess.run(full, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert done.stderr.startswith("error: cluster.yaml: cannot write: ")
    assert not list(tmp_path.iterdir())
    second_run = Run("init", cwd=tmp_path)
    assert second_run.status == 0, second_run.err


@pytest.mark.parametrize("old", [("--etcd", "{}"), ("--etcd={}",)])
def test_a_release_that_is_too_old_for_kubeadm_is_replaced_in_the_hint(old, tmp_path):
    programs = {"etcd": elf(), "etcdctl": elf()}
    path = archive(tmp_path, "3.5.21", programs)
    refused = Run("init", *(word.format(path) for word in old), "--for", "kubeadm", cwd=tmp_path)
    download, command = refused.err.splitlines()[-2:]
    archive(tmp_path, download.rpartition("/")[2].split("-")[1][1:], programs)
    repeated = Run(*command.split()[1:], cwd=tmp_path)
    assert repeated.status == 0, repeated.err


def test_a_plain_spec_mentions_the_option_for_programs(tmp_path):
    assert "`--for kubeadm`" in Run("init", "--members", "3", cwd=tmp_path).out
    assert "kubeadm" not in Run("init", "--for", "patroni", "-o", "p.yaml", cwd=tmp_path).out


@pytest.mark.parametrize("address", ["10.240.0.11", "2001:db8:1234:5678:9abc:def0:1234:5678"])
def test_the_spec_fits_80_columns(address, tmp_path):
    text = Run("init", "--first-address", address, "-o", "-", cwd=tmp_path).out
    assert 0 < max(map(len, text.splitlines())) <= 80


@pytest.mark.parametrize("lost", [("id_ed25519", "id_ed25519.pub"), ("id_ed25519.pub",)])
def test_the_hint_creates_a_missing_ssh_key(lost, tmp_path):
    """Run the printed command. It must keep a private key that exists."""
    keygen = require_program("ssh-keygen")
    (keys := tmp_path / "my keys").mkdir()
    subprocess.run([keygen, "-qt", "ed25519", "-N", "", "-f", keys / "id_ed25519"], check=True)
    for name in lost:
        (keys / name).unlink()
    kept = tree(keys)
    command = ("init", "--ssh-key", "my keys/id_ed25519.pub")
    hint = Run(*command, cwd=tmp_path).err.rpartition(": ")[2]
    without_question = hint.replace("-t ", "-N '' -t ")
    subprocess.run(["sh", "-c", without_question], cwd=tmp_path, check=True, timeout=60)
    assert Run(*command, cwd=tmp_path).status == 0
    assert kept.items() <= tree(keys).items()


def test_another_ssh_key_is_offered(tmp_path):
    (tmp_path / "id_rsa.pub").touch()
    refused = Run("init", "--ssh-key", "id_ed25519.pub", cwd=tmp_path)
    assert "--ssh-key id_rsa.pub" in refused.err
    assert "ssh-keygen -t ed25519" in refused.err


def test_one_member_is_not_plural(tmp_path):
    macs = ("--mac", "52:54:00:00:00:01")
    assert "1 address for 3 members" in Run("init", "--members", 3, *macs, cwd=tmp_path).err
    assert "2 addresses for 1 member\n" in Run("init", "--members", 1, *macs * 2, cwd=tmp_path).err
    assert Run("init", "--members", 1, cwd=tmp_path).status == 0
    with (tmp_path / "cluster.yaml").open("a") as spec:
        spec.write("pki: {leaf_days: 1}\n")
    built = Run("build", "cluster.yaml", "--verbose", cwd=tmp_path)
    assert ": 1 member, " in built.out
    assert " 1 day " in built.err
    inspected = Run("inspect", "out/icc-etcd/members/icc-etcd-1/seed.iso", cwd=tmp_path)
    assert ", 1 private key\n" in inspected.out
    assert not re.search(r" 1 [a-z]+[^si]s\b", built.out + built.err + inspected.out)


@pytest.mark.slow
def test_each_error_is_about_its_own_question(tmp_path):
    answers = ("", "4", "n", "4", "y", "10.0.0.254", "", "debian13", "debian-13", "")
    status, output = run_on_terminal("init", cwd=tmp_path, typed="\n".join((*answers, "")))
    assert status == 0, output
    assert output.count("no more failures than a cluster of 3") == 2
    assert "did you mean debian-13?" in output
    assert "--first-address" not in output
    spec = yaml.safe_load((tmp_path / "cluster.yaml").read_text())
    assert (spec["cluster"], len(spec["members"])) == ("etcd", 4)


def test_a_spec_without_an_ssh_key_gets_a_warning(tmp_path):
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh/id_rsa.pub").touch()
    run = Run("init", "--for", "patroni", cwd=tmp_path, env={"HOME": str(tmp_path)})
    assert run.err.startswith("warning: cluster.yaml: does not contain an SSH key")
    assert ".ssh/id_rsa.pub" in run.err


@pytest.mark.parametrize(
    ("distribution", "user"), [("debian-13", "debian"), ("ubuntu-24.04", "ubuntu")]
)
def test_the_spec_has_compaction_and_the_user_of_the_image(distribution, user, tmp_path):
    assert Run("init", "--distribution", distribution, cwd=tmp_path).status == 0
    spec = yaml.safe_load((tmp_path / "cluster.yaml").read_text())
    assert (spec["etcd"], spec["ssh"]) == ({"auto_compaction": "1h"}, {"user": user})
