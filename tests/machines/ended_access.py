"""Access that was ended stays ended: with a member off, after a restore, and during first boot."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import yaml

from imagegen.documents import guest
from tests.docs.pages import list_blocks, read_section
from tests.harness.virtual.container import DATA_DISK
from tests.harness.virtual.host import wait_for
from tests.harness.virtual.network import end
from tests.harness.virtual.testbed import Testbed, example
from tests.helpers.own_certificates import CA, name_files
from tests.real_etcd.brought import CLIENT, SERVER, BroughtCa

from .defaults import DiskCluster, follow_upgrade_steps
from .drill import require
from .edits.cluster import APPLY
from .install import serve_release
from .selection import CLOUD_TRIXIE, NeedsVm, Scenarios
from .ssh_keys import Team

_DATA_DISK = {"device": DATA_DISK}
_REVOKE = "certs revoke --ssh --yes --client"
_RESTORE = "snapshot restore cluster.yaml old.db --ssh --yes"
_WRITER = {"grants": [{"prefix": "/app/", "access": "readwrite"}]}
_READER = {"grants": [{"prefix": "/app/", "access": "read"}]}
#: For each person, options with which the test's login is refused.
_LIMITS = {
    "office": 'from="192.0.2.7"',
    "monitoring": 'restrict,command="false"',
    "authority": 'cert-authority,principals="debian"',
    "former": 'expiry-time="20200101"',
}
_OPEN_ROOT = {"disable_root": False}


# --- SSH keys ---------------------------------------------------------------------------


def _require_limits(team: Team) -> None:
    for account in ("debian", "root"):
        team.require_logins(account, **dict.fromkeys(_LIMITS, False), key=True)


def restricted_keys(testbed: Testbed) -> str:
    """Boot with an open root, and with a site that replaces the keys. Then boot the seed again."""
    with Team(testbed, data_disk=_DATA_DISK) as team:
        team.set_keys("key", "ann", **_LIMITS)
        file = {"path": "/home/debian/.ssh/authorized_keys", "owner": "debian:debian"}
        file |= {"permissions": "0600", "defer": True, "content": f"{team.get_key('site')}\n"}
        team.spec["extra_user_data"] = _OPEN_ROOT | {"write_files": [file]}
        team.build_and_boot()
        seed = team.keep_seed("demo-3")
        with team.writing():
            _require_limits(team)
            team.check_no_differences()
            team.set_keys("key", "new", **_LIMITS)
            team.imagegen(APPLY)
            team.log_in_as("new")
            team.set_keys("new", **_LIMITS)
            team.imagegen(APPLY)
            team.give_root_disk(seed)
            team.imagegen("status --ssh --wait 2m")
            team.require_logins("root", key=False, ann=False)
            team.require_logins(key=False, ann=False, new=True, site=True)
            require(not team.list_remedies("ssh-key"), "the keys differ")
            team.add_by_hand("ann", 2)
            team.machines[2].sh(
                "systemctl restart etcd; grep ann@ /home/debian/.ssh/authorized_keys"
            )
    return team.result


def root_as_login(testbed: Testbed, **settings: object) -> str:
    """A key with options still opens root, and keeps its options."""
    with Team(testbed, ssh={"user": "root"}, extra_user_data=_OPEN_ROOT, **settings) as team:
        del team.spec["members"][1:]
        team.set_keys("key", here='from="10.240.0.0/24"', **_LIMITS)
        team.build_and_boot()
        team.wait_until_healthy()
        _require_limits(team)
        team.require_logins("root", here=True)
        team.check_no_differences()
    return "root has each key with its options"


# --- revocations ------------------------------------------------------------------------


def _count_own_keys(cluster: DiskCluster) -> int:
    return len(cluster.etcdctl("get --prefix imagegen-crl/ --keys-only").split())


def _revoke_without_third(cluster: DiskCluster, client: str) -> None:
    """Revoke a client that has an open connection, while demo-3 is off."""
    cluster.power_off("demo-3")
    with cluster.without_restart(), cluster.watching(client, 1) as events:
        cluster.require_failure(f"{_REVOKE} {client}", "missed-revocation")
        cluster.etcdctl("put /app/secret new")
        require(not cluster.can_write(client, 1), "the revoked client still writes")
        require("/app/secret" not in events.read_text(), "its connection is still open")


def _finish_revocation(cluster: DiskCluster, client: str) -> None:
    wait_for(lambda: cluster.can_write("valid", 3), what="demo-3 serves", timeout=120)
    require(_count_own_keys(cluster) == 1, "etcd does not have the CRL")
    with cluster.without_restart():
        cluster.imagegen(f"{_REVOKE} {client}")
    require(_count_own_keys(cluster) == 0, "the key has stayed")
    cluster.imagegen("status --ssh")


def _miss_revocation(cluster: DiskCluster, seed) -> None:
    _revoke_without_third(cluster, "first")
    with cluster.keeping_out("first", cluster.list_client_urls()):
        cluster.power_on(seed, keeps_root_disk=True)
        _finish_revocation(cluster, "first")


def _start_outdated_member_first(cluster: DiskCluster, seed) -> None:
    """Cut the power of the others too. They return one at a time, after demo-3."""
    _revoke_without_third(cluster, "second")
    with cluster.keeping_out("second", cluster.list_client_urls()):
        others, hold = list(cluster.machines), "/etc/systemd/system/etcd.service.d/hold.conf"
        for machine in others:
            machine.sh(f"printf '[Unit]\\nConditionPathExists=/run/go\\n' >{hold}")
            machine.cut_power()
            machine.wait_for_success("true")
        root, data = cluster.folder / "root", cluster.folder / "data"
        outdated = cluster.boot(seed, original=root, data_disk=data)
        wait_for(
            lambda: cluster.try_sh("ssh debian@10.240.0.13 pidof etcd").returncode == 0,
            what="demo-3 waits for its quorum",
            timeout=120,
        )
        remedies = cluster.list_remedies("permissions")
        require(not remedies, f"a waiting member is reported: {remedies}")
        for machine in others:
            machine.sh(f"rm {hold}; systemctl daemon-reload; systemctl start --no-block etcd")
            wait_for(lambda: cluster.can_write("valid", 3), what="demo-3 serves", timeout=120)
        require("had missed" in outdated.read_console(), outdated.read_console()[-2000:])
        cluster.imagegen("status --wait 2m")
        _finish_revocation(cluster, "second")


def _fail_to_start(cluster: DiskCluster) -> None:
    machine = cluster.machines[0]
    machine.sh(
        f"cp {guest.ETCD_DEFAULTS} /root/etcd; echo ETCD_LOG_LEVEL=x >>{guest.ETCD_DEFAULTS}"
    )
    machine.sh("! systemctl restart etcd; systemctl stop etcd")
    require(machine.sh("stat -c %a /etc/etcd/client-crl.der") == "644\n", "the port stays closed")
    machine.sh(f"cp /root/etcd {guest.ETCD_DEFAULTS}; systemctl start etcd")


@contextmanager
def _booting(testbed: Testbed, name: str, **settings: object) -> Iterator[Team]:
    """Yield a cluster with etcd 3.6, whose machines are not started yet."""
    with (
        serve_release(testbed, name, ipv4=True, minor="3.6") as install,
        Team(testbed, install=install, **settings) as cluster,
    ):
        yield cluster


def _list_clients(*names: str, authentication: bool) -> list[dict]:
    return [{"name": name} | (_WRITER if authentication else {}) for name in names]


def missed_revocations(testbed: Testbed, *, authentication: bool) -> str:
    """Revoke while a member is off, and again before a power cut of all."""
    names = ("first", "second", "valid")
    settings = {"authentication": authentication, "data_disk": _DATA_DISK}
    settings["clients"] = _list_clients(*names, authentication=authentication)
    with _booting(testbed, f"missed-{authentication}", **settings) as cluster:
        cluster.build_and_boot()
        seed = cluster.keep_seed("demo-3")
        for name in names:
            cluster.keep(name)
        with cluster.writing():
            if authentication:
                cluster.imagegen("auth apply --yes")
            _miss_revocation(cluster, seed)
            _fail_to_start(cluster)
        _start_outdated_member_first(cluster, seed)
    return cluster.result


def upgraded_access(testbed: Testbed) -> str:
    """Upgrade a cluster of 0.13.0 without a restart. Root's open keys go, and revocations hold."""
    clients = _list_clients("first", "valid", authentication=False)
    with Team(testbed, data_disk=_DATA_DISK, clients=clients, extra_user_data=_OPEN_ROOT) as team:
        team.set_keys("key", **_LIMITS)
        with team.using_release("0.13.0"):
            team.build_and_boot()
        seed = team.keep_seed("demo-3")
        for name in ("first", "valid"):
            team.keep(name)
        with team.writing():
            team.require_logins("root", **dict.fromkeys(_LIMITS, True))
            require(len(team.list_remedies("ssh-key")) == 3, "root's copies are not reported")
            with team.without_restart():
                follow_upgrade_steps(team)
            _require_limits(team)
            _miss_revocation(team, seed)
    return team.result


