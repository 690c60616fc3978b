"""The random choices that all styles of faults in a hunt share: kinds, targets and timing."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Literal

from splitbrain.harness.faults.kinds import (
    CLOCK,
    MAINTENANCE,
    MEMBERSHIP,
    UPGRADE,
    FaultKind,
    get_fault_kind,
)
from splitbrain.harness.hunt.experience import TrialStatistics
from splitbrain.harness.hunt.space import TrialSpace
from splitbrain.harness.store.night import EntryRecord
from splitbrain.nemesis.maintenance import OPERATION, SHRINKING
from splitbrain.nemesis.schedule import CONSTANT

Anomaly = Literal["lost write", "stale read", "early expiry"]

# These times are in units of `System.get_fault_duration_seconds`, which is ample for one failover.
BRIEF = (0.02, 0.05, 0.1)
"""A fault that is over before the other nodes react."""
LONG = (0.3, 0.4, 0.7, 1.2)
"""A fault that causes a failover, and leaves its node far behind."""
LONGEST = 3.0
"""A fault that outlasts slower timers too, such as those of sessions and idle connections."""
QUIET = (0.1, 0.15, 0.25, 0.25, 0.4, 0.6)
"""From the end of a fault to the next one of its kind."""
SHORT_QUIET = (0.02, 0.04, 0.04, 0.07, 0.1)
"""The same after a fault that causes neither a failover nor a restart, and so needs no recovery."""

_DELAYS_SECONDS = (0.0, 0.003, 0.02, 0.1, 0.5)
"""The longest delay from a moment to its fault. Some work takes a millisecond, and some a second."""
_CHANGES = ("", "", ":replace", ":replace", ":restart", ":hand-over")
_MAINTENANCE_CHANCE = 1 / 2
_OPERATIONS_MAX = 3
_AIM_CHANCE = 3 / 4
"""How often the workload must detect the typical anomaly of faults that can cause others too."""
CONSTANT_SKEW = f"{CLOCK.name}:{CONSTANT}"
_SKEW_CHANCE = 1 / 3
"""How often the clocks are apart for a whole trial. That takes no node out, so it hides few other bugs."""


@dataclass(frozen=True, slots=True)
class TrialFaults:
    """The faults chosen for one trial of a hunt, and their timing.

    `duration` is the length of a fault, and `quiet` is the gap between two faults. Both are multiples of the
    system's `System.get_fault_duration_seconds`.
    """

    names: Sequence[str]
    """The parts of `--nemesis`."""
    duration: float
    quiet: float
    moment: str = ""
    model: EntryRecord | None = None
    """An earlier trial in which the trigger occurred. Its workload, size, load and settings are reused."""
    anomaly: Anomaly | None = None
    """The anomaly that the faults aim at, if most workloads would not notice it."""
    turns: int = 0
    """How many faults the trial should have time for, if that makes it longer than usual."""
    needs_spare_nodes: bool = False
    """Whether two nodes are out at once, so that the trial should have the largest cluster."""
    needs_load: bool = False
    """Whether the faults aim at races with requests in flight, which a low rate would miss."""
    needs_backlog: bool = False
    """Whether the faults aim at nodes that are busy with a queue of writes, which takes the highest load."""

    @property
    def nemesis(self) -> str:
        return ",".join(sorted(self.names)) or "none"


class FaultChooser:
    """Draws the parts of one trial's faults, within what the system and the world allow."""

    def __init__(
        self,
        space: TrialSpace,
        nodes: int | None,
        has_peers: bool,
        experience: TrialStatistics,
        random: Random,
    ) -> None:
        self._space = space
        self._experience = experience
        self._random = random
        self._has_peers = has_peers
        self._has_leader = has_peers and space.has_leader
        self._kinds = [kind for kind in space.kinds[nodes] if kind not in (MAINTENANCE.name, UPGRADE.name)]
        self._isolating = [kind for kind in self._kinds if get_fault_kind(kind).isolates_nodes]
        operations = space.operations if MAINTENANCE.name in space.kinds[nodes] else ()
        is_removal = {f"{MAINTENANCE.name}:{one}": OPERATION + one in SHRINKING for one in operations}
        self._maintenance = [name for name in is_removal if not is_removal[name]]
        self._removals = [name for name in is_removal if is_removal[name] and has_peers]
        """The operations that remove a failed server. They have no effect in most trials."""

    def maybe_add_clock_skew(self, faults: TrialFaults) -> TrialFaults:
        """Return `faults`, by chance with clocks that are apart for the whole trial."""
        kinds = {name.partition(":")[0] for name in faults.names}
        # A `--moment` applies to every fault, so the skew would wait for it.
        is_possible = self._has_peers and CLOCK.name in set(self._kinds) - kinds and not faults.moment
        chance = _SKEW_CHANCE * self._experience.compute_novelty_weight(CLOCK.name)
        if kinds and is_possible and self._space.allows_constant_skew and self._random.random() < chance:
            return replace(faults, names=[*faults.names, CONSTANT_SKEW])
        return faults

    def draw_timing_for_faults(
        self,
        names: Sequence[str],
        durations: Sequence[float] = BRIEF * 2 + LONG,
        quiets: Sequence[float] | None = None,
    ) -> TrialFaults:
        """Return a `TrialFaults` with the given names, and a random fault duration and pause between faults.

        The pause grows with the number of fault types that isolate nodes, so that the system still has time
        to serve requests.
        """
        kinds = [get_fault_kind(name.partition(":")[0]) for name in names]
        duration = self._random.choice(durations)
        quiet = self._random.choice(quiets or self._list_fault_gap_choices(kinds, duration))
        isolating = sum(kind.isolates_nodes for kind in kinds)
        return TrialFaults(names, duration, quiet + duration * max(0, isolating - 1) / 2)

    def _list_fault_gap_choices(self, kinds: Sequence[FaultKind], duration: float) -> Sequence[float]:
        """Return the pauses between two faults to choose from, for faults of these `kinds` and `duration`.

        The pauses are short only if the faults are brief, and none of them restarts a node.
        """
        if duration not in BRIEF:
            return QUIET
        if not any(map(needs_restart, kinds)):
            return SHORT_QUIET
        return QUIET[:4] if self._has_peers else QUIET

    def _draw_fault_kinds(self, possible: Sequence[str], count: int) -> list[str]:
        left, drawn = list(possible), []
        for _ in range(min(count, len(left))):
            weights = [_get_fault_weight(kind) * self._experience.compute_fault_weight(kind) for kind in left]
            drawn.append(self._random.choices(left, weights)[0])
            left.remove(drawn[-1])
        return drawn

    def _draw_maintenance_operations(self) -> list[str]:
        possible = self._maintenance + self._removals
        if not possible or self._random.random() >= _MAINTENANCE_CHANCE:
            return []
        names = self._random.sample(possible, self._random.randint(1, min(len(possible), _OPERATIONS_MAX)))
        if self._maintenance and set(names) <= set(self._removals):
            # A trial in which no maintenance takes effect has no verdict.
            names.append(self._random.choice(self._maintenance))
        return names

    def _draw_action_to_interrupt(self, actions: Sequence[str]) -> str:
        weights = dict.fromkeys(actions, 1.0)
        return self._experience.draw_underused_choice(weights, self._random, has_moment=True)

    def _draw_aim(self, anomaly: Anomaly) -> Anomaly | None:
        return anomaly if self._random.random() < _AIM_CHANCE else None

    def _add_random_target(self, kind: str) -> str:
        if kind == MEMBERSHIP.name:
            return kind + (self._random.choice(_CHANGES) if self._has_peers else ":restart")
        if get_fault_kind(kind).isolates_nodes and self._has_peers:
            return kind + self._random.choice(["", "", ":leader" if self._has_leader else "", ":one"])
        return kind

    def _add_random_delay(self, moment: str) -> str:
        name, colon, text = moment.partition(":")
        delay = self._random.choice(_DELAYS_SECONDS)
        return f"{name}+{delay:g}{colon}{text}" if delay else moment

    def _shuffle_entries(self, entries: Sequence[EntryRecord]) -> list[EntryRecord]:
        return self._random.sample(entries, len(entries))


def needs_restart(kind: FaultKind) -> bool:
    return kind.kills or kind.restarts != "never"


def _get_fault_weight(name: str) -> int:
    """Return the relative probability with which a hunt draws the fault type `name`.

    Faults that isolate nodes or change the membership are the most likely. A power cut is less likely than a
    kill, because it has a similar effect and needs a more expensive disk.
    """
    kind = get_fault_kind(name)
    if kind.isolates_nodes:
        return 2 if kind.loses_unsynced else 4
    return 3 if kind.operator_action else 1
