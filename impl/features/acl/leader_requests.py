"""The RPCs that write tokens, policies and roles, which the leader validates and then proposes.

They run on the leader because token expiry uses its clock, and the bootstrap reset file is on its disk.
Validation that needs no state is done here, so that a command in the log keeps its meaning when the rules
change.

Source: Consul, agent/consul/acl_endpoint.go, agent/consul/auth/token_writer.go.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Iterable
from typing import Any, TypeVar

import msgspec

from splitbrain.impl.acl import policy as language
from splitbrain.impl.acl.authority import ANONYMOUS_ID
from splitbrain.impl.features.acl.changes import (
    PolicyOrRoleLink,
    PutBootstrapToken,
    PutPolicy,
    PutRole,
    PutToken,
    RemovePolicy,
    RemoveRole,
    RemoveTokens,
    format_already_bootstrapped_error,
)
from splitbrain.impl.features.acl.rows import (
    BOOTSTRAP,
    MANAGEMENT_ID,
    MANAGEMENT_RULES,
    RESERVED,
    TOKENS,
    UUID,
    NodeIdentity,
    Policy,
    Role,
    RoleView,
    ServiceIdentity,
    Token,
    TokenView,
    build_token_view,
    find_token_by_secret,
)
from splitbrain.impl.formats.durations import format_duration
from splitbrain.impl.requests import LeaderRequest, RequestFailed, ServerContext
from splitbrain.impl.state import Command, encode_command

SECOND_NS = 1_000_000_000
TTL_NS_MIN = 60 * SECOND_NS
TTL_NS_MAX = 24 * 3600 * SECOND_NS
"""The longest TTL of an expiring token. Both bounds are Consul's, where they are not configurable."""

RESET_FILE = "acl-bootstrap-reset"
"""The file in the leader's data directory that holds the reset index for a repeated ACL bootstrap."""

POLICY_NAME = re.compile(r"[A-Za-z0-9_-]{1,128}")
ROLE_NAME = re.compile(r"[A-Za-z0-9_-]{1,256}")
IDENTITY_NAME = re.compile(r"[a-z0-9]([a-z0-9_-]{0,254}[a-z0-9])?")

log = logging.getLogger("agent.acl")

Result = TypeVar("Result")


async def _propose_command(server: ServerContext, command: Command[Result | str]) -> Result:
    """Replicate `command` through Raft, and return its result.

    A result that is a string is an error message, and is raised as RequestFailed.
    """
    done: Any = await server.driver.propose(encode_command(command))
    if isinstance(done, str):
        raise RequestFailed(done)
    result: Result = done
    return result


def _validate_and_merge_identities(
    services: Iterable[ServiceIdentity], nodes: Iterable[NodeIdentity], where: str
) -> tuple[tuple[ServiceIdentity, ...], tuple[NodeIdentity, ...]]:
    """Validate service and node identities, and return them with duplicates merged.

    Raises RequestFailed for an invalid identity. `where` names their owner in the message: "token" or "role".
    """
    only = "Use lower-case letters, digits, hyphens and underscores"
    known: dict[str, set[str]] = {}
    for one in services:
        if not one.service:
            raise RequestFailed(f"a service identity of the {where} needs a ServiceName")
        if not IDENTITY_NAME.fullmatch(one.service):
            # The `model` workload matches Consul's "has an invalid name".
            raise RequestFailed(f'Service identity "{one.service}" has an invalid name. {only}')
        known.setdefault(one.service, set()).update(one.datacenters)
    for node in nodes:
        missing = "node name" if not node.node else "datacenter" if not node.datacenter else ""
        if missing:
            raise RequestFailed(f"a node identity of the {where} needs a {missing}")
        if not IDENTITY_NAME.fullmatch(node.node):
            raise RequestFailed(f"Node identity has an invalid name. {only}")
    joined = tuple(ServiceIdentity(name, tuple(sorted(some))) for name, some in known.items())
    return joined, tuple(dict.fromkeys(nodes))


# --- Tokens


