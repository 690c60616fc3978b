"""The checker that compares a history with a `StateMachine`."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any

import msgspec

from splitbrain.checkers.linearizability.models import ModelFailed
from splitbrain.checkers.state_machine.execution import State, build_call
from splitbrain.checkers.state_machine.explanation import explain_dead_end, explain_unchanged_version
from splitbrain.checkers.state_machine.machine import ModelCall, StateMachine, list_rules
from splitbrain.checkers.state_machine.search import Search, SearchTooLarge
from splitbrain.harness.faults.operations import (
    OBSERVATIONS,
    find_first_start,
    is_fault_operation,
    is_fault_start,
)
from splitbrain.harness.history import History, Op
from splitbrain.harness.support.terminal import inflect
from splitbrain.harness.verdict import Evidence, Validity, Verdict

EVIDENCE_MAX = 3
UNANSWERED_CALLS_MAX = 4
"""How often a rule may be called without any response, in a run without faults."""


@dataclass(frozen=True, slots=True)
class MatchesModel:
    """Checks that a history is linearizable with respect to a `StateMachine`.

    An invocation's `value` has the rule's arguments by name. Operations without a key are ignored.
    """

    model: StateMachine
    """The model in its initial state."""
    steps_max: int = 200_000
    """The limit of the search for one key. It counts steps, so that a verdict is the same on any machine."""
    excused: tuple[str, ...] = ()
    """The codes or prefixes of errors that are normal without faults, as when an ID is not known yet."""

    @property
    def name(self) -> str:
        return "model"

    def check(self, history: History) -> Verdict:
        evidence: list[Evidence] = []
        undecided: list[int | str] = []
        try:
            initial, instances = State.capture(self.model), self._group_calls_by_key(history)
            for key, calls in instances.items():
                try:
                    evidence += self._check_instance(history, initial, calls)
                except SearchTooLarge:
                    undecided.append(key)
                if len(evidence) >= EVIDENCE_MAX:
                    break
        except ModelFailed as error:
            return Verdict(checker=self.name, valid="unknown", summary=f"The model has an error: {error}.")
        return self._build_verdict(history, len(instances), evidence, undecided)

    def _group_calls_by_key(self, history: History) -> dict[int | str, list[ModelCall]]:
        rules, skewed_from = list_rules(type(self.model)), _find_first_clock_fault_seconds(history)
        instances: defaultdict[int | str, list[ModelCall]] = defaultdict(list)
        for invocation, completion in history.pairs():
            outcome = completion.type if completion else "info"
            if invocation.key is None or outcome == "fail":
                continue
            if invocation.f not in rules:
                raise ModelFailed(f"it has no rule `{invocation.f}`, which event {invocation.index} calls")
            if outcome == "ok" or not rules[invocation.f].read_only:
                instances[invocation.key].append(
                    build_call(invocation, completion if outcome == "ok" else None)
                )
        for calls in instances.values():
            writes = [call for call in calls if not rules[call.f].read_only]
            calls[:] = [
                replace(
                    call,
                    concurrent=frozenset(one.f for one in _list_concurrent(call, writes)),
                    has_true_clocks=call.ended <= skewed_from,
                )
                for call in calls
            ]
        return instances

    def _check_instance(self, history: History, initial: State, calls: Sequence[ModelCall]) -> list[Evidence]:
        search = Search(initial, calls, self.steps_max)
        rules = list_rules(initial.model)
        if dead_end := search.find_dead_end():
            concurrent = _list_concurrent(dead_end.call, (one for one in calls if not rules[one.f].read_only))
            return [explain_dead_end(history, dead_end, concurrent, self.model.may_be_stale(dead_end.call))]
        return _find_unchanged_version(history, search, (call for call in calls if rules[call.f].read_only))

    def _build_verdict(
        self, history: History, instances: int, evidence: list[Evidence], undecided: Sequence[int | str]
    ) -> Verdict:
        rules = list_rules(type(self.model))
        events = [op for op in history.ops if op.key is not None and op.f in rules]
        answered = Counter(op.f for op in events if op.type == "ok")
        details: dict[str, Any] = {"responses": dict(sorted(answered.items())), "instances": instances}
        unanswered = sorted({op.f for op in events} - answered.keys())
        doubts: list[Evidence] = []
        if undecided:
            reason = f"The search gave up on instance {undecided[0]} after {self.steps_max:,} steps."
            doubts.append(Evidence(kind="gave-up", summary=reason))
        valid: Validity = "unknown"
        if evidence:
            evidence.sort(key=lambda one: one.accused or 0)
            valid, summary = "invalid", evidence[0].summary
        elif doubts:
            summary = doubts[0].summary
        elif all(rules[f].read_only for f in answered):
            summary = "No write got a response, so the model was not tested."
            if write := next((f for f in unanswered if not rules[f].read_only), None):
                summary += f" The error of {write}: {_find_error(events, write)}"
        elif not _has_faults(history) and (broken := _find_broken_rule(events, unanswered, self.excused)):
            error = _find_error([op for op in events if not op.has_error(self.excused)], broken)
            summary = f"No call of {broken} got a response, even without faults: {error}"
        else:
            valid = "valid"
            summary = (
                f"{answered.total():,} responses to {len(answered)} "
                f"{inflect('kind', len(answered))} of operation match the model."
            )
            if unanswered:
                listed = ", ".join(f"{f} ({_find_error(events, f)})" for f in unanswered)
                details["untested"] = f"No call got a response: {listed}."
                summary += f" {details['untested']}"
        if undecided:
            details["undecided keys"] = list(undecided)
        return Verdict(
            checker=self.name, valid=valid, summary=summary, evidence=evidence, doubts=doubts, details=details
        )


def _has_faults(history: History) -> bool:
    """Return whether the nemesis did more than observe and heal."""
    actions = {begun.f for begun, _ in history.nemesis} - OBSERVATIONS
    return any(is_fault_start(f) or not is_fault_operation(f) for f in actions)


def _find_broken_rule(
    events: Iterable[Op], unanswered: Iterable[str], excused: tuple[str, ...]
) -> str | None:
    """Return one of the `unanswered` rules that often failed with an error that is not excused."""
    ended = Counter(op.f for op in events if op.type != "invoke" and not op.has_error(excused))
    return next((f for f in unanswered if ended[f] > UNANSWERED_CALLS_MAX), None)


def _find_error(events: Sequence[Op], f: str) -> str:
    """Return an error of the rule `f`. Prefer one that no other rule got, because faults hit all rules."""
    shared = {op.error for op in events if op.f != f}
    errors = (op.error for op in events if op.f == f and op.error)
    return min(errors, key=lambda error: error in shared, default="no error was recorded").strip()


def _list_concurrent(call: ModelCall, writes: Iterable[ModelCall]) -> list[ModelCall]:
    invoked, completed = call.version
    return [
        one
        for one in writes
        if one is not call and one.version.invoked < completed and invoked < one.version.completed
    ]


def _find_first_clock_fault_seconds(history: History) -> float:
    skew = find_first_start(history, lambda kind: kind.skews_clocks)
    return math.inf if skew is None else skew.time / 1e9


def _find_unchanged_version(history: History, search: Search, reads: Iterable[ModelCall]) -> list[Evidence]:
    """Find a response that changed while its version did not. A watch or a cache would miss that change."""
    seen: dict[bytes, ModelCall] = {}
    for read in reads:
        version = history.ops[int(read.version.completed)].version
        if version is None:
            continue
        first = seen.setdefault(msgspec.json.encode([read.f, read.arguments, version]), read)
        if mismatch := search.compare_responses(first, read):
            return [explain_unchanged_version(history, first, read, mismatch)]
    return []
