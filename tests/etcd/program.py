"""Run real etcd with settings, and read flags and feature gates from its source."""

import re
import subprocess
from base64 import b64encode
from collections.abc import Iterator, Mapping
from http.client import HTTPConnection, HTTPException
from json import dumps
from pathlib import Path
from random import randrange
from time import monotonic, sleep
from typing import NamedTuple

from imagegen.etcd.variables import SETTINGS
from imagegen.etcd.versions import Version
from tests.conftest import require_program

# The longest values that a spec can have: a host name of 63 characters and an IPv6 address.
LONGEST_NAME = "n" * 63
LONGEST_URL = "https://[fd00:1111:2222:3333:4444:5555:6666:7777]:65535"


class Etcd(NamedTuple):
    """An installed etcd program."""

    path: Path
    version: Version

    @classmethod
    def find_installed(cls, name: str) -> Etcd:
        """Find the program for a version such as ``3.6``; skip the test if it is not installed."""
        path = Path(require_program(f"etcd-{name}"))
        output = subprocess.run([path, "--version"], capture_output=True, text=True, check=True)
        version = Version.parse(output.stdout.split("\n")[0].removeprefix("etcd Version: "))
        assert name in (version.branch, str(version))
        return cls(path, version)

    @property
    def source(self) -> Path:
        """Return the directory of the server's Go source, which .ci/tools installs."""
        return self.path.resolve().parent / "source"

    def is_in_table(self, *names: str) -> bool:
        """Return whether imagegen's table has all these variables for this version."""
        return all(SETTINGS[name].releases.includes(self.version) for name in names)

    # --- starts that fail on purpose, after all flags have been read ------------------

    def run(self, variables: Mapping[str, str]) -> str:
        """Start etcd with a data directory that it cannot create, and return its output.

        etcd creates this directory only after it has checked all flags.
        """
        defaults = {
            "ETCD_LISTEN_PEER_URLS": "http://127.0.0.1:0",
            "ETCD_LISTEN_CLIENT_URLS": "http://127.0.0.1:0",
            "ETCD_ADVERTISE_CLIENT_URLS": "http://127.0.0.1:1",
            "ETCD_DATA_DIR": "/proc/etcd/data",
            "ETCD_LOGGER": "zap",  # imagegen sets it for 3.4
        }
        result = subprocess.run(
            [self.path], env={**defaults, **variables}, capture_output=True, text=True, timeout=60
        )
        return result.stdout + result.stderr

    def find_unrecognized(self, variables: Mapping[str, str]) -> set[str]:
        """Return the variables that etcd reports as unrecognized."""
        pattern = r'unrecognized environment variable(?:","environment-variable":")? ?(ETCD_\w+)='
        return set(re.findall(pattern, self.run(variables)))

    def accepts(self, variables: Mapping[str, str]) -> bool:
        """Return whether etcd accepts all these variables."""
        return "cannot access data directory" in self.run(variables)

    # --- a running member -------------------------------------------------------------

    def find_failure(
        self, variables: Mapping[str, str], directory: Path, *, expected: str = ""
    ) -> str | None:
        """Run a single member on loopback; return its log if it fails, None if it works.

        It works if it answers all requests of `_send_requests`. It fails if it exits, if its log
        matches ``expected``, or after 30 s.
        """
        address = f"127.{randrange(1, 255)}.{randrange(256)}.{randrange(1, 255)}"  # ports are free
        defaults = {
            "ETCD_NAME": LONGEST_NAME,
            "ETCD_DATA_DIR": str(directory / "data"),
            "ETCD_LISTEN_PEER_URLS": f"http://{address}:2380",
            "ETCD_INITIAL_ADVERTISE_PEER_URLS": f"http://{address}:2380",
            "ETCD_INITIAL_CLUSTER": f"{LONGEST_NAME}=http://{address}:2380",
            "ETCD_LISTEN_CLIENT_URLS": f"http://{address}:2379",
            "ETCD_ADVERTISE_CLIENT_URLS": LONGEST_URL,
            "ETCD_LOGGER": "zap",
        }
        log, answer = directory / "log", ""
        with log.open("wb") as output:
            process = subprocess.Popen(
                [self.path], env={**defaults, **variables}, stdout=output, stderr=output
            )
        try:
            end = monotonic() + 30
            while process.poll() is None and monotonic() < end:
                try:
                    answer = next(filter(None, _send_requests(address)), "")
                except (OSError, HTTPException) as error:
                    answer = repr(error)
                if not answer:
                    return None
                text = log.read_text() + answer
                if expected and re.search(expected, text):
                    return text
                sleep(0.05)
        finally:
            process.kill()
            process.wait()
        return log.read_text() + answer


