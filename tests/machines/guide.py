"""Follow the tasks of the guide as printed.

The spec differs only in the NIC's name, and in the addresses of S3 and of etcd's releases.
production_guide.py takes the same steps with another spec.
"""

import re
import shutil
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import yaml

from tests.docs.guide import TASKS, Task
from tests.docs.pages import list_blocks, list_inline_code
from tests.harness.virtual import power_cut
from tests.harness.virtual.container import INTERFACE
from tests.harness.virtual.host import wait_for
from tests.harness.virtual.network import end
from tests.harness.virtual.testbed import Testbed
from tests.helpers.releases import real_archive
from tests.helpers.s3_server import CREDENTIALS, SECRET

from .drill import require
from .install import ARCHIVE, serve_folder
from .production_site import S3, ProductionSite
from .selection import CLOUD_TRIXIE, Scenarios
from .workstation import Workstation

_RESTARTS = "systemctl show --property=InvocationID etcd"


class Reader:
    """Types the guide's commands, and takes its other steps."""

    def __init__(self, site: ProductionSite, resources: ExitStack) -> None:
        self.site, self.person = site, Workstation(site.testbed, "reader")
        self.resources = resources
        self.spec_file = self.person.folder / "cluster.yaml"
        #: The server stays, because each later machine downloads etcd at its first boot.
        self.releases = resources.enter_context(serve_folder(site.testbed, self.person.home.name))

    def type(self, *commands: str) -> str:
        output = self.person.type(*commands)
        print(*(f"$ {command}" for command in commands), output, sep="\n", flush=True)
        return output

    @property
    def spec(self) -> dict:
        return yaml.safe_load(self.spec_file.read_text())

    def extend_spec(self, addition: Mapping[str, object]) -> None:
        self.spec_file.write_text(yaml.safe_dump(self.spec | addition))

    def pin_release(self, download: str, pin: str) -> None:
        """Type the commands that print a release's section, and merge that into the spec."""
        [version] = re.findall(r"/v([\d.]+)/", download)
        served, url = self.releases
        real_archive(served, version)
        self.type(re.sub(r"https://\S+/", f"{url}/", download))
        install = yaml.safe_load(self.type(f"{pin} 2>/dev/null"))["install"]
        install["release"]["url"] = f"{url}/{ARCHIVE}"
        self.extend_spec({"install": self.spec.get("install", {}) | install})

    @property
    def members(self) -> list[dict[str, str]]:
        return self.spec["members"]

    def set_members(self, members: list[dict[str, str]]) -> None:
        self.extend_spec({"members": [member | {"interface": INTERFACE} for member in members]})

    def boot_during(self, command: str, name: str) -> str:
        """Create a member's machine while a command waits for it."""
        seed = self.person.output / "members" / name
        with ThreadPoolExecutor() as pool:
            typed = pool.submit(self.type, command)
            wait_for(lambda: typed.done() or (seed / "seed.iso").exists(), what=name, timeout=600)
            if not typed.done():
                self.site.boot(seed)
            return typed.result()

    def read_everywhere(self, script: str) -> set[str]:
        return {machine.sh(script) for machine in self.site.machines.values()}

    def hand_out(self) -> None:
        """Copy the client's three files to its program."""
        self.person.type("mkdir -p ../app; cd out/demo/client; cp ca.pem app*.pem ../../../../app")

    def ask_as_app(self, arguments: str) -> str:
        """Return the output of etcdctl with the program's files, or nothing after a failure."""
        files = "--cacert ca.pem --cert app.pem --key app-key.pem"
        command = f"cd ../app; etcdctl --endpoints 10.240.0.11:2379 {files} {arguments}"
        done = self.person.try_typing(command)
        return "" if done.returncode else done.stdout


def read_yaml(task: Task) -> dict:
    return yaml.safe_load(dict(list_blocks(task.text))["yaml"])


def _require_end(task: Task, output: str) -> None:
    """Check that a command has printed the words of "You are done when"."""
    require(bool(task.proofs) and all(words in output for words in task.proofs), output)


def _create(reader: Reader, task: Task) -> None:
    (keys := reader.person.home / ".ssh").mkdir()
    (keys / "id_ed25519.pub").write_text(reader.person.public_key)
    init, check, build, back_up, *after_boot = task.commands
    reader.type(init)
    reader.set_members(reader.members)
    reader.type(check, build, back_up)
    for member in reader.members:
        reader.site.boot(reader.person.output / "members" / member["name"])
    reader.type(*after_boot)


