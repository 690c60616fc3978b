"""Finds the operators' actions that a run attempted, but never performed."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.faults.kinds import ActionRecord
from splitbrain.harness.faults.timeline import Fault
from splitbrain.harness.support.terminal import make_printable

_REASON_LENGTH_MAX = 120


def describe_unperformed_actions(injected: Sequence[Fault]) -> str | None:
    """Return a sentence that names each such maintenance operation and membership change, or None."""
    reasons: dict[str, str] = {}
    performed = set()
    for fault in injected:
        record = fault.record
        if fault.kind_definition.operator_action and isinstance(record, ActionRecord) and record.action:
            name = f"{fault.kind}:{record.action}"
            if (why := record.explain_omission()) is None:
                performed.add(name)
            else:
                reasons[name] = why
    listed = [
        f"{name} ({why[:_REASON_LENGTH_MAX]})" for name, why in reasons.items() if name not in performed
    ]
    return make_printable(f"Never performed: {', '.join(listed)}.") if listed else None


def list_failing_actions(injected: Sequence[Fault], recovery_seconds: float) -> list[str]:
    """Return the actions that never succeeded, and that failed when no other kind of fault explains it."""
    actions = [(one, one.record) for one in injected if isinstance(one.record, ActionRecord)]
    performed = {record.action for _, record in actions if record.has_taken_effect}

    def is_disturbed(fault: Fault) -> bool:
        return any(
            other.begin_ns <= fault.end_ns and fault.begin_ns <= other.end_ns + recovery_seconds * 1e9
            for other in injected
            if other.kind != fault.kind
        )

    failed = ((one, record) for one, record in actions if record.failed and record.action not in performed)
    return sorted({f"{one.kind}:{record.action}" for one, record in failed if not is_disturbed(one)})
