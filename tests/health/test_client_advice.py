"""Commands say what running clients need; tests/real_clients follows that with real ones."""

import pytest

from imagegen.health import client_advice as advice
from imagegen.specification.read import parse_spec
from tests.harness.simulation.operator import BUILD, SSH, read_pki
from tests.helpers.command import append, edit, spec_of


@pytest.mark.parametrize(
    ("options", "is_needed"),
    [("--client app", True), ("--publish www --before 2000", True), ("--member a", False)],
)
def test_a_renewal_names_the_restart(simulated, options, is_needed):
    append(simulated.path, "renewal: {url: 'https://www.example.org/etcd'}\n")
    assert (advice.RESTART in simulated.imagegen("certs", "renew", *options.split())) is is_needed
    assert (advice.RESTART in simulated.imagegen("status")) is is_needed


def test_a_rotation_names_the_restart_before_each_step_that_needs_it(simulated):
    for option in ("--client", "--next"):
        assert advice.RESTART in simulated.imagegen("certs", "rotate-ca", option, "--offline")


def test_a_revocation_names_the_clients_that_need_new_files(simulated):
    line = advice.describe_revoked_clients(["app"])
    assert line in simulated.imagegen("certs", "revoke", "--client=app", "--dry-run")
    assert line not in simulated.imagegen("certs", "revoke", "--serial=7", "--dry-run")


def test_each_change_that_ends_logins_names_the_clients_with_a_password(authenticated):
    line = f"{advice.LOGINS_END}: web."
    assert line not in authenticated.imagegen("auth", "apply")
    edit(authenticated.path, "clients: [", "clients: [{name: new}, ")
    authenticated.imagegen(*BUILD)
    for command in (
        "auth plan",
        "auth apply",
        "auth rotate cluster.yaml web",
        "certs renew --new-keys",
    ):
        assert line in authenticated.imagegen(*command.split()).partition("done: ")[0]


def test_enabling_authentication_ends_with_the_restart(authenticated):
    assert advice.LOGINS_FAIL in authenticated.imagegen("auth", "disable")
    assert advice.GATEWAY_NEEDS_LOGIN in authenticated.imagegen("auth", "plan")
    done = authenticated.try_imagegen("auth", "apply", "--yes")
    assert done.stdout.endswith(f"{advice.LOGINS_BEGIN}: web.\n")


def plan(cluster, *words: str) -> str:
    return cluster.imagegen("member", words[0], "cluster.yaml", *words[1:], "--dry-run")


def test_only_a_change_of_the_urls_prints_endpoints(simulated):
    a, b, c = simulated.load_model().members
    kept = f"{advice.UPDATE_ENDPOINTS}:\n  {a.client_url},{b.client_url}"
    assert f"{kept}\n" in plan(simulated, "remove", "c")
    simulated.stop("c")
    simulated.etcd.pass_time(30)
    assert advice.UPDATE_ENDPOINTS not in plan(simulated, "replace", "c")
    edit(simulated.path, str(c.client_address), "192.0.2.99")
    assert f"{kept},https://192.0.2.99:2379\n" in plan(simulated, "replace", "c", "--reissue")


def test_names_and_load_balancers_get_their_own_advice(simulated):
    append(simulated.path, "domain: example.org\nclient_endpoints: [names]\n")
    assert "https://a.example.org:2379,https://b.example.org:2379\n" in plan(
        simulated, "remove", "c"
    )
    edit(simulated.path, "[names]", "[etcd.example.org]")
    output = plan(simulated, "remove", "c")
    assert "load balancer" in output
    assert advice.UPDATE_ENDPOINTS not in output


def test_patroni_is_not_among_the_clients_to_restart():
    clients = "[{name: db, for: patroni}, {name: app, password: true, access: root}]"
    more = f"authentication: true\ninstall: {{mode: preinstalled}}\nclients: {clients}\n"
    spec, _ = parse_spec(spec_of("c") + more, source="c.yaml")
    assert advice.advise_password_clients("restart", spec) == ["restart: app."]


@pytest.mark.slow
def test_the_backups_get_their_certificate_before_the_old_ca_is_dropped(simulated):
    (simulated.path.parent / "password").write_text("correct horse\n")
    backup = "{repository: 'rest:https://a.test/', password_file: password, client: app}"
    append(simulated.path, f"backup: {backup}\n")
    simulated.imagegen("certs", "renew", "--client", "app")
    simulated.imagegen("certs", "rotate-ca", "--client", *SSH)
    simulated.imagegen("certs", "rotate-ca", "--next", *SSH)
    certificate = simulated["a"].server.locate("/etc/imagegen/backup-client.pem").read_text()
    assert certificate == read_pki(simulated).clients["app"].certificate_pem
