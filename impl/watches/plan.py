"""The query of a watch, and the rule for when its handler runs. There is no I/O here.

Source: Consul, api/watch.
"""

from __future__ import annotations

import json
from typing import Any

import msgspec

WAIT_SECONDS = 600
RETRY_SECONDS = 5
RETRY_SECONDS_MAX = 180

PARAMETERS = {
    "key": ("key",),
    "keyprefix": ("prefix",),
    "services": (),
    "nodes": (),
    "service": ("service", "tag", "passingonly"),
    "checks": ("service", "state"),
    "event": ("name",),
}
"""The allowed parameters of each watch type."""


class WatchPlan(msgspec.Struct, frozen=True):
    """What a watch observes: its type, such as "key" or "service", and the parameters of that type.

    The constructor raises ValueError if the parameters do not fit the type.
    """

    type: str = ""
    key: str = ""
    prefix: str = ""
    service: str = ""
    tag: str | tuple[str, ...] = ()
    passingonly: bool = False
    state: str = ""
    name: str = ""

    def __post_init__(self) -> None:
        if not self.type:
            raise ValueError("a watch needs a type")
        if self.type not in PARAMETERS:
            raise ValueError(f"unknown type of watch: {self.type} (use {', '.join(PARAMETERS)})")
        allowed = PARAMETERS[self.type]
        if self.type in ("key", "keyprefix", "service") and not getattr(self, allowed[0]):
            raise ValueError(f"this watch needs a {allowed[0]}")
        if extra := [
            one for one in WatchPlan.__struct_fields__[1:] if getattr(self, one) and one not in allowed
        ]:
            raise ValueError(f"Invalid parameters: [{' '.join(extra)}]")
        if self.service and self.state:
            raise ValueError("service and state exclude each other")

    def build_request(self) -> tuple[str, dict[str, Any]]:
        """Return the HTTP path and the query parameters that the watch polls."""
        match self.type:
            case "key":
                return f"/v1/kv/{self.key.removeprefix('/')}", {}
            case "keyprefix":
                return f"/v1/kv/{self.prefix.removeprefix('/')}", {"recurse": ""}
            case "service":
                passing = {"passing": "1"} if self.passingonly else {}
                return f"/v1/health/service/{self.service}", {"tag": self.tag or (), **passing}
            case "checks" if self.service:
                return f"/v1/health/checks/{self.service}", {}
            case "checks":
                return f"/v1/health/state/{self.state or 'any'}", {}
            case "event":
                return "/v1/event/list", {"name": self.name} if self.name else {}
        return f"/v1/catalog/{self.type}", {}


class RunningWatchState:
    """The state of a running watch: its last index, its last result and its failure count."""

    def __init__(self, plan: WatchPlan) -> None:
        self.result: Any = None
        """The latest result, which is the handler's input."""
        self._plan = plan
        self._index = 0
        self._failures = 0

    def build_request(self) -> tuple[str, dict[str, Any]]:
        """Return the path and the parameters of the next blocking query."""
        path, query = self._plan.build_request()
        return path, query | ({"index": self._index, "wait": f"{WAIT_SECONDS}s"} if self._index else {})

    def record_failure_and_get_delay(self) -> int:
        """Count a failed query, and return the delay before the next one."""
        self._failures += 1
        return min(RETRY_SECONDS * self._failures**2, RETRY_SECONDS_MAX)

    def record_response(self, index: int, body: bytes) -> bool:
        """Record the response to a blocking query, and return whether the watch's handler must run.

        The handler runs for the first response, and whenever the result changes.
        """
        self._failures = 0
        known, self._index = self._index, index
        if index == known:
            return False
        if index < known and self._plan.type != "event":  # an event's index is a hash
            self._index = 0
        before, self.result = (
            self.result,
            self._build_handler_input(json.loads(body) if body else None, known),
        )
        return not known or self.result != before

    def _build_handler_input(self, result: Any, previous_index: int) -> Any:
        if result and self._plan.type in ("key", "keyprefix"):
            pairs = [{"Session": "", **pair} for pair in result]
            return pairs[0] if self._plan.type == "key" else pairs
        if self._plan.type == "event":
            indexes = [_event_id_to_blocking_index(event["ID"]) for event in result]
            return result[indexes.index(previous_index) + 1 :] if previous_index in indexes else result
        return result


def _event_id_to_blocking_index(id_: str) -> int:
    digits = id_.replace("-", "")
    return int(digits[:16], 16) ^ int(digits[16:], 16)
