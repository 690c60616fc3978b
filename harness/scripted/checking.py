"""Checks a scripted test's own requests against a model, while the test runs."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any

import msgspec

from splitbrain.checkers.catalogue import build_checker_by_name
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.linearizability.models import CasRegister, Model, build_model_by_name
from splitbrain.checkers.script import reveal_requests
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.run.checking import CHECK_TIMEOUT, run_checker_with_timeout
from splitbrain.harness.test import Checker
from splitbrain.harness.verdict import Verdict

_WEAKER_REGISTERS = ("sessions", "consistent-prefix", "staleness")
"""The catalogue's checkers of reads and writes. Its others need the operations of their own workloads."""

Bodies = Mapping[tuple[int | str, bool], Any]
"""The bodies of HTTP messages, by their process and whether they are the response. They may have passwords,
so they stay out of the run's history, which its report contains."""


class CheckFailed(AssertionError):
    """An error for requests that break their model, or that could not be judged."""

    def __init__(self, verdict: Verdict) -> None:
        proofs = [one.summary for one in verdict.evidence if one.summary not in verdict.summary]
        super().__init__("\n".join([f"{verdict.checker}: {verdict.valid}: {verdict.summary}", *proofs]))
        self.verdict = verdict


def build_history(events: Sequence[Op], bodies: Bodies) -> History:
    """Return the test's requests and faults as a history of their own."""
    return History(msgspec.structs.replace(op, index=at) for at, op in enumerate(_reveal(events, bodies)))


def _reveal(events: Sequence[Op], bodies: Bodies) -> list[Op]:
    revealed = reveal_requests(events)
    for at, op in enumerate(revealed):
        if (part := (op.process, op.type == "ok")) in bodies:
            revealed[at] = msgspec.structs.replace(op, value=[op.value, bodies[part]])
    return revealed


def check_requests(
    events: Sequence[Op],
    bodies: Bodies,
    load_keys: Collection[str],
    model: str | type[Model] | Checker,
    *,
    is_text: bool,
) -> Verdict:
    """Return the verdict on the requests among the test's `events`. Raises ValueError if one has no model."""
    __tracebackhide__ = True
    checker, functions = _build_checker(model)
    revealed = _reveal(events, bodies)
    for event, op in zip(events, revealed, strict=True):
        if op.key in load_keys and functions is not None:
            raise ValueError(
                f"check() cannot judge the key {op.key!r}, which the workload uses too: use another key"
            )
        if op.type == "invoke" and functions is not None and op.f not in functions:
            raise ValueError(
                f"check() cannot judge the request {event.value['call']} to {op.node}: the model has only "
                f"{', '.join(sorted(functions))}. Send those with `cluster.client(node)`, or pass a subclass "
                f"of `splitbrain.Model` that has {op.f!r}"
            )
    if not any(op.type == "ok" for op in revealed):
        summary = "No request of the test has succeeded, so there is nothing to judge. Write a value first."
        return Verdict(checker=checker.name, valid="unknown", outcome="test", summary=summary)
    if is_text and functions is not None and {*functions} <= CasRegister.functions:
        revealed = [
            op if op.process == NEMESIS else msgspec.structs.replace(op, value=_parse_texts(op.value))
            for op in revealed
        ]
    verdict = run_checker_with_timeout(checker, History(_fill_gaps(revealed)), CHECK_TIMEOUT)
    if checker.name == "sessions" and verdict.valid == "invalid":
        apart = [msgspec.structs.replace(op, first_process=None) for op in revealed]
        if run_checker_with_timeout(checker, History(_fill_gaps(apart)), CHECK_TIMEOUT).valid != "invalid":
            summary = (
                "Not decided: the client reconnected after an error. If that starts a new session, call "
                f"cluster.client() again. Otherwise this is a violation: {verdict.summary}"
            )
            return Verdict(checker=checker.name, valid="unknown", summary=summary)
    return verdict


def _parse_texts(value: Any) -> Any:
    """Return a value as a system file's client may read it back. It sends "1" and 1 alike."""
    if isinstance(value, str):
        with suppress(ValueError, RecursionError):
            value = json.loads(value)
    return [*map(_parse_texts, value)] if isinstance(value, list) else value


def has_only_written(events: Sequence[Op]) -> bool:
    """Return whether the answered requests are only such that no result of theirs can break a model."""
    answers = (op for op in reveal_requests(events) if op.type == "ok" or op.code == ErrorCode.MISMATCH)
    return all(op.f in ("write", "enqueue") for op in answers)


def _build_checker(model: str | type[Model] | Checker) -> tuple[Checker, Collection[str] | None]:
    """Return the checker of a model and the functions that it knows, or None if it does not declare them."""
    __tracebackhide__ = True
    if isinstance(model, type) and issubclass(model, Model):
        if not model.__qualname__.isidentifier():
            raise ValueError(f"check() needs the model {model.__name__} at the top level of its module")
        model = f"{model.__module__}:{model.__name__}"
    if not isinstance(model, str):
        if isinstance(model, type) or not hasattr(model, "check"):
            raise TypeError(f"check() takes a model's name, a subclass of Model or a checker, not {model!r}")
        return model, None
    if model.partition(":")[0] in _WEAKER_REGISTERS and (checker := build_checker_by_name(model)):
        return checker, CasRegister.functions
    return Linearizable(model), build_model_by_name(model).functions


def _fill_gaps(events: Sequence[Op]) -> list[Op]:
    """Add placeholders for the background load, so that a proof has the indices of the run's history."""
    filled: list[Op] = []
    for event in events:
        filled += [Op(at, event.time, "info", NEMESIS, "load") for at in range(len(filled), event.index)]
        filled.append(event)
    return filled
