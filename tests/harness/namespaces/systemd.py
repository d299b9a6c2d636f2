"""Run members with real systemd and their real units, from first boot on.

For tests of etcd's unit: its failures, temporary settings, and changes of the release. No kernel
boots, so a cluster forms within seconds.
"""

import json
import shlex
import shutil
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import yaml

from imagegen.documents import guest
from tests.conftest import require_program
from tests.harness.namespaces.machine import PATH, PATIENCE, Member
from tests.harness.waiting import eventually

#: The machine shares /usr with the host. It hides the units that are enabled there, and the
#: programs that generate more of them from the host's disks and services.
_INIT = """
    mount --make-rshared / # as systemd does on a real machine, or units have no credentials
    mount -t tmpfs tmpfs /run
    for hidden in /lib/systemd/system/*.wants /lib/systemd/system/*.requires \\
        /lib/systemd/system-generators; do
        [ ! -d "$hidden" ] || mount -t tmpfs tmpfs "$hidden"
    done
    mkdir -p /run/systemd/system
    # Without one this would be a first boot of systemd's, which enables whatever is installed.
    tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
    printf '[Unit]\\nWants=systemd-journald.service\\n' >/run/systemd/system/lab.target
    umount --lazy /sys/fs/cgroup
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    group=/sys/fs/cgroup/imagegen-$(basename "$0")-$(stat -c %i "$0")
    mkdir "$group"
    echo 0 >"$group/cgroup.procs"
    exec unshare --cgroup sh -ec '
        umount /sys/fs/cgroup
        mount -t cgroup2 cgroup2 /sys/fs/cgroup
        echo on
        exec env container=lab /lib/systemd/systemd --system --unit=lab.target >/dev/null 2>&1'
"""
_REMOVE_GROUP = """
    mount -t cgroup2 cgroup2 /mnt
    group=/mnt/imagegen-$(basename "$0")-$(stat -c %i "$0")
    [ ! -d "$group" ] || find "$group" -depth -type d -exec rmdir {} +
"""
#: Files in the machine's own /etc that the host's programs need.
_FROM_HOST = ("group", "login.defs", "nsswitch.conf", "passwd", "shadow", "ssl")


class Booted(Member):
    """A member's machine with systemd, which starts with first boot."""

    SPACES = (
        *("--net", "--mount", "--uts", "--ipc", "--pid", "--mount-proc"),
        *("--fork", "--kill-child"),
    )
    INIT = _INIT
    OWN = ("opt", "usr/local", "var/log")

    def __init__(
        self,
        folder: Path,
        entry: dict[str, Any],
        user_data: str,
        etcd: str,
        own: tuple[str, ...] = (),
    ) -> None:
        for program in ("systemctl", "journalctl", "useradd"):
            require_program(program)
        super().__init__(folder, entry, user_data, etcd, (*self.OWN, *own))
        for name in _FROM_HOST:
            source = Path("/etc", name)
            copy = shutil.copytree if source.is_dir() else shutil.copy
            copy(source, folder / "etc" / name)
        path = folder / guest.CONFIG.lstrip("/")
        if path.exists():
            config = json.loads(path.read_text())
            path.write_text(json.dumps({**config, "console": str(folder / "console")}))
        eventually(lambda: self.run("systemctl", "is-active", "lab.target").returncode == 0, "init")
        self.run("hostname", self.name)

    @property
    def pid(self) -> int:
        """Return the process ID of its init, as seen from the host."""
        children = Path(f"/proc/{self._keeper.pid}/task/{self._keeper.pid}/children")
        return int(children.read_text())

    def inside(self, *command: str) -> tuple[str, ...]:
        """Return the command line that runs a command on this machine."""
        return ("nsenter", f"--target={self.pid}", "--all", *command)

    def start(self, **changes: str) -> None:
        """Start first boot, as the seed does, or start etcd after `stop`."""
        assert not changes
        unit = "etcd" if self.started else "imagegen-firstboot"
        done = self.run("systemctl", "start", "--no-block", unit)
        assert done.returncode == 0, done.stderr

    def boot(self) -> None:
        """Start first boot, which runs the start check itself."""
        self.start()

    @property
    def started(self) -> bool:
        return (self.folder / guest.GATE.lstrip("/")).exists()

    @property
    def running(self) -> bool:
        """Tell whether etcd's unit has not failed."""
        return self.run("systemctl", "is-failed", "etcd").returncode != 0

    @property
    def etcd(self) -> list[str]:
        """Return the process ID and the program of the running etcd."""
        return self.run("sh", "-c", "pidof etcd; readlink /proc/$(pidof etcd)/exe").stdout.split()

    @property
    def log(self) -> str:
        units = ("--unit=etcd", "--unit=imagegen-firstboot")
        return self.run("journalctl", "--no-pager", "--output=cat", *units).stdout

    def ask(self, path: str, *, peer: bool = False) -> Any:
        """Return the JSON answer of this member's etcd."""
        role, url = ("PEER_", self.peer_url) if peer else ("", self.client_url)
        done = self.curl(
            f"{url}{path}",
            ca=self.settings[f"ETCD_{role}TRUSTED_CA_FILE"],
            credential=(
                self.settings[f"ETCD_{role}CERT_FILE"],
                self.settings[f"ETCD_{role}KEY_FILE"],
            ),
        )
        return json.loads(done.stdout)

    @property
    def saves_at_once(self) -> bool:
        """Tell whether etcd takes a snapshot after each write, now or after its next start."""
        properties = self.run(
            "systemctl", "show", "--property=EnvironmentFiles,MainPID", "etcd"
        ).stdout
        pid = properties.partition("MainPID=")[2].split()[0]
        return (
            "snapshot" in properties or "IMAGEGEN" in self.run("cat", f"/proc/{pid}/environ").stdout
        )

    def run_script(
        self, script: Path, *arguments: str, host: str = "", wrapper: Sequence[str] = ()
    ) -> subprocess.CompletedProcess[str]:
        """Run a script of imagegen, which restarts etcd with systemd."""
        assert not host
        return self.run(*wrapper, "sh", str(script), *arguments, timeout=PATIENCE)

    def stop(self) -> None:
        self.run("systemctl", "stop", "etcd")

    def kill(self) -> None:
        """Kill etcd with SIGKILL; systemd starts it again."""
        self.run("systemctl", "kill", "--signal=KILL", "etcd")

    def cut_power(self) -> None:
        """Stop the whole machine at once."""
        super().close()

    def close(self) -> None:
        with suppress(ValueError, OSError):  # it may have stopped already
            self.cut_power()
        # The control group can be removed after its last process has ended.
        command = ("unshare", "--mount", "sh", "-c", _REMOVE_GROUP, str(self.folder))
        eventually(
            lambda: (
                (
                    subprocess.run(command, env={"PATH": PATH}, capture_output=True, check=False)
                ).returncode
                == 0
            ),
            "its control group is removed",
        )


