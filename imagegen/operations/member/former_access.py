"""End the access that a removed member still has at the client port."""

from collections.abc import Callable, Iterator
from dataclasses import replace

from imagegen.base.callbacks import do_nothing
from imagegen.base.problems import ImagegenError, Problem, create_warning, soften_errors
from imagegen.client.client import CallerFactory
from imagegen.health.machine_check import check_machines
from imagegen.operations.certs.certificate_selection import RevocationRequest
from imagegen.operations.certs.revoke import CRL_SETTINGS, can_revoke, describe_revocation
from imagegen.operations.certs.revoke_over_ssh import deliver_crls
from imagegen.pki.model import Role
from imagegen.pki.passphrase import get_known
from imagegen.pki.pem import is_encrypted
from imagegen.rollout.events import Observer
from imagegen.rollout.hosts import SshHosts
from imagegen.rollout.runner import Rollout
from imagegen.session.session import Session
from imagegen.store.former_certificates import list_former_certificates


def revoke_removed_member(
    session: Session, hosts: SshHosts, who: CallerFactory, name: str, say: Callable[[str], object]
) -> Iterator[Problem]:
    """Revoke a member's certificates for the client port, if that needs no restart or question.

    Each failure is only a warning, because the member is removed in any case.
    """
    options = replace(session.options, passphrase=get_known(session.options.passphrase))
    try:
        rollout = Rollout(Session(session.loaded, options), hosts, who, Observer())
        former = list_former_certificates(session.store, session.stored, session.options.now)
        own = [item for item in former if item.owner == name]
        # A certificate for both ports needs a restart.
        if not own or any(item.role is not Role.SERVER or item.is_shared for item in own):
            return
        if not can_revoke(session) or _needs_question(rollout) or _needs_restart(rollout):
            return
        request = RevocationRequest(serials=tuple(item.certificate.serial_number for item in own))
        first_pass = deliver_crls(
            rollout,
            request,
            None,
            announce=do_nothing,
            saved=lambda _: say(f"revoked the certificate of {name} for the client port"),
        )
    except ImagegenError as error:
        hint = f"Run `imagegen certs revoke SPEC --member {name} --ssh`"
        yield create_warning(name, f"may still have access: {error.problems[0].what}", hint)
        return
    yield from soften_errors(first_pass.report_failures())
    if names := ", ".join(first_pass.unfinished):
        message = f"etcd needs a restart to end the access of {name}"
        yield create_warning(names, message, f"Run `{describe_revocation(request)}`")


def _needs_question(rollout: Rollout) -> bool:
    key = rollout.session.stored.pki.ca.key_pem
    return key is not None and is_encrypted(key) and not rollout.options.passphrase


def _needs_restart(rollout: Rollout) -> bool:
    """Tell whether a member is known to lack the setting for the CRL."""
    expected = rollout.expected
    machines = check_machines(expected.cluster, rollout.probe(), rollout.who(expected.store_path))
    return any(own and CRL_SETTINGS[Role.SERVER] not in own for own in machines.settings.values())
