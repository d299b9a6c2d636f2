"""Check before a change that this member and the unchanged ones would still accept each other.

Only a link that works now can be broken, so this check does not block a repair. It leaves the
trust in CAs to the module `new_files`, because a rotation may skip a member.
"""

from __future__ import annotations

import re
import time
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

from imagegen.on_member.common.contract import ApplyConfig, PeerLink
from imagegen.on_member.common.crls import openssl
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.hazards import (
    ALLOWED_NAME,
    MAX_VERSION,
    MIN_VERSION,
    SUITES,
    WOULD_REJECT,
    allows_name,
)
from imagegen.on_member.common.openssl import parse_date, read_field, read_names
from imagegen.on_member.scripts.next_start import (
    predict_settings,
    read_present_settings,
    read_start_properties,
)
from imagegen.on_member.scripts.peer_link import read_tls_paths, try_peer

TLS_OPTIONS = (MIN_VERSION, MAX_VERSION, SUITES)
RENEW_COMMAND, APPLY_COMMAND = "`imagegen certs renew SPEC --ssh`", "`imagegen apply SPEC --ssh`"


class Peering:
    """The files and the settings with which this member's etcd meets its peers."""

    def __init__(self, tls: dict[str, str], settings: Mapping[str, str]) -> None:
        self.tls, self.settings = tls, settings
        self.certificate = b""
        with suppress(OSError):
            self.certificate = Path(tls["peer_cert"]).read_bytes()

    def try_link(self, url: str) -> PeerLink:
        """Connect to a peer."""
        return try_peer(url, self.tls, self.settings)

    def is_linked(self, url: str) -> bool:
        """Tell whether this member and a peer accept each other."""
        link = self.try_link(url)
        return not link["error"] and allows_name(self.settings, link["name"])

    @property
    def common_name(self) -> str:
        """Return the common name of the certificate."""
        text = openssl(self.certificate, "x509", "-noout", "-subject", "-nameopt", "sep_multiline")
        return "".join(re.findall(r"(?m)^ *CN=(.*)", text)[-1:])

    def has_address(self, address: str) -> bool:
        """Tell whether the certificate has an IP address."""
        names = (name.partition("IP Address:")[2] for name in read_names(self.certificate))
        return ip_address(address) in {ip_address(name) for name in names if name}

    def has_suite_for_key(self) -> bool:
        """Tell whether etcd can finish a handshake. The suites of TLS 1.3 work with every key."""
        if self.settings.get(MAX_VERSION) != "TLS1.2" or not self.settings.get(SUITES):
            return True
        is_rsa = "rsaEncryption" in openssl(self.certificate, "x509", "-noout", "-text")
        return ("_RSA_" if is_rsa else "_ECDSA_") in self.settings[SUITES]


