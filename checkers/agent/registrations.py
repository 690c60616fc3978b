"""An agent's services and checks: the agent shows what was registered, and the catalog follows the agent.

Operations (on the operation's node; a change returns whether its service or check was found)
    register      service ID, {"service": definition, "checks": {ID: check}, "replace": whether others go}
    deregister    service ID; its checks go with it
    add-check     check ID, {"notes": unique, "status": initial, and "ttl": seconds or "finds": status}.
                  With "reap", the service is deregistered after the check has been critical for a minute.
    remove-check  check ID
    update        check ID, {"status", "output"}
    maintain      ID of a maintenance check, whether to enable it
    tamper        changes the node's entries in the catalog
    read-agent, read-catalog  -> {"services": {ID: definition}, "checks": {ID: {"notes", "status", ...}}}
    The ID of a service's check ends with ":" and the service's ID.
Verifies
    that each service and check is shown as it was last registered, also after restarts and reloads; that a
    TTL lapses, and a critical service is reaped, neither early nor late; that an active check reports what it
    finds; that no check outlives its service. In a settled cluster the catalog lags by at most `SYNC_LAG`.
    Tampering, and an old write that a fault has delayed, are undone by the node's next registration, or else
    by the periodic sync.
Does not verify
    the catalog during faults; a node's entries from before it lost its disk; timers during a clock fault.
Crashed operations
    A crashed change may take effect until its agent has run undisturbed for `CHANGE_SECONDS_MAX`.
Algorithm and source
    Each service, check and status is a regular register (L. Lamport, "On interprocess communication", 1986).
    Consul: api-docs/agent/service, api-docs/agent/check, docs/architecture/anti-entropy.
Complexity
    O(reads x changes on their node).
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import inf
from typing import Any, NamedTuple

from splitbrain.checkers._common.calls import Anomaly, Call
from splitbrain.checkers.agent._common import (
    SLACK,
    AnomalyChecker,
    Disturbances,
    Span,
    compute_deadline,
    get_span,
)
from splitbrain.harness.history import History

SYNC_LAG = 2 * SLACK
"""The time for the sync that is running at a change, and for the next one."""
SYNC_INTERVAL = 75.0
"""The longest pause between two syncs: a minute, and a random quarter of it."""
CHECK_INTERVAL = 1.0
REAP_SECONDS = 60.0
REAP_INTERVAL = 1.0
CHANGE_SECONDS_MAX = 10.0
TIMER_RESOLUTION = 0.05
"""How early a timer may fire, because an event loop reads the clock only once per iteration."""

MAINTENANCE_CHECK = {"notes": "planned", "status": "critical"}

_ANYTHING = object()
"""The value of every register of a node that has lost its disk."""
_RESET = object()
"""The status of a check after a restart: its initial one."""


def get_service_of_check(check_id: str) -> str:
    """Return the ID of a check's service, or "" for a check of the node."""
    return check_id.partition(":")[2]


class _Write(NamedTuple):
    span: Span
    value: Any
    is_certain: bool
    call: Call | None = None


def _list_visible_writes(writes: Sequence[_Write], read: Span) -> list[_Write]:
    """Return the writes that began before the read ended, and were not overwritten before it began."""
    latest = max(
        (one.span.begin for one in writes if one.is_certain and one.span.end < read.begin), default=-inf
    )
    return [one for one in writes if one.span.begin <= read.end and one.span.end >= latest]


@dataclass
class Registrations(AnomalyChecker):
    """Checks the services and checks that agents and the catalog show, against the changes of clients."""

    settle_seconds: float
    """How long after a fault every agent has synced with the catalog."""

    name = "registrations"
    function = "read-agent"
    expected_counts = ("reads of the catalog",)
    timed_kinds = ("stale-catalog", "wrong-status")

    def find_anomalies(
        self, history: History, calls: Sequence[Call], counts: Counter[str]
    ) -> Iterator[Anomaly]:
        disturbances = Disturbances(history, self.settle_seconds)
        for node in sorted({call.begun.node for call in calls if call.begun.node}):
            own = [call for call in calls if call.begun.node == node]
            agent = _Agent(node, own, disturbances)
            for call in own:
                if call.ended is None:
                    continue
                span = get_span(call)
                if call.begun.f == "read-agent":
                    counts["reads of an agent"] += 1
                    yield from agent.check_read(call, call.ended.value, span)
                elif call.begun.f == "read-catalog" and (lagging := agent.find_catalog_span(span)):
                    counts["reads of the catalog"] += 1
                    for anomaly in agent.check_read(call, call.ended.value, lagging):
                        yield anomaly._replace(kind="stale catalog")
                else:
                    yield from agent.check_change(call, call.ended.value)


