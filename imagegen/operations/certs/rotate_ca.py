"""Replace a CA of a running cluster without downtime.

etcd reads its trusted CAs only at startup, but its own certificate at every handshake. So a
rotation takes three steps:

1. Every member and every client trusts both CAs (a rolling restart).
2. Every member and every client gets a certificate from the new CA (no restart).
3. Every member trusts only the new CA (a rolling restart).

The store records the current step. The next one starts only after a check that all members have
completed the current one.
"""

import re
from collections.abc import Callable, Iterator
from dataclasses import field, replace
from datetime import datetime
from pathlib import Path

from cryptography import x509

from imagegen.base.callbacks import do_nothing
from imagegen.base.files import write_new_file
from imagegen.base.problems import ImagegenError, Problem, ResultWithProblems, raise_errors
from imagegen.base.values import frozen
from imagegen.builder.credential_changes import warn_of_credential_changes
from imagegen.client.client import Caller, CallerFactory, create_caller
from imagegen.client.errors import UnreachableError
from imagegen.cluster.adopted import find_rotation_obstacles
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents.member_files import FileKind
from imagegen.documents.output_names import ROTATE_CA
from imagegen.health.cluster_state import ClusterState
from imagegen.health.findings.rejected_clients import is_dropping_client_ca
from imagegen.health.probe import probe_members
from imagegen.health.revocation_check import accepts_certificate
from imagegen.operations.certs.certificates import find_certificate_faults
from imagegen.operations.certs.client_watch import ClientWatch
from imagegen.pki import pem
from imagegen.pki.issue import issue_pki
from imagegen.pki.leaves import plan_client_leaves, plan_member_leaves
from imagegen.pki.model import CertificateAuthority, Leaf, Pki, RenewedLeaves, Role, Rotation
from imagegen.pki.passphrase import get_known
from imagegen.pki.sign import PROBE, Signer, create_authority, resign_crls
from imagegen.rollout.deployer import Deployer
from imagegen.rollout.member_update import (
    MemberUpdate,
    list_backup_credentials,
    list_outdated_keys,
)
from imagegen.rollout.plan import ChangePlan
from imagegen.rollout.runner import Rollout
from imagegen.rollout.scripts import plan_scripts
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options
from imagegen.session.session import Session
from imagegen.store.runs import ROTATION
from imagegen.store.store import Store

STEPS = {
    1: "trust both the old and the new CA",
    2: "use certificates from the new CA",
    3: "trust only the new CA",
}


@frozen
class RotationPlan(ResultWithProblems):
    """The state of a rotation, whether planned or done. ``step`` is None once it is complete."""

    cluster: Cluster
    pki: Pki = field(repr=False)
    name: str
    step: int | None
    #: Whether this run started the step.
    moved: bool
    #: The order in which to update the members. The leader is last.
    order: tuple[str, ...]
    leader: str | None
    #: The members that also get their private keys.
    with_keys: tuple[str, ...]
    directory: Path

    @property
    def concerns_clients(self) -> bool:
        """Tell whether clients use this CA, and so need new files between the steps."""
        return self.name == self.pki.ca.name


def plan_rotation(
    loaded: LoadedSpec,
    options: Options,
    name: str | None,
    *,
    go_on: bool = False,
    offline: bool = False,
    directory: Path | None = None,
    who: CallerFactory = create_caller,
) -> RotationPlan:
    """Return the state to which :func:`rotate_ca` would advance the rotation. Save nothing."""
    options = replace(options, dry_run=True)
    return rotate_ca(
        loaded, options, name, go_on=go_on, offline=offline, directory=directory, who=who
    )


def rotate_ca(
    loaded: LoadedSpec,
    options: Options,
    name: str | None,
    *,
    go_on: bool = False,
    offline: bool = False,
    directory: Path | None = None,
    announce: Callable[[RotationPlan], object] = do_nothing,
    who: CallerFactory = create_caller,
) -> RotationPlan:
    """Start the rotation of a CA, show its current step, or advance it to the next step.

    ``name`` is the name of the CA's files. None selects the only CA, or the CA being rotated.
    Without ``go_on``, a repeated call shows the same step and writes the same scripts.
    """
    deployer = Deployer(loaded, options, who)
    return deploy_rotation(
        deployer, name, go_on=go_on, offline=offline, directory=directory, announce=announce
    )


