"""The table of prepared queries, with its commands and queries. The rows use the field names of Consul's
JSON."""

from __future__ import annotations

import re
from operator import attrgetter

import msgspec

from splitbrain.impl.features import sessions
from splitbrain.impl.features.catalog import SecondaryIndexRow
from splitbrain.impl.features.query import templates
from splitbrain.impl.features.query.templates import Template
from splitbrain.impl.features.sessions import SESSIONS, Session
from splitbrain.impl.formats.durations import parse_duration
from splitbrain.impl.state import Command, Query, Store, TableSchema

UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)

NAME_MAX = 1024
"""The longest query name. It bounds the lookup of templates, which tries every prefix of a name."""

META_KEY = re.compile(r"[A-Za-z0-9_-]{1,128}")
META_PAIRS_MAX = 64
META_VALUE_MAX = 512

HIDDEN_TOKEN = "<hidden>"
"""What Consul shows in place of a token."""


class FailoverTarget(msgspec.Struct, frozen=True, rename="pascal"):
    peer: str = ""
    datacenter: str = ""


class FailoverPolicy(msgspec.Struct, frozen=True, rename="pascal"):
    """The datacenters to try if no local instance is healthy: the nearest ones first, then the named ones."""

    nearest_n: int = 0
    datacenters: tuple[str, ...] | None = None
    targets: tuple[FailoverTarget, ...] | None = None

    @property
    def listed_datacenters(self) -> tuple[str, ...]:
        return self.datacenters or tuple(target.datacenter for target in self.targets or ())


class ServiceQuery(msgspec.Struct, frozen=True, rename="pascal"):
    """The service that a prepared query looks up, and the filters for its instances."""

    service: str = ""
    failover: FailoverPolicy = FailoverPolicy()
    only_passing: bool = False
    """Whether to exclude instances with a warning, as well as critical ones."""
    ignore_check_ids: tuple[str, ...] | None = msgspec.field(name="IgnoreCheckIDs", default=None)
    near: str = ""
    tags: tuple[str, ...] | None = None
    """The tags that an instance must have. A leading "!" marks one that it must not have."""
    node_meta: dict[str, str] | None = None
    service_meta: dict[str, str] | None = None
    connect: bool = False
    peer: str = ""


class DnsOptions(msgspec.Struct, frozen=True):
    ttl: str = msgspec.field(name="TTL", default="")


class PreparedQuery(msgspec.Struct, frozen=True, rename="pascal"):
    id: str = msgspec.field(name="ID", default="")
    name: str = ""
    session: str = ""
    """The id of a session whose end deletes the query; empty for none."""
    token: str = ""
    template: Template = Template()
    service: ServiceQuery = ServiceQuery()
    dns: DnsOptions = msgspec.field(name="DNS", default=DnsOptions())
    create_index: int = 0
    modify_index: int = 0

    def expand_template(self, name: str) -> PreparedQuery:
        """Return this query with its placeholders, such as `${name.full}`, filled in from the requested
        `name`.

        A query that is not a template is returned unchanged. Raises ValueError if the template is invalid.
        """
        if not self.template.type:
            return self
        service = templates.expand_template(self.template, self.name, name, self.service)
        return msgspec.structs.replace(self, service=service)


QUERIES = TableSchema("prepared-queries", PreparedQuery, attrgetter("id"))
KEYS = TableSchema("prepared-query-keys", SecondaryIndexRow, attrgetter("key"), watched=False)
"""The index of query ids by name, by template prefix, and by session."""


def _make_name_index_key(name: str) -> str:
    return f"name/{name.lower()}"


def _make_template_prefix_key(name: str) -> str:
    return f"template/{name.lower()}"


def list_secondary_index_keys(query: PreparedQuery) -> list[str]:
    keys = [_make_name_index_key(query.name)] if query.name else []
    keys += [_make_template_prefix_key(query.name)] if query.template.type else []
    return [*keys, *([f"session/{query.session}/{query.id}"] if query.session else [])]


def find_query_by_id_or_name(store: Store, name: str) -> PreparedQuery | None:
    """Return the prepared query that `name` selects, or None if there is none.

    `name` is tried as an id first, and then as a query's name. If neither matches, the template whose name is
    the longest prefix of `name` is used, with its placeholders filled in. Raises ValueError if `name` is a
    template's id, or if the template is invalid.
    """
    query = store[QUERIES].get(name.lower())
    if query is not None:
        if query.template.type:
            # The `model` workload matches Consul's "Invalid prepared query".
            raise ValueError("Invalid prepared query: call a template by its name")
        return query
    longest = min(len(name), NAME_MAX)
    keys = [
        _make_name_index_key(name),
        *(_make_template_prefix_key(name[:length]) for length in range(longest, -1, -1)),
    ]
    found = next((row for key in keys if (row := store[KEYS].get(key)) is not None), None)
    query = None if found is None else store[QUERIES].get(found.name)
    return None if query is None else query.expand_template(name)


