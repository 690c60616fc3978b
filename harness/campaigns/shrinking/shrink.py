"""Shrinks a failing scenario to fewer departures, faults, operations, nodes and clients, and rounder times.

Rules
-----
1. A candidate is accepted only if it fails for the same reason (`RunResult.key`). Any other failure
   is a different bug. An allowed anomaly can be shrunk too: the shortest path to a stale read explains it
   best.
2. The passes and their order are deterministic, so a scenario always shrinks to the same result. The budget
   is a number of runs, not of seconds.
3. When a candidate is accepted, departures that its run never reached are removed at once.
4. Passes repeat until none makes progress: first those that remove something, and then also those that make
   the scenario easier to read.
5. Any message can make an agent draw a random number; a write, for example, resets an election timer. So
   removing an operation or fault can change all that follows, and hide the failure by chance. When nothing
   more can be removed, each candidate is therefore also tried with other values of `entropy`.
6. Real processes are not deterministic, so rule 2 does not hold for them. A candidate must fail twice. Each
   run takes real time, so the first passes focus on the evidence and on idle time.

Lists are reduced by delta debugging (Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing
Input", TSE 2002), which removes ever smaller chunks. This works because the simulator's random draws are
keyed (`harness.worlds.sim.randomness`): removing one event does not shift the draws of the others.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from itertools import accumulate, pairwise
from typing import Any

import msgspec

from splitbrain.harness.faults.kinds import ClockRecord, decode_record
from splitbrain.harness.records.formats import SCENARIO
from splitbrain.harness.records.spec import generate_node_names
from splitbrain.harness.scenarios.running import has_only_missed_faults, has_recorded_failure
from splitbrain.harness.scenarios.scenario import Fault, RunResult, Scenario, run_scenario
from splitbrain.harness.scenarios.script import Invocation
from splitbrain.harness.worlds.catalogue import get_world_traits

RUNS_MAX = 1500
"""The default budget of simulated runs, which takes a few minutes."""
REAL_RUNS_MAX = 80
"""The default budget of runs with real processes."""
STEP_SECONDS = 0.2
"""The gap that keeps two steps from racing on real processes."""
MARGIN_SECONDS = 1.0
REAL_ATTEMPTS = 3
"""The number of attempts to reproduce the original failure on real processes."""


ENTROPIES = 8
"""The number of other `entropy` values to try for each candidate (rule 5)."""


PARTS_MAX = 64
"""The maximum number of chunks that departures are split into. A scenario can have thousands of
departures."""


class ScenarioDoesNotFail(Exception):
    """An error for a scenario that cannot be shrunk, because it does not fail."""


@dataclass
class Shrinker:
    """The state of a search for a minimal failing scenario: the smallest so far, and the run budget."""

    best: Scenario
    played: RunResult
    """The result of running `best`."""
    runs_max: int = RUNS_MAX
    on_progress: Callable[[Scenario, int], None] = lambda scenario, runs: None
    enough: Callable[[], bool] = lambda: False
    """Called before each run. Shrinking stops when it returns True."""
    entropies: range = range(0)
    """The other `entropy` values that `try_candidate_with_reseeding` tries."""
    runs: int = 0
    seen: set[bytes] = field(default_factory=set)
    """The hashes of the candidates that have been tried."""

    def try_candidate(self, candidate: Scenario) -> bool:
        """Run the candidate scenario. If it reproduces the original failure, store it as `best` and return
        True.
        """
        # Keep only a hash: there may be thousands of candidates, each of megabytes.
        key = blake2b(msgspec.json.encode(candidate)).digest()
        if self.runs >= self.runs_max or key in self.seen or self.enough():
            return False
        self.seen.add(key)
        played = self._reproduce_failure(candidate)
        if played is None or (
            not get_world_traits(candidate.world).is_simulated and self._reproduce_failure(candidate) is None
        ):
            return False
        self.played = played
        met = {(departed.place, departed.number) for departed in played.scenario.departures}
        self.best = msgspec.structs.replace(
            candidate,
            departures=[one for one in candidate.departures if (one.place, one.number) in met],
            optional=played.scenario.optional,
        )
        self.on_progress(self.best, self.runs)
        return True

    def _reproduce_failure(self, candidate: Scenario) -> RunResult | None:
        self.runs += 1
        try:
            played = run_scenario(candidate)
        except (ValueError, KeyError):  # the candidate is not a valid scenario
            return None
        return played if played.key == self.played.key else None

    def try_scenario_changes(self, **fields: Any) -> bool:
        """Run a copy of the best scenario so far, with the field values given as keyword arguments.

        If the copy fails for the same reason, store it as `self.best` and return True.
        """
        candidate = msgspec.structs.replace(self.best, **fields)
        return candidate != self.best and self.try_candidate(candidate)

    def try_candidate_with_reseeding(self, candidate: Scenario) -> bool:
        """Run the candidate scenario with several random seeds, until it reproduces the original failure.

        If it does, store it as `self.best` with that seed, and return True. The candidate's own seed is tried
        first, and then those in `self.entropies`.
        """
        return self.try_candidate(candidate) or any(
            self.try_candidate(msgspec.structs.replace(candidate, entropy=entropy))
            for entropy in self.entropies
        )

    def try_scenario_changes_with_reseeding(self, **fields: Any) -> bool:
        """Run a copy of the best scenario so far, with the field values given as keyword arguments.

        Return whether it still fails. Unlike `try_scenario_changes`, this also retries with other random
        seeds.
        """
        return self.try_candidate_with_reseeding(msgspec.structs.replace(self.best, **fields))


def shrink(
    scenario: Scenario,
    *,
    runs_max: int | None = None,
    on_progress: Callable[[Scenario, int], None] = lambda scenario, runs: None,
    enough: Callable[[], bool] = lambda: False,
    on_exhausted: Callable[[int], object] = lambda runs: None,
) -> Scenario:
    """Return the smallest scenario found that fails for the same reason. Raises ScenarioDoesNotFail.

    Shrinking stops when no pass makes progress, when `enough` returns True, or after `runs_max` runs. In the
    last case it calls `on_exhausted`. It calls `on_progress` with each new best scenario.
    """
    real = not get_world_traits(scenario.world).is_simulated
    played = _reproduce_on_real_processes(scenario) if real else run_scenario(scenario)
    if has_only_missed_faults(played.results):
        raise ScenarioDoesNotFail(f"there is nothing to shrink: {played.results.summary}")
    if played.shown is None:
        raise ScenarioDoesNotFail("the scenario does not fail: there is nothing to shrink")
    runs_max = runs_max if runs_max is not None else REAL_RUNS_MAX if real else RUNS_MAX
    state = Shrinker(
        msgspec.structs.replace(
            scenario,
            version=SCENARIO,
            failure=played.shown,
            key=played.key,
            optional=played.scenario.optional,
        ),
        played,
        runs_max,
        on_progress,
        enough,
    )
    if real:
        _repeat_passes_until_stable(state, _ON_REAL_PROCESSES)
    else:
        _drop_steps_after_evidence(state)
        _drop_unrelated_keys(state)
        _repeat_passes_until_stable(state, _REDUCTIONS)
        state.entropies = range(ENTROPIES)
        _repeat_passes_until_stable(state, _REDUCTIONS)
        state.entropies = range(0)
        _repeat_passes_until_stable(state, (*_SIMPLIFICATIONS, *_REDUCTIONS))
    if state.runs >= runs_max:
        on_exhausted(state.runs)
    return state.best


def _reproduce_on_real_processes(scenario: Scenario) -> RunResult:
    """Run the scenario on real processes until its recorded failure happens again, and return that run.

    Raises ScenarioDoesNotFail after REAL_ATTEMPTS runs without the failure.
    """
    for _ in range(REAL_ATTEMPTS):
        played = run_scenario(scenario)
        if played.shown is not None and (
            scenario.failure is None or has_recorded_failure(scenario, played.results)
        ):
            return played
    raise ScenarioDoesNotFail(
        f"the failure did not return in {REAL_ATTEMPTS} runs: it is fixed, or depends on timing. "
        "A race shrinks better from a run with harsher faults, in which it happens several times. "
        f"The last run was {played.results.outcome}: {played.results.summary}"
    )


def _repeat_passes_until_stable(state: Shrinker, passes: Sequence[Callable[[Shrinker], None]]) -> None:
    before = None
    while state.best != before and state.runs < state.runs_max:
        before = state.best
        for one in passes:
            one(state)


# --- Passes -------------------------------------------------------------------------------------------------


def _drop_steps_after_evidence(state: Shrinker) -> None:
    """Try removing all operations and faults that come after the last operation in the failure's evidence."""
    played = state.played
    last_ns = int(played.history.time[-1]) if len(played.history) else 0
    if played.evidence is not None and played.evidence.operations:
        last_ns = played.history.ops[max(played.evidence.operations)].time
    end = last_ns / 1e9
    state.try_scenario_changes(
        operations=[one for one in state.best.operations if one.at <= end],
        faults=[one for one in state.best.faults if one.at <= end],
        lookups=[one for one in state.best.lookups if one.at <= end],
        time_limit=min(state.best.time_limit, round(end + 0.1, 1)),
    )


