"""Findings about the etcd releases and the programs of imagegen that the members run."""

from collections.abc import Iterator

from imagegen.etcd.advisories import check_release
from imagegen.etcd.versions import check_upgrade_step, is_corrupting
from imagegen.health.findings.context import Finding, FindingContext, error, warning
from imagegen.health.kinds import Kind
from imagegen.specification.model import Spec
from imagegen.store.migration import check_member_programs

_PIN_AND_UPGRADE = "pin a release with `imagegen pin FILE`, then run: imagegen upgrade SPEC"


def suggest_spec_version(spec: Spec) -> str:
    """Return the hint for members that do not run the spec's version. It ends with a command."""
    if spec.install.release_version or spec.install.pinned_etcd_version:
        return "Correct the spec, or change the members: imagegen upgrade SPEC"
    return (
        "`etcd.version` only describes the members' etcd, so correct it in the spec. To install"
        f" another version than their package sources have, {_PIN_AND_UPGRADE}"
    )


def find_problems(context: FindingContext) -> Iterator[Finding]:
    """Report versions that do not work together, corrupt data or lack fixes."""
    expected = context.expected
    for problem in check_member_programs(expected.cluster.spec, expected.record, expected.received):
        yield Finding.from_problem(problem, kind=Kind.MEMBER_PROGRAMS)
    if not (running := context.versions):
        return
    where, newest = context.expected.cluster.name, max(running.values())
    if target := context.state.downgrade_target:
        message = f"a downgrade to etcd {target.branch} is in progress"
        cancel = context.format_etcdctl("downgrade cancel")
        hint = (
            f"To finish it, set a {target.branch} release in the spec, then run `imagegen upgrade"
            f" SPEC`. If no member has been downgraded yet, you can cancel with `{cancel}`."
        )
        yield warning(Kind.VERSIONS, where, message, hint)
    elif len({version.branch for version in running.values()}) > 1:
        versions = ", ".join(f"{name} {version}" for name, version in running.items())
        message = f"members run different minor versions: {versions}"
        hint = "Finish the upgrade: imagegen upgrade SPEC"
        if expected.cluster.spec.install.mode == "preinstalled":
            hint = "Move all members to the same image: imagegen docs packer move-to-a-new-image"
        yield warning(Kind.VERSIONS, where, message, hint)
        older = {name: v for name, v in running.items() if v.minor < newest.minor}
        for message, hint in check_upgrade_step(older, newest):
            yield error(Kind.VERSIONS, where, message, hint)
    for name, version in running.items():
        if is_corrupting(version):
            message = f"runs etcd {version}, which can corrupt data under load"
            yield error(Kind.VERSIONS, name, message, f"Use 3.5.3 or newer: {_PIN_AND_UPGRADE}")
    spec = context.expected.cluster.spec
    tracker = spec.package_tracker
    for version in sorted(set(running.values())):
        names = ", ".join(name for name, release in running.items() if release == version)
        if not (target or spec.allows_etcd(version)) and len(set(running.values())) == 1:
            message = f"run etcd {version}, but the spec asks for {spec.etcd_version}"
            yield warning(Kind.VERSIONS, names, message, suggest_spec_version(spec))
        for problem in check_release(
            version, now=context.at, where=names, tracker=tracker, settings=spec.etcd.settings
        ):
            yield Finding.from_problem(problem, kind=Kind.ETCD_RELEASE)
