"""The simulated depths of the main job: seeds of whole agents, and of the bare Raft and gossip cores.

The depths take turns in an order that depends only on the session's seed. The first turns are required on
any machine. Further ones use the processor time that the real clusters leave, until those have ended.

Only a failed seed is stored. The first failure ends all depths, because later seeds would repeat it.
"""

from __future__ import annotations

import heapq
import os
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import count
from pathlib import Path
from random import Random
from typing import NamedTuple

import msgspec

from splitbrain.harness import assembly, store
from splitbrain.harness.campaigns.night.gate import Gate, read_kept_records
from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.faults.plan_files import load_plan
from splitbrain.harness.options import SIMULATED_WORLD, RunOptions, rerun
from splitbrain.harness.records.spec import GOSSIP_CORE, RAFT_CORE
from splitbrain.harness.simulation import quick
from splitbrain.harness.simulation.cores import CoreBatch, list_core_faults
from splitbrain.harness.simulation.seeds import (
    SeedResult,
    SeedResultWithHistory,
    SweepPlan,
    run_core,
    run_seed_with_history,
)
from splitbrain.harness.simulation.stored_run import build_core_record, store_core_run, store_run
from splitbrain.harness.suite.first_failure import signal_failure
from splitbrain.harness.suite.job import RunJob
from splitbrain.harness.suite.main_job import AGENTS
from splitbrain.harness.support.secrecy import hide_recent_secrets
from splitbrain.harness.support.terminal import make_printable
from splitbrain.harness.workers.pool import Job


class _Share(NamedTuple):
    """A depth's part of each round of turns. The first round is required."""

    turns: int
    seeds_per_turn: int


_SHARES = {AGENTS: _Share(14, 1), RAFT_CORE: _Share(2, 40), GOSSIP_CORE: _Share(1, 10)}
FAILED, ENOUGH = "failed", "enough"
"""The signals that a seed has failed, and that the real clusters have ended."""
_NICENESS = 10
"""It gives the clusters nine tenths of a busy core. At the lowest priority, a seed would never end there."""


class Turn(NamedTuple):
    """One seed of whole agents, or a batch of seeds of a core."""

    depth: str
    number: int
    is_required: bool


class TurnResult(msgspec.Struct, frozen=True):
    turn: Turn
    workload: str
    seeds: int
    """How many seeds have passed. One that had too little evidence has not."""
    operations: int = 0
    faults: int = 0
    failed_run: Path | None = None


def iter_turns(depths: Sequence[str], first: Mapping[str, int]) -> Iterator[Turn]:
    """Yield the endless order of turns. `first` has a turn of some depths that precedes all others."""

    def iter_own(position: int, depth: str) -> Iterator[tuple[float, int, Turn]]:
        turns = _SHARES[depth].turns
        for number in count():
            yield number / turns, position, Turn(depth, number, is_required=number < turns)

    yield from (Turn(depth, first[depth], is_required=True) for depth in depths if depth in first)
    for _, _, turn in heapq.merge(*(iter_own(*pair) for pair in enumerate(depths))):
        yield turn


def build_plan(options: RunOptions) -> SweepPlan:
    """Return the plan of the seeds of whole agents. Raises NemesisError if the simulator lacks the fault."""
    plan = SweepPlan.from_options(replace(options, world=SIMULATED_WORLD), quick.WORKLOADS)
    plan = msgspec.structs.replace(plan, is_quick=True, draws_plans=False)
    assembly.build_test(plan.build_test_record(quick.WORKLOADS[0], 0))
    return plan


