"""Checks a scripted test's own requests: against a model at `check()`, and against the promise at the end."""

from __future__ import annotations

import json
import threading
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from msgspec import structs

from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.catalogue import build_checker_by_name
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.linearizability.models import CasRegister, Model, build_model_by_name
from splitbrain.checkers.script import RequestCheck, reveal_requests
from splitbrain.checkers.versions.stale_reads import StaleReads
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.operations import SCRIPT, SCRIPT_CALL
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.judge.exemptions import apply_terms
from splitbrain.harness.judge.judgement import collect_sentences
from splitbrain.harness.records.promises import Promise
from splitbrain.harness.run.checking import CHECK_TIMEOUT, run_checker_with_timeout
from splitbrain.harness.scripted.nemesis import ScriptedFaults
from splitbrain.harness.scripted.unrecorded import UnrecordedWriters, Writer, list_writing_requests
from splitbrain.harness.scripted.witness import Witness
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.terms import build_terms
from splitbrain.harness.test import Checker, Test
from splitbrain.harness.verdict import UNTESTED, Verdict

_WEAKER_REGISTERS = ("sessions", "consistent-prefix", "staleness")
"""The catalogue's checkers of reads and writes. Its others need the operations of their own workloads."""
_REGISTER = CasRegister.functions
_NAMES_MAX = 8
_WITHOUT_PROMISE = Promise("Recorded calls are linearizable, unless the system promises less for `register`")
_PASSED = ("valid", "allowed")


class CheckFailed(AssertionError):
    """An error for requests that break their model, or that could not be judged."""

    def __init__(self, verdict: Verdict) -> None:
        proofs = [one.summary for one in verdict.evidence if one.summary not in verdict.summary]
        super().__init__("\n".join([f"{verdict.checker}: {verdict.valid}: {verdict.summary}", *proofs]))
        self.verdict = verdict
        self.thread = threading.current_thread()


@dataclass
class _PassedCheck:
    """A `check()` that has passed, and what lets the next one with its model start from there."""

    witness: Witness
    events: int
    verdict: Verdict
    notes: Sequence[str]


