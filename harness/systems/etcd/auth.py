"""etcd's users and roles: https://etcd.io/docs/v3.6/op-guide/authentication/rbac/."""

from __future__ import annotations

from typing import Any

from splitbrain.harness.systems.clients import Indeterminate
from splitbrain.harness.systems.etcd.gateway import (
    PASSWORD,
    ROOT,
    AccessDenied,
    GatewayConnection,
    build_prefix_range,
    encode_base64,
    encode_value,
)

_PERMISSION_TYPES = {"r": "READ", "w": "WRITE", "rw": "READWRITE"}


class EtcdPermissions:
    """A mixin of `EtcdKV` that manages etcd's users, roles and permissions. It implements `Permissions`."""

    _gateway: GatewayConnection

    async def enable_access_control(self) -> None:
        await self.add_user(ROOT)
        await self.add_role(ROOT)
        await self.assign_role(ROOT, ROOT, True)
        await self._gateway.call("auth/enable", {})

    async def add_user(self, user: str) -> None:
        # Some versions discard the password of a request without options.
        request = {"name": user, "password": PASSWORD, "options": {"no_password": False}}
        await self._send_idempotent_auth_request("user/add", request, "already exists")

    async def remove_user(self, user: str) -> None:
        await self._send_idempotent_auth_request("user/delete", {"name": user}, "user name not found")

    async def add_role(self, role: str) -> None:
        await self._send_idempotent_auth_request("role/add", {"name": role}, "already exists")

    async def remove_role(self, role: str) -> None:
        await self._send_idempotent_auth_request("role/delete", {"role": role}, "role name not found")

    async def assign_role(self, user: str, role: str, is_assigned: bool) -> None:
        if is_assigned:
            await self._gateway.call("auth/user/grant", {"user": user, "role": role})
        else:
            await self._send_idempotent_auth_request(
                "user/revoke", {"name": user, "role": role}, "is not granted"
            )

    async def set_permission(self, role: str, prefix: str, modes: str) -> None:
        if modes:
            permission = {"permType": _PERMISSION_TYPES[modes], **build_prefix_range(prefix)}
            await self._gateway.call("auth/role/grant", {"name": role, "perm": permission})
        else:
            await self._send_idempotent_auth_request(
                "role/revoke", {"role": role, **build_prefix_range(prefix)}, "is not granted"
            )

    async def try_access(self, user: str, key: str, mode: str) -> bool:
        try:
            if mode == "r":
                await self._gateway.call("kv/range", {"key": encode_base64(key)}, user)
            else:
                await self._gateway.call(
                    "kv/put", {"key": encode_base64(key), "value": encode_value(user)}, user
                )
        except AccessDenied:
            return False
        return True

    async def _send_idempotent_auth_request(
        self, method: str, request: dict[str, Any], already_done: str
    ) -> None:
        """Send a request to etcd's auth API. An error that contains the text `already_done` counts as
        success."""
        try:
            await self._gateway.call(f"auth/{method}", request)
        except Indeterminate as error:
            if already_done not in str(error):
                raise
