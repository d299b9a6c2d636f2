"""Print what ``certs renew`` does, and what is left to do afterwards."""

import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from imagegen.cli.display.output import DRY_RUN, print_lines, print_message, print_problems
from imagegen.cli.hints import BY_HAND, REBUILD, offer_ssh
from imagegen.documents.output_names import CLIENT, SCRIPT
from imagegen.health import client_advice
from imagegen.operations.certs.renew import RenewalPlan, RenewalRequest
from imagegen.pki.issue import KEPT_KEYS, NEW_KEY, RENEWED, SAME_KEY
from imagegen.pki.model import DEFAULT_CLIENT
from imagegen.pki.pem import name_certificate_file
from imagegen.session.options import Options
from imagegen.store.runs import repeat_option

#: The endings of the notes on ordinary renewals, and what their summary says of the keys.
_ORDINARY = {
    f": {SAME_KEY}: {RENEWED}": "the keys stay the same",
    f": {NEW_KEY}: {RENEWED}": "each gets a new key",
}


def print_plan(plan: RenewalPlan, *, ssh: bool) -> None:
    """Print what the operator should know before the change is saved."""
    _print_signed(plan, _summarize(plan.signed))
    if not ssh:
        _print_scripts(plan)
    _print_ended_logins(plan)
    sys.stdout.flush()


def print_dry_run(plan: RenewalPlan, pki: Path) -> None:
    """Print each certificate, each script, and each file that a client would need."""
    store = pki / plan.cluster.name
    _print_signed(plan, [f"sign {line}" for line in plan.signed])
    _print_scripts(plan)
    if plan.with_cas and plan.pki.ca.issuers_pem:
        print_message(f"if the CA is new, rebuild, then copy {CLIENT}/ca.pem to all clients")
    elif plan.with_cas:
        ca = store / name_certificate_file(plan.pki.ca.name)
        print_message(f"copy the renewed CA certificate to all clients: {ca}")
    for name in plan.clients:
        keys = f" and {name}-key.pem" if name in plan.new_keys else ""
        print_message(f"copy to client {name!r}: {store / 'clients' / f'{name}.pem'}{keys}")
    if plan.clients or plan.with_cas:
        print_message(f"{client_advice.RESTART}.")
    _print_ended_logins(plan)
    print_message(DRY_RUN)


def _summarize(notes: Sequence[str]) -> list[str]:
    """Return one line for all ordinary renewals, and one for each other note."""
    summaries = []
    for ending, keys in _ORDINARY.items():
        if (count := sum(note.endswith(ending) for note in notes)) > 1:
            summaries.append(f"renew {count} certificates; {keys}")
            notes = [note for note in notes if not note.endswith(ending)]
    return [*(f"sign {note}" for note in notes), *summaries]


def _print_signed(plan: RenewalPlan, lines: Sequence[str]) -> None:
    print_problems(plan.problems)
    if plan.continues:
        print_message(
            f"resuming an interrupted renewal (started {plan.continues}) with the same keys"
        )
    print_lines(lines)
    if not lines:
        delivered = "; the members get those in the store" if plan.members else ""
        print_message(f"no certificates to renew{delivered}")


def _print_scripts(plan: RenewalPlan) -> None:
    for name in plan.members:
        keys = " and private keys" if name in plan.with_keys or plan.with_token_key else ""
        print_message(f"write {plan.directory / name / SCRIPT}{keys}")


def _print_ended_logins(plan: RenewalPlan) -> None:
    if plan.with_token_key:
        spec = plan.cluster.spec
        print_lines(client_advice.advise_password_clients(client_advice.LOGINS_END, spec))


def print_saved(plan: RenewalPlan, pki: Path) -> None:
    """Print that the store has the new certificates."""
    if plan.signed:
        print_message(f"saved the certificates in {pki / plan.cluster.name}")


def print_client_tasks(plan: RenewalPlan, request: RenewalRequest, options: Options) -> None:
    """Print what the clients need after the refresh."""
    if tasks := list(_list_client_tasks(plan, request)):
        folder = options.output / plan.cluster.name / CLIENT
        print_message(f"Then copy from {folder}: {'; '.join(tasks)}.")
        print_message(f"{client_advice.RESTART}.")


def _list_client_tasks(plan: RenewalPlan, request: RenewalRequest) -> Iterator[str]:
    if plan.with_cas:
        yield "ca.pem to every client"
    if names := [name for name in plan.clients if name != DEFAULT_CLIENT]:
        files = "certificate and key" if {*names} & {*plan.new_keys} else "certificate"
        yield f"the new {files} of {', '.join(names)}"
    elif plan.cluster.spec.clients and (request.before == 0 or plan.continues):
        # This run has signed nothing, but it delivers an earlier renewal.
        yield "the files of each client that was renewed"


def print_published(plan: RenewalPlan, options: Options) -> None:
    """Print only changes and keys that need the operator, because cron mails any output."""
    print_problems(item for item in plan.problems if plan.signed or item.kind == KEPT_KEYS)
    for line in plan.signed:
        print_message(f"sign {line}")
    for path in plan.published:
        print_message(f"wrote {path}")
    if plan.clients:
        print_message(f"""
These clients still use their old certificates: {", ".join(plan.clients)}
Next: rebuild, then send them their new files from {options.output / plan.cluster.name / CLIENT}:
  {REBUILD}
{client_advice.RESTART}.""")
    if plan.signed and plan.with_cas:
        print_message("""
A CA was renewed, but members read CAs only at startup. Next, install it:
  imagegen certs renew SPEC --before 0""")


def print_steps_by_hand(plan: RenewalPlan, request: RenewalRequest, options: Options) -> None:
    """Print how to deliver a renewal that is only saved in the store."""
    order = ""
    if plan.ended:
        order = """
     A CA has expired, so members no longer accept connections from each other. Run the scripts
     on all members, one right after another: the cluster recovers once a majority has the
     new certificates. Then run each script again, to check the result."""
    elif plan.with_keys or plan.with_cas or plan.with_token_key:
        order = """
     Update one member at a time, because the script may restart etcd."""
    # Without --before 0, the command would sign everything again.
    selection = (*repeat_option("--member", request.members), "--before", "0")
    print_message(f"""
{offer_ssh(plan.cluster.spec, "certs renew", *selection)}
  1. Copy each member's directory from {plan.directory} to that member. There, run as root:
       sh {SCRIPT}
     {BY_HAND}
     The script prints "done" once etcd uses the new certificates, and is safe to rerun.{order}
  2. Update {options.output / plan.cluster.name / CLIENT}, and any seeds that you have kept:
       {REBUILD}""")
