"""Lists the steps of a scripted test for its report: its requests, and the faults between them."""

from __future__ import annotations

from itertools import groupby
from typing import NamedTuple

from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.operations import (
    SCRIPT,
    SCRIPT_CALL,
    SCRIPT_END,
    FaultOperation,
    is_fault_operation,
    is_fault_start,
    list_leader_answers,
    parse_fault_name,
)
from splitbrain.harness.reading.report.formatting import describe_fault_effect
from splitbrain.harness.reading.report.run_files import StoredRun

STEPS_MAX = 500


class ScriptStep(NamedTuple):
    at: float
    node: str
    action: str
    outcome: str


def list_script_steps(run: StoredRun) -> list[ScriptStep]:
    """Return the last `STEPS_MAX` steps of the test. A step that only repeats the one before is left out."""
    history = run.script_history or run.history
    if history is None or run.test is None or run.test.nemesis != SCRIPT:
        return []
    steps = [ScriptStep(at, "", "leader()", node or "none") for at, node in list_leader_answers(history)]
    for begun, completed in history.nemesis:
        if begun.f == SCRIPT_END:
            break
        node, kind, outcome = "", parse_fault_name(begun.f), (completed and completed.error) or ""
        record = FaultOperation.decode(begun, completed).record
        if begun.f == SCRIPT_CALL:
            value = record.raw if record.is_readable else {}
            node, action, outcome = (
                str(value.get("node")),
                str(value.get("call")),
                f"{value.get('type')}: {value.get('result')}",
            )
        elif is_fault_start(begun.f):
            action = f"{kind}: {describe_fault_effect(run.nodes, record)}"
        elif is_fault_operation(begun.f):
            action = f"{_describe_stop(kind)} {', '.join(record.nodes or ())}".strip()
        else:
            continue
        steps.append(ScriptStep(begun.time / 1e9, node, action, outcome))
    steps.sort(key=lambda step: step.at)
    return [next(same) for _, same in groupby(steps, key=lambda step: step[1:])][-STEPS_MAX:]


def _describe_stop(name: str) -> str:
    kind = get_fault_kind(name)
    if kind.cuts:
        return "heal the partition"
    return "restart" if kind.kills else "resume" if kind.pauses else f"end the {name} fault"
