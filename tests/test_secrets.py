"""Private keys are only in the store and in output files with mode 0600.

The tests run every command as a user does. They search its output, its entries in the process
list, and the temporary and home directories for every private key on the disk and for the
passphrase of the CA.
"""

import base64
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from imagegen.pki.pem import is_encrypted, parse_private_key
from tests.helpers.command import all_commands
from tests.helpers.quotations import not_prose

PASSPHRASE = "passphrase-of-a-test"
# No program listens on this loopback address, so commands for a running cluster fail at once.
SPEC = """\
cluster: {name}
members: [{{name: a, address: 127.0.0.9}}]
clients: [{{name: backup}}]
ssh: {{port: 1}}
secrets: {secrets}
"""
_PEM = re.compile(r"-----BEGIN ([A-Z ]*PRIVATE KEY)-----\n(.+?)-----END \1-----", re.DOTALL)

# These commands run in this order, because each one uses files of earlier ones.
CHANGING = """\
init
init --cluster mine -o mine.yaml
build embed.yaml split.yaml external.yaml
build embed.yaml --target ec2 --target vsphere --target qemu --allow-secrets-over-network --force
build locked.yaml --ca-passphrase-file passphrase
build locked.yaml --reissue --force --ca-passphrase-file passphrase
build locked.yaml --new-cluster --force --ca-passphrase-file wrong
build embed.yaml --new-cluster
build embed.yaml --new-cluster --force
certs renew embed.yaml
certs renew embed.yaml --new-keys
certs renew embed.yaml --new-keys --ssh --yes
certs renew locked.yaml --new-keys --ca-passphrase-file wrong
certs renew locked.yaml --new-keys --ca-passphrase-file passphrase
certs revoke embed.yaml --client backup
certs rotate-ca embed.yaml --client
certs rotate-ca embed.yaml --next
certs rotate-ca embed.yaml --next --offline
build embed.yaml --reissue --force
store backup stores.tgz
store use 1 embed.yaml
store use 2 locked.yaml --ca-passphrase-file wrong
store passphrase locked.yaml --remove --ca-passphrase-file wrong
store passphrase locked.yaml --new-passphrase-file passphrase --ca-passphrase-file passphrase
packer seed build-seed
packer export packer
templates export templates
build embed.yaml --templates templates --force
lab up embed.yaml --image nothing.qcow2 --offline
"""
# These commands change nothing, so they can run in parallel.
READ_ONLY = """\
--version
check out
check embed.yaml
check out/embed/members/a/seed.iso
check out/embed/members/a/user-data
diff embed.yaml
diff embed.yaml --json
diff changed.yaml --json
inspect out/embed/members/a/seed.iso
inspect out/embed/members/a/seed.iso --json
inspect out/split/members/a/keys.iso --json
inspect pki/embed/client-ca-key.pem
build pki/embed/client-ca-key.pem
render embed.yaml --member a --document meta-data
render embed.yaml --member a --document network-config
render split.yaml --member a
render embed.yaml --member b
store history embed.yaml
store catch-up embed.yaml --ssh
store backup stores.tgz
store restore stores.tgz
certs request embed.yaml --key pki/embed/client-ca-key.pem
certs list embed.yaml
certs list embed.yaml --json
certs renew embed.yaml --new-keys --dry-run
apply embed.yaml --directory settings
targets
targets --json
docs store
adopt other --endpoint https://127.0.0.9:2379 --ca pki/embed/client-ca-key.pem --dry-run
schema
status embed.yaml
member send-keys external.yaml --wait 1s
member install external.yaml --ssh --dry-run
status embed.yaml --json
member replace embed.yaml a
member add changed.yaml b
member remove embed.yaml a
auth plan embed.yaml
auth apply embed.yaml
auth disable embed.yaml
auth rotate embed.yaml backup
snapshot save embed.yaml snapshot.db
snapshot restore embed.yaml pki/embed/client-ca-key.pem --dry-run
snapshot rescue embed.yaml rescued.db --from a --ssh
reclaim embed.yaml
backup now embed.yaml --ssh
backup list embed.yaml
backup restore embed.yaml backup.db
pin pki/embed/client-ca-key.pem
upgrade embed.yaml
upgrade released.yaml
reboot embed.yaml --ssh --yes
lab status
lab console a
lab ssh a
lab etcdctl member list
lab drill power-cut
lab images
lab images --json
lab down
"""


@dataclass
class Traces:
    """Everything that another user or program could read of a command, by place."""

    command: str
    places: dict[str, str] = field(default_factory=dict)

    def add(self, place: str, text: str) -> None:
        """Add a text, unless it was there at an earlier look."""
        if text not in self.places.setdefault(place, ""):
            self.places[place] += text


