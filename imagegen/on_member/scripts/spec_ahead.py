"""Let a script work on a member that lacks an edit of the spec, because `apply` has not run yet."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from urllib.parse import urlsplit

from imagegen.on_member.common.contract import ApplyConfig, FileEntry
from imagegen.on_member.scripts.next_start import read_present_settings, read_start_properties
from imagegen.on_member.scripts.peer_link import TLS_VARIABLES, explain_renamed, read_tls_paths
from imagegen.on_member.scripts.settings import drop_settings

LISTEN_URLS, HTTP_URLS = "ETCD_LISTEN_CLIENT_URLS", "ETCD_LISTEN_CLIENT_HTTP_URLS"


def adapt_to_member(config: ApplyConfig) -> ApplyConfig:
    """Return the configuration with the member's URLs and paths, unless the script sets them."""
    if config["lines"].keys() >= {LISTEN_URLS, *TLS_VARIABLES.values()}:
        return config
    present = read_present_settings(config, read_start_properties())
    own_tls = config["tls"] | read_tls_paths(present)
    renamed = {path: own_tls[use] for use, path in config["tls"].items() if path != own_tls[use]}
    check_not_renamed(config, renamed)
    listening = present.get(LISTEN_URLS, "")
    adapted = config.copy()
    adapted["tls"] = own_tls
    adapted["http_url"] = find_own_url(config["http_url"], present.get(HTTP_URLS) or listening)
    adapted["files"] = [entry.copy() for entry in config["files"]]
    for entry in adapted["files"]:
        if entry["kind"] == "crl":
            adapted = keep_crl_path(adapted, entry, present)
        entry["ca"] = renamed.get(entry["ca"], entry["ca"])
        if url := entry["urls"].get("client"):
            entry["urls"] = entry["urls"] | {"client": find_own_url(url, listening)}
    return adapted


def keep_crl_path(config: ApplyConfig, entry: FileEntry, present: Mapping[str, str]) -> ApplyConfig:
    """Install a CRL where etcd reads it now, if the spec has moved `pki.directory`."""
    for name in ("ETCD_CLIENT_CRL_FILE", "ETCD_PEER_CRL_FILE"):
        path = present.get(name, "")
        if path != entry["path"] and Path(path).name == Path(entry["path"]).name:
            entry["path"] = path
            return drop_settings(config, [name])
    return config


def check_not_renamed(config: ApplyConfig, renamed: Mapping[str, str]) -> None:
    """Refuse to install a certificate, a key or a CA where etcd does not read it."""
    for entry in config["files"]:
        for path in renamed.keys() & {entry["path"], entry["key"]}:
            raise explain_renamed(renamed[path], path)


def find_own_url(wanted: str, listening: str) -> str:
    """Return the URL that is closest to ``wanted``, among those on which etcd listens."""
    urls, host = listening.split(","), urlsplit(wanted).hostname
    if not listening or wanted in urls:
        return wanted
    for url in map(urlsplit, urls):
        if url.hostname in (host, "0.0.0.0", "::"):  # noqa: S104 - compared, not bound
            return f"{url.scheme}://{urlsplit(wanted).netloc.rpartition(':')[0]}:{url.port}"
    return urls[-1]  # loopback, because the new certificate may lack the old address


def find_old_client_url(config: ApplyConfig) -> str:
    """Return the URL at which etcd still serves clients, if the spec has another one."""
    present = read_present_settings(config, read_start_properties())
    advertised = present.get("ETCD_ADVERTISE_CLIENT_URLS", config["client_url"])
    return "" if config["client_url"] in advertised.split(",") else advertised
