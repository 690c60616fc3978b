"""A client of Consul's HTTP API, which implements the client protocols.

Rules
-----
1. An error is `Refused` only if it proves that the request had no effect (`check_response`).
2. Consul resends an RPC that it classes as a read when the connection ends (agent/consul/rpc.go, canRetry).
   `Internal.EventFire` and `Session.Renew` are classed as reads, and the error shown is the last attempt's.
   So no error of Consul proves that an event was not fired, or that a session was not renewed.
3. In an operation of several requests, one request decides the outcome. After that one succeeds, no error is
   `Refused`. The others are marked `exclude_from_current_attempt` if they may change a key.
"""

from __future__ import annotations

import base64
import math
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol, runtime_checkable
from urllib.parse import quote

import msgspec

from splitbrain.harness.history import VersionedValue
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import ErrorCode, Indeterminate, Refused
from splitbrain.harness.systems.support.http import HttpClient, HttpResponse
from splitbrain.harness.worlds import Cluster
from splitbrain.harness.worlds.attempts import exclude_from_current_attempt

# Short, so that a silent holder soon loses its lock.
LOCK_TTL = "2s"

SESSIONS_NODE = "splitbrain"
"""A catalog node without an agent. It never fails a health check, so its sessions end only by their TTL."""

CAS_TRIES = 3
"""How often a client tries to take a semaphore's free slot when other clients win the race."""

DATACENTERS_MAX = 10

MEMBER_STATUSES = {1: "alive", 2: "left", 3: "left", 4: "failed"}
"""Serf's member status (serf.go): alive, leaving, left, failed."""

PAYLOAD_SEPARATOR = "?payload="
"""Between the name and the payload in the text that stands for an event."""

REMEMBERED = 100
"""How many values a client caches with their indexes, for later compare-and-sets."""


class DatacenterRoutingClient(HttpClient):
    """An HTTP client that sends each key-value request to the datacenter that owns the key.

    A key such as "dc2/x" belongs to dc2. Other keys, and all transactions, go to dc1.
    """

    async def request(
        self, method: str, path: str, body: bytes = b"", headers: Mapping[str, str] | None = None
    ) -> HttpResponse:
        if path.startswith(("/v1/kv/", "/v1/txn")):
            at_home = re.match(r"/v1/kv/(dc\d+)/", path)
            separator = "&" if "?" in path else "?"
            path += f"{separator}dc={at_home[1] if at_home else 'dc1'}"
        return await super().request(method, path, body, headers)


@runtime_checkable
class ServesConsulApi(Protocol):
    """An optional interface of a `System`, for the workloads that call Consul's HTTP API directly."""

    def open_http_client(self, cluster: Cluster, options: Options, node: str) -> HttpClient: ...


