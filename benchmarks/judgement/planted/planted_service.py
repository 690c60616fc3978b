"""A model of a service on several nodes, which decides when each node serves. Its data is always right.

A node is *away* while it is dead, frozen or cut off. After each change of the nodes that are away, a correct
service may show its *quirk*, but only for the first four fifths of the time that it has promised.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence, Set
from dataclasses import dataclass
from random import Random

STEADY_ERROR_SHARE = 0.02
FAILING_SHARES = {"third-fails": 1 / 3, "fifth-fails": 1 / 5, "third-fails-until-repair": 1 / 3}

_USED_SHARE = 0.8
_FIRST_RETRY_SECONDS = 0.1
_COLD_SECONDS = 1.5
_RELAPSE_SECONDS = 2.0


@dataclass(frozen=True)
class Design:
    bug: str
    quirk: str
    error: str
    """How a request fails: `refusal`, `error` or `timeout`."""
    recovery: float
    within: float
    """The time that is promised for a failover."""
    late_seconds: float
    """How long a late recovery or failover takes."""
    caps_backoff: bool
    seed: int


class Service:
    """The state that all nodes share. They are replicas, or `api` with a `db` or an optional `cache`."""

    def __init__(
        self, design: Design, nodes: Sequence[str], now: Callable[[], float], on_bug: Callable[[], None]
    ) -> None:
        self._design, self._nodes, self._now, self._on_bug = design, nodes, now, on_bug
        self._random = Random(design.seed)
        self._away: Set[str] = frozenset()
        self._first_victims: Set[str] = frozenset()
        self._faults = self._heals = self._failovers = 0
        self._changed_at = self._fault_at = self._able_at = self._settled_at = -math.inf
        self._is_failing_over = False
        self.leader = nodes[0]

    def set_away(self, away: Set[str]) -> None:
        if away == self._away:
            return
        now = self._changed_at = self._now()
        if not self._away:
            self._faults, self._fault_at = self._faults + 1, now
        self._away = away
        self._first_victims = self._first_victims or away
        if away:
            self._fail_over()
            return
        self._heals += 1
        self._is_failing_over = False
        self._able_at, self._settled_at = now, now + _USED_SHARE * self._design.recovery
        if self._design.bug in FAILING_SHARES:  # the run may end before it sees any error
            self._on_bug()

    def is_serving(self, node: str, *, is_write: bool) -> bool:
        """Decide about one request."""
        if node in self._away:
            return False
        if self._breaks_failover(node, is_write) if self._away else self._breaks_recovery(node, is_write):
            self._on_bug()
            return False
        return self._now() >= self._able_at and not self._has_quirk_error()

    def compute_latency_seconds(self) -> float:
        return _COLD_SECONDS * (1 - self._compute_progress()) if self._design.quirk == "cold-cache" else 0.0

    def compute_job_end(self) -> float:
        """Return when an order that is accepted now will be listed."""
        return (self._now() + self._settled_at) / 2 if self._design.quirk == "backlog" else -math.inf

    def _fail_over(self) -> None:
        present = [node for node in self._nodes if node not in self._away]
        if self._away != {"cache"} and 2 * len(present) <= len(self._nodes):
            self._able_at = math.inf
            return
        if self.leader in self._away:
            self._failovers += not self._is_failing_over
            self._is_failing_over = True
            if self._design.bug != "never-fails-over":
                self.leader = present[0]
        is_disturbed = self._is_failing_over or "cache" in self._away
        seconds = _USED_SHARE * self._design.within if is_disturbed else 0.0
        self._able_at = self._now() + self._random.uniform(0.2, 0.9) * seconds
        self._settled_at = self._now() + seconds

    def _breaks_failover(self, node: str, is_write: bool) -> bool:
        if self._design.bug in ("needs-every-node", "needs-cache"):
            return True
        return self._is_failing_over and {
            "never-fails-over": True,
            "fails-over-late": self._now() - self._changed_at < self._design.late_seconds,
            "fails-over-once": self._failovers > 1,
            "fails-over-read-only": is_write,
            "follower-keeps-leader": node == self._nodes[-1],
        }.get(self._design.bug, False)

    def _breaks_recovery(self, node: str, is_write: bool) -> bool:
        bug, age = self._design.bug, self._now() - self._changed_at
        is_repaired = self._faults > 1 and bug.endswith("until-repair")
        if not self._heals or is_repaired:
            return False
        if bug in FAILING_SHARES:
            return self._random.random() < FAILING_SHARES[bug]
        return {
            "stays-down": True,
            "recovers-late": age < self._design.late_seconds,
            "down-until-repair": True,
            "read-only-until-repair": is_write,
            "node-down-until-repair": node in self._first_victims,
            "relapses-until-repair": age > _RELAPSE_SECONDS,
        }.get(bug, False)

    def _has_quirk_error(self) -> bool:
        progress = self._compute_progress()
        match self._design.quirk:
            case "steady-errors":
                return self._random.random() < STEADY_ERROR_SHARE
            case "backoff":
                return self._faults > 0 and self._now() < self._compute_retry_time()
            case "breaker":  # open, and then half open
                return progress < 0.7 or (progress < 1 and self._random.random() < 0.8)
            case "backlog":  # it sheds less and less load
                return self._random.random() < (1 - progress) / 2
            case "pool":
                return self._faults == 1 and 0.6 < progress < 1
        return False

    def _compute_progress(self) -> float:
        """Return how much of the quirk's time has passed, from 0 to 1."""
        if self._now() >= self._settled_at:
            return 1.0
        return (self._now() - self._able_at) / (self._settled_at - self._able_at)

    def _compute_retry_time(self) -> float:
        """Return the time of the first retry that succeeds. Each wait is twice as long as the one before."""
        waited = _FIRST_RETRY_SECONDS
        while self._fault_at + waited < self._able_at:
            waited *= 2
        limit = self._settled_at if self._design.caps_backoff or self._away else math.inf
        return min(self._fault_at + waited, limit)
