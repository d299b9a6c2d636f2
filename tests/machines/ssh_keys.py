"""Change the SSH keys of containers with cloud-init and sshd."""

import copy
import re
import shlex
import shutil
from functools import partial
from subprocess import CompletedProcess

from imagegen.on_member.scripts.ssh_key_trial import TRIAL_SECONDS, UNDO_UNIT
from tests.harness.namespaces.sshd import create_key
from tests.harness.virtual.container import DATA_DISK
from tests.harness.virtual.host import wait_for
from tests.harness.virtual.testbed import Testbed
from tests.helpers.kinds import list_kinds

from .defaults import DiskCluster
from .drill import require
from .edits.cluster import APPLY
from .selection import CLOUD_BOOKWORM, CLOUD_TRIXIE, Scenarios

_FILE = "/home/debian/.ssh/authorized_keys"
_ELSEWHERE = 'from="192.0.2.7"'
#: An ssh that kills imagegen at the login with which it wants to prove a removal.
_KILLING_SSH = 'case "$*" in *-new*) kill -KILL $PPID; exit 1 ;; esac\n'


class Team(DiskCluster):
    """The operator's key is `key`. Each other person has a file of that name."""

    def get_key(self, person: str) -> str:
        if not (self.folder / person).exists():
            create_key(self.folder / person)
        kind, data, *_ = (self.folder / f"{person}.pub").read_text().split()
        return f"{kind} {data} {person}@desk"

    def set_keys(self, *people: str, **options: str) -> None:
        """Put these people into the spec, and those with options."""
        restricted = (f"{text} {self.get_key(person)}" for person, text in options.items())
        self.spec["ssh_authorized_keys"] = [*map(self.get_key, people), *restricted]

    def log_in_as(self, person: str) -> None:
        config = self.folder / "ssh-config"
        config.write_text(re.sub(r"(IdentityFile .*/).*", rf"\1{person}", config.read_text()))

    def require_logins(self, account: str = "debian", **expected: bool) -> None:
        """Try each person's key at each member."""
        for person, is_expected in expected.items():
            for member in self.spec["members"]:
                done = self._log_in(person, f"{account}@{member['address']}")
                require((done.returncode == 0) == is_expected, f"{person}: {done}")

    def _log_in(self, person: str, login: str) -> CompletedProcess[str]:
        """After some failed logins, sshd drops all connections for a while. Then try again."""
        options = "-F /dev/null -oBatchMode=yes -oIdentitiesOnly=yes -oStrictHostKeyChecking=no"
        command = f"/usr/bin/ssh -i {person} {options} -oUserKnownHostsFile=/dev/null {login} true"
        attempts = []

        def is_answered() -> bool:
            attempts.append(self.try_sh(command))
            return not re.search("Connection (closed|reset)", attempts[-1].stderr)

        wait_for(is_answered, what="sshd answers", timeout=120)
        return attempts[-1]

    def add_by_hand(self, person: str, index: int | None = None) -> None:
        for machine in self.machines if index is None else [self.machines[index]]:
            machine.sh(f"echo {shlex.quote(self.get_key(person))} >>{_FILE}")

    def follow_remedies(self) -> None:
        """Type the commands that the differences name for the members."""
        for item in self.compare()["differences"]:
            if command := item["remedy"].partition("on each named member: ")[2]:
                self.type_on(item["member"], command)

    def kill_apply(self) -> None:
        """Kill `apply` while the first member has a removal on trial."""
        ssh, original = self.folder / "ssh", self.folder / "original-ssh"
        shutil.copy(ssh, original)
        ssh.write_text(original.read_text().replace("exec ", f"{_KILLING_SSH}exec "))
        done = self.try_sh(f"imagegen {APPLY} >killed.log 2>&1")
        original.replace(ssh)  # a last login may be starting it, and then nobody can write to it
        require(done.returncode == 137, f"{done}: {(self.folder / 'killed.log').read_text()}")

    def wait_for_undo(self) -> None:
        self.machines[0].wait_for_success(f"test ! -e {UNDO_UNIT}")


def _change_keys(team: Team) -> None:
    team.set_keys("key", "ann", "bob")
    team.imagegen(APPLY)
    team.require_logins(key=True, ann=True, bob=True)
    team.set_keys("key", "carl", bob=_ELSEWHERE)
    team.spec["users"][0]["ssh_authorized_keys"] = [team.get_key("ann")]
    team.imagegen("build --refresh")
    require(bool(team.list_remedies("ssh-key")), "the build has erased the difference")
    print(team.imagegen(APPLY))
    team.require_logins(key=True, ann=False, bob=False, carl=True)
    team.require_logins("ops", ann=True, dora=False)
    team.set_keys("new", "carl")
    team.fail(APPLY, "lockout")
    team.log_in_as("new")
    team.imagegen(APPLY)
    team.require_logins(key=False, new=True, site=True, cloud=True, guest=True)
    team.check_no_differences()