class SetToken(LeaderRequest[TokenView], frozen=True, tag="ACL.TokenSet"):
    """A request to create a token, or to update its mutable fields."""

    token: Token
    policies: tuple[PolicyOrRoleLink, ...] = ()
    roles: tuple[PolicyOrRoleLink, ...] = ()
    ttl_ns: int = 0
    """The time until a new token expires; 0 for no TTL."""
    is_new: bool = False

    async def execute(self, server: ServerContext) -> TokenView:
        now_ns, token = server.wall_ns(), self.token
        if self.is_new:
            _validate_token_id("AccessorID", token.accessor)
            _validate_token_id("SecretID", token.secret)
            token = msgspec.structs.replace(token, expires_ns=self._compute_expiration_ns(now_ns))
        elif not UUID.fullmatch(token.accessor):
            raise RequestFailed("the AccessorID is not a UUID")
        elif self.ttl_ns:
            raise RequestFailed(f"token {token.accessor} keeps its ExpirationTime")
        for one in token.services if token.local else ():
            if one.datacenters:
                why = "has datacenters, but the token is local"
                raise RequestFailed(f'Service identity "{one.service}" {why}')
        services, nodes = _validate_and_merge_identities(token.services, token.nodes, "token")
        token = msgspec.structs.replace(token, services=services, nodes=nodes, created_ns=now_ns)
        return await _propose_command(server, PutToken(token, self.policies, self.roles, self.is_new))

    def _compute_expiration_ns(self, now_ns: int) -> int:
        """Return the new token's expiration time, or 0 for never. Raises RequestFailed if it is out of
        range."""
        given_ns = self.token.expires_ns
        if self.ttl_ns < 0:
            raise RequestFailed(f"ExpirationTTL '{format_duration(self.ttl_ns)}' is negative")
        if self.ttl_ns and given_ns:
            raise RequestFailed("ExpirationTTL and ExpirationTime exclude each other")
        expires_ns = now_ns + self.ttl_ns if self.ttl_ns else given_ns
        if not expires_ns:
            return 0
        left_ns = expires_ns - now_ns
        if left_ns < 0:
            # The `model` workload matches Consul's "ExpirationTime cannot".
            raise RequestFailed("ExpirationTime cannot lie in the past")
        for limit_ns, wrong, word in (
            (TTL_NS_MAX, left_ns > TTL_NS_MAX, "more"),
            (TTL_NS_MIN, left_ns < TTL_NS_MIN, "less"),
        ):
            if wrong:
                limit, was = format_duration(limit_ns), format_duration(left_ns)
                raise RequestFailed(
                    f"ExpirationTime cannot lie {word} than {limit} ahead, and lies {was} ahead"
                )
        return expires_ns


def _validate_token_id(name: str, id_: str) -> None:
    if id_.startswith(RESERVED):
        # The `model` workload matches Consul's "Invalid Token".
        raise RequestFailed(f'Invalid Token: {name} starts with "{RESERVED}", as only built-in IDs may')
    if not UUID.fullmatch(id_):
        raise RequestFailed(f"Invalid Token: {name} is not a UUID")


class CloneToken(LeaderRequest[TokenView | None], frozen=True, tag="ACL.TokenClone"):
    """A request to copy a token under new ids. Returns None if the original does not exist or has expired."""

    cloned: str
    accessor: str
    secret: str
    description: str = ""
    """The clone's description; empty to copy the original's."""

    async def execute(self, server: ServerContext) -> TokenView | None:
        now_ns, old = server.wall_ns(), server.driver.machine.store[TOKENS].get(self.cloned)
        if old is None or old.is_expired(now_ns):
            return None
        clone = msgspec.structs.replace(
            old,
            accessor=self.accessor,
            secret=self.secret,
            description=self.description or old.description,
            created_ns=now_ns,
        )
        view = build_token_view(server.driver.machine.store, old)  # without the deleted policies and roles
        links = tuple(map(PolicyOrRoleLink, view.policies)), tuple(map(PolicyOrRoleLink, view.roles))
        return await _propose_command(server, PutToken(clone, *links, is_new=True))


class DeleteToken(LeaderRequest[bool], frozen=True, tag="ACL.TokenDelete"):
    """A request to delete a token. Returns whether it existed."""

    accessor: str

    async def execute(self, server: ServerContext) -> bool:
        if not UUID.fullmatch(self.accessor):
            raise RequestFailed("give the accessor ID as a UUID")
        if self.accessor == ANONYMOUS_ID:
            # The `model` workload matches Consul's "operation not permitted on".
            raise RequestFailed("operation not permitted on a built-in token: anonymous requests need it")
        if server.driver.machine.store[TOKENS].get(self.accessor) is None:
            return False
        return await _propose_command(server, RemoveTokens((self.accessor,)))


