"""Checks a scripted test's own requests: against a model at `check()`, and against the promise at the end."""

from __future__ import annotations

import json
import threading
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from msgspec import structs

from splitbrain.checkers._common.values import make_hashable
from splitbrain.checkers.catalogue import build_checker_by_name
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.linearizability.models import CasRegister, Model, build_model_by_name
from splitbrain.checkers.script import RequestCheck, reveal_requests
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.operations import SCRIPT, SCRIPT_CALL
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.reading.judge.exemptions import apply_terms
from splitbrain.harness.reading.judge.judgement import collect_sentences
from splitbrain.harness.reading.judge.timed_checks import CHECK_TIMEOUT, run_checker_with_timeout
from splitbrain.harness.records.promises import Promise
from splitbrain.harness.scripted import promised, unserved
from splitbrain.harness.scripted.nemesis import ScriptedFaults
from splitbrain.harness.scripted.witness import Witness
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.terms import build_terms
from splitbrain.harness.test import Checker, Test
from splitbrain.harness.verdict import UNTESTED, Verdict

_WEAKER_REGISTERS = ("sessions", "consistent-prefix", "staleness")
"""The catalogue's checkers of reads and writes. Its others need the operations of their own workloads."""
_REGISTER = CasRegister.functions
_NAMES_MAX = 8
_PASSED = ("valid", "allowed")
_SEVERITY = ("valid", "allowed", "unknown", "invalid")
_UNRECORDED_WRITES = (
    "If the test or a fixture has also changed that key, record every write, or call cluster.ignore_keys()."
)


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


@dataclass
class _Group:
    """The events of the keys that one checker judges together."""

    promise: Promise
    checker: Checker
    is_promised: bool
    """False if the checker asks more than the system or the test, so that a violation is only a doubt."""
    events: list[Op] = field(default_factory=list)


