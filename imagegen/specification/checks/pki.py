"""Check the layout, the lifetimes and the imports of certificates."""

from collections.abc import Iterator

from imagegen.base.timestamps import SOON
from imagegen.base.wording import format_count
from imagegen.specification.model import Import, PkiSpec, Renewal
from imagegen.specification.partial_spec import PartialSpec, SettingProblem, create_warning

IMPORTS = ("pki", "imports")


def check_layout(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that layout shared is accepted explicitly, and has a certificate to share."""
    pki = spec.get(PkiSpec, "pki") or PkiSpec()
    if pki.layout != "shared":
        if pki.allow_shared_key:
            message = f"has no effect when pki.layout is {pki.layout}"
            hint = "remove it, or set pki.layout to shared"
            yield SettingProblem(("pki", "allow_shared_key"), message, hint)
        return
    if not pki.allow_shared_key:
        message = (
            "all members share one key pair: stealing it from one member compromises all of them"
        )
        hint = (
            "for a new cluster, use layout lab or separate. For a running one, see `imagegen docs"
            " authorities leave-layout-shared`. Or accept the risk with `allow_shared_key: true`"
        )
        yield SettingProblem(("pki", "layout"), message, hint)
    if not (pki.imports and pki.imports.shared):
        hint = "set imports.shared.certificate, imports.shared.key and imports.ca_certificate"
        yield SettingProblem(("pki",), "`layout: shared` requires an existing certificate", hint)


def check_lifetimes(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that certificates do not outlast their CA, and leave time to renew them by hand."""
    pki = spec.get(PkiSpec, "pki") or PkiSpec()
    if pki.leaf_days > pki.ca_days:
        message = (
            "exceeds ca_days, so certificates will expire with their CA after"
            f" {format_count(pki.ca_days, 'day')}"
        )
        hint = "raise ca_days. A CA that exists keeps its lifetime until you replace it"
        yield create_warning(("pki", "leaf_days"), message, hint)
    renewal = spec.get(Renewal, "renewal")
    if pki.leaf_days < SOON.days and not (renewal and renewal.url):
        yield create_warning(
            ("pki", "leaf_days"),
            f"certificates expire after {format_count(pki.leaf_days, 'day')} and are not "
            "renewed automatically",
            f"set it to {SOON.days} days or more, or schedule `imagegen certs renew`",
        )


def check_imports(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check the certificates and CAs that the operator supplies."""
    pki = spec.get(PkiSpec, "pki") or PkiSpec()
    imports = pki.imports or Import()
    yield from _check_imported_cas(pki, imports)
    yield from _check_imported_members(spec, pki, imports)
    if imports.shared and pki.layout != "shared":
        message = f"has no effect when pki.layout is {pki.layout}"
        hint = "set pki.layout to shared, or list a certificate for each member"
        yield SettingProblem((*IMPORTS, "shared"), message, hint)


def _check_imported_cas(pki: PkiSpec, imports: Import) -> Iterator[SettingProblem]:
    """Check that each CA of existing certificates is set, and only once."""
    has_certificates = bool(imports.members) or imports.shared is not None
    for ca in ("ca", "peer_ca"):
        certificate = f"{ca}_certificate"
        is_set = [key for key in (ca, certificate) if getattr(imports, key)]
        if ca == "peer_ca" and pki.layout != "separate":
            if is_set:
                message = f"layout {pki.layout} has only one CA"
                yield SettingProblem((*IMPORTS, is_set[0]), message, "remove it")
        elif has_certificates and not is_set:
            hint = "add it so that imagegen can check the imported certificates against their CA"
            yield SettingProblem(IMPORTS, f"{certificate} is missing", hint)
        elif len(is_set) == 2:
            message = f"{ca} already defines the CA"
            yield SettingProblem((*IMPORTS, certificate), message, "remove one of them")


def _check_imported_members(
    spec: PartialSpec, pki: PkiSpec, imports: Import
) -> Iterator[SettingProblem]:
    """Check that existing certificates match the layout and the list of members."""
    names = {name for _, name in spec.iterate(str, "members", int, "name")}
    # If a member's name is invalid, the names cannot be compared.
    is_complete = len(names) == spec.count("members", int)
    for name in sorted(names - imports.members.keys()) if imports.members else ():
        hint = "supply a certificate for each member, or a CA to sign them"
        yield SettingProblem((*IMPORTS, "members"), f"{name} is missing", hint)
    for name, member in imports.members.items():
        if name not in names and is_complete:
            message = "is not a member of this cluster"
            hint = f"use the name of a member: {', '.join(sorted(names))}"
            yield SettingProblem((*IMPORTS, "members", name), message, hint)
        if member.peer is None and pki.layout == "separate":
            hint = "add `peer`, or set pki.layout to lab, which uses one certificate per member"
            yield SettingProblem((*IMPORTS, "members", name), "peer is missing", hint)
