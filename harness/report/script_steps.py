"""Lists the steps of a scripted test for its report: its requests, and the faults between them."""

from __future__ import annotations

from typing import NamedTuple

from splitbrain.harness.faults.timeline import (
    SCRIPT_CALL,
    SCRIPT_END,
    is_fault_operation,
    is_fault_start,
    parse_fault_name,
)
from splitbrain.harness.history import History
from splitbrain.harness.report.formatting import describe_fault_effect

STEPS_MAX = 500
_STOPS = {"partition": "heal the partition", "network": "end the delay", "kill": "restart", "pause": "resume"}


class ScriptStep(NamedTuple):
    at: float
    node: str
    action: str
    outcome: str


def list_script_steps(history: History, nodes: tuple[str, ...]) -> list[ScriptStep]:
    """Return the last `STEPS_MAX` steps of the test. A step that only repeats the one before is left out."""
    steps: list[ScriptStep] = []
    for begun, completed in history.nemesis:
        if begun.f == SCRIPT_END:
            break
        value = completed.value if completed is not None and isinstance(completed.value, dict) else {}
        node, kind, outcome = "", parse_fault_name(begun.f), (completed and completed.error) or ""
        if begun.f == SCRIPT_CALL:
            node, action, outcome = (
                str(value.get("node")),
                str(value.get("call")),
                f"{value.get('type')}: {value.get('result')}",
            )
        elif is_fault_start(begun.f):
            action = f"{kind}: {describe_fault_effect(nodes, value)}"
        elif is_fault_operation(begun.f):
            action = f"{_STOPS.get(kind, begun.f)} {', '.join(map(str, value.get('nodes', ())))}".strip()
        else:
            continue
        if not steps or steps[-1][1:] != (node, action, outcome):
            steps.append(ScriptStep(begun.time / 1e9, node, action, outcome))
    return steps[-STEPS_MAX:]
