"""Compares the errors of a recovery with those of the same system without faults.

The time before the first fault is a poor baseline for a system that fails more requests as it ages, such as a
rate limiter whose burst runs out. A *control* is a fresh cluster that gets the same load and no fault.

Rules
-----
1. A lasting outage is never excused: a silence as long as the time to recover, or hardly any answers.
2. A run without faults is its own control, so its other errors are excused.
3. Otherwise the errors are compared with the control's at the same operations, nodes and age. Without a
   control, the baseline decides.
4. The kinds of error that the control lacks are also judged alone. A rate limiter lets as many requests pass
   when others fail before they reach it, so the sum hides those.
5. A control that ended early proves nothing, and leaves the errors in doubt.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple

import msgspec
import numpy as np

from splitbrain.checkers._common import recovery
from splitbrain.checkers.evidence._relapses import Relapses
from splitbrain.checkers.evidence._shortfalls import Stretch, iter_stretches
from splitbrain.checkers.service_account import (
    DECLINE,
    ERROR,
    NEVER_NS,
    UNCOUNTED,
    Attempts,
    get_service_account,
)
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.operations import CONTROL
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History

_WINDOW_SECONDS = 40
"""For how long a control goes on after the age at which the errors began, if they lasted as long."""
_SHEDDING_STATUSES = (429, 503)
_SHEDDING_SHARE_MIN = 0.05
"""The least share of answers of a server that sheds load. Any other must answer `recovery.MARGIN`."""

_Result = Literal["usual", "worse", "unknown"]


class Tally(msgspec.Struct, frozen=True, array_like=True):
    """A control's attempts at one operation on one node that began in one second."""

    second: int
    operation: str | None
    node: str | None
    attempts: int
    errors: dict[str, int]
    """The number of errors of each kind."""