class ConsulKV:
    """One client's connection to Consul's KV interface. Values are stored as JSON."""

    resends = False
    """Whether the agents resend events and renewals (rule 2). proconsul's do not."""

    def __init__(
        self, client: HttpClient, reads: str, name: Callable[[str], str] = lambda node: node
    ) -> None:
        """Create a KV client that sends its requests through `client`, in the read mode `reads`.

        `name` maps a node to its current name in the cluster, which the `rename` fault can change.
        """
        self._client = client
        self._name = name
        self._query = {"consistent": "?consistent", "default": "", "stale": "?stale"}[reads]
        self._read: dict[tuple[str, bytes], int] = {}
        """The indexes of the latest values that this client has read, by key and value."""
        self._sessions: dict[str, str] = {}
        """The session of each lock, by key."""
        self._leases: dict[str, tuple[str, int]] = {}
        """The session and the term of each election and semaphore, by name."""

    async def read(self, key: str) -> Any:
        entry = await self._fetch_entry(key, self._query)
        if entry is None:
            return None
        value = base64.b64decode(entry["Value"])
        self._read.pop((key, value), None)  # move it to the end of the cache
        self._read[key, value] = entry["ModifyIndex"]
        if len(self._read) > REMEMBERED:
            del self._read[next(iter(self._read))]
        return msgspec.json.decode(value)

    async def watch(self, key: str, index: int, wait: float) -> VersionedValue:
        path = f"/v1/kv/{quote(key)}{self._query or '?'}"
        answer = await self._client.request("GET", path + _format_blocking_query(index, wait))
        shown = _parse_consul_index_header(answer)
        if answer.status == 404:
            return VersionedValue(None, shown)
        (entry,) = msgspec.json.decode(check_response(answer).body, type=list[dict[str, Any]])
        return VersionedValue(_decode_value(entry), shown)

    async def write(self, key: str, value: Any) -> None:
        if not await self._put_json(f"/v1/kv/{quote(key)}", value):
            raise Refused("PUT answered false")

    async def cas(self, key: str, old: Any, new: Any) -> bool:
        # The index ties the write to the value that was read, so any write in between makes it fail.
        index = self._read.get((key, msgspec.json.encode(old)))
        if index is not None and await self._put_json(f"/v1/kv/{quote(key)}?cas={index}", new):
            return True
        entry = await self._fetch_entry(key, "?consistent")
        if (None if entry is None else _decode_value(entry)) != old:
            return False
        index = 0 if entry is None else entry["ModifyIndex"]
        return await self._put_json(f"/v1/kv/{quote(key)}?cas={index}", new)

    async def delete(self, key: str) -> None:
        check_response(await self._client.request("DELETE", f"/v1/kv/{quote(key)}"))

    async def acquire(self, key: str) -> int:
        with exclude_from_current_attempt():
            await self._destroy_lock_session(key)
        session = {"LockDelay": "0s", "TTL": LOCK_TTL}
        answer = check_response(
            await self._client.request("PUT", "/v1/session/create", msgspec.json.encode(session))
        )
        self._sessions[key] = id_ = msgspec.json.decode(answer.body)["ID"]
        if await self._put_json(f"/v1/kv/{quote(key)}?acquire={id_}", None):
            try:
                entry = await self._fetch_entry(key, "?consistent")
            except Refused as error:
                raise Indeterminate(f"locked, but the token is not known: {error}") from error
            if entry is not None and entry.get("Session") == id_:
                return int(entry["LockIndex"])
            raise Indeterminate("locked, and lost at once")
        await self._destroy_lock_session(key)
        raise Refused("another one has it", code=ErrorCode.CONFLICT)

    async def write_under_lock(self, key: str, token: int) -> None:
        guard = {"Verb": "check-session", "Key": key, "Session": self._sessions.get(key, "")}
        value = base64.b64encode(msgspec.json.encode(token)).decode()
        answer = await self._send_transaction(
            [guard, {"Verb": "set", "Key": f"{key}/used", "Value": value}], ""
        )
        if answer.status == 409:
            raise Refused("the lock is lost", code=ErrorCode.CONFLICT)
        check_response(answer)

    async def release(self, key: str) -> None:
        await self._destroy_lock_session(key)

    async def _destroy_lock_session(self, key: str) -> None:
        """Destroy the session with which this client holds the lock `key`, if any. That releases the lock."""
        if key in self._sessions:
            check_response(await self._client.request("PUT", f"/v1/session/destroy/{self._sessions[key]}"))
            del self._sessions[key]

    # --- Electing and Semaphores: a session keeps what it holds for as long as it is renewed

    async def claim_leadership(self, name: str, seconds: float) -> int:
        if (term := await self._renew_session(name)) is not None:
            return term
        session = await self._create_election_session(seconds)
        if not await self._put_json(f"/v1/kv/{quote(name)}?acquire={session}", None):
            await self._try_destroy_session(session)
            raise Refused("another one leads", code=ErrorCode.CONFLICT)
        self._leases[name] = session, 0  # keep the session even if the next read fails
        try:
            entry = await self._fetch_entry(name, "?consistent")
        except Refused as error:
            raise Indeterminate(f"elected, but the term is not known: {error}") from error
        if entry is None or entry.get("Session") != session:
            raise Indeterminate("elected, and out of office at once")
        self._leases[name] = session, entry["LockIndex"]
        return int(entry["LockIndex"])

    async def resign(self, name: str) -> None:
        if name not in self._leases:
            return
        # An explicit release has no lock delay.
        await self._put_json(f"/v1/kv/{quote(name)}?release={self._leases[name][0]}", None)
        try:
            await self.release_semaphore_slot(name)
        except Refused as error:
            raise Indeterminate(f"resigned, but the session goes on: {error}") from error

    async def read_leader_term(self, name: str) -> int | None:
        entry = await self._fetch_entry(name, self._query)
        return None if entry is None or not entry.get("Session") else int(entry["LockIndex"])

    async def acquire_semaphore_slot(self, name: str, places: int, seconds: float) -> None:
        """Take or renew one of the semaphore's slots, with the algorithm of Consul's own client
        (api/semaphore.go).

        Each contender creates a key that is deleted with its session, and one more key lists the holders.
        """
        if await self._renew_session(name) is not None:
            return
        session = await self._create_ttl_only_session(seconds, {"LockDelay": "0s", "Behavior": "delete"})
        with exclude_from_current_attempt():
            contends = await self._put_json(f"/v1/kv/{quote(name)}/{session}?acquire={session}", None)
        if contends:
            for _ in range(CAS_TRIES):
                path = f"/v1/kv/{quote(name)}/?recurse&consistent"
                answer = check_response(await self._client.request("GET", path))
                entries = msgspec.json.decode(answer.body, type=list[dict[str, Any]])
                alive = {entry.get("Session") for entry in entries}
                lock = next((entry for entry in entries if entry["Key"] == f"{name}/.lock"), None)
                holders = [one for one in ([] if lock is None else _decode_value(lock)) if one in alive]
                if len(holders) >= places:
                    break
                index = 0 if lock is None else lock["ModifyIndex"]
                if await self._put_json(f"/v1/kv/{quote(name)}/.lock?cas={index}", [*holders, session]):
                    self._leases[name] = session, 0
                    return
        await self._try_destroy_session(session)
        raise Refused("all places are taken", code=ErrorCode.CONFLICT)

    async def release_semaphore_slot(self, name: str) -> None:
        if name in self._leases:
            check_response(await self._client.request("PUT", f"/v1/session/destroy/{self._leases[name][0]}"))
            del self._leases[name]

    async def _renew_session(self, name: str) -> int | None:
        """Renew this client's Consul session for the election or semaphore `name`.

        Return the term in which this client won the election, or 0 if no term is known, as for a semaphore.
        Return None if the client has no such session, or if the session has expired.
        """
        if name not in self._leases:
            return None
        session, term = self._leases[name]
        answer = await self._client.request("PUT", f"/v1/session/renew/{session}")
        if answer.status == 404:
            del self._leases[name]
            return None
        check_response(answer, resent=self.resends)
        return term

    async def _create_election_session(self, seconds: float) -> str:
        """Create a session for a leader election, and return its ID.

        A key that this session has locked cannot be acquired by another session until `seconds` after this
        session's last renewal.
        """
        # The session also ends if its node fails. The lock delay covers that case.
        return await self._create_session(
            {"TTL": _format_duration(seconds), "LockDelay": _format_duration(seconds)}
        )

    async def _create_ttl_only_session(self, seconds: float, session_fields: Mapping[str, Any]) -> str:
        """Create a session with a TTL of `seconds`, and return its ID. `session_fields` has further fields of
        the session.

        The session has no health check and belongs to a dummy node without an agent, so a node failure cannot
        end it.
        """
        node = {"Node": SESSIONS_NODE, "Address": "127.0.0.1", "SkipNodeUpdate": True}
        await self._send_preparatory_request("/v1/catalog/register", node)
        timed = {"Node": SESSIONS_NODE, "NodeChecks": [], "TTL": _format_duration(seconds)}
        return await self._create_session({**timed, **session_fields})

    async def _create_session(self, session_fields: Mapping[str, Any]) -> str:
        answer = await self._send_preparatory_request("/v1/session/create", session_fields)
        id_: str = msgspec.json.decode(answer.body)["ID"]
        return id_

    async def _send_preparatory_request(self, path: str, content: Any) -> HttpResponse:
        """Send a PUT that only prepares an operation, such as the creation of a session.

        Raises Refused even if the outcome is unknown, because the operation itself has not been attempted.
        """
        try:
            return check_response(await self._client.request("PUT", path, msgspec.json.encode(content)))
        except Indeterminate as error:
            raise Refused(str(error)) from error

    async def _try_destroy_session(self, session: str) -> None:
        """Try to destroy a session, and ignore errors: the session expires anyway when its TTL runs out."""
        try:
            with exclude_from_current_attempt():
                await self._client.request("PUT", f"/v1/session/destroy/{session}")
        except (Refused, Indeterminate):
            pass

    # --- Events and services

    async def fire_event(self, name: str) -> None:
        name, _, payload = name.partition(PAYLOAD_SEPARATOR)
        answer = await self._client.request("PUT", f"/v1/event/fire/{quote(name, safe='')}", payload.encode())
        check_response(answer, resent=self.resends)

    async def list_received_events(self) -> list[str]:
        answer = check_response(await self._client.request("GET", "/v1/event/list"))
        return [_format_event(event) for event in msgspec.json.decode(answer.body)]

    async def register(self, service: str, instance: str) -> None:
        # The check passes for a day without any update.
        check = {"TTL": "24h", "Status": "passing"}
        given = {"ID": f"{service}-{instance}", "Name": service, "Check": check}
        check_response(
            await self._client.request("PUT", "/v1/agent/service/register", msgspec.json.encode(given))
        )

    async def deregister(self, service: str, instance: str) -> None:
        path = f"/v1/agent/service/deregister/{quote(f'{service}-{instance}', safe='')}"
        answer = await self._client.request("PUT", path)
        if answer.status != 404:  # a 404 means that it is not registered
            check_response(answer)

    async def discover(self, service: str, index: int, wait: float) -> VersionedValue:
        path = f"/v1/health/service/{quote(service, safe='')}{self._query or '?'}&passing"
        answer = check_response(await self._client.request("GET", path + _format_blocking_query(index, wait)))
        found = msgspec.json.decode(answer.body)
        names = [one["Service"]["ID"].removeprefix(f"{service}-") for one in found]
        return VersionedValue(names, _parse_consul_index_header(answer))

    async def find_nearest_instances(self, service: str) -> tuple[str, list[str]]:
        path = f"/v1/query/{quote(service, safe='')}/execute"
        answer = await self._client.request("GET", path)
        if answer.status == 404:  # the query is not defined in this datacenter yet
            wanted = {"Service": service, "OnlyPassing": True, "Failover": {"NearestN": DATACENTERS_MAX}}
            defined = msgspec.json.encode({"Name": service, "Service": wanted})
            try:
                check_response(await self._client.request("POST", "/v1/query", defined))
            except Indeterminate:
                pass  # another client may have defined it first
            answer = await self._client.request("GET", path)
        found = msgspec.json.decode(check_response(answer).body)
        names = [one["Service"]["ID"].removeprefix(f"{service}-") for one in found["Nodes"]]
        return (found["Datacenter"], names) if names else ("", [])

    async def estimate_round_trip_seconds(self, node: str, others: Sequence[str]) -> Sequence[float]:
        answer = check_response(await self._client.request("GET", "/v1/coordinate/datacenters"))
        maps = msgspec.json.decode(answer.body)
        known = {entry["Node"]: entry["Coord"] for there in maps for entry in there["Coordinates"]}
        here = known.get(self._name(node))
        places = [known.get(self._name(other)) for other in others]
        return [
            0.0 if here is None or there is None else _estimate_round_trip_seconds(here, there)
            for there in places
        ]

    async def scan(self, prefix: str) -> dict[str, Any]:
        separator = "&" if self._query else "?"
        answer = await self._client.request("GET", f"/v1/kv/{quote(prefix)}{self._query}{separator}recurse")
        if answer.status == 404:
            return {}
        entries = msgspec.json.decode(check_response(answer).body, type=list[dict[str, Any]])
        return {entry["Key"]: _decode_value(entry) for entry in entries}

    async def read_all(self, keys: Sequence[str]) -> dict[str, VersionedValue]:
        answer = await self._send_transaction(
            [{"Verb": "get-or-empty", "Key": key} for key in keys], self._query
        )
        results = msgspec.json.decode(check_response(answer).body)["Results"]
        entries = {entry["Key"]: entry for entry in (result["KV"] for result in results)}
        return {
            key: VersionedValue(_decode_value(entry) if entry["ModifyIndex"] else None, entry["ModifyIndex"])
            for key, entry in entries.items()
        }

    async def write_all(self, values: Mapping[str, Any], versions: Mapping[str, int]) -> bool:
        operations: list[dict[str, Any]] = []
        for key, index in versions.items():
            if key not in values:
                verb = "check-index" if index else "check-not-exists"
                operations.append({"Verb": verb, "Key": key, "Index": index})
        for key, value in values.items():
            guard = {"Verb": "cas", "Index": versions[key]} if key in versions else {"Verb": "set"}
            encoded = base64.b64encode(msgspec.json.encode(value)).decode()
            operations.append({**guard, "Key": key, "Value": encoded})
        answer = await self._send_transaction(operations, "")
        if answer.status == 409:
            return False
        check_response(answer)
        return True

    async def close(self) -> None:
        await self._client.close()

    async def _send_transaction(self, operations: Sequence[Mapping[str, Any]], query: str) -> HttpResponse:
        body = msgspec.json.encode([{"KV": operation} for operation in operations])
        return await self._client.request("PUT", f"/v1/txn{query}", body)

    async def _fetch_entry(self, key: str, query: str) -> dict[str, Any] | None:
        answer = await self._client.request("GET", f"/v1/kv/{quote(key)}{query}")
        if answer.status == 404:
            return None
        return msgspec.json.decode(check_response(answer).body, type=list[dict[str, Any]])[0]

    async def _put_json(self, path: str, value: Any) -> bool:
        answer = check_response(await self._client.request("PUT", path, msgspec.json.encode(value)))
        return msgspec.json.decode(answer.body, type=bool)

    # --- Leases: a lease is a session that deletes its keys

    async def grant_lease(self, seconds: int) -> tuple[str, float]:
        return await self._create_ttl_only_session(
            seconds, {"LockDelay": "0s", "Behavior": "delete"}
        ), seconds

    async def grant_agent_lease(self, seconds: int) -> tuple[str, float]:
        """Grant a lease that belongs to this client's agent, and depends on none of its checks."""
        session = {"NodeChecks": [], "TTL": _format_duration(seconds), "Behavior": "delete"}
        return await self._create_session(session), seconds

    async def put_leased(self, key: str, value: Any, lease: str) -> None:
        if not await self._put_json(f"/v1/kv/{quote(key)}?acquire={lease}", value):
            raise Refused("another session holds the key", code=ErrorCode.CONFLICT)

    async def renew_lease(self, lease: str) -> None:
        response = await self._client.request("PUT", f"/v1/session/renew/{lease}")
        check_response(response, resent=self.resends and response.status != 404)

    async def revoke_lease(self, lease: str) -> None:
        check_response(await self._client.request("PUT", f"/v1/session/destroy/{lease}"))
        # A server that does not know the session yet acknowledges the request without committing it.
        try:
            response = check_response(
                await self._client.request("GET", f"/v1/session/info/{lease}?consistent")
            )
        except Refused as error:
            raise Indeterminate(f"the revocation could not be confirmed: {error}") from error
        if msgspec.json.decode(response.body):
            raise Indeterminate("the session still exists")


