"""Warn of a proxy's password, which the members keep in files that all their users can read."""

from __future__ import annotations

import re
from collections.abc import Iterator

from imagegen.base.problems import Problem, create_doubt
from imagegen.specification.model import Spec

_PASSWORD = re.compile(r"://[^/:@]*:[^/]+@")
#: The keys of cloud-init's module `apt`.
_APT_KEYS = ("proxy", "http_proxy", "https_proxy", "ftp_proxy")


def check_proxy_passwords(spec: Spec) -> Iterator[Problem]:
    """Warn about each proxy whose URL has a password."""
    for setting, url in _list_proxies(spec):
        if isinstance(url, str) and _PASSWORD.search(url):
            yield create_doubt(
                setting,
                "has a password, which every user of a member can read",
                "let the proxy accept the members by their addresses, or use an account that may"
                " only download",
                kind="proxy-password",
            )


def _list_proxies(spec: Spec) -> Iterator[tuple[str, object]]:
    if spec.install.release:
        yield "install.release.proxy", spec.install.release.proxy
    if spec.install.apt:
        yield "install.apt.proxy", spec.install.apt.proxy
    if isinstance(apt := spec.extra_user_data.get("apt"), dict):
        for key in _APT_KEYS:
            yield f"extra_user_data.apt.{key}", apt.get(key)
