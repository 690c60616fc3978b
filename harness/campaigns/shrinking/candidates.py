"""Proposes the scripts that the search tries: first parts of the failed run, then variants of the best one.

Each list has its most promising candidates first. A variant is either simpler, or may fail more often.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain.harness.faults.file_calls import ANY_FILE
from splitbrain.harness.faults.kinds import KILL, SYSCALL, FaultId
from splitbrain.harness.faults.kinds.traps import GoroutineRecord, TrapRecord
from splitbrain.harness.faults.operations import is_fault_start, parse_fault_name
from splitbrain.harness.records.spec import generate_node_names
from splitbrain.harness.scenarios.fault_script import (
    FaultScript,
    RecordedStep,
    ScriptStep,
    rename_nodes,
    round_seconds,
)
from splitbrain.harness.scenarios.scenario import Scenario

TRIAL_SECONDS = 12.0
"""The main phase of a first candidate, unless its faults take longer."""
_TRIAL_SECONDS_MIN, _TRIAL_SECONDS_MAX = 3.0, 50.0
_REST_SECONDS_MIN, _REST_SECONDS_MAX = 0.2, 6.0
"""The bounds of a first candidate's time between two rounds."""
_WINDOWS = (1, 2, 3, 5)
"""How many consecutive faults a first candidate has."""
_TILES_MAX = 6
_RATE_MAX = 1000.0
"""One event loop performs and records all operations, and does not get much further."""
_CLIENTS_MAX = 32
_JITTER_SECONDS_MIN = 0.004
_LONG_FAULT_SECONDS = 1.0
"""A fault that is no longer than this is unlikely to work through a timeout."""
_HOLD_SECONDS = 0.02
_ARMED_SECONDS_MIN = 0.3
"""How long a kill waits at least for its system call."""


def get_script(scenario: Scenario) -> FaultScript:
    assert scenario.script is not None
    return scenario.script


def list_initial_candidate_scripts(
    base: Scenario, recorded: Sequence[RecordedStep], anomaly: tuple[float, float] | None
) -> list[Scenario]:
    """Return the fault scripts that the search tries first, each built from some of a failed run's faults.

    Scripts with the faults just before the run's first anomaly come first. `recorded` has the run's fault
    steps, and `base` has its settings and its background. `anomaly` has the earliest and the latest time at
    which the anomaly may have happened, if they are known.
    """
    steps = [one.step for one in recorded]
    starts = [position for position, step in enumerate(steps) if is_fault_start(step.f)]
    began, seen = anomaly or (math.inf, math.inf)
    before = [position for position in starts if recorded[position].at <= seen]
    # A write is lost at the first fault after it, however much later a read shows that.
    following = [position for position in before if recorded[position].at >= began][:1]
    until_loss = [position for position in before if not following or position <= following[0]]
    is_seen_late = not recorded or seen > recorded[-1].at
    suspects = (until_loss, before) if is_seen_late else (before, until_loss)

    def build_scenario_with_faults(kept: Sequence[int]) -> Scenario:
        window = select_fault_steps(steps, kept)
        if window:
            ended = recorded[kept[0]].at + sum_step_delay_seconds(window[1:])
            lag = seen - ended if kept[-1] == before[-1] and not is_seen_late else 0.0
            rest = min(max(steps[kept[0]].after, lag, _REST_SECONDS_MIN), _REST_SECONDS_MAX)
            window[0] = replace(window[0], after=round_seconds(rest))
        return copy_with_steps(replace(base, time_limit=_choose_time_limit(window, base.speed)), window)

    windows = [build_scenario_with_faults(faults[-count:]) for count in _WINDOWS for faults in suspects]
    episodes = [
        build_scenario_with_faults(extend_to_active_faults(steps, suspects[0][-count:])) for count in (1, 2)
    ]
    kinds = {parse_fault_name(steps[position].f): position for position in suspects[0]}
    alone = [build_scenario_with_faults([position]) for position in sorted(kinds.values(), reverse=True)]
    everything = copy_with_steps(base, select_fault_steps(steps, before))
    by_the_clock = copy_with_steps(base, [replace(step, leader=None) for step in steps])
    tiles = [
        build_scenario_with_faults(before[max(0, end - 3) : end]) for end in range(len(before) - 2, 0, -2)
    ]
    # A fault that was lucky may never be lucky again, so harsher variants cannot wait for a first failure.
    harsher = [
        *_iter_variants_with_kill_at_syscall(windows[0]),
        *_iter_variants_with_more_load(windows[2]),
        *_iter_variants_with_more_load(build_scenario_with_faults([])),
    ]
    harsher += [*_iter_variants_aimed_at_leader(windows[0]), *_iter_variants_with_shorter_waits(windows[2])]
    # A race needs no fault. Its trial is also the cheapest, because the cluster does not have to recover.
    nearest, others = (
        [windows[0], _build_stress_test(build_scenario_with_faults([])), *windows[1:4], *episodes],
        [build_scenario_with_faults([]), *windows[4:], *alone, *harsher, by_the_clock],
    )
    if not recorded:  # a race: a shorter trial under the same load would only fail less often
        stress = _build_stress_test(windows[0])
        return _deduplicate([stress, everything, _build_stress_test(everything), *harsher[:1]])
    if began > recorded[-1].at:  # it showed only at the end, so any fault may be the cause
        return _deduplicate([everything, windows[4], *tiles[:_TILES_MAX], *nearest, *others])
    return _deduplicate([*nearest, everything, *others, *tiles[:_TILES_MAX]])


