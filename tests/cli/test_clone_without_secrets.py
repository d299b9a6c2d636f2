"""A clone lacks the files that people keep out of git. Only the commands that use them fail."""

import re
import shutil

import pytest
import yaml

from tests.harness.simulation.operator import APPLY, SSH, add_backups
from tests.health.builders import SPEC
from tests.helpers.command import Run, all_commands, append, edit
from tests.helpers.kinds import list_kinds

SECRET, BASE = "word", "base.yaml"
ERROR = re.compile(r"(?m)^error.*")
BOTH = (SECRET, BASE)
#: Each command, and the files that it needs.
COMMANDS = {
    "build --force": BOTH,
    "render --member a": BOTH,
    "render --preview": (BASE,),
    "check": (BASE,),
    "diff --exit-code --ignore-output": (BASE,),
    "diff --exit-code --ssh": (),
    "status --ssh": (),
    "apply": (SECRET,),
    "apply --ssh --yes": (SECRET,),
    "upgrade --dry-run": (),
    "reboot --ssh --dry-run": (),
    "reclaim": (),
    "certs list": (),
    "certs request": (),
    "certs renew --ssh --yes": (),
    "certs revoke --client web --ssh --yes": (),
    "certs rotate-ca --peer": (),
    "auth plan": (),
    "auth apply --yes": (),
    "auth rotate cluster.yaml web": (),
    "auth disable": (),
    "member add larger.txt d": BOTH,
    "member replace cluster.yaml b --id ID": BOTH,
    "member remove cluster.yaml b --dry-run": (),
    "member send-keys --ssh --wait 1s": (),
    "member install --ssh --yes": (BASE,),
    "snapshot save cluster.yaml new.db": (),
    "snapshot restore cluster.yaml saved.db --ssh --yes": (),
    "snapshot rescue cluster.yaml new.db --from a --before-restore --ssh": (),
    "backup now --ssh": (),
    "backup list": (SECRET,),
    "backup restore cluster.yaml new.db": (SECRET,),
    "store history": (),
    "store use 1 cluster.yaml": (),
    "store passphrase --remove": (),
    "store catch-up --ssh --yes": (),
    "store backup stores.tgz": (),
}
#: Simulated members cannot run these, so they get only as far as the login.
NOT_SIMULATED = ("backup now", "member send-keys")
#: These read no spec, or build seeds for a lab.
OTHERS = (
    *("adopt", "docs", "init", "inspect", "lab", "packer", "pin", "schema", "store restore"),
    *("targets", "templates"),
)


@pytest.fixture(scope="module")
def team(_simulated, tmp_path_factory):
    team = _simulated.copy_to(tmp_path_factory.mktemp("team") / "simulated")
    edit(team.path, "{name: app}", "{name: app}, {name: web}")
    add_backups(team)
    (team.folder / BASE).write_text("#cloud-config\npackages: [jq]\n")
    append(team.path, f"extra_user_data: [{BASE}]\n")
    team.imagegen("build", "--force")
    team.imagegen(*APPLY, *SSH)
    team.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    fourth = "members:\n  - {name: d, address: 192.0.2.14}\n"
    (team.folder / "larger.txt").write_text(team.path.read_text().replace("members:\n", fourth))
    return team


def run_without(team, folder, command, *missing):
    clone = team.copy_to(folder)
    for name in missing:
        (clone.folder / name).unlink()
    if command.startswith(NOT_SIMULATED):
        for name in clone.names:
            clone.power_off(name)
    member_id = f"{team['b'].server.member_id:x}"
    return clone, clone.try_imagegen(*command.replace("ID", member_id).split())


def test_the_table_has_every_command():
    for name in all_commands():
        assert name.startswith(OTHERS) or any(row.startswith(name) for row in COMMANDS), name


@pytest.mark.parametrize("command", [row for row, needs in COMMANDS.items() if needs != BOTH])
def test_a_command_does_not_miss_what_it_does_not_use(team, tmp_path, command):
    _, done = run_without(team, tmp_path / "clone", command, *{*BOTH} - {*COMMANDS[command]})
    if done.returncode:  # this cluster does not suit the command, such as without authentication
        assert "Usage:" not in done.stderr
        _, complete = run_without(team, tmp_path / "complete", command)
        assert done.returncode == complete.returncode, done.stderr
        assert ERROR.findall(done.stderr) == ERROR.findall(complete.stderr) != []


@pytest.mark.parametrize(
    ("command", "name"), [(row, name) for row, needs in COMMANDS.items() for name in needs]
)
def test_a_file_that_is_needed_must_come_back(team, tmp_path, command, name):
    clone, done = run_without(team, tmp_path / "clone", command, name)
    output = done.stdout + done.stderr
    assert done.returncode == 1, output
    assert "get this file back" in output.lower(), output
    assert "openssl rand" not in output
    assert clone.record == team.record


def test_apply_warns_before_it_replaces_the_password(team, tmp_path):
    clone = team.copy_to(tmp_path / "clone")
    assert "backup-password" not in list_kinds(clone.imagegen(*APPLY))
    (clone.folder / SECRET).write_text("another")
    assert "backup-password" in list_kinds(clone.imagegen(*APPLY, "--ssh", "--dry-run"))
    member_id = f"{clone['b'].server.member_id:x}"
    replacement = ("member", "replace", "cluster.yaml", "b", "--id", member_id, "--dry-run")
    assert "backup-password" in list_kinds(clone.imagegen(*replacement))
    assert "backup-password" in list_kinds(clone.imagegen(*APPLY))


def test_the_store_stands_in_for_the_keys_of_imported_certificates(simulated, tmp_path):
    own = shutil.copytree(simulated.pki / simulated.spec.cluster / "current", tmp_path / "own")

    def name_files(stem):
        return {"certificate": f"own/{stem}.pem", "key": f"own/{stem}-key.pem"}

    imports = {
        "ca_certificate": "own/client-ca.pem",
        "peer_ca_certificate": "own/peer-ca.pem",
        "client": name_files("clients/client"),
        "members": {
            name: {role: name_files(f"members/{name}/{role}") for role in ("server", "peer")}
            for name in simulated.names
        },
    }
    (tmp_path / "cluster.yaml").write_text(SPEC + yaml.safe_dump({"pki": {"imports": imports}}))
    assert Run("build", cwd=tmp_path).status == 0
    for key in own.rglob("*-key.pem"):
        key.unlink()
    for command in ("check", "certs list", "diff --exit-code", "apply", "store backup b.tgz"):
        done = Run(*command.split(), cwd=tmp_path)
        assert done.status == 0, done.err
    shutil.copy(own / "clients/app.pem", own / "clients/client.pem")  # the store lacks its key
    assert "client-key.pem" in Run("build", cwd=tmp_path).err