class RequestChecks:
    """The requests of one test, and their checks. Any thread may use it."""

    def __init__(self, test: Test, faults: ScriptedFaults) -> None:
        self.latest: RequestCheck | None = None
        """The latest check that found a violation, or else the latest of all."""
        self.decisive_promise: Promise | None = None
        """The system's promise, if the requests have broken it or needed one of its exceptions."""
        self.bodies: dict[tuple[int | str, bool], Any] = {}
        """The bodies of HTTP messages, by their process and whether they are the response. They may have
        passwords, so they stay out of the run's history, which its report contains."""
        self.commands: list[Writer] = []
        """When the test ran commands on nodes."""
        self.recorded_functions: set[str] = set()
        """The functions of the calls that the test has made with its own client."""
        self._test, self._faults = test, faults
        self._lock = threading.RLock()
        self._revealed: list[Op] = []
        self._passed: dict[tuple[str, bool], _PassedCheck] = {}
        self._judged_until: dict[str | None, int] = {}
        """By function, the events that a `check()` has judged. A `Checker` judges all, which is None."""

    @property
    def reads_texts(self) -> bool:
        """Whether a client may send 1 and "1" alike, as a system file's and many libraries do."""
        is_described = isinstance(self._test.system, DescribedSystem) and not self._test.options.client
        return is_described or bool(self.recorded_functions)

    def count_events(self) -> int:
        """Return the index after the test's latest event."""
        return self._faults.events[-1].index + 1 if self._faults.events else 0

    def build_history(self) -> History:
        """Return the test's requests and faults as a history of their own."""
        return History(structs.replace(op, index=at) for at, op in enumerate(self._reveal()))

    def check(self, model: str | type[Model] | Checker, *, may_warn: bool) -> Verdict:
        """Return the verdict on the requests so far. Raises ValueError if the model cannot judge them."""
        __tracebackhide__ = True
        with self._lock:
            name, checker, spec = _build_checker(model)
            events = self._reveal()
            if spec is None:
                verdict = _judge(checker, events)
            else:
                verdict = self._check_model(name, checker, spec, events)
            if may_warn and verdict.valid == "valid" and _has_only_written(events):
                verdict = _add_notes(verdict, [], ["No read succeeded, so check() could not have failed."])
            end = events[-1].index + 1 if events else 0
            self._judged_until |= dict.fromkeys([None] if spec is None else spec.functions, end)
            if verdict.valid == "invalid" or not self._has_found_violation():
                self.latest = RequestCheck(verdict, end)
            return verdict

    def check_promise(self, *, has_address: bool) -> Verdict | None:
        """Check the registers as far as the system promises. Return the verdict, unless it has passed."""
        with self._lock:
            if self._has_found_violation():
                return None
            events = self._parse(self._reveal(), _REGISTER)
            verdict, notes, warnings = self._judge_promise(events, has_address)
            if verdict is not None and verdict.valid not in _PASSED:
                self.latest = RequestCheck(verdict, self.count_events())
                return verdict
            if self.latest is not None and not self.latest.has_passed:  # it may have ended the test
                return None
            verdict = verdict or (self.latest.verdict if self.latest else None)
            if verdict is not None or notes or warnings:
                verdict = verdict or Verdict(checker=SCRIPT, valid="valid", summary="")
                if self._test.has_load:  # the run's summary is then about the load
                    notes, warnings = [], [*notes, *warnings]
                self.latest = RequestCheck(_add_notes(verdict, notes, warnings), self.count_events())
            return None

    def _has_found_violation(self) -> bool:
        return self.latest is not None and self.latest.verdict.valid == "invalid"

    def _reveal(self) -> list[Op]:
        with self._lock:
            for op in reveal_requests(self._faults.events[len(self._revealed) :]):
                part = op.process, op.type == "ok"
                has_body = part in self.bodies
                self._revealed.append(
                    structs.replace(op, value=[op.value, self.bodies[part]]) if has_body else op
                )
            return self._revealed.copy()

    def _parse(self, events: Sequence[Op], functions: Collection[str]) -> Sequence[Op]:
        if not (self.reads_texts and {*functions} <= _REGISTER):
            return events
        return [
            op if op.process == NEMESIS else structs.replace(op, value=_parse_texts(op.value))
            for op in events
        ]

    def _check_model(self, name: str, checker: Checker, model: Model, events: Sequence[Op]) -> Verdict:
        __tracebackhide__ = True
        functions, is_register = model.functions, name in ("register", "cas-register")
        passed = self._passed.pop((name, self.reads_texts), None)
        witness = passed.witness if passed else Witness(model, is_strict_register=is_register)
        is_explained = witness.extend(self._parse(events[passed.events if passed else 0 :], functions))
        if shared := self._faults.load_keys.intersection(witness.states):
            raise ValueError(
                f"check() cannot judge the key {min(shared)!r}, which the workload uses too: use another key"
            )
        if passed and is_explained:
            summary = f"{witness.successes:,} successful operations keep the model {name}."
            verdict, notes = structs.replace(passed.verdict, summary=summary), passed.notes
        else:
            verdict, notes = self._judge_model(checker, functions, self._parse(events, functions))
        if verdict.valid in _PASSED:
            self._passed[name, self.reads_texts] = _PassedCheck(witness, len(events), verdict, notes)
        return _add_notes(verdict, notes, [])

    def _judge_model(
        self, checker: Checker, functions: Collection[str], events: Sequence[Op]
    ) -> tuple[Verdict, list[str]]:
        __tracebackhide__ = True
        requests = [op for op in events if op.type == "invoke"]
        others = [op for op in requests if op.f not in functions]
        for op in others:
            if op.key is not None or len(others) == len(requests):
                call = next(one.value["call"] for one in self._faults.events if one.index == op.index)
                raise ValueError(
                    f"check() cannot judge the request {call} to {op.node}: the model has only "
                    f"{', '.join(sorted(functions))}. Send those with `cluster.client(node)`, or pass a "
                    f"subclass of `splitbrain.Model` that has {op.f!r}"
                )
        judged = [op for op in events if op.process == NEMESIS or op.f in functions]
        notes = _name("requests without a model", (op.f for op in others))
        if not {*functions} <= _REGISTER:
            return _judge(checker, judged), notes
        writers = [*self.commands, *list_writing_requests(events, functions)]
        verdict, changed = _judge_registers(checker, judged, UnrecordedWriters(writers, needs_evidence=True))
        return verdict, notes + _name("keys with a value that no recorded request wrote", changed)

    def _judge_promise(
        self, events: Sequence[Op], has_address: bool
    ) -> tuple[Verdict | None, list[str], list[str]]:
        """Return the verdict, if there is something to judge, and the notes and warnings on the rest."""
        test, requests = self._test, [op for op in events if op.type == "invoke"]
        others = [op for op in requests if op.f not in _REGISTER or op.key is None]
        written = {op.key for op in requests if op.f != "read"}
        shared = written & self._faults.load_keys
        keys = written - shared - {None, *(op.key for op in others)}
        judged = [op for op in events if op.process == NEMESIS or op.key in keys]

        def list_unchecked(ops: Iterable[Op]) -> list[Op]:
            until = self._judged_until
            return [op for op in ops if op.index >= max(until.get(op.f, 0), until.get(None, 0))]

        unmodelled = {op.f for op in list_unchecked(others)}
        notes = _name("requests without a model", unmodelled - self.recorded_functions)
        only_read = (op.key for op in list_unchecked(events) if _is_read(op) and op.key not in written)
        notes += _name("keys that the test never wrote", only_read)
        warnings = _name("keys that the workload uses too", shared)
        why = "it knows only read, write, delete and cas on a key; pass check() a model for others"
        warnings += _name("recorded calls", unmodelled & self.recorded_functions, why)
        promise = test.system.promises(test.options).get("register")
        if promise is None and self.recorded_functions:  # the test has recorded its calls for this check
            promise = _WITHOUT_PROMISE
        if not _can_fail(judged) or promise is None or promise.is_eventual:
            why = "no read of them succeeded"
            if _can_fail(judged):
                why = "the system promises no order for `register`; cluster.check() judges them"
            unchecked = {str(op.key) for op in list_unchecked(requests) if op.key in keys}
            return None, notes + _name("keys", unchecked, why), warnings
        checker: Checker = (
            Linearizable(initial=INFER_INITIAL)
            if promise.forbids_stale_reads
            else StaleReads(promise.staleness, initial=INFER_INITIAL)
        )
        writers = [*self.commands, *list_writing_requests(events, _REGISTER)]
        verdict, changed = _judge_registers(
            apply_terms(checker, build_terms(promise, test.system, test.options)),
            judged,
            UnrecordedWriters(writers, has_address),
        )
        why = "a command or an unrecorded request may have changed them; if not, call cluster.check()"
        warnings += _name("keys", changed, why)
        if not _can_fail([op for op in judged if op.key not in changed]):
            return None, notes, warnings
        if verdict.valid == "invalid" or verdict.hoped:
            self.decisive_promise = promise
        if verdict.valid == "invalid" and (writers or has_address):
            verdict = _add_notes(verdict, ["If the test has also changed that key, record every write."], [])
        return verdict, notes, warnings


