"""Recognise Patroni's keys by their values. Other programs may use the same names."""

import re
from collections.abc import Iterator

#: The keys of a scope that describe its nodes, besides those below `members/`. If a restore brings
#: them back, a former primary or a replica can get the leader key, and PostgreSQL loses rows.
NODE_KEYS = (b"leader", b"status", b"sync", b"failover", b"failsafe", b"history")
MEMBERS = b"members/"
#: Patroni's default namespace.
NAMESPACE = b"/service/"
_ENDINGS = tuple(b"/" + name for name in (*NODE_KEYS, b"initialize", b"config"))
#: What Patroni writes into the keys that identify a scope. `initialize` is PostgreSQL's system ID.
_VALUES = {
    b"initialize": re.compile(rb"\d{15,20}\Z"),
    b"config": re.compile(rb'(?s)\{.*"(ttl|loop_wait|retry_timeout|postgresql)":'),
    b"status": re.compile(rb'(?s)\{.*"optime":'),
    MEMBERS: re.compile(rb'(?s)(?=.*"conn_url":)(?=.*"api_url":)\{'),
}


class PatroniKeys:
    """Collects the keys of all scopes, from a history of keys or from the present ones."""

    def __init__(self) -> None:
        #: For each key that has one of Patroni's names, whether it also has such a value.
        self._keys: dict[bytes, bool] = {}

    def see(self, key: bytes, value: bytes | None) -> None:
        """Note the latest value of a key. None means that it was deleted."""
        if not (key.endswith(_ENDINGS) or b"/members/" in key):
            return
        _, name = _split(key)
        pattern = _VALUES.get(name)
        is_typical = bool(pattern and value and pattern.match(value))
        if value is not None and (is_typical or name in (*NODE_KEYS, MEMBERS)):
            self._keys[key] = is_typical
        else:
            self._keys.pop(key, None)

    @property
    def scopes(self) -> list[bytes]:
        """Return the prefix of each scope: it has a member, or a system ID and another such key."""
        names: dict[bytes, set[bytes]] = {}
        for scope, name in (_split(key) for key, is_typical in self._keys.items() if is_typical):
            names.setdefault(scope, set()).add(name)
        return sorted(
            scope
            for scope, found in names.items()
            if MEMBERS in found or (b"initialize" in found and len(found) > 1)
        )

    def list_node_keys(self) -> Iterator[bytes]:
        """Yield the keys that describe the nodes of these scopes."""
        scopes = {*self.scopes}
        for key in sorted(self._keys):
            scope, name = _split(key)
            if scope in scopes and name in (*NODE_KEYS, MEMBERS):
                yield key


def _split(key: bytes) -> tuple[bytes, bytes]:
    """Return a key's scope and its name there. All members have the name `members/`."""
    folder, _, name = key.rpartition(b"/")
    if folder.endswith(b"/members"):
        return folder.removesuffix(b"members"), MEMBERS
    return folder + b"/", name
