"""ACL enforcement on one agent: resolves tokens, authorizes requests and filters results.

A server of the primary datacenter resolves each token from its own state. Every other agent asks such a
server and caches the response for `acl.token_ttl`. If no server responds, `acl.down_policy` decides.

Rules (Consul: agent/consul/acl.go)
-----------------------------------
1. The server that handles a request authorizes it. The token travels with the request and is never logged.
2. A blocking query is authorized again each time it is evaluated, so deleting its token ends it.
3. An unknown token is refused. It is not treated as the anonymous token.
4. A request that the tables in `permissions` do not list requires `acl:write`.
5. A leader without a lease catches up before it authorizes a request that only a leader handles (`routing`).

Deviation: a secondary datacenter asks the primary for each token, and stores none of its own.
"""

from __future__ import annotations

import asyncio
import hmac
import logging
from collections.abc import Awaitable, Callable, Collection
from functools import lru_cache
from typing import Any, NamedTuple, TypeVar
from uuid import UUID

import msgspec

from splitbrain.impl.acl.authority import ANONYMOUS_ID, Authorizer, PermissionDenied
from splitbrain.impl.acl.policy import Access, Rule, parse_policy
from splitbrain.impl.config import AgentConfig
from splitbrain.impl.features import txn
from splitbrain.impl.features.acl import permissions, visibility
from splitbrain.impl.features.acl.changes import (
    PolicyOrRoleLink,
    PutBootstrapToken,
    PutPolicy,
    PutToken,
    RemoveTokens,
)
from splitbrain.impl.features.acl.leader_requests import ORDERS, SetToken
from splitbrain.impl.features.acl.queries import (
    QUERIES,
    ResolvedToken,
    ResolveToken,
    is_bootstrapped,
    resolve_token_by_secret,
)
from splitbrain.impl.features.acl.rows import (
    ANONYMOUS_SECRET,
    MANAGEMENT_ID,
    MANAGEMENT_RULES,
    POLICIES,
    TOKENS,
    Policy,
    Token,
    find_token_by_secret,
)
from splitbrain.impl.features.acl.visibility import AclContext
from splitbrain.impl.features.feature import LeaderContext
from splitbrain.impl.features.query.execution import ExecuteLocalQuery
from splitbrain.impl.features.query.rows import find_query_by_id_or_name
from splitbrain.impl.ports import Ports
from splitbrain.impl.requests import FailureCode, Options, Reply, Request, RequestFailed
from splitbrain.impl.server.agent_tokens import AgentTokens
from splitbrain.impl.state import Command, Query, Store

AUTHORITIES_MAX = 1024
REAP_NS = 1_000_000_000
REAPED_AT_ONCE = 4096
CACHED_TOKENS_MAX = 10 * 1024
"""The capacity of an agent's token cache (Consul: Identities of its cache)."""

# Clients match this text of Consul's.
NOT_FOUND = "ACL not found"
NOT_BOOTSTRAPPED = "there are no tokens yet: run `proconsul acl bootstrap`"
UNCHECKED = Authorizer((), False, "")

FOR_PRIMARY = frozenset((*QUERIES, *ORDERS))

ROOTS = ("allow", "deny", "manage")
"""The names of Consul's legacy root policies, which are not valid as token secrets."""

log = logging.getLogger("agent.acl")

Result = TypeVar("Result")


class _TokenCacheEntry(NamedTuple):
    identity: ResolvedToken
    since_ns: int


