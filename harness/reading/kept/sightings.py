"""Derives the losses and the doubts of a failed run, which decide whether a kept failure accepts it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from splitbrain.harness.history import History
from splitbrain.harness.reading.judge.losses import LostWrites, list_lost_writes
from splitbrain.harness.reading.judge.third_party import BACK
from splitbrain.harness.reading.kept.extent import Loss, locate_loss
from splitbrain.harness.reading.kept.lost_writes import find_writes
from splitbrain.harness.records.failure_kinds import LOST_WRITE
from splitbrain.harness.records.options import Roles
from splitbrain.harness.store import Results
from splitbrain.harness.store.failures import Failure, list_verdict_failures
from splitbrain.harness.store.signatures import list_red_failures
from splitbrain.harness.verdict import Evidence, Excuse, Verdict

_HARNESS_PROBLEMS = ("setup", "injection", "harness", "store", "client")
_OUTAGES = ("crash", "recovery", "violation")
_DOUBTS_OF_RESPONSES = ("page-limit", "ambiguous-row")
"""The kinds of doubt about a response that did arrive, which no outage explains."""


def locate_losses(history: History, failures: Iterable[Failure], roles: Roles) -> dict[str, Loss]:
    """Return the loss of each key whose failures have lost writes. It is empty if they cannot be dated."""
    by_key: dict[str, list[Failure]] = {}
    for failure in failures:
        by_key.setdefault(failure.key, []).append(failure)
    found = {key: find_writes(history, alike) for key, alike in by_key.items()}
    return {
        key: locate_loss(history, writes or LostWrites((), ()), roles)
        for key, writes in found.items()
        if writes or key == LOST_WRITE
    }


def find_doubt(results: Results) -> str:
    """Return why a failed run cannot rule out other failures.

    An outage may explain missing evidence, unlike the crash of a third-party service that has come back.
    Lost or unfinished work explains only that it was not seen.
    """
    for problem in results.problems:
        if problem.kind in _HARNESS_PROBLEMS and problem.excuse is None:
            return problem.message
    outages = [problem for problem in results.problems if problem.kind in _OUTAGES and problem.code != BACK]
    has_outage = any(not _is_doubt(problem.excuse) for problem in outages) or any(
        verdict.outcome == "liveness" and verdict.valid == "invalid" and not _is_doubt(verdict.excuse)
        for verdict in results.verdicts
    )
    if outages and not has_outage:
        return outages[0].message
    undone = {index for failure in list_red_failures(results) for index in _list_undone_work(failure)}
    for verdict in results.verdicts:
        is_undecided = _is_doubt(verdict.excuse) or (verdict.valid == "unknown" and verdict.excuse is None)
        doubts = verdict.evidence if is_undecided else _list_further_doubts(verdict)
        rest = [one for one in doubts if "unseen" not in one.details or {*one.details["unseen"]} - undone]
        if is_undecided and ((not has_outage and rest == doubts) or "traceback" in verdict.details):
            return f"{verdict.checker}: {verdict.summary}"
        for doubt in rest:
            if not has_outage or doubt.kind in _DOUBTS_OF_RESPONSES:
                return f"{verdict.checker}: {doubt.summary}"
    return ""


def _list_undone_work(failure: Failure) -> Sequence[int]:
    """Return the indices of the acknowledgements whose work a failure shows as lost or unfinished."""
    if (found := failure.evidence) is None:
        return ()
    return [*found.details.get("affected", ())] if found.kind == "not-empty" else list_lost_writes(found)


def _list_further_doubts(verdict: Verdict) -> list[Evidence]:
    """Return the doubts beside a verdict's violations. A possible loss adds nothing to a certain one."""
    if verdict.valid != "invalid":
        return []
    has_loss = any(failure.kind == LOST_WRITE for failure in list_verdict_failures(verdict))
    return [doubt for doubt in verdict.doubts if not (has_loss and doubt.kind == "may-be-lost")]


def _is_doubt(excuse: Excuse | None) -> bool:
    return excuse is not None and excuse.kind == "doubt"
