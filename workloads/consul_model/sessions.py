"""Sessions, and what their end does to keys and prepared queries.

No TTL expires within a run: the workloads `leader` and `leases` test that.

Source: Consul 1.15's documentation, api-docs/session and docs/dynamic-app-config/sessions.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers.state_machine.machine import Draw, rule
from splitbrain.workloads.consul_model.keys import Keys
from splitbrain.workloads.consul_model.state import (
    NODES,
    NOT_FOUND,
    Row,
    draw_id,
    draw_some,
    draw_subset,
    require,
)

_VALID_TTL = "86400s"


def _draw_session(draw: Draw) -> Row:
    node = draw.pick(NODES if draw.flip(0.1) else draw.model.nodes)
    checks = draw_subset(draw, (row for row in draw.model.checks.values() if row["Node"] == node))
    return {
        "alias": f"#session-{draw.number}",
        "node": node,
        "behavior": draw.pick(("release", "delete")),
        "lock_delay": draw.pick((0, 1)),
        "node_checks": [one["CheckID"] for one in checks if not one["ServiceID"]],
        "service_checks": [one["CheckID"] for one in checks if one["ServiceID"]],
        **draw_some(draw, 0.3, ttl=(_VALID_TTL,)),
        **draw_some(draw, 0.03, ttl=("1ms", "86401s", "soon"), behavior=("keep",), node_checks=(["c9"],)),
    }


def draw_session_id(draw: Draw) -> str:
    return draw_id(draw, "session", draw.model.sessions)


def _draw_session_to_destroy(draw: Draw) -> str:
    """Draw a session, and prefer the oldest one that holds a lock."""
    holders = [row["Session"] for row in draw.model.keys.values() if row["Session"]]
    if holders and draw.flip(0.5):
        return str(min(holders, key=lambda one: draw.model.sessions[one]["CreateIndex"]))
    return draw_session_id(draw)


class Sessions(Keys):
    """The rules for /v1/session."""

    @rule(_draw_session, weight=5)
    def create_session(
        self,
        alias: str,
        node: str,
        behavior: str,
        lock_delay: int,
        node_checks: Sequence[str],
        service_checks: Sequence[str],
        ttl: str = "",
    ) -> Row:
        self.authorize("write", "session", node)
        require(node in self.nodes and behavior in ("release", "delete") and ttl in ("", _VALID_TTL))
        checks = [*node_checks, *service_checks]
        require(
            all(self.checks.get((node, one), {}).get("Status", "critical") != "critical" for one in checks)
        )
        row = {
            "Name": f"@{alias[1:]}",
            "Node": node,
            "Behavior": behavior,
            "LockDelay": lock_delay * 10**9,
            "TTL": ttl,
            "NodeChecks": node_checks,
            "ServiceChecks": [{"ID": one} for one in service_checks],
            "checks": checks,
        }
        self.put_row(self.sessions, alias, row)
        return {}

    @rule(alias=_draw_session_to_destroy, weight=2.5)
    def destroy_session(self, alias: str) -> bool:
        if alias in self.sessions:
            self.authorize("write", "session", self.sessions[alias]["Node"])
            self._end_session(alias)
        return True

    def end_sessions(self, node: str, check: str | None = None) -> None:
        """End the sessions that depend on a node, or on one of its checks."""
        for id_, row in list(self.sessions.items()):
            if row["Node"] == node and check in (None, *row["checks"]):
                self._end_session(id_)

    def _end_session(self, id_: str) -> None:
        session = self.sessions[id_]
        self.delete_by_id(self.sessions, id_)
        for key in [key for key, row in self.keys.items() if row["Session"] == id_]:
            if session["Behavior"] == "delete":
                del self.keys[key]
            else:
                self.put_row(self.keys, key, self.keys[key] | {"Session": ""})
            if session["LockDelay"]:
                self.lock_delays[key] = self.call.began + session["LockDelay"] / 1e9
        for query in [query for query, row in self.queries.items() if row["Session"] == id_]:
            self.delete_by_id(self.queries, query)

    @rule(alias=draw_session_id, read_only=True, weight=0.7)
    def renew_session(self, alias: str) -> list[Row]:
        require(alias in self.sessions, NOT_FOUND)
        self.authorize("write", "session", self.sessions[alias]["Node"])
        return [self.sessions[alias]]

    @rule(alias=draw_session_id, read_only=True, weight=0.7)
    def get_session(self, alias: str) -> list[Row]:
        return [row for row in self.list_sessions() if row is self.sessions.get(alias)]

    @rule(node=("", "", *NODES), final=True, weight=2)
    def list_sessions(self, node: str = "") -> list[Row]:
        rows = (row for row in self.sessions.values() if node in ("", row["Node"]))
        return [row for row in rows if self.is_allowed("read", "session", row["Node"])]