def find_validation_error(query: PreparedQuery) -> str:
    """Return an error message if the prepared query is invalid, or "" if it is valid.

    Checks that need the replicated state, such as whether the name is taken, are not made here.
    """
    service, failover = query.service, query.service.failover
    if not (query.name or query.template.type or query.session):
        return "Invalid prepared query: it needs a Name, a Template or a Session"
    if len(query.name) > NAME_MAX:
        return f"Invalid prepared query: Name has more than {NAME_MAX} characters"
    if query.token == HIDDEN_TOKEN:
        why = "which stands for a hidden token: send the real one"
        return f"Invalid prepared query: Token is '{HIDDEN_TOKEN}', {why}"
    if not service.service:
        return "Invalid prepared query: Service.Service is required"
    if failover.nearest_n < 0:
        return f"Invalid prepared query: NearestN '{failover.nearest_n}' is negative"
    if (failover.nearest_n or failover.datacenters) and failover.targets:
        return "Invalid prepared query: Targets excludes NearestN and Datacenters"
    if service.connect or service.peer or any(target.peer for target in failover.targets or ()):
        return "Invalid prepared query: Connect, Peer: there is no service mesh, and there are no peers"
    wrong = _find_node_meta_error(service.node_meta or {}) or _find_ttl_error(query.dns.ttl)
    if wrong:
        return f"Invalid prepared query: {wrong}"
    try:
        query.expand_template(query.name)
    except ValueError as error:
        # The `model` workload matches Consul's "failed compiling template".
        return f"raft apply failed: failed compiling template: {error}"
    return ""


def _find_node_meta_error(meta: dict[str, str]) -> str:
    if len(meta) > META_PAIRS_MAX:
        return f"NodeMeta has more than {META_PAIRS_MAX} entries"
    for key, value in meta.items():
        why = ""
        if not key:
            why = "the key is empty"
        elif not META_KEY.fullmatch(key):
            why = "the key has a forbidden character"
        elif len(value) > META_VALUE_MAX:
            why = f"the value has more than {META_VALUE_MAX} characters"
        if why:
            return f"NodeMeta '{key}' = '{value}': {why}"
    return ""


def _find_ttl_error(ttl: str) -> str:
    try:
        ttl_ns = parse_duration(ttl) if ttl else 0
    except ValueError as error:
        return f"Bad DNS TTL '{ttl}': {error}"
    return f"DNS.TTL '{ttl_ns}' is negative" if ttl_ns < 0 else ""


class PutPreparedQuery(Command[str], frozen=True, tag="put-query"):
    """A command that creates or updates a prepared query. Returns an error message, or ""."""

    query: PreparedQuery
    is_new: bool

    def apply(self, store: Store, index: int) -> str:
        query = self.query
        old = store[QUERIES].get(query.id)
        if old is None and not self.is_new:
            return format_not_found_error(query.id)
        failure = _find_conflict_error(store, query)
        if failure:
            return f"raft apply failed: {failure}"
        if old is not None:
            _remove_query(store, index, old)
        created = index if old is None else old.create_index
        store[QUERIES].put(index, msgspec.structs.replace(query, create_index=created, modify_index=index))
        for key in list_secondary_index_keys(query):
            store[KEYS].put(index, SecondaryIndexRow(key, query.id))
        return ""


def format_not_found_error(id_: str) -> str:
    # The `model` workload matches Consul's "non-existent prepared query".
    return f"'{id_}' is a non-existent prepared query"


def _find_conflict_error(store: Store, query: PreparedQuery) -> str:
    """Return an error message if the query's name is taken or its session has ended, and "" otherwise."""

    def is_used_by_other_query(key: str) -> bool:
        other = store[KEYS].get(key)
        return other is not None and other.name != query.id

    if query.name and is_used_by_other_query(_make_name_index_key(query.name)):
        return f"a query named '{query.name}' already exists"
    if not query.name and query.template.type and is_used_by_other_query(_make_template_prefix_key("")):
        return "a catch-all template already exists"
    if UUID.fullmatch(query.name) and store[QUERIES].get(query.name.lower()) is not None:
        return f"a query with the ID '{query.name}' already exists: choose another name"
    if query.session and store[SESSIONS].get(query.session) is None:
        # Patroni matches Consul's "invalid session".
        return f"invalid session {msgspec.json.encode(query.session).decode()}"
    return ""


def _remove_query(store: Store, index: int, query: PreparedQuery) -> None:
    store[QUERIES].remove(index, query.id)
    for key in list_secondary_index_keys(query):
        store[KEYS].remove(index, key)


class RemovePreparedQuery(Command[str], frozen=True, tag="remove-query"):
    """A command that deletes a prepared query. Returns an error message, or ""."""

    id: str

    def apply(self, store: Store, index: int) -> str:
        query = store[QUERIES].get(self.id)
        if query is None:
            return format_not_found_error(self.id)
        _remove_query(store, index, query)
        return ""


def _remove_session_queries(store: Store, index: int, session: Session) -> list[str]:
    for bound in store[KEYS].list_rows_with_prefix(f"session/{session.id}/"):
        query = store[QUERIES].get(bound.name)
        if query is not None:
            _remove_query(store, index, query)
    return []


sessions.INVALIDATED_HOOKS.append(_remove_session_queries)


class GetPreparedQuery(Query[PreparedQuery | None], frozen=True, tag="PreparedQuery.Get"):
    id: str

    def execute(self, store: Store) -> tuple[int, PreparedQuery | None]:
        return store[QUERIES].index, store[QUERIES].get(self.id)


class ListPreparedQueries(Query[list[PreparedQuery]], frozen=True, tag="PreparedQuery.List"):
    def execute(self, store: Store) -> tuple[int, list[PreparedQuery]]:
        return store[QUERIES].index, store[QUERIES].list_rows_with_prefix("")