def _drop_unrelated_keys(state: Shrinker) -> None:
    evidence = state.played.evidence
    if evidence is not None and evidence.key is not None:
        state.try_scenario_changes(
            operations=[one for one in state.best.operations if one.key in (evidence.key, None)]
        )


def _keep_only_evidence_operations(state: Shrinker) -> None:
    """Try reducing the scenario to the operations that the failure's evidence names.

    Faults are kept if they began before the last of those operations ended. The first attempt runs the
    operations one at a time in order of completion, and the second does so in order of invocation. Such a
    scenario depends on no race, and is easy to read. The third attempt lets them overlap.
    """
    played, scenario = state.played, state.best
    events = {*played.evidence.operations} if played.evidence is not None else set()
    ends = {
        begun.time / 1e9: (ended if ended is not None and ended.type == "ok" else begun).time / 1e9
        for begun, ended in played.history.pairs()
        if begun.index in events
    }
    begun = [one for one in played.scenario.operations if one.at in ends]
    # Only a later read tells a stale read from a lost write: every client that wrote reads once more.
    writers = dict.fromkeys((one.thread, one.key) for one in begun if one.f in ("write", "cas"))
    witnesses = [Invocation(0.0, thread, "read", key) for thread, key in writers]
    if not 0 < len(begun) + len(witnesses) < len(scenario.operations):
        return
    # A fault takes effect between the time at which it was due and the time at which it was done.
    due, done = (
        [one for one in of.faults if one.at <= max(ends.values())] for of in (scenario, played.scenario)
    )
    ended = [msgspec.structs.replace(one, at=ends[one.at]) for one in begun]
    for operations, faults, shortest in (
        (ended, due, STEP_SECONDS),
        (begun, done, STEP_SECONDS),
        (begun, due, 0.0),
    ):
        end = max(map(_get_step_time, (*operations, *faults))) + STEP_SECONDS
        operations = [*operations, *(msgspec.structs.replace(one, at=end) for one in witnesses)]
        few = msgspec.structs.replace(
            scenario, operations=operations, faults=faults, time_limit=end + STEP_SECONDS
        )
        if state.try_candidate(_clamp_gaps_between_steps(few, shortest, math.inf)):
            return


