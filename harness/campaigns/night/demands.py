"""What an entry of a night or a hunt needs in order to run: time, and any hosts."""

from __future__ import annotations

from dataclasses import dataclass

from splitbrain.harness.campaigns.night.transfer import SharedTable
from splitbrain.harness.faults.kinds.images import DEFAULT_SECONDS
from splitbrain.harness.options import RunOptions, resolve
from splitbrain.harness.records.spec import PYTEST
from splitbrain.harness.store.night import EntryRecord, read_plan
from splitbrain.harness.worlds.catalogue import get_world_traits

OVERHEAD_SECONDS = 20.0
"""The estimated time of a run besides its main phase: set-up, recovery and checking."""
SWEEP_SECONDS = 10.0
"""The least time for which a simulated entry is worth starting."""
TEST_SECONDS = 5.0
"""The same for a pytest test, whose length is unknown."""


@dataclass(frozen=True, slots=True)
class Demand:
    """The options of an entry, its real times, and the hosts that it occupies meanwhile."""

    options: RunOptions
    places: frozenset[str]
    """The hosts that serve as the entry's nodes, if the plan names any."""
    is_simulated: bool = False
    main_seconds: float = 0.0
    check_seconds: float = 0.0
    """How long it checks crash images."""
    is_elastic: bool = False
    """Whether those checks end with the budget, as they do in a hunt's own recordings."""
    image_turns: SharedTable | None = None
    is_test: bool = False

    @classmethod
    def from_entry(cls, entry: EntryRecord, options: RunOptions) -> Demand:
        if entry.test is not None:  # tests may share a port or a file, because pytest runs one at a time
            return cls(options, frozenset([PYTEST]), is_test=True)
        places = frozenset(resolve.list_occupied_hosts(options))
        if get_world_traits(entry.world).is_simulated:
            return cls(options, places, is_simulated=True)
        run = resolve.build_spec(options, entry.workload, entry.nemesis)
        main = run.time_limit / run.speed
        if (images := read_plan(entry).images) is None:
            return cls(options, places, main_seconds=main)
        return cls(
            options,
            places,
            main_seconds=main,
            check_seconds=images.duration or DEFAULT_SECONDS,
            is_elastic=images.is_optional and bool(entry.plan_names),
            image_turns=SharedTable(run.system, len(run.nodes)),
        )

    def estimate_seconds(self, overhead: float = OVERHEAD_SECONDS, *, is_least: bool = True) -> float:
        """Return the entry's running time. `overhead` is what one start of its cluster costs.

        The least time of elastic checks is that of one check and its confirmation.
        """
        if self.is_test:
            return TEST_SECONDS
        if self.is_simulated:
            return SWEEP_SECONDS
        checks = overhead if is_least and self.is_elastic else self.check_seconds
        return self.main_seconds + overhead + (checks and checks + overhead)
