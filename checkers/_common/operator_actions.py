"""Finds the operators' actions that a run attempted, but never performed."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.faults.timeline import SUBSTITUTE, Fault, has_fault_taken_effect
from splitbrain.harness.terminal import make_printable

_REASON_LENGTH_MAX = 120


def describe_unperformed_actions(injected: Sequence[Fault]) -> str | None:
    """Return a sentence that names each such maintenance operation and membership change, or None."""
    reasons: dict[str, str] = {}
    performed = set()
    for fault in injected:
        value = fault.value if isinstance(fault.value, dict) else {}
        if fault.kind_definition.operator_action and (action := value.get("condition", value.get("change"))):
            name = f"{fault.kind}:{action}"
            if has_fault_taken_effect(value) and SUBSTITUTE not in value:
                performed.add(name)
            else:
                refused = value.get("refused")
                errors = refused.values() if isinstance(refused, dict) else ()
                reasons[name] = str(next(iter(errors), value.get("note", "no node was running")))
    listed = [
        f"{name} ({why[:_REASON_LENGTH_MAX]})" for name, why in reasons.items() if name not in performed
    ]
    return make_printable(f"Never performed: {', '.join(listed)}.") if listed else None
