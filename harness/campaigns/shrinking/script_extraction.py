"""Reads from a failed real run what a script needs: its symptoms, their times, and what each fault hit."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness import portable
from splitbrain.harness.faults.kinds import FaultId, FaultRecord, decode_record
from splitbrain.harness.faults.operations import (
    AWAIT_MOMENT,
    FaultOperation,
    is_fault_start,
    list_fault_operations,
)
from splitbrain.harness.faults.plan import FaultPlan
from splitbrain.harness.faults.plan_text import list_own_kinds, measure_time_limit, parse_plan
from splitbrain.harness.faults.timeline import LEADER_TARGETS, find_last_heal_time_ns, list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.reading.report.findings import locate_failures
from splitbrain.harness.records.failure_kinds import ALLOWED_SUFFIX
from splitbrain.harness.records.spec import PLACEMENT_FIELDS
from splitbrain.harness.scenarios.fault_script import FaultScript, RecordedStep, ScriptStep, round_seconds
from splitbrain.harness.scenarios.scenario import BrokenScenario, Scenario
from splitbrain.harness.store import Results, TestRecord
from splitbrain.harness.store.failures import build_failure, list_problem_failures
from splitbrain.harness.store.signatures import list_symptom_keys as list_symptom_keys
from splitbrain.harness.store.upgrade.failure_names import list_matching_keys
from splitbrain.nemesis.moments import ELECTION, LOG, parse_moment_option
from splitbrain.nemesis.offers import CONSTANT, LEADER, NEXT_LEADER

_Watch = tuple[int, str | None]
"""When a start began to wait for a line, and which node logged it."""

_FIRST_POLL_SECONDS = 0.5
"""The run asks for the leader as a fault starts. A response within this time precedes any failover."""
_HURRY_SECONDS = 0.1
"""A fault that follows the previous step sooner has no time to ask for the leader."""


def extract_script(
    record: TestRecord, history: History, symptom: str, directory: Path
) -> tuple[Scenario, list[RecordedStep]]:
    """Return a script with a run's settings and background, and its other faults. Raises BrokenScenario."""
    record = portable.resolve(record, directory)
    base = Scenario(
        **record.get_base_fields() | {"moment": ""},
        world=record.world,
        workload=record.workload,
        nodes=len(record.nodes),
        names=record.nodes if record.project or record.roles.services else [],
        placement={name: value for name in PLACEMENT_FIELDS if (value := getattr(record, name)) is not None},
        rate=record.highest_rate,
        time_limit=measure_time_limit(record.nemesis, record.time_limit, find_last_heal_time_ns(history)),
        entropy=record.seed,
        own_kinds=list_own_kinds(record.nemesis),
        safety_only=record.judging is not None and record.judging.safety_only,
        script=FaultScript(symptom),
    )
    try:
        recorded = extract_fault_script_steps(history, record.moment)
    except (TypeError, ValueError, KeyError, AttributeError) as error:
        raise BrokenScenario(
            f"{directory / 'history.jsonl'}: a fault has an unknown form ({error})"
        ) from error
    background, recorded = split_off_constant_faults(recorded, record.nemesis)
    return replace(base, script=FaultScript(symptom, background=background)), recorded


def find_first_anomaly_window(history: History, results: Results, symptom: str) -> tuple[float, float] | None:
    """Return the time window in which the run's first anomaly named `symptom` happened, or None if unknown.

    The window is (earliest, latest), in seconds. For a lost write, it lasts from the time at which the value
    was last seen to the read that missed it.
    """
    key = list_matching_keys(results, symptom.removesuffix(ALLOWED_SUFFIX))[0]
    verdicts = []
    for verdict in results.verdicts:
        evidence = [one for one in verdict.evidence if build_failure(verdict, one).key == key]
        verdicts += [replace(verdict, evidence=evidence)] if evidence else []
    problems = [
        one for one in results.problems if any(found.key == key for found in list_problem_failures(one))
    ]
    findings = locate_failures(history, replace(results, verdicts=verdicts, problems=problems), ())
    return next((one.window or (one.at, one.at) for one in findings), None)


def extract_fault_script_steps(history: History, moment: str = "") -> list[RecordedStep]:
    """Convert the starts and stops of the faults in a run's history to the steps of a fault script.

    `moment` is the value of the run's `--moment` option, which names the event that triggered its faults.
    """
    operations = [
        one for one in list_fault_operations(history) if one.has_succeeded and one.record.is_readable
    ]
    changes = (change for one in operations for change in one.record.list_leader_changes())
    leaders = sorted(((at_ns / 1e9, node) for at_ns, node in changes), key=lambda seen: seen[0])
    jitter = parse_moment_option(moment)[1] if moment else 0.0
    # A maintenance operation that a kill has cut short has had no effect either, but may be the trigger.
    unsprung = {
        fault.start
        for fault in list_injected_faults(history)
        if not (fault.kind_definition.operator_action or fault.record.has_acted)
    }
    watches = _find_watches(history)
    recorded: list[RecordedStep] = []
    active: dict[FaultId, list[str]] = {}  # the victims of each fault
    previous_began_ns = previous_ended_ns = 0
    for one in sorted(operations, key=_get_acting_time_ns):
        assert one.completed is not None
        overlaps = _get_acting_time_ns(one) < previous_ended_ns
        since_ns = previous_began_ns if overlaps else previous_ended_ns
        if one.is_start and one not in unsprung and _has_fault_target(one):
            step = _build_fault_start_step(one, since_ns, watches.get(one.begun.index), jitter)
            observed = _find_leader(leaders, one.completed.time / 1e9)
            step = _copy_step_with_leader(step, one.record, observed, active.get(one.fault, ()))
            active[one.fault] = step.victims
        elif one.is_stop and any(map(one.ends, active)):
            active = {fault: victims for fault, victims in active.items() if not one.ends(fault)}
            step = ScriptStep(round_seconds((one.begun.time - since_ns) / 1e9), one.begun.f)
        else:
            continue
        recorded.append(
            RecordedStep(one.effect_ns / 1e9, replace(step, key=one.fault.key, overlaps=overlaps))
        )
        previous_began_ns, previous_ended_ns = _get_acting_time_ns(one), one.completed.time
    return recorded


