"""The interface that containers and virtual machines share."""

import math
import re
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, Self

from tests.harness.virtual.host import BootError, TimedOutError, wait_for
from tests.harness.virtual.image import Image
from tests.helpers.quotations import not_prose

CRASH = re.compile(not_prose(r"Kernel panic|Oops:|Out of memory: Killed process"))


class GuestCrashedError(BootError):
    """The guest's kernel has crashed or run out of memory; later results are meaningless."""


@dataclass(frozen=True)
class Line:
    """A line on the serial console, and the monotonic time at which it was read."""

    time: float
    text: str


class Console:
    """The output of a running machine."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._seen = 0
        self.lines: list[Line] = []
        """What this boot has printed."""

    def begin_boot(self) -> None:
        """Ignore the output of earlier boots."""
        self.read()
        self.lines = []

    def read(self) -> None:
        """Read new output; raise an error if it shows a crash."""
        printed, now = self._machine.read_console().split("\n")[:-1], time.monotonic()
        new, self._seen = printed[self._seen :], len(printed)
        self.lines += [Line(now, text) for text in new]
        crash = next((text for text in new if CRASH.search(text)), None)
        if crash:
            raise GuestCrashedError(f"{self._machine.name}: {crash.strip()}\n{self.tail()}")

    def find(self, pattern: str) -> Line | None:
        """Return the first line of this boot that matches a pattern."""
        self.read()
        return next((line for line in self.lines if re.search(pattern, line.text)), None)

    def tail(self, count: int = 30) -> str:
        """Return the last lines, for an error message."""
        return "\n".join(f"    {line.text}" for line in self.lines[-count:])


class Machine(ABC):
    """A machine on the LAN, with the name of its folder. It is off at first, and after its context.

    ``seed`` is an ISO, and may change while the machine is off. The next boot uses it, as if an
    operator had attached it. A new ``image`` applies to the next new disk.
    """

    #: Seconds after which any wait ends. The scenarios' own limits are for emulated machines.
    longest_wait = math.inf

    def __init__(self, folder: Path, image: Image, seed: Path | None) -> None:
        self.folder, self.image, self.seed = folder, image, seed
        self.console = Console(self)
        self.is_on = False
        self.powered_on = 0.0
        """When, by our monotonic clock."""
        folder.mkdir(parents=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.power_off()

    @property
    def name(self) -> str:
        """Return the name of the member."""
        return self.folder.name

    # --- power ------------------------------------------------------------------------

    def power_on(self) -> None:
        """Power on the machine without waiting."""
        assert not self.is_on, f"{self.name} is on"
        self.console.begin_boot()
        self.powered_on = time.monotonic()
        self._start()
        self.is_on = True

    def power_off(self) -> None:
        """Cut the power. Only a virtual machine loses what it has not written to its disks."""
        self._kill()
        self.is_on = False

    def cut_power(self) -> None:
        """Cut the power, and turn it on again at once."""
        self.power_off()
        self.power_on()

    def shut_down(self) -> None:
        """Shut down the guest, and wait for that."""
        assert self.is_on, f"{self.name} is off"
        self._request("poweroff")
        wait_for(self._has_ended, what=f"{self.name} turns off", timeout=300)
        self.power_off()

    def reboot(self) -> None:
        """Reboot the guest, and return when it runs commands again."""
        with self.rebooting():
            pass

    @contextmanager
    def rebooting(self) -> Iterator[None]:
        """Begin a reboot, and wait for it at the end of the context."""
        before = self.wait(self._identify_boot, "answers", 600)
        self.console.begin_boot()
        self._request("reboot")
        yield
        self.wait(lambda: self._identify_boot() not in (None, before), "answers again", 600)

    @abstractmethod
    def _start(self) -> None: ...

    @abstractmethod
    def _kill(self) -> None:
        """End all processes, if there are any."""

    @abstractmethod
    def _has_ended(self) -> bool: ...

    @abstractmethod
    def _request(self, action: Literal["poweroff", "reboot"]) -> None: ...

    @abstractmethod
    def _identify_boot(self) -> object | None:
        """Return a value that each boot changes, or None while the guest cannot run commands."""

    # --- disks ------------------------------------------------------------------------

    @abstractmethod
    def reset_disks(self) -> None:
        """Replace the root disk with a new one."""

    @abstractmethod
    def other_disk(self, of: Self | None = None) -> AbstractContextManager[None]:
        """Use a new disk, or a copy of another machine's, while this context is open."""

    # --- the guest --------------------------------------------------------------------

    @abstractmethod
    def run(self, *argv: str, timeout: float = 600) -> subprocess.CompletedProcess[str]:
        """Run a program as root until it ends. That needs no network, keys or users."""

    @abstractmethod
    def read(self, path: str) -> str | None:
        """Return the content of a small file, or None if it does not exist."""

    @abstractmethod
    def write(self, path: str, content: str) -> None:
        """Write a file for root. Unlike an argument, its content is not in any log."""

    @abstractmethod
    def read_console(self) -> str:
        """Return the console's output of all boots, without control sequences."""

    def sh(self, script: str, timeout: float = 600) -> str:
        """Run a shell script that must succeed, and return its output."""
        done = self.run("/bin/sh", "-ec", script, timeout=timeout)
        if done.returncode:
            output = done.stdout + done.stderr
            raise BootError(f"{self.name}: {script}: exit {done.returncode}\n{output}")
        return done.stdout

    def answers(self) -> bool:
        """Tell whether the guest has booted far enough to run commands."""
        return self._identify_boot() is not None

    # --- waiting ----------------------------------------------------------------------

    def check(self) -> None:
        """Raise an error if the guest has crashed, or the machine has ended by itself."""
        self.console.read()
        if self.is_on and self._has_ended():
            raise BootError(f"{self.name} has ended\n{self.console.tail()}")

    def wait[T](self, condition: Callable[[], T | None], what: str, timeout: float) -> T:
        """Wait for a condition while this machine is running."""
        timeout = min(timeout, self.longest_wait)
        try:
            return wait_for(
                condition, what=f"{self.name} {what}", timeout=timeout, alive=self.check
            )
        except TimedOutError as error:
            raise TimedOutError(f"{error}\n{self.console.tail()}") from None

    def wait_for_line(self, pattern: str, timeout: float) -> Line:
        """Wait until this boot has printed a matching line."""
        return self.wait(lambda: self.console.find(pattern), f"prints {pattern!r}", timeout)

    def wait_for_text(self, text: str, timeout: float = 300) -> None:
        """Wait until the console has shown a text during any boot."""
        self.wait(lambda: text in self.read_console(), f"prints {text!r}", timeout)

    def wait_for_success(self, script: str, timeout: float = 300) -> None:
        """Wait until a shell script succeeds."""
        last_failure = "it has not booted"

        def succeeds() -> bool:
            nonlocal last_failure
            if not self.answers():
                return False
            try:
                self.sh(script)
            except BootError as failure:  # also if the guest is rebooting
                last_failure = str(failure)
                return False
            return True

        try:
            self.wait(succeeds, "succeeds with a script", timeout)
        except TimedOutError as error:
            raise TimedOutError(f"{last_failure}\n{error}") from None
