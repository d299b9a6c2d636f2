"""Follow the guide's tasks with Production's spec, authentication and a release.

A writer runs meanwhile, and the nightly check follows each task.
"""

import re
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import yaml

from tests.docs.guide import TASKS, Task
from tests.docs.pages import list_inline_code, list_shell_lines
from tests.harness.virtual.network import end
from tests.harness.virtual.testbed import Testbed
from tests.harness.writer import PREFIX, Writer
from tests.helpers.releases import upstream
from tests.helpers.s3_server import SECRET

from . import guide
from .drill import require
from .guide import Reader
from .production import ETCDCTL
from .production_site import ADDRESSES, STEPS, ProductionSite
from .production_steps import NIGHTLY_CHECK, PREPARATION, fill_in_spec
from .selection import CLOUD_TRIXIE, Scenarios
from .workstation import Workstation

#: Edits, steps on a hypervisor and copies to clients do not count. Neither does Prometheus.
#: The figure is for the first twelve tasks.
MOST_COMMANDS = 51


class CountingReader(Reader):
    count = 0

    def type(self, *commands: str) -> str:
        self.count += len(commands)
        return super().type(*commands)


def _find_code(text: str, beginning: str) -> str:
    """Return what a step says to write or to run with authentication."""
    [code] = (code for code in list_inline_code(text) if code.startswith(beginning))
    return code


def _create(reader: Reader, _task: Task) -> None:
    commands = list(list_shell_lines(PREPARATION))
    reader.type(*commands[:3])
    fill_in_spec(reader.site, reader.person, Workstation(reader.site.testbed, "colleague"))
    reader.pin_release(*TASKS["Upgrade etcd"].commands[:2])
    clients = [{"name": "prometheus"}, {"name": "backup", "access": "root"}]
    backup = reader.spec["backup"] | {"client": "backup"}
    reader.extend_spec({"authentication": True, "clients": clients, "backup": backup})
    reader.type(*commands[3:])
    for name in ADDRESSES:
        reader.site.boot(reader.person.output / "members" / name)
    wait, compare, *rest = list(list_shell_lines(STEPS))[:-3]
    reader.type(wait, compare, _find_code(STEPS, "imagegen auth"), *rest)


def _add_client(reader: Reader, task: Task) -> None:
    [client] = guide.read_yaml(task)["clients"]
    client |= yaml.safe_load(_find_code(task.text, "grants:"))
    reader.extend_spec({"clients": [*reader.spec["clients"], client]})
    *create, try_out = task.commands
    reader.type(*create, _find_code(task.text, "imagegen auth"), try_out)
    reader.hand_out()
    require(bool(reader.ask_as_app("put /app/setting on")), "the client cannot write")


def _upgrade(reader: Reader, task: Task) -> None:
    """Go to the next minor version, because the cluster has begun with the page's release."""
    present = re.escape(reader.spec["install"]["release"]["version"])
    guide.upgrade(reader, Task(re.sub(present, upstream("3.6"), task.text)))


def _set_up_backups(reader: Reader, task: Task) -> None:
    """First end the backups that Production has set up. That is not a part of the task."""
    reader.extend_spec({"backup": None})
    reader.person.type("imagegen apply cluster.yaml --ssh", "imagegen build cluster.yaml --refresh")
    repository = "s3:https://s3.example.org/etcd-backups-2"
    guide.set_up_backups(reader, task, client="backup", repository=repository)


def _add_members(reader: Reader, task: Task) -> None:
    guide.add_member(reader, task)
    _check_at_night(reader)
    fifth = task.text.replace("demo-4", "demo-5").replace("10.240.0.14", "10.240.0.15")
    guide.add_member(reader, Task(fifth))


def _remove_access(reader: CountingReader, task: Task) -> None:
    count = reader.count
    guide.remove_access(reader, task)
    reader.count = count


_STEPS = guide.STEPS | {
    "Create a cluster": _create,
    "Add a client": _add_client,
    "Upgrade etcd": _upgrade,
    "Set up backups": _set_up_backups,
    "Add a member": _add_members,
    "Remove a person's access": _remove_access,
}


def _check_at_night(reader: Reader) -> None:
    for machine in reader.site.machines.values():
        machine.wait_for_success("! systemctl is-active imagegen-firstboot")
    _pull, *checks = NIGHTLY_CHECK
    reader.person.type(*checks, "test ! -e out/demo/members")


@contextmanager
def _writing(reader: Reader, first_number: int, counts: list[int]) -> Iterator[None]:
    """Run a writer. At the end, check that the cluster has each acknowledged write."""
    log = reader.person.home / f"writes-{first_number}"
    log.touch()
    process = reader.site.testbed.network.spawn(
        *("env", f"FIRST_NUMBER={first_number}", sys.executable, "-m", "tests.harness.writer"),
        *(str(reader.person.output / "client"), str(log)),
        *(f"https://{address}:2379" for address in ADDRESSES.values()),
        log=log.with_suffix(".out"),
    )
    try:
        yield
        require(process.poll() is None, log.with_suffix(".out").read_text())
    finally:
        end(process)
    written = {f"{PREFIX}{number}" for number in Writer(log).writes().acknowledged}
    keys = reader.person.type(f"{ETCDCTL} get --prefix {PREFIX} --keys-only").split()
    require(written <= {*keys}, "writes are lost")
    counts.append(len(written))


def production_guide(testbed: Testbed) -> str:
    """Take each task, and count its commands. The writer stops only for the restore."""
    writes: list[int] = []
    with ExitStack() as resources:
        site = ProductionSite(testbed, resources)
        site.start_s3(SECRET)
        reader = CountingReader(site, resources)
        for number, (title, take_steps) in enumerate(_STEPS.items()):
            print(f"== {title}, after {reader.count} commands", flush=True)
            with ExitStack() as writer:
                if title not in ("Create a cluster", "Restore a backup"):
                    writer.enter_context(_writing(reader, number * 10**6, writes))
                take_steps(reader, TASKS[title])
                _check_at_night(reader)
        guide.end_with_power_cut(reader)
    require(reader.count <= MOST_COMMANDS and sum(writes) > 0, f"{reader.count} commands, {writes}")
    return f"{reader.count} commands; {sum(writes)} acknowledged writes, none lost"


SCENARIOS = [Scenarios("guide", [CLOUD_TRIXIE], {"production-guide": production_guide})]