class AclGuard:
    """The part of an agent that resolves ACL tokens to permissions and enforces them on requests."""

    def __init__(
        self,
        config: AgentConfig,
        ports: Ports,
        tokens: AgentTokens,
        request: Callable[[Request[Any], Options], Awaitable[Reply[Any]]],
        open_to_all: Collection[type],
    ) -> None:
        """Create the guard. The request types in `open_to_all` need no token.

        They are the requests between servers, which TLS certificates authenticate.
        """
        self._acl = config.acl
        self._config = config
        self._ports = ports
        self._tokens = tokens
        self._request = request
        self._open_to_all = permissions.OPEN.union(open_to_all)
        self._store: Store | None = None
        self._cache: dict[str, _TokenCacheEntry] = {}
        """The token cache, by secret. The most recently fetched token is last."""
        self._recovery = (
            Rule("agent", config.node_name, False, Access.WRITE),
            Rule("node", "", True, Access.READ),
        )

    def enable_local_token_lookup_if_primary(self, store: Store) -> None:
        """Make later token lookups read this server's `store` directly, if the server is in the primary
        datacenter."""
        if self._config.primary_datacenter in ("", self._config.datacenter):
            self._store = store

    async def create_builtins_and_reap_tokens(self, leader: LeaderContext) -> None:
        """Create the built-in policy and tokens, then keep reaping expired tokens. This is a leader duty."""
        if self._store is None:  # only the primary datacenter stores tokens
            return
        now_ns = self._ports.clock.wall_ns()
        management = self._store[POLICIES].get(MANAGEMENT_ID)
        if management is None:
            about = "Allows everything"
            policy = Policy(MANAGEMENT_ID, "global-management", about, MANAGEMENT_RULES)
            await leader.apply(PutPolicy(policy, is_new=True))
        elif management.rules != MANAGEMENT_RULES:  # written by another version
            changed = msgspec.structs.replace(management, rules=MANAGEMENT_RULES)
            await leader.apply(PutPolicy(changed))
        first = self._acl.tokens.initial_management
        if first and find_token_by_secret(self._store, first) is None:
            accessor = str(UUID(int=self._ports.random.getrandbits(128), version=4))
            token = Token(accessor, first, "Initial Management Token", created_ns=now_ns)
            # If the ACL system is already bootstrapped, add this as another management token.
            if isinstance(await leader.apply(PutBootstrapToken(token)), str):
                await leader.apply(PutToken(token, (PolicyOrRoleLink(MANAGEMENT_ID),), is_new=True))
        if find_token_by_secret(self._store, ANONYMOUS_SECRET) is None:
            anonymous = Token(ANONYMOUS_ID, ANONYMOUS_SECRET, "Anonymous Token", created_ns=now_ns)
            await leader.apply(PutToken(anonymous, is_new=True))
        while True:
            await leader.clock.sleep(REAP_NS)
            now_ns = self._ports.clock.wall_ns()
            expired = [token.accessor for token in self._store[TOKENS] if token.is_expired(now_ns)]
            if expired:
                log.info("deleting %d expired tokens", len(expired))
                await leader.apply(RemoveTokens(tuple(expired[:REAPED_AT_ONCE])))

    # --- Resolving tokens

    async def resolve_token(self, secret: str) -> Authorizer:
        """Return the permissions of a token. Raises RequestFailed if the token is unknown."""
        return (await self._make_token_resolver(secret))()

    async def _make_token_resolver(self, secret: str) -> Callable[[], Authorizer]:
        """Return a function that looks up the token's current permissions.

        This method and the returned function can both raise RequestFailed.
        """
        secret = secret or ANONYMOUS_SECRET
        if secret in ROOTS:
            raise RequestFailed("the name of a default policy is not a token")
        recovery = self._tokens.agent_recovery_token
        if recovery and hmac.compare_digest(secret.encode(), recovery.encode()):
            authority = Authorizer(self._recovery, False, f"agent-recovery:{self._config.node_name}")
            return lambda: authority
        if self._store is not None:
            store = self._store
            return lambda: self._resolve_token_from_store(store, secret)
        identity = await self._resolve_token_with_cache(secret)
        return lambda: self._get_authorizer(identity)

    def _resolve_token_from_store(self, store: Store, secret: str) -> Authorizer:
        identity = resolve_token_by_secret(store, secret, self._config.datacenter)
        if identity is None or 0 < identity.expires_ns < self._ports.clock.wall_ns():
            missing = "" if is_bootstrapped(store) else f"{NOT_BOOTSTRAPPED}: "
            raise RequestFailed(missing + NOT_FOUND, FailureCode.DENIED)
        return self._get_authorizer(identity)

    def _get_authorizer(self, identity: ResolvedToken | None) -> Authorizer:
        """Return the permissions of a resolved token.

        `identity` is None if no server could resolve the token. The `down_policy` setting then decides the
        permissions.
        """
        if identity is None:
            allows = {"allow": True, "deny": False}.get(self._acl.down_policy, self._acl.default_allows)
            return Authorizer((), allows, "primary-dc-down")
        return _compile_authorizer(identity.rules, self._acl.default_allows, identity.accessor)

    async def _resolve_token_with_cache(self, secret: str) -> ResolvedToken | None:
        """Look up a token in the cache, or else ask a server.

        Return None if the request to the server fails and no cached result may be used. The `down_policy`
        setting then decides the permissions. Raises RequestFailed if the token does not exist or has expired.
        """
        known, now_ns = self._cache.get(secret), self._ports.clock.monotonic_ns()
        if known is not None and now_ns - known.since_ns < self._acl.token_ttl_ns:
            return self._require_unexpired_token(known.identity)
        if known is not None and self._acl.down_policy == "async-cache":
            self._cache[secret] = known._replace(since_ns=now_ns)
            asking = asyncio.get_running_loop().create_task(self._fetch_and_cache_token(secret, known))
            asking.add_done_callback(lambda task: task.cancelled() or task.exception())
            return self._require_unexpired_token(known.identity)
        return await self._fetch_and_cache_token(secret, known)

    async def _fetch_and_cache_token(
        self, secret: str, cached: _TokenCacheEntry | None
    ) -> ResolvedToken | None:
        where = Options(self._config.primary_datacenter, "stale")
        try:
            identity = (await self._request(ResolveToken(secret, self._config.datacenter), where)).result
        except RequestFailed as error:
            log.error("cannot resolve a token: %s", error)
            if cached is None or self._acl.down_policy in ("allow", "deny"):
                self._cache.pop(secret, None)
                return None
            identity = cached.identity
        self._cache.pop(secret, None)
        if identity is None:
            raise RequestFailed(NOT_FOUND, FailureCode.DENIED)
        self._cache[secret] = _TokenCacheEntry(identity, self._ports.clock.monotonic_ns())
        if len(self._cache) > CACHED_TOKENS_MAX:
            del self._cache[next(iter(self._cache))]
        return self._require_unexpired_token(identity)

    def _require_unexpired_token(self, identity: ResolvedToken) -> ResolvedToken:
        if 0 < identity.expires_ns < self._ports.clock.wall_ns():
            raise RequestFailed(NOT_FOUND, FailureCode.DENIED)
        return identity

    # --- Authorizing requests on a server

    def route_acl_request_to_primary(self, request: Request[Any], options: Options) -> Options:
        """Return the options with which to route `request`.

        Only the primary datacenter stores ACL tokens, policies and roles, so a request about them gets that
        datacenter as its target. For other requests, `options` is returned unchanged. Raises RequestFailed if
        a secondary datacenter cannot forward the request.
        """
        primary, own = self._config.primary_datacenter, self._config.datacenter
        if primary in ("", own) or options.datacenter not in ("", own) or type(request) not in FOR_PRIMARY:
            return options
        if options.crossed:  # two datacenters that name each other would pass it back and forth
            raise RequestFailed(f"{own} keeps no tokens: ask the primary datacenter, {primary}")
        if isinstance(request, SetToken) and request.token.local:  # it would be local to the primary
            raise RequestFailed("this datacenter keeps no local tokens")
        return msgspec.structs.replace(options, datacenter=primary)

    def _make_acl_context(self, authority: Authorizer, store: Store) -> AclContext:
        return AclContext(authority, store, self._ports.clock.wall_ns(), self._acl.enable_key_list_policy)

    async def authorize(self, request: Request[Any], options: Options, store: Store) -> AclContext | None:
        """Authorize a request and return its ACL context, or None if it needs no token.

        Raises RequestFailed if permission is denied.
        """
        if type(request) in self._open_to_all:
            return None
        context = self._make_acl_context(await self.resolve_token(options.token), store)
        _authorize(request, context)
        return context

    async def wrap_query_with_acl_filter(
        self, query: Query[Result], options: Options, store: Store
    ) -> FilteredQuery:
        """Wrap a query so that its result is filtered by the caller's permissions. Raises RequestFailed."""
        if isinstance(query, ResolveToken) and query.datacenter != self._config.datacenter:
            abroad = ResolveToken(query.secret, query.datacenter, global_only=True)
            return FilteredQuery(abroad, lambda: self._make_acl_context(UNCHECKED, store))
        if type(query) in self._open_to_all:
            return FilteredQuery(query, lambda: self._make_acl_context(UNCHECKED, store))
        resolver = await self._make_token_resolver(_find_prepared_query_token(query, store) or options.token)
        return FilteredQuery(query, lambda: self._make_acl_context(resolver(), store))

    async def authorize_and_propose(
        self,
        command: Command[Result],
        options: Options,
        store: Store,
        propose: Callable[[Command[Result]], Awaitable[Result]],
    ) -> Reply[Any]:
        """Authorize a command, then propose it. Raises RequestFailed and the errors of `propose`."""
        context = await self.authorize(command, options, store)
        if not isinstance(command, txn.Transaction) or context is None:
            return Reply(await propose(command))
        denied = tuple(permissions.find_denied_operations(command.operations, context))
        if denied:
            return Reply(txn.TransactionResult(failures=denied))
        result, filtered = visibility.filter_transaction_result(await propose(command), context)  # type: ignore[arg-type]
        return Reply(result, filtered=filtered)


