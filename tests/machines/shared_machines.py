"""Follow "A running cluster" on machines that run another service, with authentication.

Afterwards the workstation has only SSH, and follows the recipes that use etcdctl.
"""

import re
import shlex
import shutil
from contextlib import ExitStack

import yaml

from tests.conftest import require_program
from tests.docs.pages import list_blocks, list_inline_code, list_shell_lines, read_section
from tests.docs.running_cluster import extend_spec
from tests.harness.virtual.container import Container
from tests.harness.virtual.network import HOST
from tests.harness.virtual.testbed import Testbed
from tests.helpers.command import edit
from tests.helpers.quotations import not_prose
from tests.helpers.releases import real_archive, upstream
from tests.helpers.s3_server import KEY_ID, SECRET

from .drill import require
from .install import pin_files, serve_folder
from .production_site import ADDRESSES, OUTSIDER, S3, STEPS, ProductionSite
from .workstation import Workstation

DATABASE_PORT, UNLISTED_PORT = 5432, 8080
#: The members' network, without the workstation's address.
MEMBERS = "10.240.0.8/29"
OPEN_TUNNEL, USE_TUNNEL, CLOSE_TUNNEL = list_shell_lines(read_section("ssh", "etcdctl through SSH"))


def _list_steps(heading: str) -> list[list[str]]:
    """Return the inline code of each numbered step in a section of the page."""
    steps = re.findall(r"(?m)^\d\. (.*)", read_section("running-cluster", heading))
    return [list_inline_code(step.replace("SPEC", "cluster.yaml")) for step in steps]


def _run_as_root(machine: Container, command: str) -> str:
    return machine.sh(f"yes | DEBIAN_FRONTEND=noninteractive sh -ec {shlex.quote(command)}")


def _install_cluster(site: ProductionSite, person: Workstation, release: dict) -> None:
    """Add etcd to machines whose host names do not resolve, so that sudo warns."""
    for name, address in ADDRESSES.items():
        site.boot_plain(name, address, [person])
    for machine in site.machines.values():
        machine.wait_for_success("test -e /run/cloud-init/result.json")
        machine.sh("hostname renamed; sed -i 's/^hosts:.*/hosts: files/' /etc/nsswitch.conf")
        for port in (DATABASE_PORT, UNLISTED_PORT):
            machine.sh(f"systemd-run python3 -m http.server --directory /srv {port}")
    warning = person.type("ssh debian@10.240.0.11 sudo true")
    require(not_prose("sudo: unable to resolve") in warning, warning)
    addresses = ",".join(ADDRESSES.values())
    person.type(f"imagegen init --cluster demo --existing {addresses} --ssh-user debian")
    spec = yaml.safe_load((path := person.folder / "cluster.yaml").read_text())
    app = {"name": "app", "grants": [{"prefix": "/app/", "access": "readwrite"}]}
    spec |= {"install": release, "authentication": True, "clients": [app]}
    path.write_text(yaml.safe_dump(spec))
    person.type("imagegen build cluster.yaml", "imagegen member install cluster.yaml --ssh")
    person.type("imagegen auth apply cluster.yaml --ssh")


def _extend_spec(site: ProductionSite, person: Workstation) -> dict:
    """Return the base file."""
    section = read_section("production", "Prepare for production")
    _, save_base, create_secrets, *_ = list_shell_lines(section)
    person.type(save_base, create_secrets)
    credentials = dict(list_blocks(section))["ini"].replace("YOUR_ID", KEY_ID)
    (person.folder / "restic.env").write_text(credentials.replace("YOUR_SECRET", SECRET))
    shutil.copy(site.storage / "server.pem", person.folder / "s3-ca.pem")
    example = person.type("imagegen docs examples/production/cluster.yaml")
    example = example.replace("s3.example.org", S3).replace("# ca_file", "ca_file")
    path = person.folder / "cluster.yaml"
    spec = extend_spec(yaml.safe_load(path.read_text()), yaml.safe_load(example))
    path.write_text(yaml.safe_dump(spec))
    edit(person.folder / "base.yaml", "10.240.0.0/24", MEMBERS)
    return yaml.safe_load((person.folder / "base.yaml").read_text())


def _prepare_member(machine: Container, base: dict, second_key: str) -> None:
    # The table of "Extend the spec" asks for this on machines that exist.
    machine.sh(f"echo {shlex.quote(second_key)} >>/home/debian/.ssh/authorized_keys")
    [install], _, commands = _list_steps("Prepare each member")
    _run_as_root(machine, install)
    for file in base["write_files"]:
        content = shlex.quote(file["content"])
        machine.sh(f"printf %s {content} | install -D -m 644 /dev/stdin {file['path']}")
    _run_as_root(machine, "; ".join(commands))


def _apply_spec(person: Workstation) -> None:
    [build], [apply], [create_users], _ = _list_steps("Apply the spec")
    person.type(build, apply)
    too_early = person.try_typing("imagegen backup now cluster.yaml --ssh")
    require(bool(too_early.returncode) and create_users in too_early.stdout, too_early.stdout)
    person.type(create_users)