def _get_acting_time_ns(operation: FaultOperation) -> int:
    """Return when an operation began to act. A start may first wait for a leader."""
    return operation.effect_ns if operation.is_start else operation.begun.time


def _find_watches(history: History) -> dict[int, _Watch]:
    """Return the watch of each start that had one, by the index of the start's invocation."""
    found: dict[int, _Watch] = {}
    by_label: dict[Hashable, _Watch] = {}
    for begun, completed in history.nemesis:
        if begun.f == AWAIT_MOMENT and completed is not None and completed.error is None:
            since_ns = by_label[begun.fault_id][0] if begun.fault_id in by_label else begun.time
            by_label[begun.fault_id] = since_ns, completed.value.get("node")
        elif is_fault_start(begun.f):
            # The watch of a script's step has the step's label, and that of an older run has none.
            for label in by_label.keys() & {begun.fault_id, str(begun.value), None}:
                found[begun.index] = by_label.pop(label)
    return found


def split_off_constant_faults(
    recorded: Sequence[RecordedStep], nemesis: str
) -> tuple[list[ScriptStep], list[RecordedStep]]:
    """Return the starts of the faults that `nemesis` keeps up for a whole run, and the steps of the others.

    Repeating a fault such as `clock:constant` would make the clocks jump, which they never did in the run.
    """
    background: list[ScriptStep] = []
    others: list[RecordedStep] = []
    plan, skipped = parse_plan(nemesis), 0.0
    for one in recorded:
        step = one.step
        if _is_constant(step, plan):
            background += [ScriptStep(0.0, step.f, step.value, key=step.key)] * is_fault_start(step.f)
            skipped += step.after
        else:
            others.append(RecordedStep(one.at, replace(step, after=round_seconds(step.after + skipped))))
            skipped = 0.0
    return background, others


def _is_constant(step: ScriptStep, plan: FaultPlan) -> bool:
    """Return whether the step belongs to a fault that lasts for the whole run."""
    of_kind = [(position, one) for position, one in enumerate(plan.faults) if one.kind == step.fault.kind]
    own = [one for position, one in of_kind if step.key == one.get_label(one.kind, position)]
    return any(CONSTANT in one.words for one in own or [one for _, one in of_kind])


def _has_fault_target(start: FaultOperation) -> bool:
    return decode_record(start.fault.kind, start.record.to_script_value()).has_taken_effect


def _build_fault_start_step(
    start: FaultOperation, previous_ns: int, watch: _Watch | None, jitter: float
) -> ScriptStep:
    begun, record = start.begun, start.record
    moment, order, waited = record.met_moment or "", record.to_script_value(), record.waited or 0.0
    if moment.startswith(LOG) and watch is not None:
        after, delay = round_seconds((watch[0] - previous_ns) / 1e9), round_seconds(waited)
        return ScriptStep(after, begun.f, order, moment=moment, logger=watch[1], delay=delay)
    if moment == ELECTION or moment.startswith(LOG):
        # The history has only the sum of the wait for the moment and the delay after it.
        after, jitter = round_seconds((begun.time - previous_ns) / 1e9), min(record.jitter or jitter, waited)
        step = ScriptStep(after, begun.f, order, moment=moment, jitter=round_seconds(jitter))
        is_logger = moment != ELECTION and record.target == "one" and len(step.victims) == 1
        return replace(step, logger=step.victims[0]) if is_logger else step
    due_ns = start.effect_ns if record.moment or record.target == NEXT_LEADER else begun.time
    return ScriptStep(round_seconds((due_ns - previous_ns) / 1e9), begun.f, order)


def _copy_step_with_leader(
    step: ScriptStep, record: FaultRecord, observed: str | None, already_hit: Sequence[str]
) -> ScriptStep:
    target = record.target or ""  # such as "leader", "held-leader" or "replace leader"
    added = step.list_added_victims(already_hit)
    # A plan may name the leader as one end of a link, and the step's victim may be the other end.
    is_link = record.planned_fault and (record.cut is not None or record.links is not None)
    is_leader = target in LEADER_TARGETS or (target.endswith(LEADER) and not is_link)
    if is_leader and record.note is None and len(added) == 1:
        return replace(step, leader=added[0])
    is_timed = step.after < _HURRY_SECONDS or record.moment not in (None, ELECTION)
    return step if is_timed else replace(step, leader=observed)


def _find_leader(leaders: Sequence[tuple[float, str | None]], at: float) -> str | None:
    """Return the node that was the leader when a fault began at the time `at`, or None if unknown.

    `leaders` has the observed (time, leader) pairs, sorted by time.
    """
    first = next((node for seen, node in leaders if at <= seen <= at + _FIRST_POLL_SECONDS), None)
    return first or next((node for seen, node in reversed(leaders) if seen < at), None)