def removed_member(testbed: Testbed) -> str:
    """The certificate on the disk of a removed member no longer opens the client port."""
    with DiskCluster(testbed) as cluster:
        cluster.build_and_boot()
        folder, own = cluster.keep("client"), cluster.folder / "pki/demo/members/demo-3"
        for ending in (".pem", "-key.pem"):
            shutil.copy(own / f"server{ending}", folder / f"client{ending}")
        with cluster.writing():
            require(cluster.can_write("client", 1), "the member's certificate is rejected")
            leaving = cluster.machines.pop()
            with cluster.without_restart():
                output = cluster.imagegen("member remove cluster.yaml demo-3 --ssh")
            require(not any(cluster.can_write("client", n) for n in (1, 2)), output)
            cluster.machines.append(leaving)
            cluster.discard(leaving)
            del cluster.spec["members"][2]
            cluster.check_no_differences()
    return cluster.result


def cloud_kernel(testbed: Testbed) -> str:
    """Debian's cloud kernel lets the script end a revoked client's connection."""
    spec = example(1, clients=[{"name": "gone"}])
    spec.pop("pki", None)  # the default layout has a CRL from the start
    with testbed.cluster(testbed.build("cloud-kernel", spec)) as cluster:
        (member,) = cluster.members
        member.machine.power_on()
        cluster.wait_for_state("healthy")
        kernel, started = member.sh("uname -r"), member.sh("pidof etcd")
        files = (f"--cacert={cluster.client}/ca.pem", f"--cert={cluster.client}/gone.pem")
        watch = (
            "etcdctl",
            *files,
            f"--key={cluster.client}/gone-key.pem",
            "watch",
            "--prefix",
            "/",
        )
        log = testbed.work / "gone.watch"
        process = cluster.network.spawn(*watch, f"--endpoints={member.client_url}", log=log)
        try:
            cluster.wait(
                lambda: cluster.etcdctl("put", "/open", "yes") and "/open" in log.read_text(),
                "the watch is open",
                120,
            )
            cluster.imagegen("certs", "revoke", "spec.yaml", "--client", "gone")
            cluster.run_scripts("revoke")
            require(cluster.etcdctl("put", "/secret", "new").returncode == 0, "no write")
            cluster.pause(5)
        finally:
            end(process)
        require("cloud" in kernel and started == member.sh("pidof etcd"), "etcd has restarted")
        require("/secret" not in log.read_text(), "the connection is still open")
    return f"{kernel.strip()} has ended the connection without a restart"


