"""Clusters that other tools have built, and an operator who follows docs/adopt.md with them."""

import json
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import yaml

from imagegen.documents import guest
from imagegen.documents.env_file import parse_env, quote_env
from imagegen.etcd.variables import get_variable_name
from tests.conftest import ROOT, require_program
from tests.docs.pages import list_blocks
from tests.harness.namespaces.cluster import NamespaceCluster, require_namespaces
from tests.harness.namespaces.machine import Member
from tests.harness.versions import PACKAGED, RELEASED
from tests.harness.waiting import eventually
from tests.harness.writer import PREFIX, Writer
from tests.helpers.kinds import list_kinds
from tests.real_etcd.recovery import Recovery

from .recovery import PATIENCE

#: The text of each section of the page, by its title.
SECTIONS = dict(
    section.split("\n", 1)
    for section in re.split("\n###? ", (ROOT / "docs/adopt.md").read_text())[1:]
)
#: The addresses of the page's old and new machines.
OLD_ADDRESSES = ("10.0.0.11", "10.0.0.12", "10.0.0.13")
NEW_ADDRESSES = ("10.0.0.21", "10.0.0.22", "10.0.0.23")
FIRST_URL = f"https://{OLD_ADDRESSES[0]}:2379"
NAMES = ("cp-1", "cp-2", "cp-3")
#: The ID in the page's examples.
EXAMPLE_ID = "8e9e05c52164694d"
#: Where the old members have their certificates, unless kubeadm has made them.
SSL = "/etc/ssl/etcd"


def list_commands(title: str) -> list[str]:
    """Return the commands that a section shows, each on one line."""
    text = re.sub(r" \\\n +", " ", SECTIONS[title])
    return re.findall(r"^ *\$ (.*)", text, re.MULTILINE)


def list_section_blocks(title: str, language: str) -> list[str]:
    """Return the blocks of a section that are in this language."""
    return [block for kind, block in list_blocks(SECTIONS[title]) if kind == language]


def get_block(title: str, language: str) -> str:
    """Return the only block of a section that is in this language."""
    [block] = list_section_blocks(title, language)
    return block


def create_ca(folder: Path, name: str = "ca") -> None:
    """Create NAME.pem and NAME-key.pem with cfssl."""
    request = {"CN": f"etcd {name}", "key": {"algo": "rsa", "size": 2048}}
    _run_cfssl(folder, name, request, "-initca")


def sign(folder: Path, name: str, hosts: Sequence[str] = (), *, ca: str = "ca") -> None:
    """Create NAME.pem and NAME-key.pem with cfssl, for servers and clients."""
    usages = ["signing", "key encipherment", "server auth", "client auth"]
    config = {"signing": {"default": {"expiry": "8760h", "usages": usages}}}
    (folder / "cfssl.json").write_text(json.dumps(config))
    request = {"CN": name, "hosts": list(hosts), "key": {"algo": "ecdsa", "size": 256}}
    _run_cfssl(
        folder, name, request, f"-ca={ca}.pem", f"-ca-key={ca}-key.pem", "-config=cfssl.json"
    )


def _run_cfssl(folder: Path, name: str, request: Mapping[str, Any], *options: str) -> None:
    command = (require_program("cfssl"), "gencert", *options, "-")
    done = subprocess.run(
        command, input=json.dumps(request), cwd=folder, capture_output=True, text=True, check=True
    )
    answer = json.loads(done.stdout)
    (folder / f"{name}.pem").write_text(answer["cert"])
    (folder / f"{name}-key.pem").write_text(answer["key"])
    (folder / f"{name}-key.pem").chmod(0o600)


def list_tls_settings(pair: str, peer_pair: str = "", peer_ca: str = "ca") -> dict[str, str]:
    """Return the variables for mutual TLS with these files in SSL."""
    settings = {}
    for prefix, own, ca in (("ETCD", pair, "ca"), ("ETCD_PEER", peer_pair or pair, peer_ca)):
        settings |= {
            f"{prefix}_CERT_FILE": f"{SSL}/{own}.pem",
            f"{prefix}_KEY_FILE": f"{SSL}/{own}-key.pem",
            f"{prefix}_TRUSTED_CA_FILE": f"{SSL}/{ca}.pem",
            f"{prefix}_CLIENT_CERT_AUTH": "true",
        }
    return settings