def deploy_rotation(
    deployer: Deployer,
    name: str | None,
    *,
    go_on: bool,
    offline: bool,
    directory: Path | None,
    announce: Callable[[RotationPlan], object],
    saved: Callable[[RotationPlan], object] = do_nothing,
    is_attended: bool = False,
) -> RotationPlan:
    """Take one step, and return it. Over SSH, take all if clients do not use this CA."""

    def make_plan(session: Session) -> tuple[RotationPlan, ChangePlan]:
        plan = _make_plan(session, name, go_on, offline, directory, deployer.who)
        updates = list(_list_updates(plan, session)) if plan.step else []
        change = plan_scripts(session, ROTATION, updates, plan.directory, pki=plan.pki)
        if isinstance(deployer, Rollout) and is_dropping_client_ca(plan.pki):
            may_stop = is_attended and plan.moved  # a continued step only reports
            change = replace(change, watch=ClientWatch(deployer, may_stop=may_stop))
        return plan, change

    changes_members = deployer.over_ssh and not deployer.options.dry_run
    while True:
        plan = deployer.deploy(make_plan, announce, saved)
        if not (changes_members and plan.step) or plan.concerns_clients:
            return plan
        go_on = True


def _list_updates(plan: RotationPlan, session: Session) -> Iterator[MemberUpdate]:
    """Yield what each member needs for the present step."""
    assert plan.step  # tells mypy that the rotation has not ended
    # In step 2 the members already trust both CAs; only their order changes.
    cas = [] if plan.step == 2 else [FileKind.CA]
    for member in plan.cluster.members:
        keys = [FileKind.KEY] if member.name in plan.with_keys else []
        yield MemberUpdate(
            purpose=f"Rotation of {plan.name}, step {plan.step}: {STEPS[plan.step]}",
            sources=session.get_sources(member, plan.pki),
            # The script verifies a CRL before it installs it, so the current CA signs it.
            kinds=(FileKind.CERTIFICATE, FileKind.CRL, *keys, *cas),
            repaired_paths=_list_backup_credentials(plan, session, member),
        )


def _list_backup_credentials(plan: RotationPlan, session: Session, member: Member) -> list[str]:
    """Return the files of `backup.client` that a member needs before it rejects the old CA."""
    if plan.step == 1 or not plan.concerns_clients:
        return []
    return list_backup_credentials(session, member, plan.pki)


def _make_plan(
    session: Session,
    name: str | None,
    go_on: bool,
    offline: bool,
    directory: Path | None,
    who: CallerFactory,
) -> RotationPlan:
    loaded, options, store, stored = session.loaded, session.options, session.store, session.stored
    cluster, pki = session.cluster, stored.pki
    raise_errors(find_rotation_obstacles(cluster))
    name = _choose_ca(pki, name, loaded, go_on=go_on)
    if go_on and not offline:
        raise_errors(_check_step(cluster, pki, options, store, who))
    if go_on:
        pki = advance_rotation(cluster, pki, options)
    elif pki.rotation is None:
        pki = _start_rotation(cluster, pki, name, options)
    state = ClusterState(cluster_id=cluster.cluster_id, probes=())
    if not offline and stored.pki.client:
        state = replace(state, probes=probe_members(session.expected, who=who))
    return RotationPlan(
        cluster=cluster,
        pki=pki,
        name=name,
        step=pki.rotation.step if pki.rotation else None,
        moved=pki != stored.pki,
        order=tuple(state.put_leader_last(member.name for member in cluster.members)),
        leader=next((m.name for m in cluster.members if m.member_id == state.leader), None),
        with_keys=tuple(
            m.name for m in cluster.members if FileKind.KEY in list_outdated_keys(session, m, pki)
        ),
        problems=(*session.problems, *warn_of_credential_changes(session, pki)),
        directory=directory or session.directory / ROTATE_CA,
    )