def _check_health(reader: Reader, task: Task) -> None:
    require(bool(re.search(r"(?m)^demo +healthy", reader.type(*task.commands))), "not healthy")


def _change_setting(reader: Reader, task: Task) -> None:
    reader.extend_spec(read_yaml(task))
    _require_end(task, reader.type(*task.commands))
    require(reader.read_everywhere("grep -c =4294967296 /etc/default/etcd") == {"1\n"}, "no quota")


def _add_client(reader: Reader, task: Task) -> None:
    reader.extend_spec(read_yaml(task))
    reader.type(*task.commands)
    reader.hand_out()
    require(bool(reader.ask_as_app("put /app/setting on")), "the client cannot write")


def _renew(reader: Reader, task: Task) -> None:
    certificates, starts = map(reader.read_everywhere, ("cat /etc/etcd/server.pem", _RESTARTS))
    old = (reader.person.output / "client/app.pem").read_text()
    _require_end(task, reader.type(*task.commands))
    require((reader.person.output / "client/app.pem").read_text() != old, "app.pem is the same")
    require(not certificates & reader.read_everywhere("cat /etc/etcd/server.pem"), "not renewed")
    require(starts == reader.read_everywhere(_RESTARTS), "etcd has restarted")
    reader.hand_out()


@contextmanager
def _watching_as_app(reader: Reader) -> Iterator[Path]:
    """Keep a connection open with a copy of the client's files. Yield the file with its events."""
    copy = shutil.copytree(reader.person.home / "app", reader.person.home / "thief")
    files = (f"--cacert={copy}/ca.pem", f"--cert={copy}/app.pem", f"--key={copy}/app-key.pem")
    watch = ("etcdctl", "--endpoints=10.240.0.11:2379", *files, "watch", "--prefix", "/app/")
    events = copy / "events"
    process = reader.site.testbed.network.spawn(*watch, log=events)
    try:
        wait_for(
            lambda: reader.ask_as_app("put /app/open yes") and "/app/open" in events.read_text(),
            what="the watch is open",
            timeout=60,
        )
        yield events
    finally:
        end(process)


def _revoke(reader: Reader, task: Task) -> None:
    starts = reader.read_everywhere(_RESTARTS)
    with _watching_as_app(reader) as events:
        _require_end(task, reader.type(*task.commands))
        require(not reader.ask_as_app("get /app/setting"), "the revoked certificate works")
        reader.hand_out()
        require(bool(reader.ask_as_app("put /app/secret new")), "the new key does not work")
        require(starts == reader.read_everywhere(_RESTARTS), "etcd has restarted")
    require("/app/secret" not in events.read_text(), "a member has kept its connections")


def upgrade(reader: Reader, task: Task) -> None:
    download, pin, *rest = task.commands
    reader.pin_release(download, pin)
    _require_end(task, reader.type(*rest))
    version = reader.spec["install"]["release"]["version"]
    status = reader.person.type("imagegen status cluster.yaml --ssh")
    require(status.count(f" {version} ") >= 3, "an old etcd runs")
    require(any(reader.person.output.glob("upgrade/*.db")), "no snapshot was saved")


def _reboot(reader: Reader, task: Task) -> None:
    machines = reader.site.machines
    machines["demo-2"].sh("touch /run/reboot-required")
    output = reader.type(*task.commands)
    require(output.count("has rebooted") == 1, output)
    boots = {name: machine.boots for name, machine in machines.items()}
    require(boots == {"demo-1": 1, "demo-2": 2, "demo-3": 1}, f"{boots}")


def _replace(reader: Reader, task: Task) -> None:
    forget, replace, *rest = task.commands
    reader.site.power_off("demo-2")
    reader.type(forget)
    _require_end(task, reader.boot_during(replace, "demo-2"))
    reader.type(*rest)


def add_member(reader: Reader, task: Task) -> None:
    add, *rest = task.commands
    [entry] = (yaml.safe_load(code) for code in list_inline_code(task.text) if code[0] == "{")
    reader.set_members([*reader.members, entry])
    _require_end(task, reader.boot_during(add, entry["name"]))
    reader.type(*rest)


def set_up_backups(reader: Reader, task: Task, **settings: str) -> None:
    create_secrets, *rest = task.commands
    reader.type(create_secrets)
    (reader.person.folder / "restic.env").write_text(CREDENTIALS)
    shutil.copy(reader.site.storage / "server.pem", reader.person.folder / "s3-ca.pem")
    section = read_yaml(task)["backup"] | {"ca_file": "s3-ca.pem"} | settings
    section["repository"] = section["repository"].replace("s3.example.org", S3)
    reader.extend_spec({"backup": section})
    [proof] = (code for code in list_inline_code(task.text) if code.startswith("test restore"))
    require(bool(re.search(proof.replace("...", ".*"), reader.type(*rest))), "no proven backup")


