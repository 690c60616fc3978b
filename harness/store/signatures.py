"""Lists the failures of a whole run by their keys, which sweeps, hunts, shrinking and the index compare.

Rules
-----
1. A failure with an excuse, or one that the promise allows, does not make its run red.
2. One bug can have several keys, its *symptoms*, and not all of them in each run. They are ordered so that an
   earlier one can explain a later one: a lost write also causes stale reads, but not the reverse. The first
   is the run's cause. A hunt knows when each happened, and its order (`Results.failures`) comes first.
3. A run without a verdict has its reasons in place of failures. Only a reason without a code or a kind, such
   as an exception in an adapter, is named by its text.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterator

from msgspec.structs import replace

from splitbrain.harness.records.failure_kinds import (
    ALLOWED_SUFFIX,
    CRASH,
    KINDS,
    LACKS_EVIDENCE,
    NO_VERDICT,
    NOT_SET_UP,
    capitalize,
    format_title,
    get_kind,
    get_rank,
    get_row,
    join_key,
)
from splitbrain.harness.records.failure_kinds import DIVERGED as DIVERGED
from splitbrain.harness.records.failure_kinds import NOT_RECOVERED as NOT_RECOVERED
from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.records.run import UNCLASSIFIED
from splitbrain.harness.store import FAILED, KEPT, ProblemRecord, Results
from splitbrain.harness.store.anomalies import list_deciding_verdicts
from splitbrain.harness.store.failures import NAME_MAX, Failure, list_all_failures, strip_run_specific_details
from splitbrain.harness.store.upgrade.failure_names import (
    get_symptom_name,
    list_matching_keys,
    map_symptom_names,
)
from splitbrain.harness.verdict import LIVENESS_EXCUSES, Verdict

LACKS_EVIDENCE_LABEL = "unknown: evidence"
THIRD_PARTY = "third-party"
"""The name of the doubts of `harness.reading.judge.third_party`."""


def list_red_failures(results: Results) -> list[Failure]:
    """Return the failures that count against the system, the most severe first."""
    # A node that exits during the set-up has not crashed under test.
    if results.outcome in KEPT or (results.outcome == "setup failed" and not results.operations):
        return []
    every = list_all_failures(results)
    failures = [one for one in every if one.excuse is None and not _is_allowed(one)]
    # Up to format 3, the excuse for a missed time bound was only a problem beside it.
    has_old_excuse = any(one.kind in LIVENESS_EXCUSES for one in results.problems)
    if has_old_excuse and results.outcome != "no liveness" and not any(one.excuse for one in every):
        failures = [one for one in failures if one.kind != NOT_RECOVERED]
    # A search names no anomaly, so its result adds nothing to one that the same checker has named.
    named = {id(one.source) for one in failures if one.kind != "linearizable"}
    return sorted(
        (one for one in failures if one.kind != "linearizable" or id(one.source) not in named), key=_order
    )


def list_keys(results: Results) -> list[str]:
    """Return the keys of a run's red failures with the likely cause first, or else why it has no verdict."""
    if results.outcome in KEPT:
        return []
    keys = [one.key for one in list_red_failures(results)]
    keys = [one.symptom for one in results.failures if one.symptom in keys] + keys
    keys = (
        keys or [*_list_inconclusive_reasons(results)] or [join_key(NO_VERDICT, results.outcome.capitalize())]
    )
    return [*dict.fromkeys(keys)]


def list_allowed_keys(results: Results) -> list[str]:
    """Return the keys of the anomalies that the promise or an exemption allows, the most severe first."""
    allowed = filter(_is_allowed, list_all_failures(results))
    return [*dict.fromkeys(one.key for one in sorted(allowed, key=_order))]


def list_symptom_keys(results: Results) -> list[str]:
    """Return the values of a script's `symptom` that match the run: failures, then allowed anomalies."""
    failures = list_keys(results) if results.outcome in FAILED else ()
    return [*failures, *(key + ALLOWED_SUFFIX for key in list_allowed_keys(results))]


def shows_symptom(results: Results, symptom: str) -> bool:
    """Return whether a run has a stored key, or the name that an earlier release stored in its place."""
    return not {*list_symptom_keys(results)}.isdisjoint(list_matching_keys(results, symptom))


def shows_known_result(results: Results, known: KnownResult) -> bool:
    """Return whether a run has the outcome of a row of the survey, and one of its keys or kinds."""
    keys = list_keys(results) or list_allowed_keys(results)
    has_key = any(key in known.keys or get_kind(key) in known.keys for key in keys)
    return known.matches(results) and (has_key or not known.keys)


def find_detector(results: Results) -> str | None:
    """Return the invariant or checker that made the outcome `invalid` or `allowed`."""
    return next(_list_detectors(results), None)


def format_label(results: Results) -> str | None:
    """Return the outcome with what detected it, such as "invalid: linearizable"; None for a valid run."""
    if (detector := find_detector(results)) is not None:
        return f"{results.outcome}: {detector}"
    if list_keys(results) == [LACKS_EVIDENCE]:
        return LACKS_EVIDENCE_LABEL
    return None if results.outcome == "valid" else results.outcome