def _choose_ca(pki: Pki, name: str | None, loaded: LoadedSpec, *, go_on: bool) -> str:
    names = [authority.name for authority in pki.authorities]
    rotation = pki.rotation
    if rotation is not None:
        if name in names and name != rotation.name:
            raise ImagegenError(
                f"cannot be rotated yet: the rotation of {rotation.name} is still at step"
                f" {rotation.step}",
                where=name,
                hint="Finish that rotation first. To see how, run: imagegen certs rotate-ca SPEC"
                " --dry-run",
            )
        return rotation.name
    if go_on:
        raise ImagegenError(
            "no rotation is in progress",
            hint="To start one, run `imagegen certs rotate-ca SPEC`",
            kind="no-rotation",
        )
    if loaded.spec.pki.imports:
        raise ImagegenError(
            "imagegen cannot rotate a CA that you supply",
            where="pki.imports",
            hint="Rotate the CA manually: see `imagegen docs authorities replace-your-own-ca`",
        )
    if pki.has_one_ca:
        return pki.ca.name
    if name is None:
        hint = (
            "Choose which to rotate: --client (signs client and server certificates) or --peer"
            " (signs peer certificates)"
        )
        raise ImagegenError("this cluster has two CAs", hint=hint)
    return name


def _start_rotation(cluster: Cluster, pki: Pki, name: str, options: Options) -> Pki:
    settings = cluster.spec.pki
    old = _get_authority(pki, name)
    old_certificate = Signer(old, None).certificate
    if (expiry := old_certificate.not_valid_after_utc) < options.now:
        message = f"expired on {expiry:%Y-%m-%d}, so all certificates that it signed are rejected"
        hint = "Renew it first: run `imagegen certs renew SPEC`"
        raise ImagegenError(message, where=name, hint=hint)
    # Read the key now, so that a missing key or wrong passphrase does not stop the rotation later.
    _ = Signer(old, options.passphrase).key
    # Give the new CA its own subject name, because people and programs find an issuer by name.
    number = re.search(r" ([0-9]+)$", pem.get_common_name(old_certificate))
    new = create_authority(
        name,
        cluster=cluster.name,
        algorithm=settings.algorithm,
        days=settings.ca_days,
        now=options.now.replace(microsecond=0),
        number=int(number[1]) + 1 if number else 2,
        passphrase=pem.choose_passphrase(get_known(options.passphrase), [old.key_pem]),
    )
    # The old file may have further CAs, which members have to trust until step 3.
    earlier = pem.encode_certificates(pem.parse_certificates(old.certificate_pem))
    combined = replace(old, certificate_pem=earlier + _get_signing_pem(new))
    return replace(pki.replace_authority(combined), rotation=Rotation(name=name, step=1, other=new))


def advance_rotation(cluster: Cluster, pki: Pki, options: Options) -> Pki:
    """Return the PKI of the next step."""
    rotation = pki.rotation
    assert rotation is not None  # tells mypy that a rotation is in progress
    if rotation.step == 3:
        return replace(pki, rotation=None)
    signer = _get_authority(pki, rotation.name)
    signer = replace(signer, certificate_pem=_get_signing_pem(signer))  # without the other CA
    if rotation.step == 2:
        return replace(pki.replace_authority(signer), rotation=replace(rotation, step=3))
    combined = _get_signing_pem(rotation.other) + _list_earlier_cas(pki, rotation)
    new = replace(rotation.other, name=rotation.name, certificate_pem=combined)
    pki = replace(pki.replace_authority(new), rotation=replace(rotation, step=2, other=signer))
    now = options.now.replace(microsecond=0)
    pki = resign_crls(
        pki, rotation.name, cluster=cluster.name, now=now, passphrase=options.passphrase
    )
    return _reissue_leaves(cluster, pki, rotation.name, now, options)


def _reissue_leaves(cluster: Cluster, pki: Pki, name: str, now: datetime, options: Options) -> Pki:
    """Sign new certificates for every leaf of this CA, with the same keys."""
    leaves = [leaf for member in cluster.members for leaf in plan_member_leaves(cluster, member)]
    leaves += plan_client_leaves(cluster)
    affected_leaves = frozenset(
        (leaf.role, leaf.owner) for leaf in leaves if pki.get_authority_of(leaf.role).name == name
    )
    renewal = RenewedLeaves(leaves=affected_leaves)
    issued = issue_pki(
        cluster,
        stored=pki,
        now=now,
        renewal=renewal,
        passphrase=options.passphrase,
        revoked_keys=Store(options.pki, cluster.name).list_revoked_keys(pki),
    )
    raise_errors(find_certificate_faults(cluster, pki, issued.pki, now))
    return issued.pki