class Control(msgspec.Struct, frozen=True):
    """The result of the nemesis's operation `CONTROL`, which is the last of a history."""

    seconds: int
    """For how long the control had its load."""
    tallies: list[Tally]

    @classmethod
    def from_history(cls, history: History, seconds: int) -> Control:
        """Summarize the first `seconds` of a control's own history."""
        attempts = get_service_account(history).attempts.between(0, seconds * 10**9)
        attempts = attempts.take((attempts.result != UNCOUNTED) & (attempts.ended_ns <= history.time[-1]))
        kinds: defaultdict[tuple[int, str | None, str | None], list[str]] = defaultdict(list)
        streams, errors = _list_streams(attempts), _list_error_kinds(history, attempts)
        for at, stream, kind in zip(attempts.began_ns.tolist(), streams, errors, strict=True):
            kinds[at // 10**9, *stream].append(kind)
        tallies = [Tally(*key, len(some), {**Counter(filter(None, some))}) for key, some in kinds.items()]
        return cls(min(seconds, math.ceil(history.time[-1] / 1e9)), tallies)


def read_control(history: History) -> Control | None:
    """Return the control that a history ends with, if it has one."""
    found = (done for begun, done in history.nemesis if begun.f == CONTROL and done is not None)
    return next((msgspec.convert(done.value, Control) for done in found), None)


class Comparison(NamedTuple):
    """How a stretch's errors compare with those without faults."""

    result: _Result | None = None
    """None if the baseline decides."""
    sentence: str = ""
    """What the control showed, with a space before it."""
    needed_seconds: int = 0
    """The length of the control that could decide, if the run has had none."""

    def revise(self, judgement: str | None) -> str | None:
        """Return the judgement that replaces that of the baseline. Only “failed” blames the system."""
        if judgement not in ("failed", "doubtful") or self.result is None:
            return judgement
        return "failed" if self.result == "worse" else "doubtful"


@dataclass(frozen=True, slots=True)
class WithoutFaults:
    """What a history shows about its system without faults."""

    history: History
    control: Control | None

    def compare(self, stretch: Stretch) -> Comparison:
        """Return how the errors of a stretch compare."""
        account = get_service_account(self.history)
        if self._is_lasting_outage(stretch):
            return Comparison()
        if not list_injected_faults(self.history):
            return Comparison("usual", " The run had no fault, so they are no failure to recover.")
        begin = int(stretch.attempts.began_ns[0]) // 10**9
        length = int(stretch.attempts.began_ns[-1]) // 10**9 - begin + 1
        end = begin + min(length, max(_WINDOW_SECONDS, length // 2))
        if self.control is None:
            return Comparison(needed_seconds=end)
        if self.control.seconds < end:
            return Comparison("unknown", " A run without faults, to compare with, ended too early.")
        streams = {*_list_streams(account.attempts.take(stretch.attempts.row))}
        same = [one for one in self.control.tallies if (one.operation, one.node) in streams]
        # A fault can bring the end of a burst forward, so the control's errors may begin later.
        onset = min((one.second for one in same if one.errors and one.second >= begin), default=begin)
        begin = min(onset, (begin + end) // 2)
        return _compare_shares(self.history, stretch, [one for one in same if one.second >= begin])

    def _is_lasting_outage(self, stretch: Stretch) -> bool:
        attempts, bound_ns = stretch.attempts, stretch.bounds.bound_ns
        if attempts.measure(int(attempts.began_ns[0]), stretch.until_ns).outage * 1e9 >= bound_ns:
            return True
        last = attempts.between(int(attempts.began_ns[-1]) - bound_ns)
        if any((some.result != ERROR).mean() < _SHEDDING_SHARE_MIN for some in (attempts, last)):
            return True
        status = stretch.errors.get_last_completion(self.history).status
        is_shedding = status in _SHEDDING_STATUSES or stretch.errors.has_mostly(ErrorCode.REFUSED)
        return stretch.is_outage and not is_shedding


def _compare_shares(history: History, stretch: Stretch, tallies: list[Tally]) -> Comparison:
    kinds = sum((Counter(one.errors) for one in tallies), Counter[str]())
    attempts, errors = sum(one.attempts for one in tallies), kinds.total()
    answers = attempts - errors
    sentence = f" Without faults, {answers:,} of {attempts:,} were served at that age."
    if not attempts:
        return Comparison()
    share = max(answers / attempts - recovery.TOLERANCE, _SHEDDING_SHARE_MIN)
    standard = recovery.Standard(answers, attempts, share, share, is_proven=False)
    counts = stretch.answers, len(stretch.attempts)
    if standard.is_missed(*counts) and standard.was_better(*counts):
        return Comparison("worse", sentence)
    own = _list_error_kinds(history, stretch.attempts)
    scale = recovery.MARGIN * attempts / len(own)
    # A control with far fewer errors may only be too small to prove the difference.
    if errors < scale * len(stretch.errors):
        return Comparison(None, sentence)
    new = Counter(
        {kind: count for kind, count in Counter(own).items() if kind and kinds[kind] < scale * count}
    )
    rare = sum(kinds[kind] for kind in new)
    share = max(1 - rare / attempts - recovery.TOLERANCE, _SHEDDING_SHARE_MIN)
    standard = recovery.Standard(attempts - rare, attempts, share, share, is_proven=False)
    if (result := _judge_alone(stretch, [kind in new for kind in own], standard)) != "usual":
        [(kind, count)] = new.most_common(1)
        sentence += f" But {count:,} errors were “{kind}”, against {kinds[kind]:,}."
    return Comparison(result, sentence)


def _judge_alone(stretch: Stretch, is_counted: list[bool], standard: recovery.Standard) -> _Result:
    """Judge some errors of a stretch, as if its other attempts had been answered."""
    attempts = replace(stretch.attempts, result=np.where(is_counted, ERROR, DECLINE).astype(np.int8))
    parts = [*iter_stretches(attempts, standard, stretch.bounds)]
    series = Relapses.find(attempts, parts).judge(baseline_ns=NEVER_NS)  # the control is as old as the run
    if "failed" in (series, *(one.judge() for one in parts)):
        return "worse"
    is_open = stretch.may_go_on and (series or any(one.is_unresolved() for one in parts))
    return "unknown" if is_open else "usual"


def _list_error_kinds(history: History, attempts: Attempts) -> list[str]:
    """Return the status of each error, or else its code. Any other attempt gets an empty string."""
    completions = history.operations.complete[attempts.row].tolist()
    return [
        str(history.ops[at].status or attempts.codes[code]) if result == ERROR else ""
        for at, code, result in zip(
            completions, attempts.code.tolist(), attempts.result.tolist(), strict=True
        )
    ]


def _list_streams(attempts: Attempts) -> list[tuple[str | None, str | None]]:
    """Return the operation and the node of each attempt."""
    codes = zip(attempts.operation.tolist(), attempts.node.tolist(), strict=True)
    return [(attempts.operations[operation], attempts.nodes[node]) for operation, node in codes]
