"""The spec and the store are the whole truth: the output and repeated options decide nothing."""

import json
import random
import re
import shutil
import time

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from imagegen.documents.templates import read_shipped
from imagegen.pki.pem import KEY_MAKERS
from tests.harness.simulation.cluster import SimulatedCluster
from tests.helpers.command import tree

#: The options of a build that the store remembers.
CHOICES = (
    ("--target", "hetzner"),
    ("--target", "generic", "--encoding", "gzip+base64"),
    ("--target", "nocloud-dir", "--seed-url", "https://user:secret@example.org/seeds"),
    ("--for", "kubeadm"),
    ("--templates", "own"),
)
#: Lines that are added to the spec, or removed from it if it has them.
EDITS = (
    "etcd: {settings: {ETCD_MAX_WALS: '7'}}\n",
    "renewal: {}\n",
    "ntp: {servers: [192.0.2.1]}\n",
)
COMMANDS = (
    *("build SPEC --force", "build SPEC --force --member b", "diff SPEC --json", "status SPEC"),
    *("apply SPEC", "apply SPEC --dry-run", "apply SPEC --ssh --yes", "upgrade SPEC"),
    *("certs renew SPEC --new-keys --member a", "certs renew SPEC --ssh --yes", "certs list SPEC"),
    *("certs revoke SPEC --serial 1234 --ssh --yes", "member replace SPEC c"),
)
STEPS = 14


class Operator:
    """Someone who runs commands on a cluster, and keeps the output and repeats all options."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster, self.choices = cluster, []
        (cluster.folder / "own").mkdir()
        text = read_shipped("etcd.env.j2") + "ETCD_MAX_REQUEST_BYTES=10485760\n"
        (cluster.folder / "own/etcd.env.j2").write_text(text)

    def list_repeated(self, command: str) -> list[str]:
        if command.startswith("build"):
            return [word for choice in self.choices for word in choice]
        takes_templates = not command.startswith(("status", "certs list"))
        return [*CHOICES[-1]] if takes_templates and CHOICES[-1] in self.choices else []

    def take_step(self, step: str | tuple[str, ...]) -> object:
        """Take a step, and return what imagegen has decided and said."""
        path = self.cluster.path
        if step in EDITS:
            text = path.read_text()
            return path.write_text(text.replace(step, "") if step in text else text + step)
        if step in CHOICES:
            result = self.run("build SPEC --force", *step)
            self.choices.append(step)
            return result
        if step.startswith("member replace"):
            return self.replace_member(step)
        return self.run(step)

    def replace_member(self, command: str) -> object:
        cluster = self.cluster
        cluster.stop("c")
        cluster.etcd.pass_time(30)
        results = [self.run(command)]
        cluster.etcd.boot(next(m for m in cluster.load_model().members if m.name == "c"))
        cluster.install_seeds("c").etcd.pass_time(30)
        return [*results, self.run(command)]

    def run(self, command: str, *options: str) -> object:
        words = command.replace("SPEC", "cluster.yaml").split()
        if command.startswith("build"):  # otherwise some notes appear only with new files
            words.append("--verbose")
        done = self.cluster.try_imagegen(*words, *self.list_repeated(command), *options)
        assert done.returncode == 0, done.stdout + done.stderr
        # Leave out the lists of files, and the warning that the templates' directory is gone.
        errors = re.sub(r"warning: .*store's copy of your templates\n.*\n", "", done.stderr)
        if command.startswith("diff"):
            return json.loads(done.stdout) | {"files": None}, errors
        if command.startswith("build"):
            return errors
        return done.stdout, errors


class ForgetfulOperator(Operator):
    """Someone who deletes the output, loses the directory, and types no option twice."""

    def list_repeated(self, command: str) -> list[str]:
        return []

    def delete_output(self, part: str) -> None:
        shutil.rmtree(self.cluster.folder / part, ignore_errors=True)

    def restore_in_empty_directory(self) -> None:
        folder = self.cluster.folder
        backup = folder.with_name("backup.tar.gz")
        self.cluster.imagegen("store", "backup", str(backup))
        self.cluster.path.unlink()
        for name in ("pki", "out", *(["own"] if CHOICES[-1] in self.choices else [])):
            shutil.rmtree(folder / name, ignore_errors=True)
        self.cluster.imagegen("store", "restore", str(backup))
        backup.unlink()


@pytest.fixture
def randomness(monkeypatch: pytest.MonkeyPatch) -> random.Random:
    """Return the source of keys and serials. The same content also gets the same signature."""
    source, signed = random.Random(), {}

    def sign_once(builder: type, content: str) -> None:
        sign = builder.sign

        def replacement(*arguments, **options):
            result = sign(*arguments, **options)
            return signed.setdefault(getattr(result, content), result)

        monkeypatch.setattr(builder, "sign", replacement)

    sign_once(x509.CertificateBuilder, "tbs_certificate_bytes")
    sign_once(x509.CertificateRevocationListBuilder, "tbs_certlist_bytes")
    monkeypatch.setattr(x509, "random_serial_number", lambda: source.getrandbits(150))
    monkeypatch.setitem(
        KEY_MAKERS,
        "ecdsa-p256",
        lambda: ec.derive_private_key(source.getrandbits(250), ec.SECP256R1()),
    )
    monkeypatch.setenv("SOURCE_DATE_EPOCH", str(int(time.time())))
    return source


def read_store(cluster: SimulatedCluster) -> dict[str, object]:
    """Return the files of a store, without the times at which `status` has read the real clock."""
    return {
        str(path.relative_to(cluster.pki)): re.sub(r'"at\\?": \\?"[^"]*"', "", path.read_text())
        for path in cluster.pki.rglob("*")
        if path.is_file() and path.name != ".gitignore"
    }


@pytest.mark.full
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_a_forgetful_operator_gets_the_same_results(simulated, randomness, tmp_path_factory, seed):
    chance = random.Random(seed)
    careful = Operator(simulated.copy_to(tmp_path_factory.mktemp("careful")))
    forgetful = ForgetfulOperator(simulated.copy_to(tmp_path_factory.mktemp("forgetful") / "site"))
    steps = ["status SPEC", *chance.sample(CHOICES, 2), *chance.sample(EDITS, 1)]
    steps += chance.choices((*CHOICES, *EDITS, *EDITS, *COMMANDS, *COMMANDS), k=STEPS - len(steps))
    for number, step in enumerate([*steps, "diff SPEC --json", "apply SPEC", "build SPEC --force"]):
        if step in forgetful.choices:
            continue
        loss = chance.choice(("out", "out/made/members", "everything", ""))
        if loss == "everything":
            forgetful.restore_in_empty_directory()
        elif loss:
            forgetful.delete_output(loss)
        results = []
        for operator in (careful, forgetful):
            randomness.seed(number)
            results.append(operator.take_step(step))
        assert results[0] == results[1], step
        assert read_store(careful.cluster) == read_store(forgetful.cluster), step
        written = tree(forgetful.cluster.output) if forgetful.cluster.output.exists() else {}
        written.pop("manifest.json", None)  # it is a list of written files
        assert written.items() <= tree(careful.cluster.output).items(), step
    assert tree(careful.cluster.output / "members") == tree(forgetful.cluster.output / "members")