def _keep_operations_near_evidence(state: Shrinker) -> None:
    """Try removing the operations that are far in time from those which show the failure.

    If the failure then disappears, try removing only the later ones.
    """
    played, scenario = state.played, state.best
    if played.evidence is None or not played.evidence.operations:
        return
    times = [played.history.ops[event].time / 1e9 for event in played.evidence.operations]
    end = max(times) + MARGIN_SECONDS
    for start in (min(times) - MARGIN_SECONDS, 0.0):
        operations = [one for one in scenario.operations if start <= one.at <= end]
        if len(operations) < len(scenario.operations) and state.try_scenario_changes(
            operations=operations,
            faults=[one for one in scenario.faults if one.at <= end],
            time_limit=min(scenario.time_limit, round(end + STEP_SECONDS, 1)),
            recovered=0.0,
        ):
            return


def _shorten_idle_gaps(state: Shrinker) -> None:
    """Try shortening the idle time between steps: first to almost nothing, and then to 3 s, enough for an
    election."""
    for longest in (STEP_SECONDS, 3.0):
        sooner = _clamp_gaps_between_steps(state.best, 0.0, longest)
        if sooner.time_limit < state.best.time_limit - longest and state.try_candidate(sooner):
            return


def _clamp_gaps_between_steps(scenario: Scenario, shortest: float, longest: float) -> Scenario:
    """Return the scenario with each gap between steps clamped to between `shortest` and `longest` seconds."""
    times = sorted({0.0, scenario.time_limit, *map(_get_step_time, (*scenario.operations, *scenario.faults))})
    gaps = (min(max(later - earlier, shortest), longest) for earlier, later in pairwise(times))
    moved = {old: round(new, 4) for old, new in zip(times, accumulate(gaps, initial=0.0), strict=True)}
    return msgspec.structs.replace(
        scenario,
        operations=sorted(
            (msgspec.structs.replace(one, at=moved[one.at]) for one in scenario.operations),
            key=_get_step_time,
        ),
        faults=[msgspec.structs.replace(one, at=moved[one.at]) for one in scenario.faults],
        time_limit=moved[scenario.time_limit],
        recovered=0.0,
    )


