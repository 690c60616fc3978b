"""Judges locks again after each permitted loss.

A loss may make the system forget who holds a lock, and which tokens it has issued. So a hold from before the
loss is not compared with a later one. The holds that began after the recovery are compared with each other,
up to the next fault that permits a loss.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from itertools import takewhile

from msgspec.structs import replace

from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.judge import causes
from splitbrain.harness.reading.judge.windows import Window
from splitbrain.harness.records.checker import Checker
from splitbrain.harness.verdict import Verdict

_STUCK = "lock-is-not-free"


def has_locks(history: History) -> bool:
    return "acquire" in history.fs


def check_after_losses(
    checker: Checker, history: History, found: Verdict, windows: Sequence[Window]
) -> Verdict | None:
    """Return a violation among the holds that began after the same loss, if there is one."""
    losses = [*takewhile(lambda one: one.loss, windows)]
    ends = [*(one.begin_ns for one in windows[1:]), math.inf]
    settled_ns = -math.inf
    for window, end_ns in zip(losses, ends, strict=False):
        assert window.loss is not None
        if (settled_ns := max(settled_ns, window.loss.settled_ns)) >= end_ns:
            continue
        ops = [*history.ops[: int(history.time.searchsorted(end_ns))]]
        for done in _iter_older_operations(History(ops), settled_ns):
            ops[done.index] = replace(done, type="fail")
        verdict = checker.check(History(ops))
        # Without the older holds, a lock may seem to be taken by no client.
        kinds = {one.kind for one in verdict.evidence if one.kind} - {_STUCK}
        if verdict.valid == "invalid" and (broken := causes.keep_evidence(verdict, kinds)):
            why = f"These operations began after the recovery from {window}, so `unless` does not cover them."
            return replace(broken, summary=f"{broken.summary} {why}")
    # A lease also ends if its release was lost.
    return causes.keep_evidence(found, [_STUCK]) if losses and len(losses) == len(windows) else None


def _iter_older_operations(history: History, settled_ns: float) -> Iterator[Op]:
    """Yield the completions that belong to the time before the loss had settled, or to a hold from then."""
    calls, acquired_ns = [], dict[tuple[object, object], int]()
    for invoke, done in history.pairs():
        if done is None or done.type == "fail":
            continue
        holder = invoke.process, invoke.key
        if invoke.f == "acquire":
            acquired_ns[holder] = invoke.time
        is_held = invoke.f in ("use", "release")
        calls.append((acquired_ns.get(holder, invoke.time) if is_held else invoke.time, done))
    # If tokens start anew, the release of a forgotten hold may end a new one.
    released_ns = {done.key: done.time for at, done in calls if done.f == "release" and at <= settled_ns}
    return (done for at, done in calls if at <= max(settled_ns, released_ns.get(done.key, settled_ns)))