def _format_event(event: Mapping[str, Any]) -> str:
    payload = base64.b64decode(event.get("Payload") or "").decode(errors="replace")
    return f"{event['Name']}{PAYLOAD_SEPARATOR}{payload}" if payload else str(event["Name"])


def _format_blocking_query(index: int, wait: float) -> str:
    """Return the query parameters of a blocking query, or none if `index` is 0."""
    return f"&index={index}&wait={_format_duration(wait)}" if index else ""


def _parse_consul_index_header(answer: HttpResponse) -> int:
    return int(answer.headers.get("x-consul-index", 0))


def _estimate_round_trip_seconds(one: Mapping[str, Any], other: Mapping[str, Any]) -> float:
    """Return the estimated round-trip seconds between two network coordinates, as `consul rtt` computes them
    (command/rtt)."""
    seconds: float = math.dist(one["Vec"], other["Vec"]) + one["Height"] + other["Height"]
    adjusted: float = seconds + one["Adjustment"] + other["Adjustment"]
    return adjusted if adjusted > 0 else seconds


def _format_duration(seconds: float) -> str:
    return f"{seconds * 1000:.0f}ms"


def _decode_value(entry: dict[str, Any]) -> Any:
    return msgspec.json.decode(base64.b64decode(entry["Value"]))