class _Agent:
    """The values that one agent's services and checks may have had over time."""

    def __init__(self, node: str, calls: Sequence[Call], disturbances: Disturbances) -> None:
        def extend_to_next_response(span: Span) -> Span:
            """Extend a restart by the time that the new process needs to start."""
            ends = (later.end for later in map(get_span, calls) if later.begin > span.end)
            return Span(span.begin, min(ends, default=inf))

        restarts = [extend_to_next_response(span) for span in disturbances.list_restarts(node)]
        losses = [_Write(span, _ANYTHING, False) for span in disturbances.list_disk_losses(node)]
        initial = [_Write(Span(-inf, -inf), None, True), *losses]
        resets = [_Write(span, _RESET, False) for span in restarts]
        self._disturbances = disturbances
        self._stalls = disturbances.list_stalls(node) + restarts
        self._services: dict[str, list[_Write]] = defaultdict(initial.copy)
        self._checks: dict[str, list[_Write]] = defaultdict(initial.copy)
        self._statuses: dict[str, list[_Write]] = defaultdict(resets.copy)
        self._registrations: list[Span] = []
        self._tamperings: list[Span] = []
        self._unsettled = [
            Span(one.span.begin, one.span.end + disturbances.settle_seconds) for one in disturbances.faults
        ]
        self._removals: list[tuple[str, Mapping[str, Any], _Write]] = []
        """The removals of a service's checks: the service, the checks that stay, and the write."""
        for call in calls:
            if call.ended is None or call.ended.value is not False:
                self._record_change(call)
        for check_id, writes in self._checks.items():
            for write in writes:
                if isinstance(write.value, dict) and write.value.get("reap"):
                    self._record_reaping(check_id, write)
            owner = get_service_of_check(check_id)
            writes += [
                one for service, kept, one in self._removals if service == owner and check_id not in kept
            ]

    def _record_change(self, call: Call) -> None:
        key, value, span = str(call.begun.key), call.begun.value, get_span(call)
        if call.ended is None:
            span = Span(span.begin, compute_deadline(span.begin, CHANGE_SECONDS_MAX, self._stalls))

        def write(written: Any) -> _Write:
            return _Write(span, written, call.ended is not None, call)

        def add_check(check_id: str, check: Mapping[str, Any]) -> None:
            self._checks[check_id].append(write(check))
            self._statuses[check_id].append(write(_RESET))

        match call.begun.f:
            case "register":
                self._services[key].append(write(value["service"]))
                self._registrations.append(get_span(call))
                for check_id, check in value["checks"].items():
                    add_check(check_id, check)
                if value["replace"]:
                    self._removals.append((key, value["checks"], write(None)))
            case "deregister":
                self._remove_service(key, write(None))
            case "add-check":
                add_check(key, value)
            case "maintain" if value:
                add_check(key, MAINTENANCE_CHECK)
            case "remove-check" | "maintain":
                self._checks[key].append(write(None))
            case "update":
                self._statuses[key].append(write(value))
            case "tamper":
                settled = compute_deadline(span.begin, CHANGE_SECONDS_MAX, self._unsettled)
                self._tamperings.append(span if call.ended else Span(span.begin, settled))

    def _remove_service(self, service_id: str, removal: _Write) -> None:
        self._services[service_id].append(removal)
        self._removals.append((service_id, {}, removal))

    def _record_reaping(self, check_id: str, added: _Write) -> None:
        """Record when the agent may deregister the service of a TTL check with "reap", and when it must."""
        service_id, ttl = get_service_of_check(check_id), added.value["ttl"]
        statuses = [one for one in self._statuses[check_id] if one.span.end >= added.span.begin]
        recoveries = [
            one.span
            for one in statuses
            if one.is_certain and (one.value is _RESET or one.value["status"] != "critical")
        ]
        for write in statuses:
            status = (added.value if write.value is _RESET else write.value)["status"]
            wait = REAP_SECONDS + (0 if status == "critical" else ttl)
            due = self._find_earliest_firing(write.span.begin, wait)
            if not any(write.span.end < one.begin and one.end < due for one in recoveries):
                changes = (*statuses, *self._checks[check_id], *self._services[service_id])
                is_last = all(
                    one.call in (None, write.call) or one.span.end < write.span.begin for one in changes
                )
                is_certain = is_last and write.is_certain and added.is_certain
                is_certain &= not any(
                    one.value is _ANYTHING and one.span.end > write.span.begin for one in changes
                )
                end = compute_deadline(
                    write.span.end, ttl + REAP_SECONDS + REAP_INTERVAL + SLACK, self._stalls
                )
                self._remove_service(service_id, _Write(Span(due, end), None, is_certain, write.call))

    def _find_earliest_firing(self, start: float, seconds: float) -> float:
        """Return when a timer can fire at the earliest. A clock fault may fire it at once."""
        faults = (max(start, one.begin) for one in self._disturbances.clock_faults if one.end >= start)
        return min([start + seconds - TIMER_RESOLUTION, *faults])

    def find_catalog_span(self, read: Span) -> Span | None:
        """Return when the agent must have had what a read of the catalog shows, or None if it need not."""
        lagging = Span(read.begin - SYNC_LAG, read.end)
        if not (self._disturbances.is_settled(lagging) and self._has_synced_since(self._tamperings, lagging)):
            return None
        # A fault can delay the write of an abandoned sync, or the leader's removal of a node that had left.
        return lagging if self._has_synced_since(self._unsettled, lagging) else Span(0, read.end)

    def _has_synced_since(self, damages: Sequence[Span], span: Span) -> bool:
        """Return whether a sync must have begun between each of `damages` and `span`."""
        return all(
            compute_deadline(damage.end, SYNC_INTERVAL, self._stalls) < span.begin
            or any(damage.end < one.begin and one.end < span.begin for one in self._registrations)
            for damage in damages
            if damage.begin <= span.end
        )

    def check_change(self, call: Call, is_found: bool) -> Iterator[Anomaly]:
        """Check that a change found its service or check if, and only if, that existed."""
        key = str(call.begun.key)
        match call.begun.f:
            case "deregister":
                writes = self._services[key]
            case "remove-check" | "update":
                writes = self._checks[key]
            case "add-check" | "maintain" if key := get_service_of_check(key):
                writes = self._services[key]
            case _:
                return
        visible = [one for one in _list_visible_writes(writes, get_span(call)) if one.call is not call]
        if not any(one.value is _ANYTHING or (one.value is not None) == is_found for one in visible):
            yield _make_anomaly("wrong response", call, f"{'found' if is_found else 'missed'} {key}", visible)

    def check_read(self, call: Call, shown: Mapping[str, Any], span: Span) -> Iterator[Anomaly]:
        for key in sorted({*self._services, *shown["services"]}):
            service, visible = shown["services"].get(key), _list_visible_writes(self._services[key], span)
            if not any(one.value in (_ANYTHING, service) for one in visible):
                yield _make_anomaly("wrong service", call, f"showed {key} as {service or 'absent'}", visible)
        for key in sorted({*self._checks, *shown["checks"]}):
            check, visible = shown["checks"].get(key), _list_visible_writes(self._checks[key], span)
            if any(one.value is _ANYTHING for one in visible):
                continue
            what = f"showed {key} as {check or 'absent'}"
            added = [
                one for one in visible if (one.value and one.value["notes"]) == (check and check["notes"])
            ]
            if not added:
                yield _make_anomaly("wrong check", call, what, visible)
            elif check:
                statuses = _list_visible_writes(self._statuses[key], span)
                if not any(self._can_explain_status(one, added[0].value, check, span) for one in statuses):
                    yield _make_anomaly(
                        "wrong status", call, f"{what}; it is defined as {added[0].value}", statuses
                    )
                if service_id := get_service_of_check(key):
                    owners = _list_visible_writes(self._services[service_id], span)
                    if not any(_is_owner(one.value, check) for one in owners):
                        yield _make_anomaly("check without its service", call, what, [*added, *owners])

    def _can_explain_status(
        self, write: _Write, definition: Mapping[str, Any], shown: Mapping[str, Any], span: Span
    ) -> bool:
        """Return whether a check may look like `shown` during `span`, if `write` last set its status.

        The catalog is read without the output, because a change of the output alone is synced later.
        """
        given = {"status": definition["status"], "output": ""} if write.value is _RESET else write.value
        seconds = definition.get("ttl", CHECK_INTERVAL if "finds" in definition else inf)
        is_unchanged = all(shown.get(field, value) == value for field, value in given.items())
        if is_unchanged and span.begin <= compute_deadline(write.span.end, seconds + SLACK, self._stalls):
            return True
        if "finds" in definition:  # a stall may have made the last attempt time out
            is_recent_stall = Span(span.begin - seconds - SLACK, span.end).overlaps_any(self._stalls)
            return is_recent_stall or shown["status"] == definition["finds"]
        is_expired = shown["status"] == "critical" and shown.get("output", "TTL expired").startswith(
            "TTL expired"
        )
        return bool(is_expired) and span.end >= self._find_earliest_firing(write.span.begin, seconds)


def _is_owner(service: Any, check: Mapping[str, Any]) -> bool:
    return service is _ANYTHING or (
        service is not None and [service["Name"], service["Tags"]] == check["service"]
    )


def _make_anomaly(kind: str, call: Call, what: str, writes: Sequence[_Write]) -> Anomaly:
    causes = [one.call for one in writes if one.call]
    after = f"after {' and '.join(map(str, causes[-3:]))}" if causes else "before any change"
    return Anomaly(kind, f"{after}, {call} {what}", (*causes, call))