@dataclass
class _Closing:
    """A test's requests, sorted by what can judge them when the test ends."""

    groups: dict[Hashable, _Group] = field(default_factory=dict)
    unjudged: dict[str, list[Op]] = field(default_factory=dict)
    """The other events, by the reason."""
    mixed_keys: set[Any] = field(default_factory=set)
    """The keys with a request whose effect their model does not know."""
    unread_keys: set[Any] = field(default_factory=set)

    def leave_out(self, events: Iterable[Op], why: str) -> None:
        self.unjudged.setdefault(why, []).extend(events)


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
        self.ignored_keys: set[str] = set()
        self.ignored_functions: set[str] = set()
        self.has_other_access = False
        """Whether the test has had a way to change a key without recording it. That only selects advice."""
        self.recorded_functions: set[str] = set()
        """The functions of the calls that the test has made with its own client."""
        self.client_processes: set[int | str] = set()
        """The processes of the calls that the test has made with the system's client."""
        self.recovered_at = 0
        """The number of events when `wait_for_recovery()` last returned."""
        self.missed_recovery: str | None = None
        """What the system still lacked when closing gave up waiting for its recovery."""
        self._test, self._faults = test, faults
        self._lock = threading.RLock()
        self._revealed: list[Op] = []
        self._passed: dict[tuple[str, bool], _PassedCheck] = {}
        self._judged_until: dict[str | None, int] = {}
        """By function, the events that a `check()` has judged. A `Checker` judges all, which is None."""
        self._own_functions: set[str | None] = set()
        """The functions to which a `check()` has given a meaning of the user's choice."""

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
            end = self.count_events()
            events = self._list_unignored_events()
            if spec is None:
                verdict = _judge(checker, events)
            else:
                events = promised.rename_functions(events, spec.functions)
                verdict = self._check_model(name, checker, spec, events)
            if may_warn and verdict.valid == "valid" and _has_only_written(events):
                verdict = _add_notes(verdict, [], ["No read succeeded, so check() could not have failed."])
            functions: Collection[str | None] = [None] if spec is None else spec.functions
            self._judged_until |= dict.fromkeys(functions, end)
            if name not in promised.WORKLOADS_BY_MODEL and not {*functions} <= _REGISTER:
                self._own_functions.update(functions)
            if verdict.valid == "invalid" or not self._has_found_violation():
                self.latest = RequestCheck(verdict, end)
            return verdict

    def check_promises(self) -> Verdict | None:
        """Check each key as far as the system promises. Return the verdict, unless it has passed."""
        with self._lock:
            if self._has_found_violation():
                return None
            closing = self._sort_requests()
            verdict = self._judge_closing(closing)
            has_failed_check = self.latest is not None and not self.latest.has_passed
            if has_failed_check and (verdict is None or verdict.valid != "invalid"):
                return None  # that check may have ended the test
            if verdict is not None and verdict.valid not in _PASSED:
                self.latest = RequestCheck(verdict, self.count_events())
                return verdict
            verdict = verdict or (self.latest.verdict if self.latest else None)
            notes = self._describe_left_out(closing)
            if verdict is not None or notes:
                verdict = verdict or Verdict(checker=SCRIPT, valid="valid", summary="")
                if self._test.has_load:  # the run's summary is then about the load
                    verdict = _add_notes(verdict, [], notes)
                else:
                    verdict = _add_notes(verdict, notes, [])
                self.latest = RequestCheck(verdict, self.count_events())
            return None

    def ignore(self, *, keys: Iterable[str] = (), functions: Iterable[str] = ()) -> None:
        """Leave these requests out of all later checks."""
        with self._lock:
            self.ignored_keys.update(keys)
            self.ignored_functions.update(functions)
            self._passed.clear()  # they count the events that they have seen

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

    def _list_unignored_events(self) -> list[Op]:
        def is_ignored(op: Op) -> bool:
            return op.key in self.ignored_keys or op.f in self.ignored_functions

        return [op for op in self._reveal() if op.process == NEMESIS or not is_ignored(op)]

    def _parse(self, events: Sequence[Op], functions: Collection[str]) -> Sequence[Op]:
        return self._parse_values(events) if {*functions} <= _REGISTER else events

    def _parse_values(self, events: Sequence[Op]) -> Sequence[Op]:
        if not self.reads_texts:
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
        notes = _describe_omission("requests without a model", (op.f for op in others))
        return self._judge_keys(checker, judged), notes

    def _judge_keys(self, checker: Checker, events: Sequence[Op]) -> Verdict:
        """Return the verdict on some keys. A failure names the mistakes of a test that look the same."""
        verdict = _judge(checker, events)
        if verdict.valid != "invalid":
            return verdict
        if "cas" in map(_canonicalize, self.recorded_functions):
            lenient = promised.drop_mismatches_of_rewritten_values(events)
            if lenient != [*events] and _judge(checker, lenient).valid != "invalid":
                return _make_undecided(
                    verdict,
                    "a `cas` has failed for a value that was written more than once. If it compares a "
                    "version, raise Refused in its block instead of setting the result to False.",
                )
        return _add_notes(verdict, [_UNRECORDED_WRITES], []) if self.has_other_access else verdict

    def _sort_requests(self) -> _Closing:
        closing = _Closing()
        by_key: dict[Any, list[Op]] = {}
        for op in self._parse_values(self._list_unignored_events()):
            if op.process != NEMESIS:
                by_key.setdefault(op.key, []).append(op)
        closing.leave_out(by_key.pop(None, ()), "they have no key")
        promises = self._test.system.promises(self._test.options)
        for key, events in by_key.items():
            if key in self._faults.load_keys:
                closing.leave_out(events, "the workload uses their keys too")
            elif self._has_own_model(events, promises):
                closing.leave_out(events, "they follow the last check() with their model")
            else:
                self._sort_key(events, promises, closing)
        self.has_other_access |= any(closing.unjudged.values())
        return closing

    def _has_own_model(self, events: Sequence[Op], promises: Mapping[str, Promise]) -> bool:
        """Return whether the user has chosen a key's model. `read`, `write` and `cas` keep their promise."""
        used = {op.f for op in events}
        if not self._own_functions.isdisjoint(used - _REGISTER):
            return True
        if None not in self._own_functions:
            return False
        # A `Checker` names no functions, so it replaces the promise only for those that the promise lacks.
        model = promised.choose_model(events)
        functions = promised.get_functions(model)
        is_known = all(promised.translate(f, functions) in functions for f in used)
        has_promise = model == promised.REGISTER or promised.find_promise(model, events, promises) is not None
        return not (is_known and has_promise)

    def _sort_key(self, events: Sequence[Op], promises: Mapping[str, Promise], closing: _Closing) -> None:
        """Add one key's events to `closing`."""
        model = promised.choose_model(events)
        functions = promised.get_functions(model)
        renamed = promised.rename_functions(events, functions)
        known = [op for op in renamed if op.f in functions]
        if unknown := [op for op in renamed if op.f not in functions]:
            closing.leave_out(unknown, "no built-in model has them")
            closing.mixed_keys.add(events[0].key)
        promise = promised.find_promise(model, known, promises)
        if promised.has_doubtful_write(events):
            closing.mixed_keys.add(events[0].key)
        if promise is None and self.recorded_functions and model in promised.UNAMBIGUOUS_MODELS:
            promise = promised.DEFAULT_PROMISE  # the test has recorded its calls for this check
        if model == "counter":
            known = promised.read_missing_counter_as_zero(known)
        initial = promised.find_initial_value(model, known)
        checker = None if promise is None else promised.build_checker(model, promise, initial)
        is_promised = checker is not None
        if not is_promised and model in promised.UNAMBIGUOUS_MODELS and self._list_unchecked(events):
            promise = promised.DEFAULT_PROMISE  # linearizable calls keep any weaker promise too
            checker = promised.build_checker(model, promise, initial)
        if promise is None or checker is None:
            unordered = [op for op in events if promised.translate(op.f, functions) in functions]
            closing.leave_out(unordered, "the system promises no order for them")
        elif not _can_show_violation(known):
            closing.unread_keys.update(op.key for op in self._list_unchecked(events))
        elif not _is_constant(known):
            alike = model, str(promise), is_promised, repr(initial)
            closing.groups.setdefault(alike, _Group(promise, checker, is_promised)).events.extend(known)

    def _judge_closing(self, closing: _Closing) -> Verdict | None:
        """Return the worst verdict on the requests, or None if nothing has judged or doubted them."""
        verdicts = [self._judge_promise(group, closing.mixed_keys) for group in closing.groups.values()]
        if doubt := self._explain_missing_verdict(closing):
            verdicts.append(Verdict(checker=SCRIPT, valid="unknown", outcome="test", summary=doubt))
        if not verdicts:
            return None
        worst = max(verdicts, key=lambda one: (_SEVERITY.index(one.valid), one.hoped))
        if worst.valid not in _PASSED:
            return worst
        return _add_notes(worst, [one.summary for one in verdicts], collect_sentences(verdicts, UNTESTED))

    def _judge_promise(self, group: _Group, mixed_keys: Collection[Any]) -> Verdict:
        test, promise = self._test, group.promise
        checker = apply_terms(group.checker, build_terms(promise, test))
        faults = [op for op in self._reveal() if op.process == NEMESIS]
        events = sorted([*faults, *group.events], key=lambda op: op.index)
        verdict = self._judge_keys(checker, events)
        if verdict.valid == "invalid" and not group.is_promised:
            why = (
                "the calls are not linearizable, and the system promises no other order for them. End the "
                "test with cluster.check() and the model that you expect, or call cluster.ignore_keys()."
            )
            return _make_undecided(verdict, why)
        if verdict.valid == "invalid" and any(op.key in mixed_keys for op in events):
            certain = self._judge_keys(checker, [op for op in events if op.key not in mixed_keys])
            why = (
                "that key also has a request that its model lacks, or a write that returned False. Raise "
                "Refused in the block of a write that had no effect, and name a call that changes nothing in "
                "cluster.ignore_calls(). Otherwise call cluster.ignore_keys(), or pass check() a model."
            )
            verdict = certain if certain.valid == "invalid" else _make_undecided(verdict, why)
        has_decided = verdict.valid == "invalid" or (verdict.hoped and self.decisive_promise is None)
        if has_decided:
            self.decisive_promise = promise
        return verdict

    def _explain_missing_verdict(self, closing: _Closing) -> str | None:
        """Return why the test cannot pass although it shows no violation, or None if it can."""
        for why, events in closing.unjudged.items():
            if functions := {op.f for op in self._list_unchecked(events) if self._is_call(op)}:
                return (
                    f"Nothing has judged the recorded calls ({_format_names(functions)}), because {why}. "
                    "End the test with cluster.check() and their model, or name them in "
                    "cluster.ignore_calls() or cluster.ignore_keys()."
                )
        requests = [op for op in self._list_unignored_events() if op.process != NEMESIS]
        calls = [*filter(self._is_call, requests)]
        if calls and not any(map(_is_answer, calls)):
            return (
                "No request of the test has succeeded, so the system was not tested. Write a value first, "
                "or name the requests that are meant to fail in cluster.ignore_calls()."
            )
        return unserved.describe(self.list_unserved_calls()) or self.missed_recovery

    def _is_call(self, event: Op) -> bool:
        """Return whether the event is no HTTP request, which only the test's assertions judge."""
        return event.f in self.recorded_functions or event.process in self.client_processes

    def list_unserved_calls(self) -> list[Op]:
        """Return the failures that no fault excuses, and that no success of the same kind makes up for."""
        with self._lock:
            events = [op for op in self._list_unignored_events() if op.key not in self._faults.load_keys]
            return unserved.list_unserved_calls(events, self.recovered_at, self.client_processes)

    def _list_unchecked(self, events: Iterable[Op]) -> list[Op]:
        """Return the invocations that no `check()` has judged."""
        until = self._judged_until
        unchecked = []
        for op in events:
            names = [None, op.f] if op.key is None else [None, op.f, _canonicalize(op.f)]
            if op.type == "invoke" and all(op.index >= until.get(name, 0) for name in names):
                unchecked.append(op)
        return unchecked

    def _describe_left_out(self, closing: _Closing) -> list[str]:
        """Return the sentences that name the requests which only the test's assertions have judged."""
        notes = _describe_omission("keys", self.ignored_keys, "the test ignores them")
        notes += _describe_omission("calls", self.ignored_functions, "the test ignores them")
        notes += _describe_omission("keys", closing.unread_keys, "no read of them succeeded")
        for why, events in closing.unjudged.items():
            notes += _describe_omission("requests", (op.f for op in self._list_unchecked(events)), why)
        return notes