class FilteredQuery:
    """A query whose result is filtered by the caller's ACL permissions."""

    def __init__(self, query: Query[Any], context: Callable[[], AclContext]) -> None:
        self._query = query
        self._context = context
        self.filtered = False
        """Whether ACLs removed anything from the last result."""

    @property
    def authorizer(self) -> Authorizer:
        """The current permissions of the caller's token. Raises RequestFailed.

        The same `Authorizer` object is returned until this server learns that the permissions have changed.
        """
        return self._context().authority

    def execute(self, store: Store) -> tuple[int, Any]:
        """Authorize and evaluate the query, and return the index and the filtered result. Raises
        RequestFailed."""
        context = self._context()
        _authorize(self._query, context)
        if isinstance(self._query, txn.ReadOnlyTransaction):
            denied = tuple(permissions.find_denied_operations(self._query.operations, context))
            if denied:
                return 0, txn.TransactionResult(failures=denied)
        try:
            index, result, self.filtered = visibility.evaluate_and_filter_query(self._query, context)
        except PermissionDenied as error:
            raise RequestFailed(str(error), FailureCode.DENIED) from None
        return index, result


def _authorize(request: Request[Any], context: AclContext) -> None:
    if context.authority is UNCHECKED:
        return
    try:
        permissions.authorize(request, context)
    except PermissionDenied as error:
        raise RequestFailed(str(error), FailureCode.DENIED) from None


def _find_prepared_query_token(query: Query[Any], store: Store) -> str:
    """Return the ACL token stored with the prepared query that `query` executes, or "" if there is none.

    A stored token is used in place of the caller's token.
    """
    if not isinstance(query, ExecuteLocalQuery):
        return ""
    try:
        found = find_query_by_id_or_name(store, query.asked.name)
    except ValueError:
        return ""
    return "" if found is None else found.token


@lru_cache(AUTHORITIES_MAX)
def _compile_authorizer(policies: tuple[str, ...], default_allows: bool, accessor: str) -> Authorizer:
    return Authorizer([rule for text in policies for rule in parse_policy(text)], default_allows, accessor)
