"""imagegen auth: what is asked before authentication is enabled."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.cli.commands import auth
from imagegen.day2 import authentication
from tests.conftest import EXAMPLES


@pytest.mark.parametrize(
    ("without_access", "is_enabled", "yes", "asks"),
    [
        (("reader",), False, False, True),
        (("reader",), False, True, False),
        (("reader",), True, False, False),
        ((), False, False, False),
    ],
)
def test_users_that_lose_access_are_named_first(
    monkeypatch: pytest.MonkeyPatch,
    without_access: tuple[str, ...],
    is_enabled: bool,
    yes: bool,
    asks: bool,
) -> None:
    """Without a terminal, the command refuses instead."""
    plan = authentication.AccessPlan(
        url="",
        is_enabled=is_enabled,
        changes=(),
        without_access=without_access,
        unknown_users=(),
        problems=(),
    )
    applied = []

    def apply(*_: object, announce: Any, **__: object) -> None:
        announce(plan)
        applied.append(True)

    monkeypatch.setattr(auth, "apply_authentication", apply)
    monkeypatch.setattr(sys.stdin, "isatty", lambda: False)
    if asks:
        with pytest.raises(ImagegenError, match="lose all access to etcd's data: reader"):
            auth.apply(EXAMPLES / "icc-etcd.yaml", Path("pki"), yes=yes)
    else:
        auth.apply(EXAMPLES / "icc-etcd.yaml", Path("pki"), yes=yes)
    assert applied == ([] if asks else [True])
