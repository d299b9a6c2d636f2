"""Show on containers that the default settings keep clients and users out."""

import json
import shutil
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.docs.pages import list_shell_lines, read
from tests.harness.virtual.container import DATA_DISK, SEED
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.host import wait_for
from tests.harness.virtual.network import end
from tests.harness.virtual.testbed import Testbed
from tests.helpers.kinds import list_kinds

from .drill import require
from .edits.cluster import APPLY, RENEW, EditedCluster
from .install import serve_release
from .selection import CLOUD_TRIXIE, Scenarios

_STARTS = "systemctl show --property=InvocationID etcd"
_DATA_DISK = {"device": DATA_DISK}
_REVOKE = "certs revoke --ssh --yes --client"
_RESTORE = "snapshot restore cluster.yaml old.db --ssh --yes"


class DiskCluster(EditedCluster):
    """Three members with data disks, and clients that have kept their first files."""

    def keep(self, name: str) -> Path:
        """Copy a client's files to a folder, with the names that the writer expects."""
        (folder := self.folder / name).mkdir()
        for ending in (".pem", "-key.pem"):
            shutil.copy(self.folder / f"out/demo/client/{name}{ending}", folder / f"client{ending}")
        shutil.copy(self.folder / "out/demo/client/ca.pem", folder)
        return folder

    def format_etcdctl(self, client: str, number: int) -> list[str]:
        files = {"cacert": "ca", "cert": "client", "key": "client-key"}
        options = (
            f"--{option}={self.folder / client / name}.pem" for option, name in files.items()
        )
        return ["etcdctl", *options, f"--endpoints=10.240.0.1{number}:2379"]

    def can_write(self, client: str, number: int, key: str = "/app/a") -> bool:
        return not self.testbed.network.client(
            *self.format_etcdctl(client, number), "put", key, "b"
        ).returncode

    @contextmanager
    def watching(self, client: str, number: int) -> Iterator[Path]:
        """Keep one connection open, and yield the file with the events that arrive through it."""
        log, watch = self.folder / f"{client}.watch", ("watch", "--prefix", "/app/")
        process = self.testbed.network.spawn(*self.format_etcdctl(client, number), *watch, log=log)
        try:
            wait_for(
                lambda: self.etcdctl("put /app/open yes") and "/app/open" in log.read_text(),
                what="the watch is open",
                timeout=60,
            )
            yield log
        finally:
            end(process)

    @contextmanager
    def keeping_out(self, client: str, urls: list[str], key: str = "/app/a") -> Iterator[None]:
        """Let a client try to write all the time. It must never succeed."""
        log = self.folder / f"{client}.writes"
        log.write_text("")
        program = (sys.executable, "-m", "tests.harness.intruder", str(self.folder / client))
        process = self.testbed.network.spawn(
            *program, str(log), key, *urls, log=log.with_suffix(".out")
        )
        try:
            wait_for(log.read_text, what=f"{client} has tried", timeout=60)
            yield
            require(process.poll() is None, log.with_suffix(".out").read_text())
        finally:
            end(process)
        attempts = Counter(log.read_text().splitlines())
        require(not any("wrote" in line for line in attempts), f"{client}: {attempts}")
        print(f"  {client} was kept out {attempts.total()} times", flush=True)

    def keep_seed(self, name: str) -> Path:
        return Path(shutil.copytree(self.get_seed(name), self.folder / "old-seed" / name))

    def power_off(self, name: str) -> None:
        """Shut a member down, and keep both of its disks."""
        [machine] = (machine for machine in self.machines if machine.name == name)
        machine.save_data_disk(self.folder / "data")
        shutil.rmtree(self.folder / "root", ignore_errors=True)
        machine.copy_disk(self.folder / "root")
        self.discard(machine)

    def power_on(self, seed: Path, *, keeps_root_disk: bool) -> None:
        root = self.folder / "root" if keeps_root_disk else None
        self.boot(seed, original=root, data_disk=self.folder / "data")
        (self.folder / "known-hosts").unlink(missing_ok=True)
        self.wait_for_boots()

    def give_root_disk(self, seed: Path) -> None:
        self.power_off(seed.name)
        self.power_on(seed, keeps_root_disk=False)

    @contextmanager
    def without_restart(self) -> Iterator[None]:
        starts = self.read_everywhere(_STARTS)
        yield
        require(starts == self.read_everywhere(_STARTS), "etcd has restarted")

    def require_failure(self, command: str, *kinds: str) -> None:
        done = self.try_sh(f"imagegen {command}")
        output = done.stdout + done.stderr
        require(done.returncode == 1 and {*kinds} <= {*list_kinds(output)}, f"{command}: {output}")