def list_member_settings(
    name: str, hosts: Mapping[str, str], address: str, scheme: str = "https"
) -> dict[str, str]:
    """Return the variables of a member. ``hosts`` are those of all peer URLs, by name."""
    return {
        "ETCD_NAME": name,
        "ETCD_DATA_DIR": "/var/lib/etcd",
        "ETCD_LISTEN_PEER_URLS": f"{scheme}://{address}:2380",
        "ETCD_LISTEN_CLIENT_URLS": f"{scheme}://{address}:2379,{scheme}://127.0.0.1:2379",
        "ETCD_INITIAL_ADVERTISE_PEER_URLS": f"{scheme}://{hosts[name]}:2380",
        "ETCD_ADVERTISE_CLIENT_URLS": f"{scheme}://{address}:2379",
        "ETCD_INITIAL_CLUSTER": ",".join(f"{n}={scheme}://{h}:2380" for n, h in hosts.items()),
    }


class Move(Recovery):
    """The operator's directory, with the old and the new machines of one cluster."""

    def __init__(self, cluster: NamespaceCluster, folder: Path, etcd: str) -> None:
        super().__init__(cluster, folder, etcd)
        self.old: list[Member] = []
        #: The files with which etcdctl and the writer connect: CA, certificate and key.
        self.credentials = ("ca.pem", "admin.pem", "admin-key.pem")
        self._files_at_adoption: dict[Member, dict[Path, bytes]] = {}

    def start(self, command: str) -> subprocess.Popen[str]:
        return super().start(f"PATH={self.folder}/lab/bin:$PATH; {command}")

    # --- old machines ---------------------------------------------------------------------

    def add_machine(self, name: str, address: str, settings: Mapping[str, str]) -> Member:
        """Create an old machine with these variables, and with the operator's certificates."""
        documents = self.folder / "old/members" / name
        documents.mkdir(parents=True)
        text = "".join(f"{variable}={quote_env(value)}\n" for variable, value in settings.items())
        files = [{"path": guest.ETCD_DEFAULTS, "content": text}]
        (documents / "user-data").write_text(yaml.safe_dump({"write_files": files}))
        urls = {"peer_url": f"https://{address}:2380", "client_url": f"https://{address}:2379"}
        entry = {"name": name, "member_id": "0", **urls}
        (self.folder / "old/manifest.json").write_text(json.dumps({"members": [entry]}))
        self.cluster.use_output(self.folder / "old")
        self.old.append(machine := self.cluster.new_machine(name))
        self.copy_certificates(machine)
        self.copy_config()
        return machine

    def renew_old_machine(self, machine: Member, settings: Mapping[str, str]) -> Member:
        """Return an old machine with its certificates, further variables, and without its data."""
        shutil.rmtree(self.folder / "old/members" / machine.name)
        output = self.cluster.output
        renewed = self.add_machine(machine.name, machine.addresses[0], machine.settings | settings)
        self.cluster.use_output(output)
        return renewed

    def copy_certificates(self, machine: Member) -> None:
        """Copy the certificates and keys in the operator's directory to an old machine."""
        target = machine.folder / SSL.lstrip("/")
        target.mkdir(parents=True, exist_ok=True)
        for path in self.folder.glob("*.pem"):
            shutil.copy(path, target)

    def add_kubeadm_machine(self, name: str, hosts: Mapping[str, str]) -> None:
        """Create a control-plane machine, whose certificates and etcd.yaml kubeadm makes."""
        machine = self.add_machine(name, hosts[name], {})
        kubernetes, copied = machine.folder / "etc/kubernetes", self.folder / "kubernetes"
        (kubernetes / "pki/etcd").mkdir(parents=True)
        for path in copied.glob("pki/etcd/ca.*"):
            shutil.copy(path, kubernetes / "pki/etcd")
        version = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
        members = ",".join(f"{n}=https://{address}:2380" for n, address in hosts.items())
        etcd = {"local": {"extraArgs": [{"name": "initial-cluster", "value": members}]}}
        node = {"name": name, "criSocket": "unix:///nonexistent"}
        documents = (
            version | {"kind": "ClusterConfiguration", "kubernetesVersion": "1.35.0", "etcd": etcd},
            version | {"kind": "InitConfiguration", "nodeRegistration": node}
            | {"localAPIEndpoint": {"advertiseAddress": hosts[name]}},
        )  # fmt: skip
        (kubernetes / "kubeadm.yaml").write_text(yaml.safe_dump_all(documents))
        kubeadm = (require_program("kubeadm"), "--config=/etc/kubernetes/kubeadm.yaml")
        certificates = ("etcd-ca", "etcd-server", "etcd-peer", "apiserver-etcd-client")
        for phase in (*(("certs", item) for item in certificates), ("etcd", "local")):
            done = machine.run(*kubeadm, "init", "phase", *phase, timeout=PATIENCE)
            assert done.returncode == 0, done.stderr
        if not copied.exists():
            shutil.copytree(kubernetes, copied)
        pod = yaml.safe_load((kubernetes / "manifests/etcd.yaml").read_text())
        flags = (flag.split("=", 1) for flag in pod["spec"]["containers"][0]["command"][1:])
        # etcd ignores the variable of a flag that only another version has.
        machine.settings.update({get_variable_name(flag): value for flag, value in flags})
        pki = "kubernetes/pki"
        client = f"{pki}/apiserver-etcd-client"
        self.credentials = (f"{pki}/etcd/ca.crt", f"{client}.crt", f"{client}.key")

    def copy_config(self) -> None:
        """Write the present variables of the first old member to etcd.env."""
        settings = self.old[0].settings.items()
        (self.folder / "etcd.env").write_text("".join(f"{k}={quote_env(v)}\n" for k, v in settings))

    def form(self, url: str = FIRST_URL) -> None:
        """Start the old members, and wait until all have joined."""
        for machine in self.old:
            machine.start()
        self.wait_for(url)
        eventually(lambda: "unstarted" not in self.etcdctl(url, "member list").stdout, "all join")

    def restart(self, machine: Member, url: str, **settings: str) -> None:
        """Restart an old member with changed variables, and wait until it serves this URL."""
        machine.stop()
        machine.settings.update(settings)
        machine.start()
        self.wait_for(url)

    def wait_for(self, url: str) -> None:
        eventually(lambda: self.etcdctl(url, "get key").returncode == 0, f"{url} serves reads")

    def etcdctl(self, url: str, arguments: str) -> subprocess.CompletedProcess[str]:
        """Run etcdctl with the credentials of the old cluster's clients."""
        ca, certificate, key = (self.folder / name for name in self.credentials)
        tls = [f"--cacert={ca}", f"--cert={certificate}", f"--key={key}"] * url.startswith("https")
        program = str(self.folder / "lab/bin/etcdctl")
        return self.cluster.operator.run(
            program, f"--endpoints={url}", *tls, *shlex.split(arguments)
        )

    def get_id(self, name: str, url: str = FIRST_URL) -> str:
        [member_id] = re.findall(rf"(\w+), \w+, {name},", self.etcdctl(url, "member list").stdout)
        return str(member_id)

    @contextmanager
    def written_to(self, port: int = 2379) -> Iterator[None]:
        """Run a writer with an old certificate, and check that no acknowledged write is lost."""
        client, log = self.folder / "writer", self.folder / "lab/writes-0"
        client.mkdir()
        for link, name in zip(("ca", "client", "client-key"), self.credentials, strict=True):
            (client / f"{link}.pem").symlink_to(self.folder / name)
        urls = [f"https://{address}:{port}" for address in (*OLD_ADDRESSES, *NEW_ADDRESSES)]
        command = (sys.executable, "-m", "tests.harness.writer", str(client), str(log), *urls)
        with self.cluster.operator.while_running("env", f"PYTHONPATH={ROOT}", *command):
            eventually(log.exists, "a client writes")
            self.wait_for_writes(2)
            yield
            self.wait_for_writes(2)
        writes = Writer(log).writes()
        self.check_keys({f"{PREFIX}{number}" for number in writes.acknowledged})
        print(writes)

    def check_keys(self, keys: set[str]) -> None:
        """Check that each new member has these keys, and that only new members are running."""
        running = [machine for machine in self.cluster.members if machine.running]
        assert running
        assert not set(running) & set(self.old)
        for machine in running:
            done = self.etcdctl(machine.client_url, "get --prefix / --keys-only")
            assert keys <= set(done.stdout.split()), (machine.name, done.stderr)

    # --- the move -------------------------------------------------------------------------

    def adopt(self, command: str) -> str:
        """Run `imagegen adopt`, and pin the cluster's release if no package has it."""
        self._files_at_adoption = {machine: _read_files(machine) for machine in self.old}
        self.copy_config()
        output = self.run(command)
        if self._etcd not in PACKAGED:
            assert f"imagegen pin etcd-v{RELEASED[self._etcd]}-linux-amd64.tar.gz >>" in output
            release = {"version": RELEASED[self._etcd], "sha256": {"amd64": "0" * 64}}
            etcd = {key: value for key, value in self.spec["etcd"].items() if key != "version"}
            self.edit_spec(install={"mode": "release", "release": release}, etcd=etcd)
        self.cluster.use_output(self.folder / "out/prod")
        return output

    @property
    def spec(self) -> dict[str, Any]:
        return dict(yaml.safe_load((self.folder / "cluster.yaml").read_text()))

    def edit_spec(self, **sections: object) -> None:
        (self.folder / "cluster.yaml").write_text(yaml.safe_dump(self.spec | sections))

    def list_new_machines(self) -> None:
        """Put the page's new machines into the spec, instead of the old members."""
        self.edit_spec(**yaml.safe_load(get_block("To new addresses", "yaml")))

    def read_hint(self, kind: str = "old-members", login: str = "") -> str:
        """Wait until the cluster is healthy, and return the hint of a note; "" without one."""
        options = (f"--wait={PATIENCE}s", "--json", *shlex.split(login))
        done = self.cluster.try_imagegen("status", "cluster.yaml", *options, cwd=self.folder)
        assert done.returncode == 0, done.stdout + done.stderr
        notes = json.loads(done.stdout)["notes"]
        return next((note["hint"] for note in notes if note["kind"] == kind), "")

    def follow_status(self, login: str = "") -> list[str]:
        """Run the last command of each hint until no old member is left. Return their verbs."""
        verbs = []
        while hint := self.read_hint(login=login):
            command, _, _evidence = hint[hint.rindex("imagegen member") :].partition(" (")
            command = command.replace("SPEC", "cluster.yaml")
            self.change(f"{command} {login}")
            verbs.append(command.split()[2])
        return verbs

    def change(self, command: str) -> str:
        """Run `imagegen member`, and do what it asks of the operator."""
        _, _, verb, _, name, *_ = shlex.split(command)
        if verb != "remove":
            return self.replace(command, name)
        output = self.run(command)
        assert "delete" not in output
        eventually(lambda: not self.cluster[name].running, f"the etcd of {name} stops")
        return output

    def boot(self, name: str) -> None:
        """Boot a new machine. Power off an old one that has its address."""
        manifest = json.loads((self.folder / "out/prod/manifest.json").read_text())
        [url] = (entry["peer_url"] for entry in manifest["members"] if entry["name"] == name)
        for machine in self.old:
            if url.startswith(f"https://{machine.addresses[0]}:"):
                machine.close()
        super().boot(name)

    def fill_in(self, command: str, name: str, address: str, url: str = FIRST_URL) -> str:
        """Return an etcdctl command of the page for this member, with the variables it assumes."""
        if EXAMPLE_ID in command:
            command = command.replace(EXAMPLE_ID, self.get_id(name, url))
        ca, certificate, key = self.credentials
        variables = f"ETCDCTL_ENDPOINTS={url} ETCDCTL_CACERT={ca} ETCDCTL_CERT={certificate}"
        return f"{variables} ETCDCTL_KEY={key} {command.replace(OLD_ADDRESSES[0], address)}"

    def check_old_machines(self) -> None:
        """Check that no file has changed on an old machine since the adoption."""
        for machine, files in self._files_at_adoption.items():
            assert _read_files(machine) == files, machine.name