def extend_to_active_faults(steps: Sequence[ScriptStep], window: Sequence[int]) -> list[int]:
    """Extend `window`, the positions of consecutive starts, back to the oldest fault that is still active.

    A long partition may matter only together with the short faults that it spans.
    """
    if not window:
        return []
    active: dict[FaultId, int] = {}
    for position, step in enumerate(steps[: window[0] + 1]):
        if is_fault_start(step.f):
            active.setdefault(step.fault, position)
        else:
            active = {fault: start for fault, start in active.items() if not step.ends(fault)}
    return [one for one in range(min(active.values()), window[-1] + 1) if is_fault_start(steps[one].f)]


def list_script_variants(best: Scenario) -> dict[str, list[Scenario]]:
    """Return variants of the script `best`, each with one kind of change, such as fewer faults.

    The variants are grouped by the name of the function that generated them.
    """
    ways = (
        *(
            _iter_variants_with_fewer_faults,
            _iter_variants_with_less_background,
            _iter_variants_with_more_load,
            _iter_variants_aimed_at_leader,
            _iter_variants_with_shorter_waits,
            _iter_trigger_delay_variants,
            _iter_variants_with_kill_at_syscall,
        ),
        *(
            _iter_variants_with_fewer_nodes,
            _iter_variants_with_shorter_trial,
            _iter_variants_with_one_target_node,
            _iter_variants_with_fewer_functions,
            _iter_variants_with_more_time,
            _iter_variants_with_longer_faults,
        ),
    )
    return {way.__name__: _deduplicate([one for one in way(best) if one != best]) for way in ways}


def sum_step_delay_seconds(steps: Sequence[ScriptStep]) -> float:
    """Return the seconds that one pass through `steps` takes, counting only their fixed delays.

    Waits for a triggering event, such as an election or a log line, are not included.
    """
    return sum(step.after + step.delay for step in steps)


def select_fault_steps(steps: Sequence[ScriptStep], kept: Collection[int]) -> list[ScriptStep]:
    """Reduce a script's `steps` to those that start or stop the faults selected by `kept`.

    `kept` has the indices, in `steps`, of the steps that start those faults. The selected faults keep their
    durations and their overlaps. While none of them is active, the waits of the removed steps are dropped.
    """
    result: list[ScriptStep] = []
    active: set[FaultId] = set()
    skipped, overlaps = 0.0, False
    for position, step in enumerate(steps):
        overlaps |= step.overlaps  # the step that a removed one did not wait for may depend on a later one
        if position in kept or (not is_fault_start(step.f) and any(map(step.ends, active))):
            after = round_seconds(step.after + skipped)
            result.append(replace(step, after=after, overlaps=overlaps and bool(result)))
            active = {fault for fault in active if not step.ends(fault)}
            active |= {step.fault} if position in kept else set()
            skipped, overlaps = 0.0, False
        elif active:
            skipped += step.after + step.delay
    return result


