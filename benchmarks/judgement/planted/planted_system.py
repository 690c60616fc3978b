"""A model of a system whose bug shows only if a fault comes late enough, lasts, or is not repaired.

Its nodes are replicas with a leader, or an `api` with a `db` and perhaps a `worker`. A single node is a
replica that always leads. The state changes only when the model is asked, so it needs no timer.

Rules
-----
1. A leader without a majority keeps serving, until another node takes over after `takeover_seconds`.
2. A node that was dead, frozen or cut off refuses its requests for `recovery_seconds` after it returns.
3. All nodes share one copy of the data, so the system is linearizable apart from its bug and its `loses`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence, Set
from dataclasses import dataclass
from typing import NamedTuple

_USED_SHARE = 0.8
"""How much of `loses` a correct system loses."""
_STALE_SECONDS = 3.0
"""How long a deposed leader with a split brain goes on leading after it has returned."""
_UNREPLICATED_WRITES = 5
_WRITEBACK_SECONDS = 30.0


@dataclass(frozen=True)
class Traits:
    bug: str
    takeover_seconds: float
    followers: str
    """What a follower serves while it cannot reach the leader: `nothing`, `reads` or `all`."""
    recovery_seconds: float
    loses_seconds: float
    """The age up to which a crash may lose writes."""
    uses_disk: bool
    """Whether the data is on the disk that faults reach."""
    seed: int


class Write(NamedTuple):
    time: float
    key: str
    value: int
    is_increment: bool


class Copy:
    """A copy of the data."""

    def __init__(self, writes: Iterable[Write] = ()) -> None:
        self.writes: list[Write] = []
        self.values: dict[str, int] = {}
        for write in writes:
            self.apply(write)

    def apply(self, write: Write) -> None:
        self.writes.append(write)
        self.values[write.key] = write.value + (self.values.get(write.key, 0) if write.is_increment else 0)


class System:
    """The state of all nodes."""

    def __init__(
        self, traits: Traits, nodes: Sequence[str], now: Callable[[], float], on_bug: Callable[[], None]
    ) -> None:
        self._traits, self._nodes, self._now, self._on_bug = traits, nodes, now, on_bug
        self._has_services = "db" in nodes
        self._leader = "db" if self._has_services else nodes[traits.seed % len(nodes)]
        self._takeover_at = math.inf
        self._stopped: Set[str] = frozenset()
        self._cuts: Set[tuple[str, str]] = frozenset()
        self._away: Set[str] = frozenset()
        self._ready_at = dict.fromkeys(nodes, -math.inf)
        self._wedged: set[str] = set()
        self._data = Copy()
        self._has_lost_too_much = False
        self._jobs: list[Write] = []
        self._split: dict[str, Copy] = {}
        """The own copies of deposed leaders."""

    def set_faults(self, dead: Set[str], frozen: Set[str], cuts: Set[tuple[str, str]]) -> None:
        self._advance()
        self._stopped, self._cuts = dead | frozen, cuts
        away = {node for node in self._nodes if self._is_away(node)}
        for node in self._away - away:
            seconds = _STALE_SECONDS if node in self._split else self._traits.recovery_seconds
            self._ready_at[node] = self._now() + seconds
        self._away = away
        if self._leader in away and away != set(self._nodes) and not self._has_services:
            self._takeover_at = min(self._takeover_at, self._now() + self._traits.takeover_seconds)
        else:
            self._takeover_at = math.inf
        self._wedged = (self._wedged | self._find_wedged_nodes(dead)) - dead
        self._split = {node: copy for node, copy in self._split.items() if node not in dead}

    def crash(self, node: str, *, is_power_cut: bool) -> None:
        """Lose what a node loses when it dies."""
        if node != self._leader:
            return
        seconds = _USED_SHARE * self._traits.loses_seconds
        if self._traits.bug == "forgets":
            seconds = math.inf
        elif self._traits.bug == "never-syncs" and is_power_cut and self._traits.uses_disk:
            seconds = _WRITEBACK_SECONDS
        kept = [write for write in self._data.writes if write.time <= self._now() - seconds]
        lost = self._data.writes[len(kept) :]
        self._has_lost_too_much |= any(
            write.time < self._now() - self._traits.loses_seconds for write in lost
        )
        self._data = Copy(kept)

    def has_written_to_disk(self, node: str) -> bool:
        return self._traits.uses_disk and node not in ("api", "worker")

    def name_leader(self, node: str) -> str:
        """Return the leader that a node knows of, or an empty text."""
        self._advance()
        if node in self._split:
            return node
        return "" if node in self._away and node != self._leader else self._leader

    def read(self, node: str) -> dict[str, int] | None:
        """Return the values that a node serves, or None if it refuses."""
        copy = self._find_copy(node, is_write=False)
        return None if copy is None else copy.values

    def write(self, node: str, key: str, value: int, *, is_increment: bool = False) -> bool:
        """Return whether the node has accepted the write."""
        copy = self._find_copy(node, is_write=True)
        if copy is not None:
            accept = self._jobs.append if "worker" in self._nodes else copy.apply
            accept(Write(self._now(), key, value, is_increment))
        return copy is not None

    def _find_copy(self, node: str, *, is_write: bool) -> Copy | None:
        self._advance()
        if self._has_lost_too_much:  # logged only now, because the end of a run also kills the nodes
            self._on_bug()
        if node in self._split:
            self._on_bug()
            return self._split[node]
        if self._has_services:
            return self._data if self._can_use_database(node) else None
        if not self._is_ready(node) or (node in self._away and node != self._leader):
            return None
        serves_alone = self._traits.followers == "all" or (self._traits.followers == "reads" and not is_write)
        return self._data if serves_alone or self._can_reach(node, self._leader) else None

    def _advance(self) -> None:
        """Do what has become due since the last call."""
        if self._now() >= self._takeover_at:
            self._take_over()
        for node in [*self._split]:
            if node not in self._away and self._now() >= self._ready_at[node]:
                del self._split[node]
        if self._jobs and self._can_use_database("worker"):
            while self._jobs:
                self._data.apply(self._jobs.pop(0))

    def _take_over(self) -> None:
        if self._traits.bug == "never-promotes":
            self._on_bug()
            return
        if self._traits.bug == "split-brain":
            self._split[self._leader] = Copy(self._data.writes)
        elif self._traits.bug == "lossy-takeover":
            self._data = Copy(self._data.writes[:-_UNREPLICATED_WRITES])
            self._on_bug()
        self._leader = next(node for node in self._nodes if node not in self._away)
        self._split.pop(self._leader, None)
        self._takeover_at = math.inf

    def _find_wedged_nodes(self, dead: Set[str]) -> Set[str]:
        """Return the nodes that the present faults leave useless until their next start."""
        if self._traits.bug == "stuck-worker":
            return set() if self._can_reach("worker", "db") else {"worker"} - self._stopped
        if self._traits.bug != "wedges":
            return set()
        # A partial cut may leave every node a majority.
        victims = (self._stopped - dead) or {node for link in self._cuts for node in link}
        if self._has_services:
            return {"api"} if victims else set()
        return (victims & self._away) or set(sorted(victims)[:1])

    def _is_ready(self, node: str) -> bool:
        if node in self._wedged:
            self._on_bug()
            return False
        return self._now() >= self._ready_at[node]

    def _can_use_database(self, node: str) -> bool:
        return self._can_reach(node, "db") and self._is_ready("db") and self._is_ready(node)

    def _is_away(self, node: str) -> bool:
        if self._has_services:
            return node in self._stopped or (node, "db") in self._cuts or ("db", node) in self._cuts
        return 2 * sum(self._can_reach(node, other) for other in self._nodes) <= len(self._nodes)

    def _can_reach(self, node: str, other: str) -> bool:
        return not ({node, other} & self._stopped or {(node, other), (other, node)} & self._cuts)
