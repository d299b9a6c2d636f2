"""What every cluster goes through over the years."""

from tests.docs.pages import list_shell_lines, read_section

from .company import Company
from .operator import APPLY, RENEW, Operator

_OWN_CA = list(list_shell_lines(read_section("authorities", "Replace your own CA")))
_OWN_CA_STEPS = {1: _OWN_CA[:2], 2: _OWN_CA[2:5], 3: _OWN_CA[5:]}


def live_through_routine(operator: Operator, company: Company) -> None:
    """Apply, renew, revoke, replace the CAs and a member, and restart all members."""
    operator.run(APPLY)
    company.issue_leaves()
    operator.run(RENEW)
    _revoke(operator, company)
    _replace_cas(operator, company)
    replace_member(operator, operator.cluster.names[-1])
    operator.run(APPLY)
    assert not operator.list_differences("rejected")
    operator.check_power_cut()


def _revoke(operator: Operator, company: Company) -> None:
    command = "certs revoke --serial 7 --ssh --yes"
    if "ca_certificate" in company.imports:
        assert "`certificate` and `key` in pki.imports." in operator.run(command, status=1)
        company.hand_over_keys()
    operator.run(command)


def _replace_cas(operator: Operator, company: Company) -> None:
    if company.imports:
        assert "replace-your-own-ca" in operator.run("certs rotate-ca --ssh --yes", status=1)
        for step in company.replace_cas():
            for command in _OWN_CA_STEPS[step]:
                operator.run(command.removeprefix("imagegen ").replace("--ssh", "--ssh --yes"))
        return
    has_two = operator.spec.get("pki", {}).get("layout", "separate") == "separate"
    if has_two:
        operator.run("certs rotate-ca --peer --ssh --yes")
    for option in ("--client" * has_two, "--next", "--next", "--next"):
        operator.run(f"certs rotate-ca {option} --ssh --yes")


def replace_member(operator: Operator, name: str) -> None:
    operator.run("status")
    operator.cluster.stop(name)
    operator.cluster.etcd.pass_time(30)
    operator.cluster.replace_machine(name)