def _revoke_while_a_member_is_off(cluster: DiskCluster, seed: Path) -> None:
    """This is the cluster's first revocation, which must not need a restart."""
    urls = cluster.list_client_urls()
    cluster.power_off(seed.name)
    cluster.require_failure(f"{_REVOKE} first", "missed-revocation")
    with cluster.keeping_out("first", urls):
        cluster.power_on(seed, keeps_root_disk=True)
        wait_for(lambda: cluster.can_write("second", 3), what="demo-3 serves", timeout=120)
        cluster.imagegen(f"{_REVOKE} first")
    cluster.imagegen("status")


def _end_open_connection(cluster: DiskCluster) -> None:
    with cluster.watching("second", 2) as events:
        cluster.imagegen(f"{_REVOKE} second")
        cluster.etcdctl("put /app/secret new")
        require(not cluster.can_write("second", 2), "the revoked client still writes")
        require("/app/secret" not in events.read_text(), "its connection is still open")


def revoked_clients(testbed: Testbed) -> str:
    """Revoke two clients, and give a member its first seed, also after it has got new keys."""
    clients = [{"name": "first"}, {"name": "second"}]
    with DiskCluster(testbed, data_disk=_DATA_DISK, clients=clients) as cluster:
        cluster.build_and_boot()
        seed = cluster.keep_seed("demo-3")
        for name in ("first", "second"):
            cluster.keep(name)
        with cluster.writing():
            _revoke_while_a_member_is_off(cluster, seed)
            _end_open_connection(cluster)
            with cluster.keeping_out("second", cluster.list_client_urls()):
                cluster.give_root_disk(seed)
                cluster.imagegen("status --ssh --wait 2m")
                cluster.imagegen(f"{RENEW} --new-keys --member demo-3")
                cluster.give_root_disk(seed)
                cluster.imagegen(f"{APPLY} --member demo-3")
                cluster.imagegen("status --ssh --wait 2m")
    return cluster.result


def follow_upgrade_steps(cluster: DiskCluster) -> None:
    """Type the manual's commands, and the changelog's step for a data disk."""
    steps = read(Path("docs/upgrade-imagegen.md"))
    for line in list_shell_lines(steps):
        cluster.sh(line.replace("--ssh", "--ssh --yes"))
    cluster.imagegen("build --force")
    cluster.check_no_differences()


def upgraded_defaults(testbed: Testbed) -> str:
    """Upgrade a cluster from before the safe defaults. It then keeps revoked clients out too."""
    clients = [{"name": "first"}, {"name": "second"}]
    with DiskCluster(testbed, data_disk=_DATA_DISK, clients=clients) as cluster:
        with cluster.using_release("0.12.0"):
            cluster.build_and_boot()
        for name in ("first", "second"):
            cluster.keep(name)
        with cluster.writing():
            first_seed = cluster.keep_seed("demo-3").rename(cluster.folder / "demo-3")
            follow_upgrade_steps(cluster)
            seed = cluster.keep_seed("demo-3")
            _revoke_while_a_member_is_off(cluster, first_seed)
            _end_open_connection(cluster)
            with cluster.keeping_out("second", cluster.list_client_urls()):
                cluster.give_root_disk(seed)
                cluster.imagegen("status --ssh --wait 2m")
    return cluster.result


def _restore_under_a_watch(cluster: DiskCluster) -> None:
    """The snapshot has neither the client's user nor the revision that its watch has seen."""
    with cluster.watching("app", 1) as events:
        cluster.imagegen(_RESTORE)
        wait_for(lambda: "compacted" in events.read_text(), what="the watch ends", timeout=120)
    cluster.imagegen("auth plan --exit-code")
    require(cluster.can_write("app", 1), "the client has no user")