def _canonicalize(f: str) -> str:
    return promised.translate(f, _REGISTER)


def _can_show_violation(events: Sequence[Op]) -> bool:
    return any(op.type == "ok" for op in events) and not _has_only_written(events)


def _is_constant(events: Sequence[Op]) -> bool:
    """Return whether a key was only read, and always had the same value."""
    values = {make_hashable(op.value) for op in events if op.type == "ok"}
    return len(values) == 1 and all(op.f == "read" for op in events)


def _is_answer(event: Op) -> bool:
    return event.type == "ok" or event.code == ErrorCode.MISMATCH


def _has_only_written(events: Iterable[Op]) -> bool:
    """Return whether the answered requests are only such that no result of theirs can break a model."""
    answers = [op for op in events if _is_answer(op)]
    return all(op.f in ("write", "enqueue") or _is_blind_addition(op) for op in answers)


def _is_blind_addition(event: Op) -> bool:
    """Return whether the event is an `add` that does not say whether it has changed a set."""
    return event.f == "add" and not isinstance(event.value, bool)


def _make_undecided(violation: Verdict, why: str) -> Verdict:
    summary = f"Not decided: {why} The check found: {violation.summary}"
    return Verdict(checker=violation.checker, valid="unknown", summary=summary)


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


def _describe_omission(what: str, names: Iterable[Any], why: str = "") -> list[str]:
    """Return the sentence that names what a check has left out, if there is anything."""
    if not (shown := _format_names(names)):
        return []
    reason = f", because {why}" if why else ""
    return [f"The check left out the {what} ({shown}){reason}."]


def _format_names(names: Iterable[Any]) -> str:
    shown = sorted({*map(str, names)})
    more = f" and {len(shown) - _NAMES_MAX:,} more" if len(shown) > _NAMES_MAX else ""
    return ", ".join(shown[:_NAMES_MAX]) + more


def _add_notes(verdict: Verdict, notes: Sequence[str], warnings: Sequence[str]) -> Verdict:
    """Return the verdict with `notes` in its summary, and with `warnings` among what was not tested."""
    untested = dict.fromkeys([*collect_sentences([verdict], UNTESTED), *warnings])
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