def _choose_time_limit(steps: Sequence[ScriptStep], speed: int) -> float:
    """Return the time limit, in seconds, for a trial of a script with these `steps`.

    It allows 2.5 passes through the steps, and is at least TRIAL_SECONDS. It is capped so that two runs at
    this `speed` fit into the minute for which `splitbrain replay` repeats a script.
    """
    return max(
        TRIAL_SECONDS, min(float(math.ceil(2.5 * sum_step_delay_seconds(steps))), 2 * TRIAL_SECONDS * speed)
    )


def copy_with_steps(scenario: Scenario, steps: Sequence[ScriptStep]) -> Scenario:
    """Return a copy of the scenario whose script has these steps.

    The time limit is raised if it is too short for one pass through them.
    """
    script = replace(get_script(scenario), steps=list(steps), runs=0, failures=0)
    seconds = max(scenario.time_limit, math.ceil(sum_step_delay_seconds(script.all_steps) + 1))
    return replace(scenario, script=script, time_limit=float(seconds))


def _copy_with_background(scenario: Scenario, steps: Sequence[ScriptStep]) -> Scenario:
    return replace(scenario, script=replace(get_script(scenario), background=list(steps), runs=0, failures=0))


def _copy_with_step_changed(scenario: Scenario, position: int, **fields: Any) -> Scenario:
    steps = list(get_script(scenario).steps)
    steps[position] = replace(steps[position], **fields)
    return copy_with_steps(scenario, steps)


def _deduplicate(scenarios: Sequence[Scenario]) -> list[Scenario]:
    return list({msgspec.json.encode(one): one for one in scenarios}.values())


# --- Simpler ------------------------------------------------------------------------------------------------


def _iter_variants_with_fewer_faults(best: Scenario) -> Iterator[Scenario]:
    """Yield variants of the script `best` that keep only some of its faults, those with the fewest first.

    The variants are:

    - no faults at all, first with much more load;
    - only a window of up to three consecutive faults;
    - all faults except those of one type;
    - all faults except a consecutive half, quarter and so on.

    Each is yielded twice: first with a time limit fitted to its steps, and later with the time limit of
    `best`.
    """
    steps = get_script(best).steps
    starts = [position for position, step in enumerate(steps) if is_fault_start(step.f)]
    choices = [
        [one for one in starts if steps[one].f != f] for f in dict.fromkeys(steps[one].f for one in starts)
    ]
    choices += [starts[first : first + 3] for first in range(0, len(starts) - 1, 2) if len(starts) > 3]
    size = len(starts)
    while size > 1:
        size = math.ceil(size / 2)
        choices += [starts[:first] + starts[first + size :] for first in range(0, len(starts), size)]
    of_full_length = []
    if starts:
        yield _build_stress_test(copy_with_steps(replace(best, time_limit=TRIAL_SECONDS), []))
    for kept in sorted([[], *choices] if starts else [], key=len):
        fewer = select_fault_steps(steps, kept)
        if fewer:  # the cluster still needs its rest between two rounds
            fewer[0] = replace(fewer[0], after=max(steps[0].after, fewer[0].after))
        yield copy_with_steps(
            replace(best, time_limit=min(best.time_limit, _choose_time_limit(fewer, best.speed))), fewer
        )
        of_full_length.append(copy_with_steps(best, fewer))
    yield from of_full_length


def _iter_variants_with_less_background(best: Scenario) -> Iterator[Scenario]:
    background = get_script(best).background
    for step in background:
        yield _copy_with_background(best, [other for other in background if other is not step])


def _iter_variants_with_fewer_nodes(best: Scenario) -> Iterator[Scenario]:
    """Yield variants of the script `best` for a smaller cluster: one with three nodes, and one with one node.

    The nodes that the faults hit least often are the ones removed.
    """
    steps, loop_start = get_script(best).all_steps, len(get_script(best).background)
    names = generate_node_names(best.nodes)
    for count in (3, 1) if best.datacenters == 1 and not best.names else ():
        if count >= best.nodes:
            continue
        uses = {
            name: sum(
                (name in step.victims) / max(1, len(step.victims)) + (name == step.leader) / 2
                for step in steps
            )
            for name in names
        }
        kept = sorted(sorted(names, key=lambda name: -uses[name])[:count], key=names.index)
        new = dict(zip(kept, names, strict=False))
        smaller = [_restrict_step_to_kept_nodes(step, new, set(names) - set(kept)) for step in steps]
        if all(_has_target(step) for step in smaller if is_fault_start(step.f)):
            servers = max(1, sum(names.index(name) < best.servers for name in kept))
            variant = copy_with_steps(replace(best, nodes=count, servers=servers), smaller[loop_start:])
            yield _copy_with_background(variant, smaller[:loop_start])