_DEFINITE_ERRORS: Sequence[str] = (
    "No cluster leader",
    "No known Consul servers",
    "No path to datacenter",
    "Remote DC has no server currently reachable",
)
"""Errors that Consul returns before it forwards or proposes a request (agent/consul/rpc.go and client.go). It
retries a write only after an attempt without effect. Any other 500 may hide a write that happened."""

_RATE_LIMITED = "rate limit exceeded for operation that can only be performed by the leader, try again later"
"""The only 503 that proves anything (agent/consul/rate/handler.go). A proxy in between may send others."""


def check_response(answer: HttpResponse, *, resent: bool = False) -> HttpResponse:
    """Return the response if its status is 200, and otherwise raise Refused or Indeterminate.

    Refused is raised only for errors which prove that the request had no effect. Set `resent` if the Consul
    agent may have retried the request. An earlier attempt may then have succeeded, so every error raises
    Indeterminate.
    """
    if answer.status == 200:
        return answer
    text = answer.text()
    proven = (
        300 <= answer.status < 500
        or (answer.status == 500 and text.endswith(tuple(_DEFINITE_ERRORS)))
        or (answer.status == 503 and text.endswith(_RATE_LIMITED))
    )
    raise (Refused if proven and not resent else Indeterminate)(
        f"{answer.status} {text}", status=answer.status
    )