# --- restores ---------------------------------------------------------------------------


def _can_log_in(cluster: DiskCluster, password: str) -> bool:
    command = (*cluster.format_etcdctl("pw", 1), f"--user=pw:{password}", "get", "/app/a")
    return not cluster.testbed.network.client(*command).returncode


def _read_password(cluster: DiskCluster) -> str:
    return (cluster.folder / "out/demo/client/pw-password").read_text().strip()


def _rotate(cluster: DiskCluster) -> tuple[str, str]:
    old = _read_password(cluster)
    cluster.imagegen("auth rotate cluster.yaml pw")
    return old, _read_password(cluster)


def _withdraw_grant(cluster: DiskCluster) -> None:
    """Save a snapshot in which the client `app` may write, and then take that right."""
    for rights in (_WRITER, _READER):
        cluster.spec["clients"][0] = {"name": "app", **rights}
        cluster.imagegen("auth apply --yes")
        if rights is _WRITER:
            cluster.sh("rm -f old.db; imagegen snapshot save cluster.yaml old.db")


def _kill_restore(cluster: DiskCluster) -> None:
    _withdraw_grant(cluster)
    # The second member's turn ends before the first quorum, and the users follow after it.
    cluster.sh(
        f'"$PYTHON" -m imagegen {_RESTORE} >restore.log 2>&1 &\n'
        """until [ "$(grep -c ': done' restore.log)" -ge 2 ]; do kill -0 $!; sleep 0.01; done\n"""
        "kill -KILL $!"
    )
    cluster.require_failure("status --ssh", "users-not-applied")
    wait_for(
        lambda: not cluster.try_sh(f"imagegen {_RESTORE}").returncode, what="it ends", timeout=200
    )
    require(not cluster.can_write("app", 1), "the withdrawn grant is back")
    cluster.imagegen("status --ssh")


