"""Build cloud-init seeds for etcd clusters from YAML specs, and maintain the clusters.

``imagegen docs python`` has an example, and describes each of these names.
"""

from __future__ import annotations

from importlib import import_module

from imagegen._version import __version__

# Defined here, because importing typing is slow: Ctrl-C would show a traceback until then.
TYPE_CHECKING = False

__all__ = [
    "Encoding",
    "ImagegenError",
    "MemberSeed",
    "Options",
    "PayloadOptions",
    "Problem",
    "RenewalRequest",
    "RevocationRequest",
    "Secrets",
    "Software",
    "Start",
    "Templates",
    "__version__",
    "add_member",
    "apply_settings",
    "build_cluster",
    "build_fleet",
    "build_seeds",
    "caller_as",
    "check_path",
    "compare",
    "inspect_seed",
    "load_spec",
    "parse_spec",
    "plan_addition",
    "plan_removal",
    "plan_renewal",
    "plan_replacement",
    "plan_revocation",
    "plan_rotation",
    "plan_upgrade",
    "prepare",
    "read_snapshot",
    "remove_member",
    "render_node",
    "renew",
    "replace_member",
    "revoke",
    "rotate_ca",
    "save_snapshot",
    "spec_schema",
    "status",
    "upgrade",
]

if TYPE_CHECKING:
    from typing import Any

    from imagegen.base.problems import ImagegenError, Problem
    from imagegen.builder.build import build_cluster, build_fleet
    from imagegen.builder.comparison import compare_cluster as compare
    from imagegen.builder.prepare import prepare
    from imagegen.builder.seeds import MemberSeed, build_seeds
    from imagegen.client.client import caller_as
    from imagegen.documents.render import render_node
    from imagegen.documents.templates import Templates
    from imagegen.inspection.path_check import check_path
    from imagegen.inspection.seed.inspect import inspect_seed
    from imagegen.media.encodings import Encoding
    from imagegen.operations.apply import apply_settings
    from imagegen.operations.certs.certificate_selection import (
        RevocationRequest as RevocationRequest,
    )
    from imagegen.operations.certs.renew import RenewalRequest as RenewalRequest
    from imagegen.operations.certs.renew import plan_renewal, renew
    from imagegen.operations.certs.revoke import plan_revocation, revoke
    from imagegen.operations.certs.rotate_ca import plan_rotation, rotate_ca
    from imagegen.operations.data.snapshot import save_snapshot
    from imagegen.operations.member.change import (
        add_member,
        plan_addition,
        plan_removal,
        plan_replacement,
        remove_member,
        replace_member,
    )
    from imagegen.operations.status import status
    from imagegen.operations.upgrade import plan_upgrade, upgrade
    from imagegen.session.load import load_spec
    from imagegen.session.options import Options, Start
    from imagegen.session.snapshot import read_snapshot
    from imagegen.specification.read import parse_spec
    from imagegen.specification.reference import spec_schema
    from imagegen.specification.secrets import Secrets
    from imagegen.specification.software import Software
    from imagegen.targets.target import PayloadOptions


#: The module that defines each public name, and the name in that module.
_SOURCES = {
    "ImagegenError": ("base.problems", "ImagegenError"),
    "Problem": ("base.problems", "Problem"),
    "build_cluster": ("builder.build", "build_cluster"),
    "build_fleet": ("builder.build", "build_fleet"),
    "build_seeds": ("builder.seeds", "build_seeds"),
    "MemberSeed": ("builder.seeds", "MemberSeed"),
    "compare": ("builder.comparison", "compare_cluster"),
    "load_spec": ("session.load", "load_spec"),
    "Options": ("session.options", "Options"),
    "Start": ("session.options", "Start"),
    "prepare": ("builder.prepare", "prepare"),
    "read_snapshot": ("session.snapshot", "read_snapshot"),
    "apply_settings": ("operations.apply", "apply_settings"),
    "add_member": ("operations.member.change", "add_member"),
    "plan_addition": ("operations.member.change", "plan_addition"),
    "plan_removal": ("operations.member.change", "plan_removal"),
    "remove_member": ("operations.member.change", "remove_member"),
    "plan_replacement": ("operations.member.change", "plan_replacement"),
    "replace_member": ("operations.member.change", "replace_member"),
    "RenewalRequest": ("operations.certs.renew", "RenewalRequest"),
    "plan_renewal": ("operations.certs.renew", "plan_renewal"),
    "renew": ("operations.certs.renew", "renew"),
    "RevocationRequest": ("operations.certs.certificate_selection", "RevocationRequest"),
    "plan_revocation": ("operations.certs.revoke", "plan_revocation"),
    "revoke": ("operations.certs.revoke", "revoke"),
    "plan_rotation": ("operations.certs.rotate_ca", "plan_rotation"),
    "rotate_ca": ("operations.certs.rotate_ca", "rotate_ca"),
    "save_snapshot": ("operations.data.snapshot", "save_snapshot"),
    "status": ("operations.status", "status"),
    "plan_upgrade": ("operations.upgrade", "plan_upgrade"),
    "upgrade": ("operations.upgrade", "upgrade"),
    "Software": ("specification.software", "Software"),
    "render_node": ("documents.render", "render_node"),
    "Templates": ("documents.templates", "Templates"),
    "check_path": ("inspection.path_check", "check_path"),
    "inspect_seed": ("inspection.seed.inspect", "inspect_seed"),
    "caller_as": ("client.client", "caller_as"),
    "Encoding": ("media.encodings", "Encoding"),
    "parse_spec": ("specification.read", "parse_spec"),
    "spec_schema": ("specification.reference", "spec_schema"),
    "Secrets": ("specification.secrets", "Secrets"),
    "PayloadOptions": ("targets.target", "PayloadOptions"),
}


def __getattr__(name: str) -> Any:
    """Import a public name on first use, so that ``imagegen --help`` stays fast."""
    if name not in _SOURCES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    module, source_name = _SOURCES[name]
    return getattr(import_module(f"{__name__}.{module}"), source_name)


def __dir__() -> list[str]:
    """Return every public name, including those not yet imported."""
    return sorted({*globals(), *__all__})
