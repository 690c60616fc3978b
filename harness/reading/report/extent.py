"""Says how far a run's main failure reaches, and what else went wrong, for the top of its report."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.faults.kinds.narration import join_words
from splitbrain.harness.history import History
from splitbrain.harness.reading.report.downtime import measure_longest_outage
from splitbrain.harness.reading.report.findings import FAILED_CHECK, Finding
from splitbrain.harness.reading.report.formatting import format_duration, format_seconds
from splitbrain.harness.reading.report.member_views import PoolViews
from splitbrain.harness.reading.report.story import Analysis
from splitbrain.harness.records.failure_kinds import CRASH, NOT_RECOVERED, format_title, get_kind
from splitbrain.harness.store import Results
from splitbrain.harness.store.anomalies import ClassifiedAnomaly, list_deciding_problems, rank_anomalies
from splitbrain.harness.store.signatures import find_own_title, list_keys
from splitbrain.harness.support.terminal import pluralize

_LONG_OUTAGE_SECONDS = 5.0


def describe_extent(analysis: Analysis, pools: Sequence[PoolViews], summary: str) -> str:
    """Return how much the main failure has hit, or else `summary`, which is the headline's own sentence."""
    story, history, results = analysis.story, analysis.run.history, analysis.run.subject
    if story is None or results is None:
        return summary
    if results.outcome == "no liveness":
        return " ".join(story.outage) or summary
    if story.explanation is None or history is None:
        return summary
    finding = story.explanation.finding
    if finding.is_exit:
        return f"{_name_crashed_nodes(results)} crashed, first at {format_seconds(finding.at)}."
    cases = [one for one in rank_anomalies(results) if one.headline == finding.headline]
    if not cases:
        return summary
    details = cases[0].verdict.details
    if cases[0].kind == "two-holders-at-once" and {"holds", "overlapping holds"} <= details.keys():
        return (
            f"{details['overlapping holds']:,} of {details['holds']:,} acquires succeeded while another "
            f"client held the lock, for {format_duration(details['seconds overlapping'])} in all."
        )
    if cases[0].verdict.checker == "gossip" and (views := _describe_last_views(pools)):
        return views
    if finding.affected and (finding.is_loss or finding.title == FAILED_CHECK or not summary):
        return _count_affected(history, finding, cases)
    if summary or cases[1:]:
        return summary or f"The run has at least {len(cases)} such cases."
    # The proof has the checker's sentence already if that is the finding's reason.
    return "" if finding.reason or finding.evidence is None else finding.evidence.summary


def list_other_failures(analysis: Analysis) -> list[str]:
    """Return the titles of the failures beside the main one. The crashes of all nodes share one title."""
    results, subject = analysis.run.results, analysis.run.subject
    if results is None or subject is None or analysis.story is None:
        return []
    titles = (
        f"{_name_crashed_nodes(results)} crashed"
        if get_kind(key) == CRASH
        else find_own_title(results, key) or format_title(key)
        for key in list_keys(results)
        if get_kind(key) != CRASH or subject.outcome != "crashed"
    )
    shown = {analysis.story.headline}
    if subject.outcome == "no liveness":  # its headline is not the title of its key
        shown.update(map(format_title, list_keys(subject)))
    return [title for title in dict.fromkeys(titles) if title not in shown]


def has_outage_beside_failure(analysis: Analysis) -> bool:
    """Return whether an outage fails the run too, or is long, and no crash explains it."""
    results = analysis.run.results
    if results is None:
        return False
    kinds = {get_kind(key) for key in list_keys(results)}
    is_serious = NOT_RECOVERED in kinds or measure_longest_outage(results) >= _LONG_OUTAGE_SECONDS
    return is_serious and CRASH not in kinds


def _name_crashed_nodes(results: Results) -> str:
    nodes = {one.node for one in list_deciding_problems(results) if one.kind == "crash" and one.node}
    return join_words(sorted(nodes)) if nodes else "A node"


def _count_affected(history: History, finding: Finding, cases: Sequence[ClassifiedAnomaly]) -> str:
    """Count the operations that all cases hit. If they are successes of one kind, also count all such."""
    lists = (one.evidence.details.get("affected") for one in cases if one.evidence)
    listed = {at for events in lists if isinstance(events, list) for at in events if type(at) is int}
    indices = {at for at in listed if 0 <= at < len(history)} | {one.index for one in finding.affected}
    affected, is_check = [history.ops[at] for at in sorted(indices)], finding.title == FAILED_CHECK
    count, first = len(affected), affected[0]
    subject = pluralize(count, "operation")
    if all((one.f, one.type) == (first.f, "ok") for one in affected):
        names = {one.key for one in affected}  # for a check, the key is the user's name for the request
        total = sum(
            (one.f, one.type) == (first.f, "ok") and (not is_check or one.key in names) for one in history.ops
        )
        noun = "request" if is_check else f"“{first.f}” operation"
        subject = f"{count:,} of {pluralize(total, f'acknowledged {noun}')}"
    harm = "lost" if finding.is_loss else "affected"
    begin, end = (format_seconds(one.time / 1e9) for one in (first, affected[-1]))
    if count == 1:
        return f"{subject} was {harm}. It had completed at {end}."
    return f"{subject} were {harm}. They had completed between {begin} and {end}."


def _describe_last_views(pools: Sequence[PoolViews]) -> str:
    """Count the members that are not alive in the last view of each other member, or return ""."""
    sentences = []
    for pool in pools:
        intervals = sorted(pool.intervals, key=lambda one: one.end)
        last = {(one.observer, one.target): one.status for one in intervals if one.observer != one.target}
        if failed := [observer for (observer, _), status in last.items() if status == "failed"]:
            observers = pluralize(len({observer for observer, _ in last}), "member")
            sentences.append(
                f"In the end, {len({*failed})} of {observers}{f' of the {pool.name}' * bool(pool.name)} "
                f"still saw others as failed: {len(failed):,} of their {len(last):,} views of each other."
            )
    return " ".join(sentences)