def first_users(testbed: Testbed) -> str:
    """Boot with `authentication`, and restore a snapshot from before `auth apply`."""
    app = {"name": "app", "grants": [{"prefix": "/app/", "access": "readwrite"}]}
    with (
        serve_release(testbed, "first-users", ipv4=True) as install,
        DiskCluster(testbed, install=install, authentication=True, clients=[app]) as cluster,
    ):
        cluster.build_and_boot()
        cluster.keep("app")
        cluster.wait_for_boots()
        with cluster.keeping_out("app", cluster.list_client_urls(), "/other"), cluster.writing():
            users = cluster.etcdctl("user list").split()
            require(sorted(users) == ["client", "root"], f"first boot has created {users}")
            require("missing-users" in cluster.sh("imagegen status 2>&1"), "no warning")
            cluster.imagegen("auth apply --yes")
        cluster.etcdctl("auth disable")
        cluster.etcdctl("user delete app")
        cluster.require_failure("status", "authentication-off")
        cluster.imagegen("snapshot save cluster.yaml old.db")
        cluster.imagegen("auth apply --yes")
        _restore_under_a_watch(cluster)
        require(not cluster.can_write("app", 1, "/other"), "authentication is off")
    return cluster.result


def seed_before_authentication(testbed: Testbed) -> str:
    """Give a member a seed that lacks the key for tokens. It starts, and has the CRL."""
    clients = [{"name": "gone"}]
    with (
        serve_release(testbed, "before-authentication", ipv4=True) as install,
        DiskCluster(testbed, install=install, data_disk=_DATA_DISK, clients=clients) as cluster,
    ):
        cluster.build_and_boot()
        seed = cluster.keep_seed("demo-3")
        cluster.keep("gone")
        with cluster.writing():
            cluster.imagegen(f"{_REVOKE} gone")
            with cluster.keeping_out("gone", cluster.list_client_urls()):
                cluster.spec |= {"authentication": True, "clients": []}
                cluster.imagegen("build --refresh")
                cluster.imagegen(APPLY)
                cluster.imagegen("auth apply --yes")
                cluster.give_root_disk(seed)
                output = cluster.try_sh("imagegen status --ssh --wait 20s 2>&1").stdout
                kinds = list_kinds(output)
                require("gone-back" in kinds and "revocation-list" not in kinds, output)
                cluster.imagegen(f"{APPLY} --member demo-3")
                cluster.imagegen("status --ssh")
    return cluster.result


def other_users(testbed: Testbed) -> str:
    """While first boot waits, no user can read the seed, and the default user is the site's."""
    user = {"name": "debian", "shell": "/bin/sh", "sudo": "ALL=(ALL) ALL"}
    site = {"users": [user], "apt": {"ftp_proxy": "http://a:hunter2@192.0.2.1"}}
    with ContainerCluster(testbed, 3, no_power_cut="it waits", extra_user_data=site) as cluster:
        cluster.imagegen("build")
        seed = cluster.get_seed("demo-1")
        (seed / "user-data").chmod(0o644)  # as Incus leaves it
        machine = cluster.boot(seed)
        secrets = "grep -rlsE 'hunter2|PRIVATE KEY-----' /etc /run /var/lib/cloud /var/log || :"
        require(not (paths := cluster.type_on("demo-1", secrets)), f"a user can read {paths}")
        require("PRIVATE KEY" in machine.sh(f"cat {SEED}/user-data"), "the seed is gone")
        account = machine.sh("getent passwd debian; grep -h ^debian /etc/sudoers.d/*")
        require("/bin/sh\n" in account and "NOPASSWD" not in account, account)
    return f"the default user has {json.dumps(user)}, and can read no secret"


SCENARIOS = [
    Scenarios(
        "edits",
        [CLOUD_TRIXIE],
        {
            "revoked-clients": revoked_clients,
            "upgraded-defaults": upgraded_defaults,
            "first-users": first_users,
            "seed-before-authentication": seed_before_authentication,
            "other-users": other_users,
        },
    )
]