def _send_requests(address: str) -> Iterator[str]:
    """Write, read, watch and add a learner; yield each unexpected answer, or an empty string."""
    key, value = b64encode(b"key").decode(), b64encode(b"value").decode()
    for path, request, expected in (
        ("/v3/kv/txn", {"success": [{"requestPut": {"key": key, "value": value}}]}, "succeeded"),
        ("/v3/kv/range", {"key": key}, value),
        ("/v3/watch", {"create_request": {"key": key}}, "created"),
        (
            "/v3/cluster/member/add",
            {"peerURLs": ["http://[::1]:1"], "isLearner": True},
            "isLearner",
        ),
    ):
        connection = HTTPConnection(address, 2379, timeout=2)
        try:
            connection.request("POST", path, dumps(request))
            line = connection.getresponse().readline().decode()  # a watch sends more lines later
        finally:
            connection.close()
        yield "" if expected in line else f"{path}: {line}"


# --- source code ----------------------------------------------------------------------

#: Flags without an environment variable, and the reason.
NOT_SETTINGS: Mapping[str, str] = {
    "version": "prints the version and exits; etcd warns about ETCD_VERSION, and unsets it"
}

_CALL = re.compile(r"^[ \t]*fs\.\w*Var\(", re.MULTILINE)
_NAME = re.compile(r'"([a-z0-9][a-z0-9.-]*)"\s*,')


def parse_flags(source: Path) -> set[str]:
    """Return the names of all flags that have an effect.

    Fail if the source defines flags in a way that this function cannot parse.
    """
    text = "\n".join(
        path.read_text()
        for folder in ("embed", "etcdmain")
        for path in sorted((source / folder).glob("*.go"))
        if not path.name.endswith("_test.go")
    )
    flags: list[str] = []
    calls = [match.end() for match in _CALL.finditer(text)]
    for start, following in zip(calls, [*calls[1:], len(text)], strict=True):
        call = text[start:following]
        if call.startswith("&flags.IgnoredFlag{Name: f}, f,"):
            continue  # the loop over the flags that parse_ignored_flags returns
        name = _NAME.search(call.partition("\n\n")[0])
        assert name, f"a flag without a name: {call[:100]!r}"
        flags.append(name[1])
    for constant in re.findall(r"\.AddFlag\(fs, (\w+)\)", text):
        [name_of_constant] = re.findall(rf'^\s*{constant}\s+= "(.+)"$', text, re.MULTILINE)
        flags.append(name_of_constant)
    # Detect other ways to define a flag, such as fs.Func, and other flag sets.
    defined = re.findall(r"\bfs\.(\w+)\(|(\w+)\(fs\b", text)
    assert {a or b for a, b in defined if not a.endswith("Var")} <= {"AddFlags", "AddFlag"}
    assert len(re.findall(r"\bflag\.NewFlagSet\(", text)) == 1
    assert len(flags) == len(set(flags)), "a flag is defined twice"
    assert len(flags) > 100, f"only {len(flags)} flags found in {source}"
    return set(flags) - NOT_SETTINGS.keys()


def parse_ignored_flags(source: Path) -> set[str]:
    """Return the flags of earlier releases that etcd accepts but ignores."""
    text = (source / "etcdmain/config.go").read_text()
    [names] = re.findall(r"^\tignored = \[\]string\{(.*?)^\t\}", text, re.MULTILINE | re.DOTALL)
    return set(re.findall(r'"(.+)"', names))


def parse_gates(source: Path) -> set[str]:
    """Return the feature gates of the server; there are none before 3.6."""
    path = source / "features/etcd_features.go"
    if not path.exists():
        return set()
    text = path.read_text()
    names = dict(re.findall(r'^\t(\w+) +featuregate\.Feature = "(\w+)"$', text, re.MULTILINE))
    constants = re.findall(r"^\t+(\w+): +\{Default: ", text, re.MULTILINE)
    assert len(constants) == len(names) > 5, f"{len(constants)} of {len(names)} gates in {path}"
    return {names[constant] for constant in constants}


def parse_gate_flags(source: Path) -> dict[str, str]:
    """Return the experimental flags that a feature gate replaces, if the release has both."""
    path = source / "features/etcd_features.go"
    text = path.read_text() if path.exists() else ""
    return dict(re.findall(r'"(experimental-[a-z-]+)": +(\w+),', text))
