"""Changes a fault script without changing which faults it has: it gets simpler, or may fail more often."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator
from itertools import pairwise, zip_longest
from typing import Any, TypeVar

from msgspec.structs import replace

from splitbrain.harness.campaigns.shrinking.steps import copy_with_steps, get_script, sum_step_delay_seconds
from splitbrain.harness.faults.file_calls import ANY_FILE
from splitbrain.harness.faults.kinds import KILL, SYSCALL, FaultId
from splitbrain.harness.faults.kinds.traps import GoroutineRecord, TrapRecord
from splitbrain.harness.faults.operations import is_fault_start, parse_fault_name
from splitbrain.harness.records.spec import generate_node_names
from splitbrain.harness.scenarios.fault_script import ScriptStep, rename_nodes, round_seconds
from splitbrain.harness.scenarios.scenario import Scenario

_TRIAL_SECONDS_MIN, _TRIAL_SECONDS_MAX = 3.0, 50.0
_REST_SECONDS_MIN, _REST_SECONDS_MAX = 0.2, 6.0
"""The bounds within which the time between two rounds is changed."""
_RATE_MAX = 1000.0
"""One event loop performs and records all operations, and does not get much further."""
_CLIENTS_MAX = 32
_JITTER_SECONDS_MIN = 0.004
_LONG_FAULT_SECONDS_MIN, _LONG_FAULT_SECONDS_MAX = 1.0, 12.0
"""The length of a fault that may work through a timeout, and may have only just outlasted it."""
_HOLD_SECONDS = 0.02
_ARMED_SECONDS_MIN = 0.3
"""How long a kill waits at least for its system call."""

_Item = TypeVar("_Item")


def list_variants(best: Scenario) -> list[Scenario]:
    """Return the variants of a script, each with one change. The kinds of change take turns."""
    variants = interleave(
        _iter_variants_with_shorter_waits(best),
        _iter_variants_aimed_at_leader(best),
        _iter_variants_with_kill_at_syscall(best),
        [copy_with_more_load(best)],
        _iter_trigger_delay_variants(best),
        _iter_variants_with_fewer_nodes(best),
        _iter_variants_with_shorter_trial(best),
        _iter_variants_with_one_target_node(best),
        _iter_variants_with_fewer_functions(best),
        _iter_variants_with_more_time(best),
        _iter_variants_with_longer_faults(best),
    )
    return [one for one in variants if one != best]


def interleave(*lists: Iterable[_Item]) -> list[_Item]:
    return [one for turn in zip_longest(*lists) for one in turn if one is not None]


def _copy_with_step_changed(scenario: Scenario, position: int, **fields: Any) -> Scenario:
    steps = list(get_script(scenario).steps)
    steps[position] = replace(steps[position], **fields)
    return copy_with_steps(scenario, steps)


# --- Simpler ------------------------------------------------------------------------------------------------


def _iter_variants_with_fewer_nodes(best: Scenario) -> Iterator[Scenario]:
    """Yield variants of the script `best` for a smaller cluster: one with three nodes, and one with one node.

    The nodes that the faults hit least often are the ones removed.
    """
    if best.datacenters > 1 or best.names or best.is_resizing:
        return
    steps, loop_start = get_script(best).all_steps, len(get_script(best).background)
    names = generate_node_names(best.nodes)
    for count in (3, 1):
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
            script = replace(get_script(best), background=smaller[:loop_start])
            yield copy_with_steps(
                replace(best, nodes=count, servers=servers, script=script), smaller[loop_start:]
            )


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
    return bool(record.aimed_nodes or record.all_links)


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


def copy_with_more_load(best: Scenario) -> Scenario:
    clients = 2 * best.concurrency if 2 * best.concurrency <= _CLIENTS_MAX else best.concurrency
    return replace(best, rate=max(best.rate, min(3 * best.rate, _RATE_MAX / best.speed)), concurrency=clients)


def build_stress_test(calm: Scenario) -> Scenario:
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
        elif (
            not is_fault_start(step.f)
            and _LONG_FAULT_SECONDS_MIN < step.after < _LONG_FAULT_SECONDS_MAX * best.speed
        ):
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
