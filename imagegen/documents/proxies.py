"""Give a proxy's password to a member in a file that only root can read.

cloud-init writes its proxy settings with mode 0644, and member.json has that mode too.
"""

import re
from collections.abc import Mapping
from typing import Any

from imagegen.cluster.cluster import Member
from imagegen.documents.contents import Sources
from imagegen.documents.site_config import normalize_extra_user_data
from imagegen.specification.model import Spec

_PASSWORD = re.compile(r"://[^/:@]*:[^/]+@")
#: The scheme that each key of cloud-init's module `apt` is for. Later keys take precedence.
_SCHEMES = {"proxy": "http", "http_proxy": "http", "ftp_proxy": "ftp", "https_proxy": "https"}


def has_password(url: object) -> bool:
    """Tell whether a value is a URL with a password."""
    return isinstance(url, str) and bool(_PASSWORD.search(url))


def select_private_proxies(apt: Mapping[str, Any]) -> dict[str, str]:
    """Return all proxies in the settings of cloud-init's module `apt`, if one has a password."""
    proxies = {key: apt[key] for key in _SCHEMES if apt.get(key)}
    return proxies if any(map(has_password, proxies.values())) else {}


def list_private_proxies(spec: Spec, member: Member) -> dict[str, str]:
    """Return those proxies for the spec and the site's cloud-config together."""
    own = {"proxy": spec.install.apt.proxy} if spec.install.apt else {}
    site = normalize_extra_user_data(spec, member.plan).get("apt")
    return select_private_proxies(own | site if isinstance(site, dict) else own)


def drop_private_proxies(config: Mapping[str, Any]) -> dict[str, Any]:
    """Return a cloud-config without the proxies that :func:`render_apt_proxy` sets."""
    result, apt = dict(config), config.get("apt")
    if isinstance(apt, dict) and (private := select_private_proxies(apt)):
        result["apt"] = {key: value for key, value in apt.items() if key not in private}
        if not result["apt"]:
            del result["apt"]
    return result


def get_private_release_proxy(spec: Spec) -> str | None:
    """Return the proxy for the download of a release, if it has a password."""
    proxy = spec.install.release.proxy if spec.install.release else None
    return proxy if has_password(proxy) else None


def render_apt_proxy(sources: Sources) -> str | None:
    """Return apt's settings for the proxies, if one has a password."""
    proxies = list_private_proxies(sources.cluster.spec, sources.member)
    return _format_settings({_SCHEMES[key]: url for key, url in proxies.items()}) or None


def render_release_proxy(sources: Sources) -> str | None:
    """Return the proxy for a release. It has apt's format, because plain members use apt-helper."""
    proxy = get_private_release_proxy(sources.cluster.spec)
    return proxy and _format_settings({"http": proxy, "https": proxy})


def _format_settings(proxies: Mapping[str, str]) -> str:
    return "".join(f'Acquire::{scheme}::Proxy "{url}";\n' for scheme, url in proxies.items())