def _can_fail(events: Sequence[Op]) -> bool:
    return any(op.type == "ok" for op in events) and not _has_only_written(events)


def _is_read(event: Op) -> bool:
    return event.type == "ok" and event.f == "read"


def _has_only_written(events: Iterable[Op]) -> bool:
    """Return whether the answered requests are only such that no result of theirs can break a model."""
    answers = (op for op in events if op.type == "ok" or op.code == ErrorCode.MISMATCH)
    return all(op.f in ("write", "enqueue") for op in answers)


def _judge_registers(
    checker: Checker, events: Sequence[Op], writers: UnrecordedWriters
) -> tuple[Verdict, set[Any]]:
    """Return the verdict without the keys whose violations the writers explain, and those keys."""
    changed: set[Any] = set()
    while True:
        verdict = _judge(checker, [op for op in events if op.key not in changed])
        if verdict.valid != "invalid" or not (more := writers.find_changed_keys(events, verdict) - changed):
            return verdict, changed
        changed |= more


def _judge(checker: Checker, events: Sequence[Op]) -> Verdict:
    if not any(op.type == "ok" for op in events):
        summary = "No request of the test has succeeded, so there is nothing to judge. Write a value first."
        return Verdict(checker=checker.name, valid="unknown", outcome="test", summary=summary)
    verdict = run_checker_with_timeout(checker, History(_fill_gaps(events)), CHECK_TIMEOUT)
    if checker.name == "sessions" and verdict.valid == "invalid":
        apart = [structs.replace(op, first_process=None) for op in events]
        if run_checker_with_timeout(checker, History(_fill_gaps(apart)), CHECK_TIMEOUT).valid != "invalid":
            summary = (
                "Not decided: the client reconnected after an error. If that starts a new session, call "
                f"cluster.client() again. Otherwise this is a violation: {verdict.summary}"
            )
            return Verdict(checker=checker.name, valid="unknown", summary=summary)
    return verdict


