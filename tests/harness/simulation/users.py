"""The users of a simulated etcd, with their roles and passwords. Roles have no permissions."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from imagegen.live import messages


@dataclass
class Users:
    """What `imagegen auth` reads and changes."""

    is_enabled: bool = False
    roles: set[str] = field(default_factory=set)
    granted: dict[str, set[str]] = field(default_factory=dict)
    passwords: dict[str, bytes] = field(default_factory=dict)

    def answer(self, call: messages.Call, request: Any) -> object:
        match call:
            case messages.AUTH_STATUS:
                return messages.AuthStatus(enabled=self.is_enabled)
            case messages.USER_LIST:
                return messages.NameList(names=tuple(self.granted))
            case messages.USER_GET:
                return messages.NameList(names=tuple(self.granted[request.name]))
            case messages.ROLE_LIST:
                return messages.NameList(names=tuple(self.roles))
            case messages.ROLE_GET:
                return messages.RolePermissions()
        self._change(call, request)
        return messages.EmptyMessage()

    def _change(self, call: messages.Call, request: Any) -> None:
        match call:
            case messages.AUTH_ENABLE | messages.AUTH_DISABLE:
                self.is_enabled = call == messages.AUTH_ENABLE
            case messages.USER_ADD | messages.USER_CHANGE_PASSWORD:
                self.granted.setdefault(request.name, set())
                self.passwords[request.name] = request.password
            case messages.USER_GRANT_ROLE:
                self.granted[request.name].add(request.role)
            case messages.USER_REVOKE_ROLE:
                self.granted[request.name].remove(request.role)
            case messages.ROLE_ADD:
                self.roles.add(request.name)
            case _:
                raise AssertionError(f"not simulated: {call}")