def _drop_final_phases(state: Shrinker) -> None:
    state.try_scenario_changes(healed=0.0, rejoined=0.0)
    state.try_scenario_changes(final=False)
    state.try_scenario_changes(left_out=[])


def _drop_packet_and_disk_faults(state: Shrinker) -> None:
    """Try removing the simulator's packet and disk faults.

    First remove all those of one link or disk at a time. Then remove chunks of the remaining list.
    """
    for place in dict.fromkeys(one.place for one in state.best.departures):
        kept = [one for one in state.best.departures if one.place != place]
        if len(kept) < len(state.best.departures):
            state.try_scenario_changes(departures=kept)
    _shrink_list_field(
        state, "departures", state.try_scenario_changes, size_min=len(state.best.departures) // PARTS_MAX
    )


def _drop_leader_lookups(state: Shrinker) -> None:
    _shrink_list_field(
        state, "lookups", state.try_scenario_changes_with_reseeding, size_min=len(state.best.lookups) // 8
    )


def _drop_faults(state: Shrinker) -> None:
    _shrink_list_field(state, "startup", state.try_scenario_changes_with_reseeding)
    _shrink_list_field(state, "faults", state.try_scenario_changes_with_reseeding)
    if any(one.wait for one in state.best.faults):
        direct = [msgspec.structs.replace(one, at=one.at + one.wait, wait=0.0) for one in state.best.faults]
        state.try_scenario_changes(faults=sorted(direct, key=_get_step_time))


def _drop_operations(state: Shrinker) -> None:
    for key in dict.fromkeys(one.key for one in state.best.operations):
        kept = [one for one in state.best.operations if one.key == key]
        if len(kept) < len(state.best.operations):
            state.try_scenario_changes_with_reseeding(operations=kept)
    _shrink_list_field(state, "operations", state.try_scenario_changes_with_reseeding)


def _shrink_list_field(
    state: Shrinker, field: str, leave_out: Callable[..., bool], size_min: int = 0
) -> None:
    """Shrink one list of the best scenario, such as `field="faults"`, by removing chunks of decreasing size.

    First try removing the whole list, then each half, and so on while the chunks are longer than `size_min`.
    Each attempt is a call such as `leave_out(faults=shorter_list)`, which returns whether the scenario still
    fails.
    """
    if not getattr(state.best, field) or leave_out(**{field: []}):
        return
    size = (len(getattr(state.best, field)) + 1) // 2
    while size > size_min:
        position = 0
        while position < len(getattr(state.best, field)):
            items = getattr(state.best, field)
            if not leave_out(**{field: [*items[:position], *items[position + size :]]}):
                position += size
        size //= 2


def _reduce_fault_targets(state: Shrinker) -> None:
    """Make each fault affect fewer links, nodes and clocks."""
    for position, fault in enumerate(state.best.faults):
        record = decode_record(fault.kind, fault.value)
        for name, targets in (("cut", record.cut), ("nodes", record.nodes), ("links", record.links)):
            if targets is not None and len(fault.value[name]) > 1:  # the value also has the client's links
                _drop_fault_targets(state, position, name)
        if isinstance(record, ClockRecord):
            for node in record.clocks or ():
                _reduce_clock_skew(state, position, node)


def _reduce_clock_skew(state: Shrinker, position: int, node: str) -> None:
    """Try to simplify the clock skew of `node` in the fault at index `position`.

    Remove the skew entirely, or else only its drift or only its offset. Removing the drift is useful because
    real clocks cannot be made to drift.
    """
    for right in ({"offset": 0.0, "rate": 1.0}, {"rate": 1.0}, {"offset": 0.0}):
        faults = list(state.best.faults)
        fault, value = faults[position], faults[position].value
        clock = {**value["clocks"][node], **right}
        others = {name: one for name, one in value["clocks"].items() if name != node}
        clocks = others if len(right) == 2 and others else {**value["clocks"], node: clock}
        if clocks != value["clocks"]:
            faults[position] = msgspec.structs.replace(fault, value={**value, "clocks": clocks})
            if state.try_scenario_changes(faults=faults) and node not in clocks:
                return


