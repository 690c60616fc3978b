"""The JSON request bodies for tokens, policies and roles, with Consul's field names."""

from __future__ import annotations

import msgspec

from splitbrain.impl.features.acl.changes import PolicyOrRoleLink
from splitbrain.impl.features.acl.rows import NodeIdentity, Policy, Role, ServiceIdentity, Token
from splitbrain.impl.formats.durations import parse_duration
from splitbrain.impl.formats.timestamps import parse_time
from splitbrain.impl.http.response import HttpError


class ServiceIdentityBody(msgspec.Struct, frozen=True, rename="pascal"):
    service_name: str = ""
    datacenters: tuple[str, ...] = ()

    def to_row(self) -> ServiceIdentity:
        return ServiceIdentity(self.service_name, self.datacenters)


class NodeIdentityBody(msgspec.Struct, frozen=True, rename="pascal"):
    node_name: str = ""
    datacenter: str = ""

    def to_row(self) -> NodeIdentity:
        return NodeIdentity(self.node_name, self.datacenter)


class TokenBody(msgspec.Struct, frozen=True, rename="pascal"):
    """The body of a request to create, update or clone a token. A clone uses only the description."""

    accessor_id: str = msgspec.field(name="AccessorID", default="")
    secret_id: str = msgspec.field(name="SecretID", default="")
    description: str = ""
    policies: tuple[PolicyOrRoleLink, ...] = ()
    roles: tuple[PolicyOrRoleLink, ...] = ()
    service_identities: tuple[ServiceIdentityBody, ...] = ()
    node_identities: tuple[NodeIdentityBody, ...] = ()
    local: bool = False
    auth_method: str = ""
    expiration_time: str = ""
    expiration_ttl: str | int | float = msgspec.field(name="ExpirationTTL", default=0)
    create_time: str = ""
    hash: str = ""
    namespace: str = ""
    partition: str = ""
    create_index: int = 0
    modify_index: int = 0

    def __repr__(self) -> str:
        return f"GivenToken({self.accessor_id!r})"

    def to_row(self, accessor: str, secret: str) -> Token:
        """Convert the body to a `Token` with these ids. Raises HttpError 400 for an invalid expiration
        time."""
        return Token(
            accessor,
            secret,
            self.description,
            services=tuple(one.to_row() for one in self.service_identities),
            nodes=tuple(one.to_row() for one in self.node_identities),
            local=self.local,
            expires_ns=self._parse_expiration_ns(),
        )

    def _parse_expiration_ns(self) -> int:
        try:
            return parse_time(self.expiration_time) if self.expiration_time else 0
        except ValueError as error:
            raise HttpError(400, f"Token decoding failed: {error}") from None

    @property
    def ttl_ns(self) -> int:
        """`ExpirationTTL` in nanoseconds. Raises HttpError 400 if it is not a duration."""
        given = self.expiration_ttl
        try:
            return parse_duration(given) if isinstance(given, str) and given else int(given or 0)
        except (ValueError, OverflowError) as error:
            raise HttpError(400, f"Token decoding failed: {error}") from None


class PolicyBody(msgspec.Struct, frozen=True, rename="pascal"):
    id: str = msgspec.field(name="ID", default="")
    name: str = ""
    description: str = ""
    rules: str = ""
    datacenters: tuple[str, ...] = ()
    hash: str = ""
    namespace: str = ""
    partition: str = ""
    create_index: int = 0
    modify_index: int = 0

    def to_row(self, id_: str) -> Policy:
        return Policy(id_, self.name, self.description, self.rules, self.datacenters)


class RoleBody(msgspec.Struct, frozen=True, rename="pascal"):
    id: str = msgspec.field(name="ID", default="")
    name: str = ""
    description: str = ""
    policies: tuple[PolicyOrRoleLink, ...] = ()
    service_identities: tuple[ServiceIdentityBody, ...] = ()
    node_identities: tuple[NodeIdentityBody, ...] = ()
    hash: str = ""
    namespace: str = ""
    partition: str = ""
    create_index: int = 0
    modify_index: int = 0

    def to_row(self, id_: str) -> Role:
        services = tuple(one.to_row() for one in self.service_identities)
        return Role(
            id_,
            self.name,
            self.description,
            services=services,
            nodes=tuple(one.to_row() for one in self.node_identities),
        )


class BootstrapBody(msgspec.Struct, frozen=True, rename="pascal"):
    bootstrap_secret: str = ""

    def __repr__(self) -> str:
        return "GivenBootstrap()"
