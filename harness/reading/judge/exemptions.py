"""Holds a checker to what the system has promised, under all of its exemptions at once.

Rules
-----
1. A violation is `allowed` only if nothing remains of it once the permitted losses are taken out of the
   history (`weakening.py`). That is checked up to each fault that opens a window, and up to the run's end.
   An application's checks come only at the end (`applications.py`). The checker's doubts count too.
2. A window that permits anything ends those checks, and the verdict says what was not judged. So does a loss
   in a history that cannot be weakened, but locks are judged again from the recovery on (`holds.py`).
3. What a fault cannot have caused counts in any case (`causes.py`).
4. An exemption without `permits_loss` excuses only the outage (`outages.py`), and no violation.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np
from msgspec import structs

from splitbrain.harness.history import FAIL, OK, History
from splitbrain.harness.history.standard_functions import can_weaken, is_write
from splitbrain.harness.reading.judge import applications, causes, holds, remarks
from splitbrain.harness.reading.judge.cutoff import is_sound_on_prefix
from splitbrain.harness.reading.judge.judgement import collect_sentences
from splitbrain.harness.reading.judge.outages import SURVIVES
from splitbrain.harness.reading.judge.weakening import (
    Loss,
    hide_unacknowledged_writes,
    weaken_history,
)
from splitbrain.harness.reading.judge.windows import Terms, Window, list_windows
from splitbrain.harness.records.checker import Checker
from splitbrain.harness.verdict import (
    EXCUSED_BY,
    RECOVERY_EXEMPT_FROM,
    UNSURVIVED_FROM,
    UNSURVIVED_NODES_FROM,
    UNTESTED,
    Excuse,
    Verdict,
)

_PREFIX_EVENTS_MAX = 1_000_000
"""How many events all prefixes of a history may have together. Each is checked anew."""
_FLUSH_DELAY_MAX_NS = 10_000_000_000
"""How long saturated processors may delay a flush."""
_POSSIBLE_LOSSES = ("may-be-lost", "page-limit")
"""The kinds of doubt that a permitted loss resolves."""


def apply_terms(checker: Checker, terms: Terms) -> Checker:
    """Return a checker whose violations are `allowed` where the terms permit them."""
    is_unconditional = terms.given and terms.durable_reads and not (terms.unless or terms.roles.survives)
    return checker if is_unconditional else _CheckerUnderTerms(checker, terms)


@dataclass(frozen=True, slots=True)
class _CheckerUnderTerms:
    checker: Checker
    terms: Terms

    @property
    def name(self) -> str:
        return self.checker.name

    def check(self, history: History) -> Verdict:
        verdict = self.checker.check(history)
        if not isinstance(verdict, Verdict):  # the caller explains that mistake
            return verdict
        terms = replace(self.terms, unless=[one for one in self.terms.unless if one.permits_loss])
        if verdict.valid == "invalid":
            verdict = self._excuse(history, verdict, terms)
        elif (verdict.valid, verdict.outcome) == ("unknown", "safety") and verdict.evidence and terms.unless:
            verdict = _Violation(self.checker, terms, history, verdict).judge_possible_loss()
        verdict = remarks.note_untested_durability(history, terms, verdict)
        fatal = [one for one in self.terms.unless if not one.recovers]
        ends = list_windows(history, replace(terms, unless=fatal, roles=replace(terms.roles, survives={})))
        if not (ends and self.terms.given):
            return verdict
        details = {**verdict.details, RECOVERY_EXEMPT_FROM: ends[0].begin_ns / 1e9}
        return structs.replace(verdict, recovery_exempt=True, details=details)

    def _excuse(self, history: History, found: Verdict, terms: Terms) -> Verdict:
        if found.outcome == "test":
            return found
        if found.outcome == "liveness":  # only `survives` concerns it
            terms = Terms(terms.nodes, terms.roles)
        if not terms.given:
            excuse = Excuse("exemption", "not-promised", "The system does not promise this.")
            return structs.replace(found, valid="allowed", hoped=True, excuse=excuse)
        if not terms.durable_reads:
            history = hide_unacknowledged_writes(history)
            if (strict := self.checker.check(history)).valid in ("valid", "allowed"):
                return _allow(
                    found, "unacknowledged", "Only writes that were never acknowledged are affected."
                )
            found = strict
        if found.valid != "invalid":
            return found
        verdict = _Violation(self.checker, terms, history, found).judge()
        if stop := remarks.describe_clean_stops(history, terms):
            if verdict.valid == "invalid" and all(one.window_seconds is not None for one in terms.unless):
                return structs.replace(verdict, summary=f"{verdict.summary} {stop}")
            strict_terms = replace(terms, tolerates_clean_stops=False)
            if verdict.valid == "allowed":
                strict = _Violation(self.checker, strict_terms, history, found).judge()
                if strict.valid == "invalid":
                    return remarks.note_loss_in_clean_stop(verdict, stop)
        if verdict.valid == "allowed" and (stops := remarks.list_failing_stops(history)):
            strict_terms = replace(terms, tolerates_clean_stops=False, is_any_status_clean=True)
            if _Violation(self.checker, strict_terms, history, found).judge().valid == "invalid":
                return remarks.note_loss_in_failing_stop(history, verdict, stops)
        return verdict


@dataclass(frozen=True, slots=True)
class SurvivedFaults:
    """Reports the faults that the system is not built for, so that `outages.py` can excuse what follows."""

    terms: Terms

    @property
    def name(self) -> str:
        return SURVIVES

    def check(self, history: History) -> Verdict:
        windows = list_windows(history, replace(self.terms, unless=()))
        if not windows:
            summary = "The system is built for every fault that took effect."
            return Verdict(checker=self.name, valid="valid", summary=summary)
        unused = [one for one in reversed(windows) if one.permits == "own exits"]
        details: dict[str, object] = {}
        if unused:
            details[UNSURVIVED_NODES_FROM] = {
                node: one.begin_ns / 1e9 for one in unused for node in one.nodes
            }
        if end := next((one for one in windows if one.permits == "anything"), None):
            details[UNSURVIVED_FROM] = end.begin_ns / 1e9
            summary = (
                f"Nothing is promised after {end}, which `survives` does not cover for {_name_nodes(end)}."
            )
        else:
            summary = f"Nothing is promised of {_name_nodes(windows[0])} after {windows[0]}."
        return Verdict(
            checker=self.name, valid="valid", summary=summary, details={**details, UNTESTED: summary}
        )


class _Violation:
    """What a checker has found in a whole history, and the windows that may excuse it."""

    def __init__(self, checker: Checker, terms: Terms, history: History, found: Verdict) -> None:
        self._checker, self._terms, self._history, self._found = checker, terms, history, found
        self._all = list_windows(history, terms)
        self._windows = [one for one in self._all if one.permits != "own exits"]
        # A search for an order of a queue's operations does not end with many unknown ones.
        is_searched = found.checker == "linearizable" and "dequeue" in history.fs
        self._is_application = applications.is_application(history, found)
        has_loss = any(one.loss for one in self._windows)
        is_weakenable = has_loss and not is_searched and (self._is_application or can_weaken(history))
        self._end = next((one for one in self._windows if one.loss is None or not is_weakenable), None)
        """The window after which the history cannot be checked."""
        self._losses = self._windows[: self._windows.index(self._end)] if self._end else self._windows
        self._notes: list[str] = []

    def judge(self) -> Verdict:
        found, end = self._found, self._end
        if not self._is_application and (earlier := self._check_prefixes()):
            return earlier
        only_loses_writes = self._windows and (end is None or end.loss is not None)
        if only_loses_writes and (invented := causes.find_unwritten_values(self._history, found)):
            return invented
        if self._windows and end is None:
            return self._check_to_end()
        has_locks = holds.has_locks(self._history)
        if has_locks and (
            later := holds.check_after_losses(self._checker, self._history, found, self._windows)
        ):
            return later
        if uncaused := causes.find_uncaused(self._history, self._terms, found, self._all):
            return uncaused
        if end is None:
            return causes.explain_unexcused(self._history, self._terms, found, self._all)
        doubts = [one for one in found.doubts if one.kind not in _POSSIBLE_LOSSES]
        is_limited = found.outcome == "safety" and (end.rule == SURVIVES or end.loss is not None)
        if is_limited and (undecided := causes.keep_doubts(found, doubts)):
            return undecided
        if end.rule == SURVIVES:
            return _allow(found, end.rule, f"This follows {end}.", self._notes)
        if end.loss and end.loss.since_ns > -math.inf and not causes.names_lost_writes(found):
            why = f"The checker cannot tell which writes {end} has taken, so `loses` was not tested."
            return causes.doubt(found, "unbounded-loss", why)
        if has_locks and all(one.loss for one in self._windows):
            reason = f"The promise permits a loss in {end}, and the locks hold again after each recovery."
            notes = [*self._notes, f"Locks from before {end} were not compared with later ones."]
            return _allow(found, end.rule, reason, notes)
        notes = [*self._notes, f"What follows {end} was not judged by {found.checker}."]
        return _allow(found, end.rule, f"The promise does not cover what follows {end}.", notes)

    def judge_possible_loss(self) -> Verdict:
        """Decide a verdict that cannot tell a loss from a lag, if that loss is permitted."""
        return self._check_to_end() if self._losses and self._end is None else self._found

    def _check_prefixes(self) -> Verdict | None:
        """Return a violation that was observed before the fault that could have excused it."""
        found = self._found
        is_sound = is_sound_on_prefix(found)
        for earlier, events in self._list_prefixes():
            is_located = any(one.operations and max(one.operations) < events for one in found.evidence)
            if not (is_sound or is_located or causes.has_untimed_evidence(found)):
                continue
            prefix = History(self._history.ops[:events])
            if earlier:  # the earlier prefixes had the other reads
                prefix = self._weaken(prefix, earlier, reads_since_ns=earlier[-1].begin_ns)
            verdict = self._checker.check(prefix)
            if verdict.valid != "invalid":
                continue
            if is_sound or (is_located and not earlier):
                return self._explain(verdict, earlier, events)
            if untimed := causes.keep_evidence(verdict, causes.UNTIMED_KINDS):
                return untimed
        return None

    def _list_prefixes(self) -> Iterator[tuple[Sequence[Window], int]]:
        """Yield, for each window, the losses before it and the number of events before it."""
        budget, last = _PREFIX_EVENTS_MAX, 0
        for number, window in enumerate(self._windows[: len(self._losses) + 1]):
            if budget <= 0:
                self._notes.append(f"From {window} on, the reads in the window of each loss were not judged.")
                return
            events = int(self._history.time.searchsorted(window.begin_ns))
            if events > last:
                yield self._losses[:number], events
                budget, last = budget - events, events

    def _check_to_end(self) -> Verdict:
        return self._check_application() if self._is_application else self._check_store()

    def _check_application(self) -> Verdict:
        events = len(self._history)
        verdict = self._check_without_losses(self._losses, events)
        if verdict.valid == "invalid":
            return self._explain(verdict, self._losses, events)
        return verdict if verdict.valid == "unknown" else self._allow_losses()

    def _check_store(self) -> Verdict:
        weakened = self._weaken(self._history, self._losses)
        verdict = self._checker.check(weakened)
        if verdict.valid == "invalid":
            return self._explain(verdict, self._losses, len(weakened))
        lasting = sum(is_write(begun) for begun, done in weakened.pairs() if done and done.type == "ok")
        if verdict.valid == "unknown" and (lasting > 1 or verdict.evidence):
            return verdict
        if verdict.valid == "unknown" or not lasting:
            self._notes.append("Too few writes had to last, because `unless` permits the loss of the others.")
        if count := self._count_unjudged_reads(weakened):
            self._notes.append(
                f"Reads during the faults that permit a loss were not judged ({count:,} in all)."
            )
        return self._allow_losses()

    def _allow_losses(self) -> Verdict:
        first, more = self._losses[0], len({id(one.fault) for one in self._losses}) - 1
        faults = f"{first} and {more} more" if more else str(first)
        reason = f"The promise permits these losses in {faults}, and the rest of the history keeps it."
        return _allow(self._found, first.rule, reason, self._notes)

    def _count_unjudged_reads(self, weakened: History) -> int:
        """Return how many of the dropped reads began during a fault, so that no prefix had them."""
        rows = weakened.operations
        dropped = rows.invoke[(self._history.operations.outcome == OK) & (rows.outcome == FAIL)].tolist()
        times = weakened.time[[index for index in dropped if not is_write(weakened.ops[index])]]
        is_during = np.zeros(len(times), np.bool_)
        for window in self._losses:
            assert window.loss is not None
            is_during |= (times >= window.fault.begin_ns) & (times <= window.loss.settled_ns)
        return int(is_during.sum())

    def _check_without_losses(self, windows: Sequence[Window], events: int) -> Verdict:
        if self._is_application:
            losses = [one.loss for one in windows if one.loss]
            return applications.check_without_losses(self._checker, self._history, self._found, losses)
        return self._checker.check(self._weaken(History(self._history.ops[:events]), windows))

    def _weaken(
        self, history: History, windows: Sequence[Window], reads_since_ns: float = -math.inf
    ) -> History:
        losses = [one.loss for one in windows if one.loss]
        return weaken_history(
            history, losses, self._terms.reads, self._terms.failover_seconds, reads_since_ns
        )

    def _explain(self, verdict: Verdict, windows: Sequence[Window], events: int) -> Verdict:
        """Return a verdict on the first `events`, with the losses that were permitted in them."""
        if not windows:
            return verdict
        shown = _describe_losses([one.loss for one in windows if one.loss])[-3:]
        summary = f"{verdict.summary} `unless` permits only the loss of writes {', or '.join(shown)}."
        details = verdict.details
        if excuses := self._list_causes_of_delay(windows, events):
            details = {**details, EXCUSED_BY: [*details.get(EXCUSED_BY, ()), *excuses]}
        return structs.replace(verdict, summary=summary, details=details)

    def _list_causes_of_delay(self, windows: Sequence[Window], events: int) -> list[str]:
        """Return the kinds of problem that could explain a violation, if it has only missed `loses`."""
        unbounded = [_widen(window, math.inf) for window in windows]
        if unbounded == [*windows] or self._check_without_losses(unbounded, events).valid == "invalid":
            return []
        if any(window.loss and window.loss.has_two_primaries for window in windows):
            return ["crowded"]  # a replica's lag can keep growing
        delayed = [_widen(window, _FLUSH_DELAY_MAX_NS) for window in windows]
        is_far_older = self._check_without_losses(delayed, events).valid == "invalid"
        return ["speed", "clock"] if is_far_older else ["crowded"]


def _widen(window: Window, delay_ns: float) -> Window:
    loss = window.loss and replace(window.loss, since_ns=window.loss.since_ns - delay_ns)
    return replace(window, loss=loss)


def _describe_losses(losses: Sequence[Loss]) -> list[str]:
    """Return a phrase for each part of the run that the losses cover together."""
    spans: list[list[float]] = []
    for since, until in sorted((loss.since_ns / 1e9, loss.until_ns / 1e9) for loss in losses):
        if spans and since <= spans[-1][1]:
            spans[-1][1] = max(spans[-1][1], until)
        else:
            spans.append([since, until])
    return [
        f"from {since:.1f} s to {until:.1f} s" if since > 0 else f"from the run's first {until:.1f} s"
        for since, until in spans
    ]


def _name_nodes(window: Window) -> str:
    return ", ".join(window.nodes)


def _allow(verdict: Verdict, rule: str, reason: str, notes: Sequence[str] = ()) -> Verdict:
    untested = {UNTESTED: [*collect_sentences([verdict], UNTESTED), *notes]} if notes else {}
    return structs.replace(
        verdict,
        valid="allowed",
        hoped=True,
        doubts=[],
        summary=f"{verdict.summary} {reason}",
        details=verdict.details | untested,
        excuse=Excuse("exemption", rule, reason),
    )