def list_failure_signatures(results: Results) -> list[str]:
    """Return `list_keys` under the names of release 0.4.0, which `--json` keeps as `symptoms`."""
    names = map_symptom_names(list_red_failures(results))
    return [*dict.fromkeys(get_symptom_name(names, key) for key in list_keys(results))]


def split_by_symptom(results: Results) -> dict[str, Results]:
    """Map each key of a failed run to results with only its problems, evidence and summary."""
    parts = {key: replace(results, verdicts=[], problems=[], failures=[]) for key in list_keys(results)}
    for one in reversed(
        list_red_failures(results)
    ):  # so that each part gets the summary of its first failure
        part, source = parts[one.key], one.source
        if isinstance(source, Verdict):
            part.verdicts.insert(0, replace(source, evidence=[one.evidence] if one.evidence else []))
            part.summary = f"{source.checker}: {(one.evidence or source).summary}"
        elif source is not None:
            part.problems.insert(0, source)
            part.summary = source.message
    return parts


def is_reported_by_node(results: Results) -> bool:
    """Return whether a part of `split_by_symptom` is a crash, a logged error or a node's own assertion."""
    return any(one.kind == "crash" or one.code == "log-pattern" for one in results.problems) or any(
        one.checker == "assertions" for one in results.verdicts
    )


def list_workload_symptoms(results: Results) -> list[str]:
    """Return the symptoms that the workload's checkers found in the clients' responses."""
    return [
        name
        for name, part in split_by_symptom(results).items()
        if name != DIVERGED
        and not is_reported_by_node(part)
        and any(one.outcome == "safety" for one in part.verdicts)
    ]


def choose_title(symptom: str, evidence: str) -> str:
    """Return a key's title, completed or replaced by its evidence if the key says too little."""
    title, line = format_title(symptom), evidence.strip().partition("\n")[0]
    checker, _, summary = line.partition(": ")
    if summary and symptom == checker and not get_row(symptom).title:  # the key has only the checker
        return f"{title}: {textwrap.shorten(summary, NAME_MAX, placeholder=' …')}"
    return (line if "…" in symptom else "") or title


def find_own_title(results: Results, key: str) -> str:
    """Return the title of a run's failure if the key's own would mislead, and otherwise ""."""
    failure = next((one for one in list_red_failures(results) if one.key == key), None)
    if failure is None:
        return ""
    error = failure.source.error if isinstance(failure.source, ProblemRecord) else None
    if failure.kind == CRASH and error and error.name == failure.subject:
        return "" if error.readable_name == error.name else format_title(join_key(CRASH, error.readable_name))
    return "" if failure.title == format_title(key) else failure.title


def _is_allowed(failure: Failure) -> bool:
    if failure.excuse is not None:
        return failure.excuse.kind == "exemption"
    return isinstance(failure.source, Verdict) and failure.source.valid == "allowed"


def _order(failure: Failure) -> tuple[float, bool]:
    # An online checker names an anomaly before it has seen the rest, so the offline checkers know better.
    is_online = isinstance(failure.source, ProblemRecord) and failure.source.code == "anomaly"
    return get_rank(CRASH) - 0.5 if is_online else failure.rank, bool(failure.subject)


def _list_detectors(results: Results) -> Iterator[str]:
    if results.outcome == "invalid":
        yield from (str(one.detail) for one in results.problems if one.kind == "violation" and not one.excuse)
    if results.outcome in ("invalid", "allowed"):
        yield from (verdict.checker for verdict in list_deciding_verdicts(results))


def _list_inconclusive_reasons(results: Results) -> Iterator[str]:
    if results.outcome == "setup failed":  # its reasons vary too much; the summary has this one
        yield NOT_SET_UP
        return
    if any(one.excuse and one.excuse.rule == THIRD_PARTY for one in results.problems):  # it explains the rest
        yield join_key(NO_VERDICT, "A third-party service failed")
    yield from (_name_reason(one) for one in results.problems if one.excuse is None)
    unknown = [one for one in results.verdicts if one.valid == "unknown" and one.excuse is None]
    for verdict in sorted(unknown, key=lambda one: one.checker != "evidence"):
        if verdict.checker == "evidence":
            yield LACKS_EVIDENCE
        else:
            kind = next((one.kind.replace("-", " ") for one in verdict.evidence if one.kind), None)
            reason = kind or strip_run_specific_details(verdict.summary)
            yield join_key(NO_VERDICT, f"{verdict.checker}: {reason}")
    excuses = [one.excuse for one in results.problems] + [one.excuse for one in results.verdicts]
    for rule in (one.rule for one in excuses if one and one.kind == "doubt"):
        key = join_key(NO_VERDICT, rule)
        yield key if key in KINDS else join_key(NO_VERDICT, f"A failure is in doubt ({rule})")


def _name_reason(problem: ProblemRecord) -> str:
    if (key := join_key(NO_VERDICT, problem.kind)) in KINDS:
        return key
    case = "" if problem.code == UNCLASSIFIED else capitalize(str(problem.code).replace("-", " "))
    return join_key(NO_VERDICT, strip_run_specific_details(": ".join(filter(None, (case, problem.detail)))))