class Home:
    """A user's directory, with temporary and home directories of its own."""

    def __init__(self, directory: Path) -> None:
        self.work = directory / "work"
        self.temporary, self.home = directory / "tmp", directory / "home"
        for folder in (self.work, self.temporary, self.home):
            folder.mkdir()
        for name in ("embed", "split", "external"):
            (self.work / f"{name}.yaml").write_text(SPEC.format(name=name, secrets=name))
        (self.work / "locked.yaml").write_text(SPEC.format(name="locked", secrets="split"))
        changed = SPEC.format(name="embed", secrets="embed").replace(
            "}]\nclients", ", dns_names: [a.example.org]}, {name: b, address: 127.0.0.8}]\nclients"
        )
        (self.work / "changed.yaml").write_text(changed)
        pinned = (
            "install: {mode: release, release: {version: 3.5.33, sha256: {amd64: '%s'}}}\n"
        ) % ("0" * 64)
        released = SPEC.format(name="embed", secrets="embed") + pinned
        (self.work / "released.yaml").write_text(released)
        (self.work / "passphrase").write_text(PASSPHRASE + "\n")
        (self.work / "wrong").write_text("another-passphrase\n")
        for name in ("passphrase", "wrong"):
            (self.work / name).chmod(0o600)

    def run(self, *arguments: str, program: tuple[str, ...] = ("-m", "imagegen")) -> Traces:
        traces = Traces(" ".join(arguments))
        directories = {"TMPDIR": str(self.temporary), "HOME": str(self.home)}
        process = subprocess.Popen(
            [sys.executable, *program, *arguments],
            cwd=self.work,
            env={**os.environ, **directories},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )
        with ThreadPoolExecutor(1) as pool:
            output = pool.submit(process.communicate, timeout=120)
            while process.poll() is None:
                for text in _read_process_list(process.pid):
                    traces.add("process list", text)
                for path, data in _read_files(self.temporary, self.home):
                    traces.add(str(path), data)
                time.sleep(0.02)
        for place, data in zip(("stdout", "stderr"), output.result(), strict=True):
            traces.add(place, data.decode(errors="replace"))
        for path, data in _read_files(self.temporary, self.home):
            traces.add(str(path), data)
        return traces


def _read_process_list(session: int) -> Iterator[str]:
    """Yield what ``ps`` shows of a command and its child processes."""
    for process in Path("/proc").glob("[0-9]*"):
        try:
            if os.getsid(int(process.name)) == session:
                yield (process / "cmdline").read_text(errors="replace")
                yield (process / "environ").read_text(errors="replace")
        except OSError:
            continue  # the process has ended


def _read_files(*roots: Path) -> Iterator[tuple[Path, str]]:
    for root in roots:
        # Unlike rglob, os.walk skips a directory that a running command has just deleted.
        for path in (Path(folder, name) for folder, _, names in os.walk(root) for name in names):
            try:
                if path.is_file():
                    yield path, path.read_text(errors="replace")
            except OSError:
                continue  # the file was deleted


def find_secrets(root: Path) -> dict[str, Path]:
    """Return each private key in several encodings, with the path of its file.

    All keys are in a generation of a store, or in the seed of a Packer build.
    """
    secrets: dict[str, Path] = {}
    for path, text in _read_files(root / "pki", root / "build-seed"):
        for label, body in _PEM.findall(text):
            lines = [line.strip() for line in body.splitlines()]
            der = "".join(line for line in lines if line)
            # Skip the lines with the public key, which certificates contain too. It is at the
            # end of a PKCS #8 key, and at the beginning of an OpenSSH key.
            secret = lines[:2] if label == "PRIVATE KEY" else lines[3:-1]
            secrets |= dict.fromkeys(secret, path)
            pem = f"-----BEGIN {label}-----\n" + "\n".join(lines) + f"\n-----END {label}-----\n"
            secrets[base64.b64decode(der).hex()] = path
            secrets[base64.b64encode(pem.encode())[60:160].decode()] = path
            if label == "OPENSSH PRIVATE KEY" or is_encrypted(pem):
                continue
            key = parse_private_key(pem)
            if isinstance(key, ec.EllipticCurvePrivateKey):
                number = key.private_numbers().private_value
                secrets |= {str(number): path, f"{number:x}": path}
            der_form = key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
            secrets[repr(der_form)[40:120]] = path
    return secrets


@pytest.fixture
def home(tmp_path: Path) -> Home:
    return Home(tmp_path)


def test_lists_contain_every_command() -> None:
    lines = [*CHANGING.splitlines(), *READ_ONLY.splitlines()]
    for name in all_commands():
        assert any(f"{line} ".startswith(f"{name} ") for line in lines), name


