"""Follow the procedures, and touch a client only where the output or the manual says so."""

import re
from datetime import UTC, datetime, timedelta

import pytest

from imagegen.health.client_advice import LOGINS_BEGIN, LOGINS_END, UPDATE_ENDPOINTS
from tests.docs.pages import list_shell_lines, read_section
from tests.harness.namespaces.machine import PATIENCE
from tests.harness.waiting import eventually
from tests.real_clients.site import BUILD, NAMES, Site, open_site
from tests.real_etcd.recovery import Recovery

pytestmark = pytest.mark.applications

FIRST_STEP, NEXT_STEP = (f"imagegen certs rotate-ca --{o} --ssh" for o in ("client", "next"))
#: Runs `status` again and again beside the following commands of the same shell.
KEEP_ASKING = (
    "(while sleep 3; do imagegen status --ssh || :; done) &>/dev/null & trap 'kill $!' EXIT"
)


def renew_before_expiry(site: Site) -> None:
    with site.edit_spec() as spec:
        spec["clients"] = [{"name": name, "days": 1} for name in NAMES]
    expiry = datetime.now(UTC) + timedelta(minutes=2)
    site.type(f"{BUILD} --now {expiry - timedelta(days=1):%FT%TZ}")
    site.start_clients()
    with site.edit_spec() as spec:
        spec["clients"] = [{"name": name} for name in NAMES]
    site.hand_out(site.type("imagegen certs renew --ssh", BUILD))
    eventually(lambda: datetime.now(UTC) > expiry, "the old certificates expire", seconds=PATIENCE)


def rotate_ca(site: Site) -> None:
    site.start_strangers()
    site.hand_out(site.type(FIRST_STEP, BUILD))
    site.hand_out(site.type(NEXT_STEP, BUILD))
    site.hand_out(site.type(KEEP_ASKING, NEXT_STEP, BUILD))
    site.type(NEXT_STEP)


def restart_named(site: Site, advice: str, output: str) -> None:
    for name in re.findall(rf"{advice}: (.*)\.", output)[-1].split(", "):
        site.clients[name].restart()


def enable_authentication(site: Site) -> None:
    """Take the seven steps of docs/authentication.md. Two of the clients get a password."""
    with_password = ("java", "node")
    with site.edit_spec() as spec:
        spec["authentication"] = True
        for client in spec["clients"]:
            prefix = "traefik" if client["name"] == "traefik" else "/app/"
            client["grants"] = [{"prefix": prefix, "access": "read"}]
            client["password"] = client["name"] in with_password
    site.type("imagegen certs renew --client java --client node", BUILD, "imagegen apply --ssh")
    for name in with_password:
        site.clients[name].copy_files()
        site.clients[name].restart()
    restart_named(site, LOGINS_BEGIN, site.type("imagegen auth plan", "imagegen auth apply"))


def add_user(site: Site) -> None:
    with site.edit_spec() as spec:
        spec["clients"].append({"name": "report", "grants": [{"prefix": "/r/", "access": "read"}]})
    restart_named(site, LOGINS_END, site.type(BUILD, "imagegen auth apply"))


def move_all_members(site: Site) -> None:
    [command] = list_shell_lines(read_section("recovery", "Move one member"))
    operator = Recovery(site.cluster, site.cluster.folder, "")
    for index, name in enumerate(site.cluster.names):
        site.cluster.stop(name)
        with site.edit_spec() as spec:
            spec["members"][index]["address"] = f"192.0.2.5{index}"
        output = operator.replace(command.replace("demo-1", name), name)
        site.ssh.start_server(site.cluster[name])
        operator.wait_until_healthy()
        for client in site.clients.values():
            client.endpoints = output.rpartition(f"{UPDATE_ENDPOINTS}:")[2].split()[0].split(",")
            client.restart()


def test_all_clients_work_after_each_procedure(tmp_path):
    procedures = (renew_before_expiry, rotate_ca, enable_authentication, add_user, move_all_members)
    with open_site("3.5", tmp_path) as site:
        for procedure in procedures:
            procedure(site)
            site.check_clients()
            site.check_after_restart()


def test_a_forgotten_client_stops_the_rotation(tmp_path):
    with open_site("3.7", tmp_path) as site:
        with site.edit_spec() as spec:
            spec["clients"] = [{"name": name} for name in NAMES]
        site.start_strangers()
        site.start_clients()
        forgotten = site.clients["traefik"]
        site.hand_out(site.type(FIRST_STEP, BUILD))
        site.hand_out(site.type(NEXT_STEP, BUILD), {*NAMES} - {forgotten.name})

        before = [member.etcd for member in site.cluster.members]
        output = site.type(KEEP_ASKING, f"{NEXT_STEP} || status=$?", 'test "$status" = 1')
        error = output.partition("error[rejected-client]")[2]
        assert re.findall(r"192\.0\.2\.\d+", error) == [forgotten.address]
        after = [member.etcd for member in site.cluster.members]
        assert sum(old != new for old, new in zip(before, after, strict=True)) == 1
        site.check_clients()
        eventually(lambda: forgotten.address in site.type("imagegen status --ssh"), "a warning")

        forgotten.copy_files()
        forgotten.restart()
        [continuation] = re.findall("`(imagegen certs .*?)`", output)
        site.type(continuation, BUILD, NEXT_STEP)
        site.check_after_restart()