class SeedJob(Job[TurnResult]):
    """One worker's turns. The workers of a session signal each other by files in `signals`."""

    options: RunOptions
    depths: Sequence[str]
    first: Mapping[str, int] = {}
    signals: Path | None = None
    """With None, the job takes only the required turns."""
    debugs_failure: bool = False

    def run(self, send_update: Callable[[TurnResult], None]) -> None:
        plan = build_plan(self.options) if AGENTS in self.depths else None
        for position, turn in enumerate(iter_turns(self.depths, self.first)):
            if self._has_signal(FAILED) or (self._has_signal(ENOUGH) and not turn.is_required):
                return
            if self.signals is None and not turn.is_required:
                return
            if not self._claim(position):
                continue
            if not turn.is_required:
                os.nice(max(0, _NICENESS - os.nice(0)))
            result = (
                self._simulate_agents(plan, turn)
                if plan and turn.depth == AGENTS
                else self._simulate_core(turn)
            )
            send_update(result)
            if result.failed_run is not None:
                return

    def _has_signal(self, name: str) -> bool:
        return self.signals is not None and (self.signals / name).exists()

    def _claim(self, position: int) -> bool:
        """Return whether no other worker has taken this turn. Turns differ too much for fixed shares."""
        if self.signals is not None:
            try:
                (self.signals / f"turn-{position}").touch(exist_ok=False)
            except FileExistsError:
                return False
        return True

    def _choose_seed(self, turn: Turn) -> int:
        first = Random(f"{self.options.seed}/{turn.depth}").randrange(10**9)
        return first + turn.number * _SHARES[turn.depth].seeds_per_turn

    def _simulate_agents(self, plan: SweepPlan, turn: Turn) -> TurnResult:
        seed = self._choose_seed(turn)
        workload = quick.WORKLOADS[turn.number % len(quick.WORKLOADS)]
        record = plan.build_test_record(workload, seed)
        if assembly.build_test(record).promise is None:  # the user's settings rule the workload out
            return TurnResult(turn, workload, 0)
        tried = run_seed_with_history(plan, workload, seed)
        result = tried.result
        if result.failure is not None and (directory := self._store_if_red(record, tried)):
            return TurnResult(turn, workload, 0, failed_run=directory)
        faults = sum(number for name, number in result.reached.items() if name in KINDS)
        return TurnResult(turn, workload, int(result.outcome in store.KEPT), result.operations, faults)

    def _store_if_red(self, record: store.TestRecord, tried: SeedResultWithHistory) -> Path | None:
        """Store a failed seed, and return its directory, unless it shows only open failures."""
        gate = Gate(read_kept_records([record.system]))
        if tried.played is not None:
            gate.review(record, tried.played.history, tried.played.results)
            if tried.played.results.counted_outcome in store.KEPT:
                return None
        self._announce(AGENTS, tried.result)
        record = msgspec.structs.replace(
            record,
            name=f"{record.workload}-simulated",
            started=store.format_current_time(),
            command=rerun.build_rerun_command(record, rerun.build_pytest_argv()),
        )
        if tried.played is not None:
            # The second run also writes the nodes' logs, and records which lines have changed their state.
            job = RunJob(record, replace(self.options, world=SIMULATED_WORLD), True, self.debugs_failure)
            directory, results = job.perform(assembly.build_test(record), gate, announces=False)
            if results.outcome == tried.result.outcome:
                return directory
        directory = store.create_run_directory(Path(self.options.store), record.name).resolve()
        store_run(directory, record, tried)
        return directory

    def _simulate_core(self, turn: Turn) -> TurnResult:
        options = self.options
        faults = list_core_faults(load_plan(options.nemesis))
        size = _SHARES[turn.depth].seeds_per_turn
        batch = CoreBatch(turn.depth, self._choose_seed(turn), size, options.bug, faults)
        result = run_core(batch)
        if result.failure is None:
            return TurnResult(turn, turn.depth, size)
        self._announce(turn.depth, result)
        plan = SweepPlan(
            workloads=(turn.depth,), system=options.system, bug=options.bug, nemesis=options.nemesis
        )
        record = build_core_record(plan, batch._replace(first=result.seed, size=1), result.seed)
        directory = store.create_run_directory(Path(options.store), record.name).resolve()
        store_core_run(directory, record, result)
        return TurnResult(turn, turn.depth, result.seed - batch.first, failed_run=directory)

    def _announce(self, depth: str, result: SeedResult) -> None:
        """Stop the other seeds, and print the failure if it is the session's first."""
        if self.signals is not None:
            (self.signals / FAILED).touch()
        if not signal_failure(self.signals):
            return
        line = f"{depth} has failed: seed {result.seed}: {_name_failure(result)}"
        sys.stdout.write(f"{make_printable(hide_recent_secrets(line))}\n")
        sys.stdout.flush()


def _name_failure(result: SeedResult) -> str | None:
    """Return a failure's name without its outcome. A core's key ends with the name of the rule."""
    return result.symptom or (result.key.partition(":")[2] if result.key else result.failure)