@pytest.mark.programs
def test_no_command_exposes_a_private_key(home: Home) -> None:
    """Check the output, the process list, TMPDIR and HOME, also for commands that fail."""
    runs = [home.run(*line.split()) for line in CHANGING.splitlines()]
    read_only = [line.split() for line in READ_ONLY.splitlines()]
    read_only += [[*command.split(), "--help"] for command in all_commands()]
    with ThreadPoolExecutor(4) as pool:
        runs += pool.map(lambda line: home.run(*line), read_only)

    secrets = find_secrets(home.work)
    assert_complete(secrets, home)
    for run in runs:
        for place, text in run.places.items():
            assert PASSPHRASE not in text, (run.command, place)
            for secret, path in secrets.items():
                assert secret not in text, (run.command, place, path)
        assert "Traceback" not in run.places["stderr"], run.places["stderr"]
    assert list(home.temporary.iterdir()) == []
    assert list(home.home.iterdir()) == []
    assert_private(secrets, home)
    # Check that the search works: `render` prints the keys on purpose.
    assert sum(not_prose("process list") in run.places for run in runs) > len(runs) // 2
    document = home.run("render", "embed.yaml", "--member", "a").places["stdout"]
    assert sum(secret in document for secret in secrets) == 4


def assert_complete(secrets: dict[str, Path], home: Home) -> None:
    """Check that the secrets include the keys of each store and of the Packer build."""
    owners = {path.relative_to(home.work).parts[:2] for path in secrets.values()}
    assert {("pki", name) for name in ("embed", "split", "external", "locked")} < owners
    assert ("build-seed", "id_ed25519") in owners


def assert_private(secrets: dict[str, Path], home: Home) -> None:
    """Check that only the owner can read files with keys, and that CA keys are in the store."""
    authorities = {secret for secret, path in secrets.items() if "ca-key" in path.name}
    assert authorities
    for path, text in _read_files(home.work):
        if path.name == "passphrase":
            continue
        assert PASSPHRASE not in text, path
        if any(secret in text for secret in secrets):
            assert path.stat().st_mode & 0o077 == 0, path
            assert path.name != "manifest.json"
        if path.relative_to(home.work).parts[0] != "pki":
            assert not any(secret in text for secret in authorities), path


FAILING = """
import importlib, sys
import imagegen.cli.entry
module, name = sys.argv.pop(1).split(":")
owner = importlib.import_module(module)
for part in name.split(".")[:-1]:
    owner = getattr(owner, part)
def fail(*arguments, **options):
    raise RuntimeError(f"{arguments!r} {options!r}")
setattr(owner, name.split(".")[-1], fail)
imagegen.cli.entry.main()
"""
#: Functions with private keys among their arguments, and commands that call them.
FUNCTIONS_WITH_KEYS = {
    "imagegen.store.store:Store.save": "build embed.yaml --force",
    "imagegen.builder.prepare:prepare_with_store": "build embed.yaml --force",
    "imagegen.builder.member_packager:render_documents": "build embed.yaml --force",
    "imagegen.session.session:write_artifacts": "build embed.yaml --new-cluster --force",
    "imagegen.builder.packaging:build_manifest": "build split.yaml --force",
    "imagegen.pki.issue:Signer": "build changed.yaml --new-cluster --force",
    "imagegen.operations.certs.certificates:find_certificate_faults": (
        "certs renew embed.yaml --new-keys"
    ),
    "imagegen.rollout.scripts:plan_scripts": "certs renew embed.yaml --new-keys",
    "imagegen.session.session:Session.commit": "certs renew embed.yaml --new-keys",
    "imagegen.pki.sign:sign_crl": "certs revoke embed.yaml --client client",
    "imagegen.operations.certs.rotate_ca:create_authority": "certs rotate-ca split.yaml --peer",
}


@pytest.mark.programs
def test_tracebacks_do_not_contain_keys(home: Home) -> None:
    """Make each function fail with the repr of its arguments, which must hide the keys."""
    home.run("build", "embed.yaml", "split.yaml")
    runs = [
        home.run(function, *command.split(), program=("-c", FAILING))
        for function, command in FUNCTIONS_WITH_KEYS.items()
    ]
    secrets = find_secrets(home.work)
    assert secrets
    for run in runs:
        stderr = run.places["stderr"]
        assert "Traceback" in stderr, (run.command, stderr)
        assert "RuntimeError: (" in stderr, (run.command, stderr)
        assert "PRIVATE KEY" not in stderr
        for secret, path in secrets.items():
            assert not any(secret in text for text in run.places.values()), (run.command, path)