def _get_authority(pki: Pki, name: str) -> CertificateAuthority:
    return pki.ca if pki.ca.name == name else pki.peer_ca


def _get_signing_pem(authority: CertificateAuthority) -> str:
    return pem.encode_certificates(pem.parse_certificates(authority.certificate_pem)[:1])


def _list_earlier_cas(pki: Pki, rotation: Rotation) -> str:
    """Return the certificates that the members trust in step 1, except that of the new CA."""
    new = pem.parse_certificates(rotation.other.certificate_pem)[0]
    trusted = pem.parse_certificates(_get_authority(pki, rotation.name).certificate_pem)
    return pem.encode_certificates(certificate for certificate in trusted if certificate != new)


def _combine_certificates(signer: CertificateAuthority, other: CertificateAuthority) -> str:
    return _get_signing_pem(signer) + _get_signing_pem(other)


def _check_step(
    cluster: Cluster, pki: Pki, options: Options, store: Store, who: CallerFactory
) -> Iterator[Problem]:
    """Yield a problem for each port that has not completed the current step, or gives no answer."""
    rotation = pki.rotation
    assert rotation is not None  # tells mypy that a rotation is in progress
    caller, signer = who(store.path), _get_authority(pki, rotation.name)
    hint = (
        f"Finish step {rotation.step} with `{ROTATION}`, or run the member's script. If you have"
        " done that, but imagegen cannot reach the member, add --offline"
    )
    with store.make_scratch_directory() as folder:
        by_signer = _create_caller(caller, folder / "signer", pki, signer, options)
        by_other = _create_caller(caller, folder / "other", pki, rotation.other, options)
        for member in cluster.members:
            for role, url in ((Role.SERVER, member.client_url), (Role.PEER, member.peer_url)):
                if pki.get_authority_of(role).name != rotation.name:
                    continue
                finding = ""
                try:
                    if rotation.step == 2:
                        finding = _check_served(url, pki, member, role, by_signer)
                    elif not accepts_certificate(
                        by_other if rotation.step == 1 else by_signer, url, role
                    ):
                        finding = "does not trust the new CA yet"
                    elif rotation.step == 3 and accepts_certificate(by_other, url, role):
                        finding = "still trusts the old CA"
                except UnreachableError as error:
                    finding = error.problems[0].what
                if finding:
                    yield Problem(where=f"{member.name} {url}", what=finding, hint=hint)


def _create_caller(
    caller: Caller, base: Path, pki: Pki, ca: CertificateAuthority, options: Options
) -> Caller:
    """Return the caller with a certificate from this CA, in temporary files below ``base``."""
    assert pki.rotation is not None  # tells mypy that a rotation is in progress
    # With one CA, members accept only this name at the peer port. The certificate has no SANs,
    # because etcd would compare them with the address of this machine.
    name = pki.peer_common_name or PROBE
    test_leaf = Leaf(owner=PROBE, role=Role.CLIENT, common_name=name, days=1)
    key = pem.KEY_MAKERS["ecdsa-p256"]()
    certificate = Signer(ca, options.passphrase).sign(test_leaf, key, options.now)
    trusted = _combine_certificates(_get_authority(pki, pki.rotation.name), pki.rotation.other)
    base.mkdir(mode=0o700)
    files = {
        "ca.pem": trusted,
        "certificate.pem": certificate,
        "key.pem": pem.encode_private_key(key),
    }
    for file, text in files.items():
        write_new_file(base / file, text.encode("ascii"))
    return replace(
        caller, ca=base / "ca.pem", certificate=base / "certificate.pem", key=base / "key.pem"
    )


def _check_served(url: str, pki: Pki, member: Member, role: Role, caller: Caller) -> str:
    """Return how the served certificate differs from the store; an empty text if it matches."""
    credential = pki.members[member.name].get_credential(role)
    expected = pem.parse_certificates(credential.certificate_pem)[0].serial_number
    with caller.connect(url) as etcd:
        served = x509.load_der_x509_certificate(etcd.certificate).serial_number
    return "" if served == expected else f"serves certificate {served:x}, not {expected:x}"