def _restore_with_old_copy(cluster: DiskCluster) -> None:
    cluster.sh("cp -a pki older")
    old, new = _rotate(cluster)
    cluster.sh("rm old.db; imagegen snapshot save cluster.yaml old.db; rm -r pki; mv older pki")
    cluster.require_failure(_RESTORE, "restored-password")
    require(_can_log_in(cluster, new) and not _can_log_in(cluster, old), "the password is back")
    cluster.require_failure("status", "restored-password")
    _rotate(cluster)
    cluster.imagegen("status --ssh")


def _restore_without_third(cluster: DiskCluster) -> None:
    _withdraw_grant(cluster)
    old, new = _rotate(cluster)
    cluster.discard(cluster.machines[2])
    cluster.require_failure(_RESTORE, "not-restored")
    require(_can_log_in(cluster, new) and not _can_log_in(cluster, old), "the password is back")
    require(not cluster.can_write("app", 1), "the withdrawn grant is back")
    cluster.imagegen("member replace cluster.yaml demo-3")
    cluster.boot(cluster.get_seed("demo-3"))
    (cluster.folder / "known-hosts").unlink(missing_ok=True)
    cluster.imagegen("member replace cluster.yaml demo-3 --wait 5m")
    cluster.imagegen("status --ssh --wait 1m")


def restored_users(testbed: Testbed) -> str:
    """Restore three times: killed, with an old copy of the store, and with a lost member."""
    clients = [{"name": "app", **_WRITER}, {"name": "pw", "password": True, **_READER}]
    with _booting(testbed, "restored-users", authentication=True, clients=clients) as cluster:
        cluster.build_and_boot()
        cluster.wait_until_healthy()
        for name in ("app", "pw"):
            cluster.keep(name)
        _kill_restore(cluster)
        _restore_with_old_copy(cluster)
        _restore_without_third(cluster)
        with cluster.writing():
            cluster.imagegen("auth plan --exit-code")
    return cluster.result


# --- first boot -------------------------------------------------------------------------


def _import_odd_certificates(cluster: DiskCluster) -> None:
    """The members lack the loopback address, and imagegen's own name has a colon."""
    ca, members = BroughtCa(cluster.folder), {}
    ca.issue("own", usages=[CLIENT], common_name="system:etcd-admin")
    for member in cluster.spec["members"]:
        name = member["name"]
        ca.issue(name, usages=(SERVER, CLIENT), names=[name], addresses=[member["address"]])
        members[name] = {"server": name_files(name)}
    imports = {"ca": CA, "client": name_files("own"), "members": members}
    cluster.spec["pki"] = {"layout": "lab", "imports": imports}