def _add_firewall(site: ProductionSite, person: Workstation, name: str, base: dict) -> None:
    machine, section = site.machines[name], read_section("running-cluster", "Add the firewall")
    list_ports, _, list_rules = list_inline_code("\n".join(re.findall(r"(?m)^\* .*", section)))
    require(f":{DATABASE_PORT} " in machine.sh(list_ports), "the service is not listed")
    require("-A " not in machine.sh(list_rules), "the machine has a firewall")
    [install], _, [allow_service, _], [enable], [log_in, status, _] = _list_steps(
        "Add the firewall"
    )
    rules = [command for command in base["runcmd"] if command.startswith("ufw allow")]
    for command in (install, *rules, allow_service, enable):
        _run_as_root(machine, command)
    person.type(log_in.replace("10.240.0.11", ADDRESSES[name]), status)


def _list_open_ports(site: ProductionSite, source: str) -> set[tuple[int, ...]]:
    ports = (22, 2379, 2380, DATABASE_PORT, UNLISTED_PORT)
    return {
        tuple(port for port in ports if site.can_connect(source, f"{address}:{port}"))
        for address in ADDRESSES.values()
    }


def _run_through_tunnel(person: Workstation, arguments: str) -> str:
    command = USE_TUNNEL.replace("member list", arguments)
    return person.try_typing(f"trap {shlex.quote(CLOSE_TUNNEL)} EXIT", OPEN_TUNNEL, command).stdout


def _get_prefix_back(person: Workstation) -> None:
    _run_through_tunnel(person, "del --prefix /app/")
    recipe = read_section("other-restores", "Get a prefix back")
    (person.folder / "put-back.py").write_text(dict(list_blocks(recipe))["python"])
    backups = person.type("imagegen backup list cluster.yaml")
    [backup] = re.findall(r"(?m)^([0-9a-f]{8}) ", backups)
    for _ in range(2):
        person.type(*list_shell_lines(recipe.replace("--id ID", f"--id {backup}")))
    value = _run_through_tunnel(person, "get /app/key --print-value-only")
    require("precious" in value, value)


def _reset_passwords(person: Workstation) -> None:
    """Take that step of "A lost workstation", after a stranger has set root's password."""
    _run_through_tunnel(person, "user passwd root --interactive=false <<<stolen")
    _run_through_tunnel(person, "user add stranger --no-password")
    log_in = "--user root:stolen get /app/key"
    require("precious" in _run_through_tunnel(person, log_in), "the password does not work")
    plan = person.type("imagegen auth plan cluster.yaml --ssh")
    require("etcdctl-through-ssh" in plan, plan)
    [removal] = re.findall(r"etcdctl user delete .*", plan)
    endpoint = re.search(r"ETCDCTL_ENDPOINTS=(\S+)", USE_TUNNEL)
    removal = re.sub(r"--endpoints=\S+", f"--endpoints={endpoint[1]}", removal)
    [reset] = list_shell_lines(read_section("lost-workstation", "5. Change etcd's passwords"))
    reset = reset.replace("etcdctl user", f"{endpoint[0]} etcdctl user")
    person.type(OPEN_TUNNEL, removal, reset, CLOSE_TUNNEL)
    require("precious" not in _run_through_tunnel(person, log_in), "the password still works")


def shared_machines(testbed: Testbed) -> str:
    """Add backups and a firewall, and check that the other service stays reachable."""
    person, second = Workstation(testbed, "operator"), Workstation(testbed, "colleague")
    version = upstream("3.5")
    for program in ("etcd", "etcdctl", "etcdutl"):
        person.install(program, require_program(f"{program}-{version}"))
    with ExitStack() as resources:
        site = ProductionSite(testbed, resources)
        site.start_s3(SECRET)
        served, url = resources.enter_context(serve_folder(testbed, "shared-machines"))
        _install_cluster(site, person, pin_files(real_archive(served, version)[0], url=url))
        _run_through_tunnel(person, "put /app/key precious")

        base = _extend_spec(site, person)
        for machine in site.machines.values():
            _prepare_member(machine, base, second.public_key)
        _apply_spec(person)
        before = _list_open_ports(site, OUTSIDER)
        require(before == {(22, 2379, 2380, DATABASE_PORT, UNLISTED_PORT)}, f"{before}")
        for name in ADDRESSES:
            _add_firewall(site, person, name, base)
        after = _list_open_ports(site, OUTSIDER) | _list_open_ports(site, HOST)
        require(after == {(22, DATABASE_PORT)}, f"open ports: {after}")
        output = person.type(*list(list_shell_lines(STEPS))[:-3])
        require("test restore of backup" in output, output)

        _get_prefix_back(person)
        _reset_passwords(person)
        for machine in site.machines.values():  # so far, only a tunnel has reached etcd
            machine.sh(f"ufw allow from {HOST} to any port 2379 proto tcp")
        site.end_with_power_cut(person)
    return f"port {DATABASE_PORT} is open, {UNLISTED_PORT} is closed, and a backup is proven"