def _drop_fault_targets(state: Shrinker, position: int, name: str) -> None:
    at = 0
    while True:
        fault = state.best.faults[position]
        items = fault.value[name]
        if at >= len(items) or len(items) == 1:
            return
        value = {**fault.value, name: [*items[:at], *items[at + 1 :]]}
        faults = list(state.best.faults)
        faults[position] = msgspec.structs.replace(fault, value=value)
        if not state.try_scenario_changes(faults=faults):
            at += 1


def _drop_nodes(state: Shrinker) -> None:
    """Remove nodes from a scenario with one datacenter, for as long as it still fails and has more than
    three."""
    if state.best.is_resizing:  # the spare nodes would get other names
        return
    while state.best.nodes > 3 and state.best.datacenters == 1:  # datacenters must have equal sizes
        if not any(
            state.try_candidate_with_reseeding(smaller)
            for smaller in _generate_candidates_with_fewer_nodes(state.best)
        ):
            return


def _generate_candidates_with_fewer_nodes(scenario: Scenario) -> Iterator[Scenario]:
    """Yield the scenario without each node in turn. Servers are removed in pairs, to keep their number
    odd."""
    names = generate_node_names(scenario.nodes)
    if scenario.servers < scenario.nodes:
        gone = [{name} for name in reversed(names[scenario.servers :])]
    else:
        gone = [{one, other} for one in reversed(names) for other in names if one > other]
    for nodes in gone:
        kept = [name for name in names if name not in nodes]
        yield _restrict_to_nodes(
            scenario, kept, len([name for name in kept if name in names[: scenario.servers]])
        )


def _restrict_to_nodes(scenario: Scenario, kept: Sequence[str], servers: int) -> Scenario:
    """Return a copy of the scenario that has only the nodes in `kept`. `servers` of them are servers.

    The kept nodes are renamed n1, n2 and so on. The other nodes lose their operations, and are removed from
    the faults.
    """
    new = {name: f"n{number}" for number, name in enumerate(kept, 1)}
    count = len(kept)
    threads: dict[int, int] = {}
    for one in scenario.operations:
        node = f"n{one.thread % scenario.nodes + 1}"
        if node in new and one.thread not in threads:
            threads[one.thread] = _find_unassigned_thread(threads, kept.index(node), count)
    departures = []
    for departed in scenario.departures:
        where, what = departed.place.split(" ")
        ends = where.split(">")
        if all(end in new for end in ends):
            place = f"{'>'.join(new[end] for end in ends)} {what}"
            departures.append(msgspec.structs.replace(departed, place=place))
    return msgspec.structs.replace(
        scenario,
        nodes=count,
        servers=servers,
        concurrency=max(threads.values(), default=0) + 1,
        left_out=[new[name] for name in scenario.left_out if name in new],
        operations=[
            msgspec.structs.replace(one, thread=threads[one.thread])
            for one in scenario.operations
            if one.thread in threads
        ],
        faults=_rename_nodes_in_faults(scenario.faults, new),
        startup=_rename_nodes_in_faults(scenario.startup, new),
        departures=departures,
    )  # fmt: skip


def _rename_nodes_in_faults(faults: Sequence[Fault], new: dict[str, str]) -> list[Fault]:
    return [msgspec.structs.replace(one, value=_rename_nodes_in_value(one.value, new)) for one in faults]


def _find_unassigned_thread(threads: dict[int, int], place: int, nodes: int) -> int:
    """Return the lowest unused thread number that connects to the node at index `place`.

    Thread t connects to node t mod `nodes`. `threads` maps old thread numbers to the new numbers that are
    already in use.
    """
    return place + nodes * sum(thread % nodes == place for thread in threads.values())


def _rename_nodes_in_value(value: Any, new: dict[str, str]) -> Any:
    """Return a copy of a fault's `value` with its nodes renamed by the mapping `new`.

    Nodes that are not in `new` are removed.
    """
    if not isinstance(value, dict):
        return value
    renamed = dict(value)
    for name in ("cut", "links"):
        if name in value:
            renamed[name] = [
                [new[end] for end in link] for link in value[name] if all(e in new for e in link)
            ]
    if "nodes" in value:
        renamed["nodes"] = [new[name] for name in value["nodes"] if name in new]
    if "leader" in value:
        renamed["leader"] = new.get(value["leader"])
    if (deposed := renamed.pop("deposed", None)) and deposed["leader"] in new:
        renamed["deposed"] = {**deposed, "leader": new[deposed["leader"]], "heir": new.get(deposed["heir"])}
    for name in ("clocks", "damaged", "refused"):
        if name in value:
            renamed[name] = {new[node]: item for node, item in value[name].items() if node in new}
    return renamed


