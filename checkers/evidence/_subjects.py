"""What a recovery is judged for: each kind of operation, on any node and on single ones."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import NamedTuple, Protocol

import numpy as np

from splitbrain.checkers._common import recovery
from splitbrain.checkers.evidence._shortfalls import Stretch
from splitbrain.checkers.service_account import DECLINE, DECLINES, DOUBTED, ERROR, SUCCESS, UNSENT, Attempts
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import Op


class Subject(NamedTuple):
    """A kind of operation on one node, or on any node. Without a kind, all that were answered at first."""

    kind: str = ""
    node: str = ""

    def describe(self) -> str:
        return f"attempts at {self.kind}" if self.kind else "operations"


class Settings(Protocol):
    """The fields of `OperationsRecover`."""

    @property
    def required(self) -> Sequence[str]: ...
    @property
    def classify(self) -> Callable[[Op], str | None]: ...
    @property
    def on_every_node(self) -> bool: ...
    @property
    def may_be_sold_out(self) -> bool: ...


class Subjects:
    """The subjects of a run, and what the completions before its first fault show about them."""

    def __init__(self, settings: Settings, earliest: Sequence[Op]) -> None:
        self._settings = settings
        self._declines: tuple[str, ...] = DECLINES
        if settings.may_be_sold_out or not settings.on_every_node:
            self._declines += (ErrorCode.REFUSED,)  # it may mean "sold out" or "held"
        self._standards: dict[Subject, recovery.Standard] = {}
        self._cache: dict[tuple[str, str | None], tuple[Subject, ...]] = {}
        self._reliable: dict[Subject, bool] = {}
        self._shares: dict[Subject, float] = {}
        self._answered: dict[Subject, list[bool]] = defaultdict(list)
        self._serving: dict[str, set[str]] = defaultdict(set)
        self._asked: dict[str, set[str]] = defaultdict(set)
        for op in earliest:
            if (kind := self._classify(op)) is None:
                continue
            self._asked[kind].add(str(op.node))
            if op.type == "ok":
                self._serving[kind].add(str(op.node))
            if (is_answer := self._read(op)) is not None:
                self._answered[Subject(kind)].append(is_answer)
                self._answered[Subject(kind, str(op.node))].append(is_answer)
        self.nodes_by_kind = {
            kind: nodes
            for kind, nodes in self._serving.items()
            if settings.on_every_node and len(nodes) > 1
            if kind in settings.required or nodes == self._asked[kind]
        }
        """The kinds that are judged on each node, with the nodes that performed them before the faults."""
        self._primaries = {kind: min(nodes) for kind, nodes in self._serving.items() if len(nodes) == 1}
        """The kinds that only one node performed, each with the node of its latest success."""
        for kind, node in self._primaries.items():
            self._answered[Subject(kind)] = self._answered[Subject(kind, node)]
        for kind in self._serving:
            self._answered[Subject()] += self._answered[Subject(kind)]
            for node in self._serving[kind] if kind not in self._primaries else ():
                self._answered[Subject(node=node)] += self._answered[Subject(kind, node)]

    def list_subjects(self, op: Op) -> tuple[Subject, ...]:
        """Return the subjects whose recovery a completion tests."""
        if (kind := self._classify(op)) is None:
            return ()
        if (found := self._cache.get((kind, op.node))) is None:
            nodes = ("", str(op.node)) if kind in self.nodes_by_kind else ("",)
            found = self._cache[kind, op.node] = tuple(Subject(kind, node) for node in nodes)
        return found

    def list_totals(self, subject: Subject, node: str) -> list[Subject]:
        """Return the subjects without a kind for which the subject's attempts on a node count too.

        They show a shortfall that is spread too thinly over the kinds.
        """
        if subject.node or subject.kind not in self._serving:
            return []
        is_own = subject.kind not in self._primaries and node in self._serving[subject.kind]
        totals = [Subject(), Subject(node=node)] if is_own else [Subject()]
        return [total for total in totals if self._is_reliable(total)]

    def group(self, attempts: Attempts) -> dict[Subject, Attempts]:
        """Return the attempts of each subject that has a kind. This is `list_subjects` for a history."""
        groups = {Subject(kind): attempts.take(slice(0)) for kind in self._settings.required}
        for kind, some in attempts.group_by_operation().items():
            groups[Subject(kind)] = some
            if kind in self.nodes_by_kind:
                groups |= {Subject(kind, node): own for node, own in some.group_by_node().items()}
        return dict(sorted(groups.items()))

    def group_answers(self, attempts: Attempts) -> dict[Subject, Attempts]:
        """Return each subject's answers and errors. A kind that never succeeded has nothing to recover."""
        is_decline = attempts.has_code(*self._declines)
        attempts = replace(attempts, result=np.where(is_decline, np.int8(DECLINE), attempts.result))
        attempts = attempts.take(np.isin(attempts.operation, attempts.operation[attempts.result == SUCCESS]))
        groups = {one: self._select_counted(one, some) for one, some in self.group(attempts).items() if some}
        rows = defaultdict(list)
        for subject, some in groups.items():
            for code, node in enumerate(attempts.nodes):
                for total in self.list_totals(subject, str(node)):
                    rows[total].append(some.row[some.node == code])
        for total in sorted(rows):
            groups[total] = attempts.take(attempts.row.searchsorted(np.sort(np.concatenate(rows[total]))))
        return groups

    def _select_counted(self, subject: Subject, attempts: Attempts) -> Attempts:
        """Return the attempts for which `read_answer` would not return None."""
        is_error = attempts.result == ERROR
        if subject.kind in self._primaries:
            successes = np.where(attempts.result == SUCCESS, np.arange(len(attempts)), 0)
            is_error &= attempts.node == attempts.node[np.maximum.accumulate(successes)]
        if self.get_earlier_share(subject) < recovery.SHARE_MIN:
            is_error &= ~attempts.is_refused
        return attempts.take(is_error | (attempts.result <= DECLINE))

    def select_needing_success(self, subject: Subject, attempts: Attempts) -> Attempts:
        """Return the attempts for which `needs_success` holds."""
        is_conflict = attempts.has_code(ErrorCode.CONFLICT)
        return attempts.take(np.where(is_conflict, self._counts(subject, True), self._counts(subject, False)))

    def needs_success(self, subject: Subject, op: Op) -> bool:
        """Return whether the completion counts for the rule that the subject must succeed again."""
        return self._counts(subject, op.type != "ok" and op.error_code == ErrorCode.CONFLICT)

    def _counts(self, subject: Subject, is_conflict: bool) -> bool:
        if subject.kind in self._settings.required:
            return not (is_conflict and subject.node)
        return not (is_conflict or subject.node)

    def read_answer(self, subject: Subject, op: Op) -> bool | None:
        """Return whether the next completion after the heal is an answer, or None if it does not count."""
        if op.type == "ok":
            if subject.kind in self._primaries:
                self._primaries[subject.kind] = str(op.node)
            return True
        if self._primaries.get(subject.kind) not in (None, str(op.node)):
            return self._read(op) or None
        # A refusal may be the normal response to an operation that hardly ever got another one.
        if op.type == "fail" and self.get_earlier_share(subject) < recovery.SHARE_MIN:
            return self._read(op) or None
        return self._read(op)

    def get_earlier_share(self, subject: Subject) -> float:
        if subject not in self._shares:
            self._shares[subject] = recovery.estimate_share(self._answered[subject])
        return self._shares[subject]

    def get_standard(self, subject: Subject) -> recovery.Standard:
        if subject not in self._standards:
            self._standards[subject] = self._create_standard(subject)
        return self._standards[subject]

    def has_plain_refusals(self, stretch: Stretch) -> bool:
        """Return whether most errors are refusals without a code, of kinds that need not succeed."""
        is_required = bool(stretch.errors.of_operations(self._settings.required))
        return not is_required and stretch.errors.has_mostly(ErrorCode.REFUSED)

    def may_be_sold_out(self, stretch: Stretch) -> bool:
        # What is sold out does not return now and then.
        return not stretch.is_intermittent and self.has_plain_refusals(stretch)

    def _create_standard(self, subject: Subject) -> recovery.Standard:
        answered = self._answered[subject]
        if not self._settings.on_every_node:  # a client that competes may rightly time out
            return recovery.Standard.for_unreliable(answered, 0.0, recovery.MARGIN)
        # Of many subjects of an unreliable system, some have a flawless baseline by luck.
        whole = Subject(subject.kind) if subject.node else Subject()
        is_typical = self._is_reliable(whole) or len(answered) >= recovery.ANSWERS_AFTER_FAULTS
        if is_typical and self._is_reliable(subject):
            return recovery.Standard.for_reliable(answered)
        share_min = 0.0 if subject.node else recovery.SHARE_MIN
        return recovery.Standard.for_unreliable(answered, share_min, recovery.UNRELIABLE_MARGIN)

    def _is_reliable(self, subject: Subject) -> bool:
        if subject not in self._reliable:
            self._reliable[subject] = recovery.is_reliable(self._answered[subject])
        return self._reliable[subject]

    def _classify(self, op: Op) -> str | None:
        return None if op.type != "ok" and op.error_code in UNSENT else self._settings.classify(op)

    def _read(self, op: Op) -> bool | None:
        if op.type == "ok" or op.error_code in self._declines:
            return True
        return None if op.error_code in DOUBTED else False
