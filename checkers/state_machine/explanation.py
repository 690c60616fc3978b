"""Builds the evidence for a response that a model does not allow."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from splitbrain.checkers._common import describe
from splitbrain.checkers.state_machine.machine import ModelCall
from splitbrain.checkers.state_machine.responses import ANY, Mismatch, format_value
from splitbrain.checkers.state_machine.search import DeadEnd
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Evidence

SHOWN_WRITES_MAX = 12
"""The limit for each group of writes: earlier, overlapping and indeterminate."""
LISTED_CHARACTERS_MAX = 160


def explain_dead_end(
    history: History, dead_end: DeadEnd, concurrent: Sequence[ModelCall], may_be_stale: bool
) -> Evidence:
    """Explain a wrong response. `concurrent` has the writes that may take effect before or after the call."""
    call, mismatches, order = dead_end
    earlier = [one for one in order if one not in concurrent]
    overlapping = [one for one in concurrent if one.response is not ANY]
    indeterminate = [one for one in concurrent if one.response is ANY]
    shown = [one for group in (earlier, overlapping, indeterminate) for one in group[-SHOWN_WRITES_MAX:]]
    summary = f"{_describe_response(history, call, mismatches[0])}, but {_describe_expectation(mismatches)}"
    if may_be_stale:
        summary += " No earlier state gives that response either."
    elif overlapping:
        summary += " No order of the concurrent writes gives that response."
    if indeterminate:
        listed = _join_abridged([_format_call(one) for one in indeterminate])
        summary += f" Given the earlier responses, no write with an unknown outcome explains it: {listed}."
    if omitted := len(earlier) + len(concurrent) - len(shown):
        summary += f" The evidence omits {omitted} earlier write{'s' * (omitted != 1)}."
    return _build_evidence(history, f"wrong response to {call.f}", summary, shown, call, mismatches[0])


def explain_unchanged_version(
    history: History, first: ModelCall, read: ModelCall, mismatch: Mismatch
) -> Evidence:
    """Explain that `read` has the version of `first`, but another response."""
    version = history.ops[int(read.version.completed)].version
    summary = (
        f"{_describe_response(history, read, mismatch)} in version {version}, but at "
        f"{first.ended:.3f} s that version had {format_value(mismatch.expected)}."
    )
    return _build_evidence(history, f"unchanged version of {read.f}", summary, [first], read, mismatch)


def _describe_expectation(mismatches: Sequence[Mismatch]) -> str:
    """Say which values are legal at the place of the first mismatch."""
    here = [one for one in mismatches if one.path == mismatches[0].path]
    values = sorted({format_value(one.expected) for one in here}, key=lambda text: (len(text), text))
    text = f"the model expects {'one of ' * (len(values) > 1)}{_join_abridged(values)}."
    return text if len(here) == len(mismatches) else f"{text} Other legal responses differ from it elsewhere."


def _join_abridged(items: Sequence[str]) -> str:
    text = items[0]
    for at, item in enumerate(items[1:], 1):
        if len(text) + len(item) > LISTED_CHARACTERS_MAX:
            return f"{text} and {len(items) - at:,} more"
        text += f", {item}"
    return text


def _format_call(call: ModelCall) -> str:
    arguments = ", ".join(f"{name}={format_value(value)}" for name, value in call.arguments.items())
    return f"{call.f}({arguments})"


def _format_wrong_part(mismatch: Mismatch) -> str:
    return format_value(mismatch.actual) + (f" at {mismatch.path}" if mismatch.path else "")


def _describe_response(history: History, call: ModelCall, mismatch: Mismatch) -> str:
    invocation = history.ops[call.version.invoked]
    node = f" on {invocation.node}" if invocation.node else ""
    return (
        f"In instance {invocation.key}, {_format_call(call)}{node} at {call.began:.3f} s "
        f"returned {_format_wrong_part(mismatch)}"
    )


def _build_evidence(
    history: History,
    kind: str,
    summary: str,
    others: Iterable[ModelCall],
    accused: ModelCall,
    mismatch: Mismatch,
) -> Evidence:
    # A later event could date the anomaly after a fault that exempts the system from its promise.
    events = [at for one in (*others, accused) for at in one.version if at <= accused.version.completed]
    return Evidence(
        kind=describe.slugify(kind),
        summary=summary,
        operations=sorted(map(int, events)),
        accused=accused.version.invoked,
        key=history.ops[accused.version.invoked].key,
        details={"kind": kind, "wrong response": _format_wrong_part(mismatch)},
    )
