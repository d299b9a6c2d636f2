"""A clock and programs for the steps of first boot, so that their tests neither wait nor fork."""

import subprocess
import time
from pathlib import Path

from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.paths import locate
from imagegen.on_member.common.progress import Progress


class StillWaiting(BaseException):
    """A step has paused so often that it would never end."""


class Restarted(BaseException):
    """The program has replaced its process."""


class Clock:
    """Replaces the module `time`. Each pause runs the next of ``events``."""

    strftime, gmtime = staticmethod(time.strftime), staticmethod(time.gmtime)

    def __init__(self):
        self.start, self.pauses, self.events = int(time.time()), [], []

    @property
    def elapsed(self):
        return sum(self.pauses)

    def time(self):
        return self.start + self.elapsed

    monotonic = time

    def sleep(self, seconds):
        assert seconds > 0
        self.pauses.append(seconds)
        if self.events:
            self.events.pop(0)()
        if len(self.pauses) > 250:
            raise StillWaiting

    def format_time(self, seconds):
        """Return the time this long after the start, as member.json has it."""
        return self.strftime("%Y-%m-%dT%H:%M:%SZ", self.gmtime(self.start + seconds))


class Programs:
    """Replaces the module `subprocess`. A program succeeds unless it has another answer."""

    DEVNULL = PIPE = STDOUT = None

    def __init__(self):
        self.calls, self._answers = [], {}

    def answer(self, beginning, *answers):
        """Set the exit statuses and outputs of a command. The last pair is repeated."""
        self._answers[beginning] = list(answers)

    def find(self, name):
        """Like shutil.which: only the programs with an answer are installed."""
        return name if name in self._answers else None

    def run(self, command, **_):
        self.calls.append(line := " ".join(command))
        matching = (answers for start, answers in self._answers.items() if line.startswith(start))
        answers = next(matching, [(0, "")])
        status, output = answers.pop(0) if len(answers) > 1 else answers[0]
        return subprocess.CompletedProcess(command, status, output)


def write(config, path, content=""):
    """Write a file of the member, and return its location."""
    write_file(file := locate(config, path), content)
    return file


def write_wal(config):
    return write(config, f"{config['data_dir']}/member/wal/0.wal")


def read_result(config):
    return Progress(config, "test").read()


def read_console(config):
    return Path(config["console"]).read_text()