def _break_etcdctl(cluster: DiskCluster) -> None:
    """Let the site install an etcdctl that comes first in PATH, and always fails."""
    file = {"path": "/usr/local/sbin/etcdctl", "permissions": "0755"}
    file["content"] = "#!/bin/sh\necho broken >&2\nexit 1\n"
    cluster.spec.setdefault("extra_user_data", {}).setdefault("write_files", []).append(file)


def _wait_until_stuck(cluster: DiskCluster) -> None:
    for machine in cluster.machines:
        machine.wait_for_text("etcdctl auth status: broken")
    output = cluster.try_sh("imagegen status --ssh 2>&1").stdout
    require("broken" in output and f"rm {guest.CLOSED}" in output, output)


def closed_first_boot(testbed: Testbed) -> str:
    """Cut the power of all before authentication is on. A reader never writes."""
    settings = {"authentication": True, "clients": [{"name": "reader", **_READER}]}
    with _booting(testbed, "closed", **settings) as cluster:
        _import_odd_certificates(cluster)
        _break_etcdctl(cluster)
        cluster.sh("imagegen templates export own; rm own/README.md -f")
        cluster.spec["templates"] = "own"
        cluster.imagegen("build")
        cluster.keep("reader")
        with cluster.keeping_out("reader", cluster.list_client_urls()):
            cluster.build_and_boot()
            _wait_until_stuck(cluster)
            for machine in cluster.machines:
                machine.sh("systemctl stop imagegen-firstboot; rm /usr/local/sbin/etcdctl")
            for machine in cluster.machines:
                machine.cut_power()
            cluster.imagegen("status --wait 5m")
            with cluster.writing():
                users = sorted(cluster.etcdctl("user list").split())
                require(users == ["root", "system:etcd-admin"], f"first boot has created {users}")
                cluster.imagegen("auth apply --yes")
                cluster.check_no_differences()
    return cluster.result


def way_out_of_first_boot(testbed: Testbed) -> str:
    """Follow the hint of a member that cannot enable authentication. The manual's unit runs."""
    [(_, recipe)] = list_blocks(read_section("sites", "Commands that need etcd"))
    with _booting(testbed, "way-out", authentication=True, **yaml.safe_load(recipe)) as cluster:
        del cluster.spec["members"][1:]
        _break_etcdctl(cluster)
        cluster.build_and_boot()
        _wait_until_stuck(cluster)
        cluster.type_on("demo-1", f"sudo rm {guest.CLOSED}")
        cluster.imagegen("status --wait 2m")
        cluster.imagegen("auth apply --yes")
        [machine] = cluster.machines
        machine.sh("rm -f /usr/local/sbin/etcdctl /var/lib/etcd-setup.done")
        machine.sh("systemctl restart --no-block etcd-setup")
        machine.wait_for_success("test -e /var/lib/etcd-setup.done")
    return "the port has opened, and the site's unit has succeeded with authentication"


SCENARIOS = [
    Scenarios(
        "access",
        [CLOUD_TRIXIE],
        {
            "restricted-keys": restricted_keys,
            "root-as-login": root_as_login,
            "root-as-login-plain": partial(root_as_login, first_boot="plain"),
            "missed-revocations": partial(missed_revocations, authentication=False),
            "missed-revocations-with-users": partial(missed_revocations, authentication=True),
            "upgraded-access": upgraded_access,
            "removed-member": removed_member,
            "restored-users": restored_users,
            "closed-first-boot": closed_first_boot,
            "way-out-of-first-boot": way_out_of_first_boot,
        },
    ),
    Scenarios("access", [CLOUD_TRIXIE], {"cloud-kernel": cloud_kernel}, NeedsVm.KERNEL),
]