def _read_files(machine: Member) -> dict[Path, bytes]:
    """Return the machine's own files, except those that its etcd writes."""
    paths = (path for path in machine.folder.glob("*/**/*") if path.is_file())
    return {path: path.read_bytes() for path in paths if "var/lib/etcd/" not in str(path)}


@contextmanager
def open_move(etcd: str, folder: Path) -> Iterator[Move]:
    """Create the operator's machine, and delete all machines afterwards."""
    require_namespaces(etcd)
    (folder / "old").mkdir()
    (folder / "old/manifest.json").write_text('{"members": []}')
    try:
        with ExitStack() as closing:
            move = Move(
                NamespaceCluster(folder / "old", etcd, folder / "lab", closing), folder, etcd
            )
            yield move
            move.check_old_machines()
    finally:
        shutil.rmtree(folder / "lab", ignore_errors=True)


def add_machines(move: Move, names: Sequence[str], **settings: str) -> None:
    """Create old machines with one CA, a certificate for each, and one for the operator."""
    create_ca(move.folder)
    sign(move.folder, "admin")
    hosts = dict(zip(names, OLD_ADDRESSES, strict=False))
    for name, address in hosts.items():
        sign(move.folder, f"member-{name}", (name, address, "127.0.0.1"))
        own = list_member_settings(name, hosts, address) | list_tls_settings(f"member-{name}")
        move.add_machine(name, address, own | settings)


