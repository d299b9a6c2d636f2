"""The users of a simulated etcd, with their roles and passwords. It ignores their permissions."""

from dataclasses import dataclass, field
from typing import Any

from imagegen.client import messages


@dataclass
class Users:
    """What `imagegen auth` reads and changes."""

    is_enabled: bool = False
    roles: set[str] = field(default_factory=set)
    permissions: dict[str, tuple[messages.Permission, ...]] = field(default_factory=dict)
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
                return messages.RolePermissions(permissions=self.permissions.get(request.name, ()))
        self._change(call, request)
        return messages.EmptyMessage()

    def _change(self, call: messages.Call, request: Any) -> None:
        match call:
            case messages.AUTH_ENABLE | messages.AUTH_DISABLE:
                self.is_enabled = call == messages.AUTH_ENABLE
            case messages.USER_ADD | messages.USER_CHANGE_PASSWORD:
                self.granted.setdefault(request.name, set())
                self.passwords[request.name] = request.password
            case messages.USER_DELETE:
                del self.granted[request.name], self.passwords[request.name]
            case messages.USER_GRANT_ROLE:
                self.granted[request.name].add(request.role)
            case messages.USER_REVOKE_ROLE:
                self.granted[request.name].remove(request.role)
            case messages.ROLE_ADD:
                self.roles.add(request.name)
            case messages.ROLE_GRANT:
                present = self.permissions.get(request.role, ())
                self.permissions[request.role] = (*present, request.permission)
            case _:
                raise AssertionError(f"not simulated: {call}")