class BootstrapAcls(LeaderRequest[TokenView], frozen=True, tag="ACL.BootstrapTokens"):
    """A request to bootstrap the ACL system by creating its first management token."""

    accessor: str
    secret: str

    async def execute(self, server: ServerContext) -> TokenView:
        if not UUID.fullmatch(self.secret):
            raise RequestFailed("the secret is not a UUID")
        store = server.driver.machine.store
        if find_token_by_secret(store, self.secret) is not None:
            why = "the secret already exists"
            raise RequestFailed(f"choose another bootstrap token: {why}")
        last, reset_index = store[BOOTSTRAP].get(""), 0
        if RESET_FILE in server.disk.list_file_names():
            text = server.disk.read(RESET_FILE).decode(errors="replace").strip()
            reset_index = int(text) if text.isascii() and text.isdecimal() else 0
            if not reset_index:
                log.error("%s in the data directory has no index", RESET_FILE)
        if last is not None and reset_index != last.index:
            raise RequestFailed(format_already_bootstrapped_error(last, reset_index))
        if reset_index:  # Remove the file before using it: a snapshot restored later may have the same index.
            server.disk.remove(RESET_FILE)
        # Consul's values, which the API returns as data.
        token = Token(
            self.accessor, self.secret, "Bootstrap Token (Global Management)", created_ns=server.wall_ns()
        )
        made = await _propose_command(server, PutBootstrapToken(token, reset_index))
        log.info("ACL bootstrap completed")
        return made


# --- Policies and roles


class SetPolicy(LeaderRequest[Policy], frozen=True, tag="ACL.PolicySet"):
    policy: Policy
    is_new: bool = False

    async def execute(self, server: ServerContext) -> Policy:
        policy = self.policy
        _validate_name("Policy", policy.name, POLICY_NAME)
        if not UUID.fullmatch(policy.id):
            raise RequestFailed("the ID of the policy is not a UUID")
        if policy.id == MANAGEMENT_ID:
            builtin = "global-management are fixed"
            if policy.datacenters:
                raise RequestFailed(f"the datacenters of {builtin}")
            if policy.rules != MANAGEMENT_RULES:
                raise RequestFailed(f"the rules of {builtin}")
        try:
            language.parse_policy(policy.rules)
        except language.PolicyError as error:
            raise RequestFailed(str(error)) from None
        return await _propose_command(server, PutPolicy(policy, self.is_new))


def _validate_name(what: str, name: str, pattern: re.Pattern[str]) -> None:
    """Raise RequestFailed if the name of a policy or role is empty or does not match `pattern`."""
    if not name:
        raise RequestFailed(f"Invalid {what}: Name is required")
    if not pattern.fullmatch(name):
        only = "Use letters, digits, hyphens and underscores"
        raise RequestFailed(f"Invalid {what}: invalid Name. {only}")


class DeletePolicy(LeaderRequest[bool], frozen=True, tag="ACL.PolicyDelete"):
    """A request to delete a policy. Returns whether it existed."""

    id: str

    async def execute(self, server: ServerContext) -> bool:
        if self.id == MANAGEMENT_ID:
            raise RequestFailed("operation not permitted on a built-in policy: global-management must exist")
        return await _propose_command(server, RemovePolicy(self.id))


class SetRole(LeaderRequest[RoleView], frozen=True, tag="ACL.RoleSet"):
    role: Role
    policies: tuple[PolicyOrRoleLink, ...] = ()
    is_new: bool = False

    async def execute(self, server: ServerContext) -> RoleView:
        role = self.role
        _validate_name("Role", role.name, ROLE_NAME)
        if not UUID.fullmatch(role.id):
            raise RequestFailed("the ID of the role is not a UUID")
        services, nodes = _validate_and_merge_identities(role.services, role.nodes, "role")
        role = msgspec.structs.replace(role, services=services, nodes=nodes)
        return await _propose_command(server, PutRole(role, self.policies, self.is_new))


class DeleteRole(LeaderRequest[bool], frozen=True, tag="ACL.RoleDelete"):
    """A request to delete a role. Returns whether it existed."""

    id: str

    async def execute(self, server: ServerContext) -> bool:
        return await _propose_command(server, RemoveRole(self.id))


ORDERS = (
    SetToken,
    CloneToken,
    DeleteToken,
    BootstrapAcls,
    SetPolicy,
    DeletePolicy,
    SetRole,
    DeleteRole,
)