def _name(what: str, names: Iterable[Any], why: str = "") -> list[str]:
    """Return the sentence that names what a check has left out, if there is anything."""
    shown = sorted({*map(str, names)})
    more = f" and {len(shown) - _NAMES_MAX:,} more" * (len(shown) > _NAMES_MAX)
    reason = f", because {why}" * bool(why)
    return (
        [f"The check left out the {what} ({', '.join(shown[:_NAMES_MAX])}{more}){reason}."] if shown else []
    )


def _add_notes(verdict: Verdict, notes: Sequence[str], warnings: Sequence[str]) -> Verdict:
    """Return the verdict with `notes` in its summary, and with `warnings` among what was not tested."""
    untested = [*collect_sentences([verdict], UNTESTED), *warnings]
    summary = " ".join([verdict.summary, *(one for one in notes if one not in verdict.summary)]).strip()
    details = {**verdict.details, **({UNTESTED: " ".join(untested)} if untested else {})}
    return structs.replace(verdict, summary=summary, details=details)


def _parse_texts(value: Any) -> Any:
    """Return a value as a client that sends "1" and 1 alike may read it back."""
    if isinstance(value, str):
        with suppress(ValueError, RecursionError):
            value = json.loads(value)
    return [*map(_parse_texts, value)] if isinstance(value, list) else value


def _build_checker(model: str | type[Model] | Checker) -> tuple[str, Checker, Model | None]:
    """Return a model's name, its checker, and a model that implies it. A `Checker` has only itself."""
    __tracebackhide__ = True
    if isinstance(model, type) and issubclass(model, Model):
        if not model.__qualname__.isidentifier():
            raise ValueError(f"check() needs the model {model.__name__} at the top level of its module")
        model = f"{model.__module__}:{model.__name__}"
    if not isinstance(model, str):
        if isinstance(model, type) or not hasattr(model, "check"):
            raise TypeError(f"check() takes a model's name, a subclass of Model or a checker, not {model!r}")
        return "", model, None
    if model.partition(":")[0] in _WEAKER_REGISTERS and (checker := build_checker_by_name(model)):
        return model, checker, CasRegister()
    return model, Linearizable(model), build_model_by_name(model)


def _fill_gaps(events: Sequence[Op]) -> list[Op]:
    """Add placeholders for the other events, so that a proof has the indices of the run's history."""
    filled: list[Op] = []
    for event in events:
        filled += [Op(at, event.time, "info", NEMESIS, SCRIPT_CALL) for at in range(len(filled), event.index)]
        filled.append(event)
    return filled