def _restore(reader: Reader, task: Task) -> None:
    require(bool(reader.ask_as_app("del /app/setting")), "the client cannot write")
    list_backups, *rest = task.commands
    *_, newest = re.findall(r"(?m)^[0-9a-f]{8,}", reader.type(list_backups))
    _require_end(task, reader.type(*(line.replace("--id ID", f"--id {newest}") for line in rest)))
    require("on" in reader.ask_as_app("get /app/setting").split(), "the key is still missing")
    require(not (reader.person.output / "snapshot.iso").exists(), "the data is in the output")


def remove_access(reader: Reader, task: Task) -> None:
    """First give a colleague a key, and let that person open a session."""
    colleague, keys = (
        Workstation(reader.site.testbed, "leaving"),
        reader.spec["ssh_authorized_keys"],
    )
    reader.extend_spec({"ssh_authorized_keys": [*keys, colleague.public_key]})
    reader.person.type("imagegen apply cluster.yaml --ssh")
    logins = [f"ssh -o BatchMode=yes debian@{member['address']}" for member in reader.members]
    colleague.type(*(f"{login} sudo true" for login in logins))
    with ThreadPoolExecutor() as pool:
        session = pool.submit(colleague.try_typing, f"{logins[0]} sleep 1500")
        reader.site.machines["demo-1"].wait_for_success("pidof sleep")
        reader.extend_spec({"ssh_authorized_keys": keys})
        _require_end(task, "".join(map(reader.type, task.commands)))
        require(session.done(), "the colleague's session is still open")
    refusals = (colleague.try_typing(f"{login} true").returncode for login in logins)
    require(all(refusals), "the colleague can still log in")


STEPS: dict[str, Callable[[Reader, Task], None]] = {
    "Create a cluster": _create,
    "Check its health": _check_health,
    "Change a setting": _change_setting,
    "Add a client": _add_client,
    "Renew the certificates": _renew,
    "Revoke a client": _revoke,
    "Reboot for updates": _reboot,
    "Replace a lost machine": _replace,
    "Upgrade etcd": upgrade,
    "Set up backups": set_up_backups,
    "Restore a backup": _restore,
    "Add a member": add_member,
    "Remove a person's access": remove_access,
}
_STATUS = "imagegen status cluster.yaml --ssh"
_DIFFS = [f"imagegen diff cluster.yaml {how} --exit-code" for how in ("--ssh", "--ignore-output")]
#: The further commands of the last release's guide, which people's scripts may still have.
_RELEASED_STEPS = {
    "Change a setting": _DIFFS,
    "Renew the certificates": ["imagegen apply cluster.yaml --ssh", _STATUS],
    "Revoke a client": ["imagegen apply cluster.yaml --ssh --restart", _STATUS],
    "Replace a lost machine": [_STATUS],
    "Upgrade etcd": ["imagegen snapshot save cluster.yaml before.db --ssh", *_DIFFS],
    "Restore a backup": ["rm -rf out/demo/members out/demo/snapshot.iso", _STATUS],
    "Add a member": [_STATUS],
}


def end_with_power_cut(reader: Reader) -> None:
    urls = [f"https://{member['address']}:2379" for member in reader.members]
    machines, store = [*reader.site.machines.values()], reader.person.folder / "pki/demo"
    power_cut.survive_power_cut(reader.site.testbed.network, machines, store, urls)


def guide(testbed: Testbed) -> str:
    """Take each task, the checks of its "You are done when", and the steps that it once had."""
    require(STEPS.keys() == TASKS.keys(), "the contents have other tasks")
    with ExitStack() as resources:
        site = ProductionSite(testbed, resources)
        site.start_s3(SECRET)
        reader = Reader(site, resources)
        for title, take_steps in STEPS.items():
            print(f"== {title}", flush=True)
            take_steps(reader, TASKS[title])
            reader.person.type(*TASKS[title].checks, "test ! -e out/demo/members")
            reader.person.type(*_RELEASED_STEPS.get(title, ()))
        end_with_power_cut(reader)
    return f"{len(TASKS)} tasks"


SCENARIOS = [Scenarios("guide", [CLOUD_TRIXIE], {"guide": guide})]