def _restrict_step_to_kept_nodes(step: ScriptStep, new: dict[str, str], gone: Collection[str]) -> ScriptStep:
    value = rename_nodes(_copy_value_without_nodes(step.value, gone), new)
    return replace(step, value=value, leader=new.get(step.leader or ""), logger=new.get(step.logger or ""))


def _copy_value_without_nodes(value: Any, gone: Collection[str]) -> Any:
    """Return a copy of a fault's value without the nodes `gone` and their links."""

    def mentions_removed_node(item: Any) -> bool:
        return (
            any(map(mentions_removed_node, item))
            if isinstance(item, list | tuple)
            else isinstance(item, str) and item in gone
        )

    if isinstance(value, dict):
        kept = ((key, item) for key, item in value.items() if key not in gone)
        return {
            key: _copy_value_without_nodes(item, gone)
            for key, item in kept
            if not (isinstance(item, str) and item in gone)
        }
    return (
        [item for item in value if not mentions_removed_node(item)]
        if isinstance(value, list | tuple)
        else value
    )


def _has_target(step: ScriptStep) -> bool:
    record = step.record
    return bool(record.aimed_nodes or record.cut or record.links)


def _iter_variants_with_shorter_trial(best: Scenario) -> Iterator[Scenario]:
    seconds = max(_TRIAL_SECONDS_MIN, float(math.ceil(best.time_limit / 2)))
    yield copy_with_steps(replace(best, time_limit=min(seconds, best.time_limit)), get_script(best).steps)


def _iter_variants_with_one_target_node(best: Scenario) -> Iterator[Scenario]:
    for position, step in enumerate(get_script(best).steps):
        nodes = (step.record.nodes or ()) if is_fault_start(step.f) else ()
        if len(nodes) > 1:
            spared = [node for node in nodes if node != step.leader]
            for one in [*([step.leader] if step.leader in nodes else []), spared[0]]:
                yield _copy_with_step_changed(best, position, value={**step.value, "nodes": [one]})


def _iter_variants_with_fewer_functions(best: Scenario) -> Iterator[Scenario]:
    for position, step in enumerate(get_script(best).steps):
        names = [*record.functions] if isinstance(record := step.record, GoroutineRecord) else []
        for half in (names[::2], names[1::2]) if len(names) > 1 else ():
            yield _copy_with_step_changed(best, position, value={**step.value, "functions": half})


# --- Harsher ------------------------------------------------------------------------------------------------


def _iter_variants_with_more_load(best: Scenario) -> Iterator[Scenario]:
    yield copy_with_more_load(best)


def copy_with_more_load(best: Scenario) -> Scenario:
    clients = 2 * best.concurrency if 2 * best.concurrency <= _CLIENTS_MAX else best.concurrency
    return replace(best, rate=max(best.rate, min(3 * best.rate, _RATE_MAX / best.speed)), concurrency=clients)


def _build_stress_test(calm: Scenario) -> Scenario:
    """Return the script `calm`, which has no faults, with much more load and at most three nodes."""
    if calm.nodes > 3:
        calm = next(_iter_variants_with_fewer_nodes(calm), calm)
    return copy_with_more_load(copy_with_more_load(calm))


def _iter_variants_with_longer_faults(best: Scenario) -> Iterator[Scenario]:
    """Yield variants of the script `best` in which one fault, or its hold of a system call, lasts longer.

    In the failed run, the fault may have only just outlasted a timeout of the system.
    """
    steps = get_script(best).steps
    for position, step in enumerate(steps):
        if isinstance(record := step.record, TrapRecord) and (hold := record.hold):
            value = {**step.value, "hold": round_seconds(3 * hold)}
            longer = _copy_with_step_changed(best, position, value=value)
            stops = [
                one
                for one in range(position, len(steps))
                if not is_fault_start(steps[one].f) and steps[one].ends(step.fault)
            ]
            for stop in stops[:1]:  # the stop would end the hold
                longer = _copy_with_step_changed(
                    longer, stop, after=round_seconds(steps[stop].after + 2 * hold)
                )
            yield longer
        elif not is_fault_start(step.f) and _LONG_FAULT_SECONDS < step.after < TRIAL_SECONDS * best.speed:
            yield _copy_with_step_changed(best, position, after=round_seconds(1.5 * step.after))