def add_plain_machines(move: Move) -> None:
    """Create and start old machines without TLS."""
    hosts = dict(zip(NAMES, OLD_ADDRESSES, strict=True))
    for name, address in hosts.items():
        move.add_machine(name, address, list_member_settings(name, hosts, address, "http"))
    move.form(FIRST_URL.replace("https", "http"))


def add_tls(move: Move, change_clients: Callable[[], object]) -> str:
    """Follow "Plain HTTP" up to its last step, and return the command of that step."""
    [update, adopt] = list_commands("Plain HTTP")
    listen, advertise = list_section_blocks("Plain HTTP", "sh")
    hosts, url = dict(zip(NAMES, OLD_ADDRESSES, strict=True)), FIRST_URL.replace("2379", "2479")

    def restart_all(block: str) -> None:
        for name, address in hosts.items():
            settings = parse_env(block.replace(OLD_ADDRESSES[0], address))
            move.restart(move.cluster[name], f"https://{address}:2479", **settings)

    create_ca(move.folder)
    sign(move.folder, "admin")
    for name, address in hosts.items():
        sign(move.folder, "member", (address,))
        move.copy_certificates(move.cluster[name])
    restart_all(listen)
    assert list_kinds(move.run(adopt, status=1)).count("plain-http") == 3
    for name, address in hosts.items():
        move.run(move.fill_in(update, name, address, url))
    change_clients()
    restart_all(advertise)
    return adopt


def enable_authentication(move: Move) -> None:
    """Create the users root and patroni with the password `secret`, and admin without one."""
    (move.folder / "root-password").write_text("secret\n")
    for command in (
        *("user add root:secret", "user add patroni:secret", "user add admin --no-password"),
        *(f"user grant-role {user} root" for user in ("root", "patroni", "admin")),
        "auth enable",
    ):
        assert move.etcdctl(FIRST_URL, command).returncode == 0


def create_password_certificate(move: Move) -> tuple[Path, Path]:
    """Follow "Clients with a password", and return the certificate and its key."""
    [build] = list_commands("Clients with a password")
    clients = yaml.safe_load(get_block("Clients with a password", "yaml"))["clients"]
    move.edit_spec(clients=move.spec.get("clients", []) + clients)
    move.run(build)
    folder = move.folder / "out/prod/client"
    return folder / "patroni.pem", folder / "patroni-key.pem"