class Packaged(Booted):
    """A machine with its own apt and dpkg, on which first boot installs etcd's package."""

    INIT = f"""
        mkdir "$0/over" "$0/work"
        mount -t overlay overlay -o "lowerdir=/usr,upperdir=$0/over,workdir=$0/work" /usr
        mount --bind "$0/usr/local" /usr/local
        {_INIT}"""
    OWN = (*Booted.OWN, "var/cache")

    def __init__(self, folder: Path, *arguments: Any) -> None:
        super().__init__(folder, *arguments)
        for name in ("adduser.conf", "alternatives", "ld.so.cache"):
            subprocess.run(("cp", "--archive", f"/etc/{name}", folder / "etc"), check=True)
        subprocess.run(("cp", "--archive", "/var/lib/dpkg", folder / "var/lib"), check=True)
        sources = folder / "etc/apt/sources.list"
        sources.parent.mkdir(parents=True, exist_ok=True)
        sources.write_text("deb [trusted=yes] http://192.0.2.1:8080/apt ./\n")


class Plain(Booted):
    """A machine without the first-boot program, on which the test does cloud-init's work."""

    OWN = (*Booted.OWN, "usr/local/bin")
    started = False

    def __init__(self, folder: Path, entry: dict[str, Any], user_data: str, *rest: Any) -> None:
        super().__init__(folder, entry, user_data, *rest)
        self._config = yaml.safe_load(user_data)
        self._deferred = [file for file in self._config["write_files"] if file.get("defer")]
        for file in self._deferred:
            path = folder / file["path"].lstrip("/")
            file["content"] = path.read_bytes()  # decoded
            path.unlink()

    def start(self, **changes: str) -> None:
        """Create users, install packages, write deferred files and run the commands.

        After `stop`, only start etcd.
        """
        assert not changes
        if self.started:
            self._work("systemctl start --no-block etcd")
            return
        self.started = True
        # The commands do not wait for the web server.
        ask = ("curl", "--silent", "--fail", "http://192.0.2.1:8080/")
        eventually(lambda: self.run(*ask).returncode == 0, "the web server answers")
        for user in self._config.get("users", ())[1:]:
            options = ("--system", "--user-group", "--home-dir", user["homedir"])
            self._work(shlex.join(["useradd", *options, user["name"]]))
        if packages := self._config.get("packages"):
            install = ("apt-get", "--option=Dpkg::Options::=--force-confold", "--assume-yes")
            # Containers have this file, which keeps packages from starting their services.
            prepare = ("rm -f /usr/sbin/policy-rc.d", "apt-get update")
            self._work(*prepare, shlex.join([*install, "install", *packages]))
        for file in self._deferred:
            path = self.folder / file["path"].lstrip("/")
            path.write_bytes(file["content"])
            path.chmod(int(file.get("permissions", "0644"), 8))
            self._work(shlex.join(["chown", file.get("owner", "root:root"), file["path"]]))
        self._work(*self._config["runcmd"])

    def _work(self, *commands: str) -> None:
        """Run commands with the PATH that systemd gives to services such as cloud-init."""
        path = f"/usr/local/sbin:/usr/local/bin:{PATH}"
        done = subprocess.run(
            self.inside("sh", "-c", "\n".join(commands)),
            env={"PATH": path, "DEBIAN_FRONTEND": "noninteractive"},
            capture_output=True, text=True, timeout=300, check=False,
        )  # fmt: skip
        assert done.returncode == 0, done.stdout + done.stderr


class PlainPackaged(Packaged, Plain):
    """The same, with its own apt and dpkg."""

    OWN = (*Packaged.OWN, "usr/local/bin")


class Existing(Packaged):
    """A machine with another host name, and without cloud-init or any file of a seed."""

    def __init__(self, folder: Path, *arguments: Any) -> None:
        super().__init__(folder, *arguments)
        shutil.copy("/etc/os-release", folder / "etc")
        (folder / "console").touch()
        self.run("mount", "--bind", str(folder / "console"), guest.CONSOLE)
        self.run("hostname", "rented")

    def write_files(self, user_data: str) -> None:
        pass