def _drop_clients(state: Shrinker) -> None:
    """Remove unused client threads, keeping each operation on the same node."""
    scenario = state.best
    threads: dict[int, int] = {}
    for one in scenario.operations:
        if one.thread not in threads:
            threads[one.thread] = _find_unassigned_thread(
                threads, one.thread % scenario.nodes, scenario.nodes
            )
    state.try_scenario_changes(
        concurrency=max(threads.values(), default=0) + 1,
        operations=[
            msgspec.structs.replace(one, thread=threads[one.thread]) for one in scenario.operations
        ],
    )  # fmt: skip


def _merge_clients(state: Shrinker) -> None:
    """Try to use fewer clients, by moving each operation to the lowest-numbered thread that still reproduces
    the failure.
    """
    for position in range(len(state.best.operations)):
        for thread in range(state.best.operations[position].thread):
            operations = list(state.best.operations)
            operations[position] = msgspec.structs.replace(operations[position], thread=thread)
            if state.try_scenario_changes(operations=operations):
                break


def _start_all_operations_at_time_zero(state: Shrinker) -> None:
    """Try starting all operations at time 0, without faults. A simple race condition needs nothing else."""
    operations = [msgspec.structs.replace(one, at=0.0) for one in state.best.operations]
    state.try_scenario_changes(operations=operations, faults=[], departures=[])


def _shift_times_to_zero(state: Shrinker) -> None:
    """Shift all times so that the first step happens at 0."""
    first = min(map(_get_step_time, (*state.best.operations, *state.best.faults)), default=0.0)
    state.try_scenario_changes(
        operations=[_shift_step_time(one, -first) for one in state.best.operations],
        faults=[_shift_step_time(one, -first) for one in state.best.faults],
        lookups=[_shift_step_time(one, -first) for one in state.best.lookups if one.at >= first],
    )


def _round_times(state: Shrinker) -> None:
    """Round the scenario's times to the fewest digits that still reproduce the failure."""
    for digits in (1, 2, 3):
        state.try_scenario_changes(
            operations=[_round_step_time(one, digits) for one in state.best.operations],
            faults=[_round_step_time(one, digits) for one in state.best.faults],
        )
        for name in ("faults", "operations"):
            for position in range(len(getattr(state.best, name))):
                items: list[Any] = list(getattr(state.best, name))
                if items[position] == _round_step_time(items[position], digits - 1):
                    continue
                items[position] = _round_step_time(items[position], digits)
                state.try_scenario_changes(**{name: sorted(items, key=_get_step_time)})


def _get_step_time(item: Any) -> float:
    at: float = item.at
    return at


def _shift_step_time(item: Any, seconds: float) -> Any:
    changed: Any = msgspec.structs.replace(item, at=_get_step_time(item) + seconds)
    return changed


def _round_step_time(item: Any, digits: int) -> Any:
    changed: Any = msgspec.structs.replace(item, at=round(_get_step_time(item), digits))
    return changed


def _lower_time_limit(state: Shrinker) -> None:
    """Lower the time limit to shortly after the last step."""
    last = max(map(_get_step_time, (*state.best.operations, *state.best.faults)), default=0.0)
    for time_limit in (round(last + 0.1, 1), round(last + 1.0), round(last + 2.0)):
        if time_limit < state.best.time_limit and state.try_scenario_changes(time_limit=float(time_limit)):
            return


_REDUCTIONS: Sequence[Callable[[Shrinker], None]] = (
    _drop_leader_lookups,
    _drop_faults,
    _drop_final_phases,
    _drop_nodes,
    _drop_operations,
    _drop_packet_and_disk_faults,
    _drop_clients,
)

_ON_REAL_PROCESSES: Sequence[Callable[[Shrinker], None]] = (
    _keep_only_evidence_operations,
    _keep_operations_near_evidence,
    _drop_unrelated_keys,
    _shorten_idle_gaps,
    _drop_final_phases,
    _drop_faults,
    _drop_operations,
)

_SIMPLIFICATIONS: Sequence[Callable[[Shrinker], None]] = (
    _start_all_operations_at_time_zero,
    _reduce_fault_targets,
    _merge_clients,
    _drop_clients,
    _shift_times_to_zero,
    _lower_time_limit,
    _round_times,
)