class PeeringChange:
    """What a script changes for this member's peers. ``new_tls`` has its files."""

    def __init__(self, config: ApplyConfig, new_tls: dict[str, str]) -> None:
        unit = read_start_properties()
        present = read_present_settings(config, unit)
        planned = predict_settings(config, unit, config["lines"])
        self.config = config
        self.old = Peering(config["tls"] | read_tls_paths(present), present)
        # Other differences to the running etcd were there before this script.
        changes = {name: planned.get(name, "") for name in config["lines"]}
        self.new = Peering(new_tls | {"peer_ca": self.old.tls["peer_ca"]}, present | changes)

    def check(self) -> None:
        """Refuse a change that breaks a link."""
        is_same = self.old.certificate == self.new.certificate
        if (is_same and not self._changes(ALLOWED_NAME, *TLS_OPTIONS)) or self._has_expired():
            return
        if self.old.has_suite_for_key() and not self.new.has_suite_for_key():
            raise create_refusal(
                f"{SUITES} on this member would not have a suite for its key, so etcd would reject"
                " all connections",
                f"List the suites for the old and the new kind of key in {SUITES}, and run"
                f" {APPLY_COMMAND}. Then run {RENEW_COMMAND}",
            )
        for other in self.config["others"]:
            url = other["peer_url"]
            # The second round rules out a peer that has just stopped or restarted.
            if all(self.old.is_linked(url) and not self.new.is_linked(url) for _ in range(2)):
                self._refuse_broken_link(other["name"], self.new.try_link(url))
        self._check_name_without_peers()

    def _check_name_without_peers(self) -> None:
        """Judge by this member's own setting if no peer accepts its new common name."""
        old, new = self.old, self.new
        was_allowed = allows_name(old.settings, old.common_name)
        if not was_allowed or allows_name(new.settings, new.common_name):
            return
        links = [new.try_link(other["peer_url"]) for other in self.config["others"]]
        if links and all(link["error"] for link in links):
            raise create_refusal(
                f"the members accept only the common name {new.settings[ALLOWED_NAME]!r}, but the"
                f" certificate would have {new.common_name!r}",
                self._suggest_way_to_name(),
            )

    def repairs_link(self) -> bool:
        """Tell whether a peer rejects the installed certificate, but accepts the new one."""
        return any(
            not self.new.try_link(url)["error"] and self.old.try_link(url)["error"]
            for url in (other["peer_url"] for other in self.config["others"])
        )

    def rejects_peer(self) -> bool:
        """Tell whether a peer still has a common name that this member does not accept."""
        links = (self.new.try_link(other["peer_url"]) for other in self.config["others"])
        names = (link["name"] for link in links if link["source"])
        return not all(allows_name(self.new.settings, name) for name in names)

    def _changes(self, *names: str) -> bool:
        old, new = self.old.settings, self.new.settings
        return any(old.get(name, "") != new.get(name, "") for name in names)

    def _has_expired(self) -> bool:
        """Tell whether the clients already reject this member. A renewal is then urgent."""
        with suppress(OSError):
            installed = Path(self.old.tls["client_cert"]).read_bytes()
            return 0 < parse_date(read_field(installed, "-enddate")) < time.time()
        return False

    def _refuse_broken_link(self, peer: str, link: PeerLink) -> None:
        """Raise an error that names the cause, unless the peer only lacks the new CA."""
        old, new, source = self.old, self.new, link["source"]
        if old.common_name != new.common_name and link["error"]:
            raise create_refusal(
                f"{peer} would reject the new certificate, whose common name is"
                f" {new.common_name!r} instead of {old.common_name!r}",
                self._suggest_way_to_name(),
            )
        if source and not allows_name(new.settings, link["name"]):
            raise create_refusal(
                f"this member would reject {peer}, whose common name is {link['name']!r}, because"
                f" {ALLOWED_NAME} would be {new.settings[ALLOWED_NAME]!r}",
                self._suggest_way_to_setting(),
            )
        if source and old.has_address(source) and not new.has_address(source):
            raise create_refusal(
                f"{peer} would reject the new certificate, because it lacks {source}, from which"
                " this member connects",
                f"Keep {source} in this member's `extra_addresses`, and in an imported"
                f" certificate. Then run {RENEW_COMMAND}",
            )
        if self._changes(*TLS_OPTIONS):
            raise create_refusal(
                f"this member and {peer} would not share a TLS version or a cipher suite:"
                f" {link['error']}",
                "Take two steps: allow the old and the new TLS versions and cipher suites in"
                f" `etcd.settings`, and run {APPLY_COMMAND}. Then remove the old ones, and run"
                " that command again",
            )
        if read_authority(old.certificate) == read_authority(new.certificate):
            raise create_refusal(
                f"{peer} would reject the new certificate: {link['error']}",
                f"`journalctl --unit=etcd` on {peer} shows the reason. Put back the names and"
                f" addresses that you have removed from the spec, and run {RENEW_COMMAND}",
            )

    def _suggest_way_to_name(self) -> str:
        if self.config["peer_name"]:
            return suggest_keeping_name(self.old.common_name)
        return f"First run {APPLY_COMMAND}, which removes {ALLOWED_NAME}. Then run {RENEW_COMMAND}"

    def _suggest_way_to_setting(self) -> str:
        if present := self.old.settings.get(ALLOWED_NAME):
            return suggest_keeping_name(present)
        return f"First install the new certificates with {RENEW_COMMAND}. Then run {APPLY_COMMAND}"


def suggest_keeping_name(name: str) -> str:
    """Return the way for members that accept only one common name."""
    return (
        f"Undo the edit of `pki`, or put certificates with the common name {name!r} into"
        f" `pki.imports`. Then run {RENEW_COMMAND}"
    )


def read_authority(certificate: bytes) -> str:
    """Return the name and the key identifier of a certificate's issuer."""
    return openssl(certificate, "x509", "-noout", "-issuer", "-ext", "authorityKeyIdentifier")


def create_refusal(finding: str, way: str) -> FailedError:
    """Create the error for a change that would break a link."""
    page = "imagegen docs authorities change-what-members-check"
    return FailedError(finding, f"This member has not changed. {way}. See `{page}`", WOULD_REJECT)