def _iter_variants_with_shorter_waits(best: Scenario) -> Iterator[Scenario]:
    """Yield variants of the script `best` with shorter waits between steps, so that it repeats more often.

    The first variant cuts all long waits to a third. Up to two more each cut just one of the longest waits.
    """
    steps = get_script(best).steps
    long = [position for position, step in enumerate(steps) if step.after > _REST_SECONDS_MIN]
    for shortened in (long, *([one] for one in sorted(long, key=lambda one: -steps[one].after)[:2])):
        yield copy_with_steps(
            best,
            [
                replace(step, after=round_seconds(step.after / 3)) if position in shortened else step
                for position, step in enumerate(steps)
            ],
        )


def _iter_variants_aimed_at_leader(best: Scenario) -> Iterator[Scenario]:
    """Yield variants of the script `best` in which one single-node fault targets the current leader.

    In the failed run, that fault may have hit the leader by luck.
    """
    for position, step in enumerate(get_script(best).steps):
        if len(step.victims) == 1 and step.logger is None and best.nodes > 1:
            yield _copy_with_step_changed(best, position, leader=step.victims[0])


def _iter_trigger_delay_variants(best: Scenario) -> Iterator[Scenario]:
    """Yield variants of the script `best` that change one step's delay after its triggering event.

    A random delay gives two variants, which draw from the lower and from the upper half of its range. A fixed
    delay gives one, in which the delay is random.
    """
    for position, step in enumerate(get_script(best).steps):
        if step.jitter > _JITTER_SECONDS_MIN:
            half = round_seconds(step.jitter / 2)
            yield _copy_with_step_changed(best, position, jitter=half)
            yield _copy_with_step_changed(best, position, jitter=half, delay=round_seconds(step.delay + half))
        elif step.delay > _JITTER_SECONDS_MIN:
            yield _copy_with_step_changed(best, position, delay=0.0, jitter=round_seconds(1.5 * step.delay))


def _iter_variants_with_kill_at_syscall(best: Scenario) -> Iterator[Scenario]:
    """Yield variants of the script `best` in which one kill strikes during a write or a sync system call.

    The new fault waits for the node's next such call, stalls it briefly, and then kills the node. The
    original kill may have hit during such a call by luck, and the stall makes that window wide.
    """
    steps = get_script(best).steps
    kills = [position for position, step in enumerate(steps) if parse_fault_name(step.f) == KILL.name]
    active: set[FaultId] = set()
    for start, stop in pairwise(kills):
        active = {fault for fault in active if not steps[start].ends(fault) or is_fault_start(steps[start].f)}
        if not is_fault_start(steps[start].f):
            continue
        is_alone, active = not active, active | {steps[start].fault}
        if not is_alone or is_fault_start(steps[stop].f) or not steps[stop].ends(steps[start].fault):
            continue
        seconds = round_seconds(sum_step_delay_seconds(steps[start + 1 : stop + 1]))
        for call in ("write", "sync"):
            fault = {
                "call": call,
                "file": ANY_FILE,
                "ordinal": 1,
                "action": "hold-kill",
                "hold": _HOLD_SECONDS,
            }
            value = {"nodes": steps[start].victims, **fault, "boot": seconds}
            precise = list(steps)
            precise[start] = replace(steps[start], f=SYSCALL.start_operation_name, value=value)
            armed = max(steps[stop].after, _ARMED_SECONDS_MIN)
            precise[stop] = replace(steps[stop], after=armed, f=SYSCALL.stop_operation_name)
            yield copy_with_steps(best, precise)


def _iter_variants_with_more_time(best: Scenario) -> Iterator[Scenario]:
    """Yield up to two variants of the script `best` that give the cluster more time.

    One has a longer time limit. The other has a longer pause between two passes through the steps, in which
    the cluster can recover.
    """
    steps = get_script(best).steps
    yield replace(
        best, time_limit=max(best.time_limit, min(2 * best.time_limit, _TRIAL_SECONDS_MAX * best.speed))
    )
    if steps and steps[0].after < _REST_SECONDS_MAX:
        yield _copy_with_step_changed(best, 0, after=round_seconds(max(2 * steps[0].after, 1.0)))
