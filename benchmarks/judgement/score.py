"""Compares outcomes with the right ones, groups the wrong ones, and applies the targets."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations

from benchmarks.judgement.cases import LOSS_IN_STOP
from benchmarks.judgement.defaults import DefaultCase
from benchmarks.judgement.runs import Result
from benchmarks.judgement.scripted import ScriptedCase

PASSES = ("valid", "allowed")
REJECTIONS = ("invalid", "no liveness", "crashed")

FALSE_PASS = "broken systems that pass"
UNDESERVED_UNKNOWN = "broken systems without a planted doubt that are unknown"
UNPROMISED_RED = "outages during a fault that are red without a promise"
BLAMED_TWIN = "twins that are blamed"
UNKNOWN_TWIN = "twins that are unknown"
UNTESTED_PASS = "twins that pass although their only fault missed"
WRONG_REMARKS = "twins that pass with a missing or a needless remark"
CHANGED_BY_CHECK = "stored runs to which `splitbrain check` gives another outcome"
NOT_RUN = "runs without a verdict"
MISBUILT = "cases that did not do what they were built for"

TARGETS = {
    FALSE_PASS: 0.0,
    UNDESERVED_UNKNOWN: 0.0,
    UNPROMISED_RED: 0.0,
    BLAMED_TWIN: 0.0,
    UNKNOWN_TWIN: 0.05,
    UNTESTED_PASS: 0.0,
    WRONG_REMARKS: 0.0,
    CHANGED_BY_CHECK: 0.0,
    NOT_RUN: 0.0,
    MISBUILT: 0.0,
}
"""The largest accepted share of each error. The last two mean that something was not measured."""

DEFAULTS_TARGETS = {
    error: 0.02 if error == UNKNOWN_TWIN else share
    for error, share in TARGETS.items()
    if error != WRONG_REMARKS
}
"""The targets of a sample that has only cases of default settings."""

_GROUP_LABELS_MAX = 3


def classify(result: Result) -> str | None:
    """Return what is wrong with a result, or None."""
    case, outcome = result.case, result.outcome
    # A set-up tries each action, so it may be the first to reject a system.
    is_rejected = outcome in REJECTIONS or (outcome == "setup failed" and (case.is_twin or result.has_acted))
    if not (is_rejected or outcome in (*PASSES, "unknown")):
        return NOT_RUN
    if _is_misbuilt(result):
        return MISBUILT
    if is_rejected:
        error = BLAMED_TWIN if case.is_twin else {"undecided": UNPROMISED_RED}.get(case.expectation)
    elif outcome in PASSES:
        error = {"pass": None, "no blame": None, "unknown": UNTESTED_PASS}.get(case.expectation, FALSE_PASS)
        error = error or (WRONG_REMARKS if _has_wrong_remarks(result) else None)
    else:
        error = {"red": UNDESERVED_UNKNOWN, "pass": UNKNOWN_TWIN}.get(case.expectation)
    return error or (CHANGED_BY_CHECK if result.checked_outcome not in (None, outcome) else None)


def _is_misbuilt(result: Result) -> bool:
    if isinstance(result.case, DefaultCase | ScriptedCase):  # to provoke the bug is the run's own task
        return result.case.is_twin and result.has_acted
    return result.symptom is not None if result.case.is_twin else not result.has_acted


def _has_wrong_remarks(result: Result) -> bool:
    if isinstance(result.case, DefaultCase | ScriptedCase):
        return False
    # A register's next write may hide its loss.
    unseen = {LOSS_IN_STOP} if result.outcome == "valid" else set()
    return result.remarks not in (None, result.case.remarks - unseen)


def list_candidates(error: str, results: Sequence[Result]) -> list[Result]:
    """Return the results that could have had this error."""
    if error == CHANGED_BY_CHECK:
        return [result for result in results if result.checked_outcome is not None]
    expectations = {
        FALSE_PASS: ("red", "no pass", "undecided"),
        UNPROMISED_RED: ("undecided",),
        UNDESERVED_UNKNOWN: ("red",),
        BLAMED_TWIN: ("pass", "no blame", "unknown"),
        UNKNOWN_TWIN: ("pass",),
        WRONG_REMARKS: ("pass",),
        UNTESTED_PASS: ("unknown",),
    }.get(error)
    return [result for result in results if expectations is None or result.case.expectation in expectations]


def _choose_targets(results: Sequence[Result]) -> Mapping[str, float]:
    return (
        DEFAULTS_TARGETS
        if all(isinstance(one.case, DefaultCase | ScriptedCase) for one in results)
        else TARGETS
    )


def list_missed_targets(results: Sequence[Result]) -> list[str]:
    counts, targets = Counter(map(classify, results)), _choose_targets(results)
    return [one for one, share in targets.items() if counts[one] > share * len(list_candidates(one, results))]


def group(error: str, results: Sequence[Result]) -> Iterator[tuple[tuple[str, ...], list[Result], int]]:
    """Yield labels that go with the error, the wrong results that have them, and how many results do.

    Each group has the labels that best separate the remaining wrong results from the right ones. Its results,
    right or wrong, are in no later group.
    """
    remaining = [(result, _list_label_sets(result)) for result in list_candidates(error, results)]
    while wrong := Counter(one for result, sets in remaining if classify(result) == error for one in sets):
        total = Counter(one for _, sets in remaining for one in sets)
        # The constant keeps a few results with the same labels by chance from forming a group.
        best = max(wrong, key=lambda one: (wrong[one] ** 2 / (total[one] + 2), -len(one), one))
        members = [result for result, sets in remaining if best in sets and classify(result) == error]
        yield best, members, total[best]
        remaining = [(result, sets) for result, sets in remaining if best not in sets]


def _list_label_sets(result: Result) -> set[tuple[str, ...]]:
    labels = [f"{dimension}={value}" for dimension, value in result.case.labels.items()]
    return {one for size in range(1, _GROUP_LABELS_MAX + 1) for one in combinations(labels, size)}


def _describe_unseen_bugs(results: Sequence[Result]) -> str:
    broken = [result for result in results if not result.case.is_twin]
    if any(isinstance(result.case, DefaultCase | ScriptedCase) for result in broken):
        count, words = sum(not result.has_acted for result in broken), "never provoked"
    else:
        count, words = sum(result.symptom is None for result in broken), "without a symptom in the history"
    return f" ({count} {words})" if count else ""


def format_report(results: Sequence[Result], *, are_pairs_right: bool = True) -> Iterator[str]:
    missed = list_missed_targets(results)
    for error, share in _choose_targets(results).items():
        if not (candidates := list_candidates(error, results)):
            continue
        count = sum(classify(result) == error for result in results)
        target = f"target: at most {share:.0%}" if share else "target: none"
        yield f"{'MISSED' if error in missed else 'met'}: {count} of {len(candidates)} {error} ({target})"
        for labels, members, total in group(error, results):
            example = members[0]
            yield f"  {len(members):4} of {total:<4} {' '.join(labels)}{_describe_unseen_bugs(members)}"
            yield f"{'':15}{example.case.name}: {example.outcome}: {example.summary[:110]}"
    failed = len(missed) + (not are_pairs_right)
    yield f"{failed} of the targets missed" if failed else "all targets met"
