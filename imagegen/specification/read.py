"""Read a spec, and report all of its problems at once."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial

import yaml

from imagegen.base.problems import ImagegenError, Problem, raise_errors, select_warnings
from imagegen.specification.checks import (
    backup,
    etcd,
    install,
    members,
    network,
    pki,
    servers,
    user_data,
)
from imagegen.specification.document_reader import compose_yaml
from imagegen.specification.draft import Draft, SettingProblem
from imagegen.specification.model import FORMAT, MemberPlan, Spec
from imagegen.specification.schema import Section, SpecReader, convert_lines
from imagegen.specification.yaml_nodes import Path

#: Checks that involve several settings: every function check_* in these modules. They ignore
#: invalid values.
CHECKS: list[Callable[[Draft], Iterator[SettingProblem]]] = [
    check
    for module in (members, network, install, servers, etcd, pki, user_data, backup)
    for name, check in vars(module).items()
    if name.startswith("check_") and check.__module__ == module.__name__
]


def parse_spec(text: str, *, source: str) -> tuple[Spec, tuple[Problem, ...]]:
    """Return the spec in ``text``, and the warnings about it.

    ``source`` names the text in messages, such as ``cluster.yaml``. A warning with
    ``blocks_seeds`` is an error in a build.
    """
    spec, reader = read_spec(text, source=source)
    return spec, select_warnings(reader.problems)


def read_spec(text: str, *, source: str) -> tuple[Spec, SpecReader]:
    """Read a spec like :func:`parse_spec`, and return the reader too, to report more problems."""
    root = compose_yaml(text, source)
    reader = SpecReader(source, text, partial(_suggest_rewrite, root))
    if isinstance(root, yaml.ScalarNode):
        members = "\n  - ".join(("", *convert_lines(Section(MemberPlan), text)))
        if members:
            hint = (
                f"write it like this, with your cluster's name:\ncluster: name\nmembers:{members}"
            )
            raise ImagegenError("is a list of machines, not a spec", where=source, hint=hint)
    spec: Spec = reader.read(Section(Spec), root, ())
    if (reader.draft.get(int, "format") or FORMAT) > FORMAT:
        reader.found.clear()  # other settings may be valid in the newer format
        message = "is for a later version of imagegen"
        reader.report_error(("format",), message, f"upgrade imagegen, or use format {FORMAT}")
        raise_errors(reader.problems)
    # The members share some settings, whose problems are the same for each of them.
    for problem in dict.fromkeys(problem for check in CHECKS for problem in check(reader.draft)):
        reader.add_problem(problem)
    raise_errors(reader.problems)
    return spec, reader


def _suggest_rewrite(root: yaml.Node, path: Path, node: yaml.Node) -> str:
    from imagegen.specification.rewrites import suggest_rewrite  # a valid spec does not need it

    return suggest_rewrite(root, path, node)