def _refuse_lockouts(team: Team) -> None:
    for options in (_ELSEWHERE, 'command="true"', "no-port-forwarding"):
        team.set_keys("carl", new=options)
        team.fail(APPLY, "lockout")
    team.set_keys()
    team.fail(APPLY, "lockout")
    users = team.spec.pop("users")
    team.fail(APPLY, "ssh-key-stays")
    team.spec["users"] = users
    team.set_keys("new", "carl")
    team.check_no_differences()
    team.imagegen(APPLY)


def _refuse_old_copies(team: Team, old_spec: dict) -> None:
    spec, team.spec = team.spec, old_spec
    team.fail(f"{APPLY} --pki old-pki", "old-store")
    team.fail(APPLY, "old-ssh-keys")
    team.spec = spec
    team.require_logins(key=False, ann=False, new=True)


def _plant_link(team: Team) -> None:
    """Point a user's file at one that only root can read, and then at one that all can."""
    machine, file = team.machines[0], "/home/ops/.ssh/authorized_keys"
    machine.sh(f"mv {file} /root/saved; ln -s /root/.ssh/authorized_keys {file}")
    before = machine.sh("cat /root/.ssh/authorized_keys /etc/passwd")
    team.spec["users"][0]["ssh_authorized_keys"].append(team.get_key("eve"))
    for target in ("/root/.ssh/authorized_keys", "/etc/passwd"):
        machine.sh(f"ln -sf {target} {file}")
        team.imagegen(APPLY)
        require("demo-1" in team.list_remedies("ssh-key"), "the link is not reported")
        require(before == machine.sh("cat /root/.ssh/authorized_keys /etc/passwd"), "it is written")
        require(machine.sh("ls -A /home/ops/.ssh") == "authorized_keys\n", "it is copied")
    machine.sh(f"mv /root/saved {file}")
    team.imagegen(APPLY)


def _survive_kills(team: Team) -> None:
    team.set_keys("carl")
    for boot in (1, 2):
        team.kill_apply()
        require(team.try_sh("ssh debian@10.240.0.11 true").returncode == 255, "no trial")
        team.add_by_hand(f"hurry{boot}", 0)
        if boot == 2:
            team.machines[0].cut_power()
        team.wait_for_undo()
        require(f"hurry{boot}@" in team.type_on("demo-1", f"cat {_FILE}"), "a person's key is lost")
    require("undo" not in team.machines[0].sh("systemctl --failed"), "the unit has failed")
    team.set_keys("new", "carl")


def _remove_without_etcd(team: Team) -> None:
    team.power_off("demo-3")
    team.read_everywhere("systemctl mask --runtime --now etcd")
    team.set_keys("new", "fred")
    output = team.try_sh(f"imagegen {APPLY}").stderr
    require("ssh-keys-not-changed" in list_kinds(output, about="demo-3"), output)
    require("keep the old private key" in output, output)
    for text in team.read_everywhere(f"cat {_FILE}"):
        require("carl@" not in text and "fred@" in text, text)
    team.read_everywhere("systemctl unmask --runtime etcd; systemctl start --no-block etcd")


def ssh_keys(testbed: Testbed) -> str:
    """Add, replace, restrict and swap keys. Try each way to a lockout, and to an old key."""
    with Team(testbed, data_disk={"device": DATA_DISK}) as team:
        team.set_keys("key", "ann")
        team.spec["users"] = [{"name": "ops", "ssh_authorized_keys": [team.get_key("dora")]}]
        team.spec["extra_user_data"] = {"ssh_authorized_keys": [team.get_key("site")]}
        team.imagegen("build")
        for name in ("demo-1", "demo-2", "demo-3"):
            with (team.get_seed(name) / "meta-data").open("a") as meta_data:
                meta_data.write(f"public-keys: ['{team.get_key('cloud')}']\n")
            team.boot(team.get_seed(name), data_disk=True)
        seed, old_spec = team.keep_seed("demo-3"), copy.deepcopy(team.spec)
        with team.writing(), team.without_restart():
            team.check_no_differences()
            shutil.copytree(team.folder / "pki", team.folder / "old-pki", symlinks=True)
            team.add_by_hand("guest")
            _change_keys(team)
            _refuse_lockouts(team)
            _refuse_old_copies(team, old_spec)
            _plant_link(team)
        for text in team.read_everywhere("cat /root/.ssh/authorized_keys"):
            require(text.count("Please login as") == len(text.splitlines()) == 2, text)
        _survive_kills(team)
        _remove_without_etcd(team)
        team.power_on(seed, keeps_root_disk=False)
        team.imagegen("status --wait 5m")
        team.require_logins(key=False, ann=False, new=True)  # the operator's own key was swapped
        require(team.list_remedies("ssh-key").keys() == {"demo-3"}, "it has missed a change")
        team.imagegen(APPLY)
        team.require_logins(key=False, ann=False, carl=False, new=True, fred=True)
        team.check_no_differences()
    return f"{team.result}; the undo took {TRIAL_SECONDS} s, or a reboot"


