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
    from imagegen.day2.apply import apply_settings
    from imagegen.day2.certs.certificate_selection import RevocationRequest as RevocationRequest
    from imagegen.day2.certs.renew import RenewalRequest as RenewalRequest
    from imagegen.day2.certs.renew import plan_renewal, renew
    from imagegen.day2.certs.revoke import plan_revocation, revoke
    from imagegen.day2.certs.rotate_ca import plan_rotation, rotate_ca
    from imagegen.day2.data.snapshot import save_snapshot
    from imagegen.day2.member.change import (
        add_member,
        plan_addition,
        plan_removal,
        plan_replacement,
        remove_member,
        replace_member,
    )
    from imagegen.day2.status import status
    from imagegen.day2.upgrade import plan_upgrade, upgrade
    from imagegen.documents.render import render_node
    from imagegen.documents.templates import Templates
    from imagegen.inputs.load import load_spec
    from imagegen.inputs.options import Options, Start
    from imagegen.inputs.snapshot import read_snapshot
    from imagegen.inspection.path_check import check_path
    from imagegen.inspection.seed.inspect import inspect_seed
    from imagegen.live.client import caller_as
    from imagegen.media.encodings import Encoding
    from imagegen.output.build import build_cluster, build_fleet
    from imagegen.output.comparison import compare_cluster as compare
    from imagegen.output.prepare import prepare
    from imagegen.output.seeds import MemberSeed, build_seeds
    from imagegen.specification.read import parse_spec
    from imagegen.specification.reference import spec_schema
    from imagegen.specification.secrets import Secrets
    from imagegen.specification.software import Software
    from imagegen.targets.target import PayloadOptions


#: The module that defines each public name, and the name in that module.
_SOURCES = {
    "ImagegenError": ("base.problems", "ImagegenError"),
    "Problem": ("base.problems", "Problem"),
    "build_cluster": ("output.build", "build_cluster"),
    "build_fleet": ("output.build", "build_fleet"),
    "build_seeds": ("output.seeds", "build_seeds"),
    "MemberSeed": ("output.seeds", "MemberSeed"),
    "compare": ("output.comparison", "compare_cluster"),
    "load_spec": ("inputs.load", "load_spec"),
    "Options": ("inputs.options", "Options"),
    "Start": ("inputs.options", "Start"),
    "prepare": ("output.prepare", "prepare"),
    "read_snapshot": ("inputs.snapshot", "read_snapshot"),
    "apply_settings": ("day2.apply", "apply_settings"),
    "add_member": ("day2.member.change", "add_member"),
    "plan_addition": ("day2.member.change", "plan_addition"),
    "plan_removal": ("day2.member.change", "plan_removal"),
    "remove_member": ("day2.member.change", "remove_member"),
    "plan_replacement": ("day2.member.change", "plan_replacement"),
    "replace_member": ("day2.member.change", "replace_member"),
    "RenewalRequest": ("day2.certs.renew", "RenewalRequest"),
    "plan_renewal": ("day2.certs.renew", "plan_renewal"),
    "renew": ("day2.certs.renew", "renew"),
    "RevocationRequest": ("day2.certs.certificate_selection", "RevocationRequest"),
    "plan_revocation": ("day2.certs.revoke", "plan_revocation"),
    "revoke": ("day2.certs.revoke", "revoke"),
    "plan_rotation": ("day2.certs.rotate_ca", "plan_rotation"),
    "rotate_ca": ("day2.certs.rotate_ca", "rotate_ca"),
    "save_snapshot": ("day2.data.snapshot", "save_snapshot"),
    "status": ("day2.status", "status"),
    "plan_upgrade": ("day2.upgrade", "plan_upgrade"),
    "upgrade": ("day2.upgrade", "upgrade"),
    "Software": ("specification.software", "Software"),
    "render_node": ("documents.render", "render_node"),
    "Templates": ("documents.templates", "Templates"),
    "check_path": ("inspection.path_check", "check_path"),
    "inspect_seed": ("inspection.seed.inspect", "inspect_seed"),
    "caller_as": ("live.client", "caller_as"),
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