def _remove_key(testbed: Testbed, account: str = "debian", **settings: object) -> str:
    """Replace a key on one member with these settings."""
    with Team(testbed, **settings) as team:
        del team.spec["members"][1:]
        team.set_keys("key", "ann")
        team.build_and_boot()
        team.wait_until_healthy()
        team.check_no_differences()
        team.set_keys("key", "bob")
        with team.without_restart():
            team.imagegen(APPLY)
        team.require_logins(account, key=True, ann=False, bob=True)
        team.check_no_differences()
        require("ann@" not in team.machines[0].sh(f"cat /root/.ssh/authorized_keys {_FILE}"), "ann")
    return "the old key is refused, and the new one works"


def older_ssh_keys(testbed: Testbed) -> str:
    """Edit the keys of a cluster of 0.12.0, before and after the upgrade's `apply`."""
    with Team(testbed) as team:
        team.set_keys("key", "ann", "bob")
        team.spec["extra_user_data"] = {"ssh_authorized_keys": [team.get_key("site")]}
        with team.using_release("0.12.0"):
            team.build_and_boot()
            team.wait_until_healthy()
        shutil.copytree(team.folder / "pki", team.folder / "other-pki", symlinks=True)
        require(not team.list_remedies("ssh-key"), "the keys differ")
        team.imagegen(APPLY)
        team.imagegen("diff --ssh --exit-code --pki other-pki")
        team.read_everywhere("rm /etc/imagegen/logins.json")  # as if that `apply` had not run
        team.set_keys("key", "bob")
        team.fail(APPLY, "ssh-key-stays")
        team.require_logins(ann=True)
        team.follow_remedies()
        team.set_keys("key")
        team.imagegen(APPLY)
        team.require_logins(key=True, site=True, ann=False, bob=False)
        team.set_keys("key", "bob")
        team.fail(APPLY, "old-ssh-keys")
        team.follow_remedies()
        team.imagegen(APPLY)
        team.require_logins(bob=True)
    return "an unlisted key stays until its command has run, and a recorded one goes"


def member_as_jump_host(testbed: Testbed) -> str:
    """Keep the login at a member that ssh's configuration names as the jump host of the others."""
    with Team(testbed, ssh={"user": "ops"}) as team:
        team.set_keys("key", "ann")
        team.spec["users"] = [
            {"name": "ops", "sudo": True, "ssh_authorized_keys": [team.get_key("key")]}
        ]
        team.build_and_boot()
        team.wait_until_healthy()
        config = team.folder / "ssh-config"
        direct = f"{config.read_text()}Host bastion\nHostName 10.240.0.11\nUser debian\n"
        for hosts in ("10.240.0.1?", "10.240.0.12 10.240.0.13"):
            config.write_text(f"{direct}Host {hosts}\nProxyJump bastion\n")
            for options in ({}, {"key": "no-port-forwarding"}):
                team.set_keys("ann", **options)
                team.fail(APPLY, "lockout")
        team.set_keys("key")
        team.imagegen(APPLY)
        team.require_logins(key=True, ann=False)
    return "the jump host keeps the operator's key"


_OPEN_ROOT = {"ssh": {"user": "root"}, "extra_user_data": {"disable_root": False}}
SCENARIOS = [
    Scenarios(
        "ssh-keys",
        [CLOUD_TRIXIE],
        {
            "ssh-keys": ssh_keys,
            "ssh-keys-older": older_ssh_keys,
            "ssh-keys-jump": member_as_jump_host,
            "ssh-keys-plain": partial(_remove_key, first_boot="plain"),
            "ssh-keys-scrubbed": partial(_remove_key, after_boot="scrub"),
            "ssh-keys-root": partial(_remove_key, account="root", **_OPEN_ROOT),
        },
    ),
    Scenarios("ssh-keys", [CLOUD_BOOKWORM], {"ssh-keys-one": _remove_key}),
]
