"""Describes the violation of an application's check, for the reader and for the judge."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.checkers._common import describe
from splitbrain.checkers._invariant.run import Poll, Run, Submission, format_count
from splitbrain.checkers._invariant.stalls import STALL, Stall, find_stall
from splitbrain.checkers._invariant.violations import Kind, Violation, count_rows
from splitbrain.harness.verdict import ADVICE, ROWS, Evidence

SHOWN_MAX = 3
_LABELS: Mapping[Kind, str] = {"not-empty": "not empty", "replicas-differ": "replicas differ"}


def describe_violation(run: Run, violation: Violation) -> str:
    """Return a sentence with the check, what is wrong with its result, and the first affected requests."""
    summary = f"The check “{violation.poll.name}” {_describe_result(violation)}"
    if affected := _list_affected(run, violation):
        summary += ": " + ", ".join(f"{invoke.key} {invoke.value}" for invoke, _ in affected[:SHOWN_MAX])
    rest = len(affected) - SHOWN_MAX
    return f"{summary} and {rest:,} more." if rest > 0 else f"{summary}."


def _list_affected(run: Run, violation: Violation) -> list[Submission]:
    sent = run.select(violation.poll.query)
    if violation.kind in ("deleted", "replicas-differ"):
        sent = {**sent, **run.select_deletions(violation.poll.query)}
    return sorted((sent[key] for key in violation.ids), key=lambda submission: submission.invoke.index)


def build_evidence(run: Run, violation: Violation) -> Evidence:
    kind, poll, ids = violation.kind, violation.poll, violation.ids
    sent, affected = run.select(poll.query), _list_affected(run, violation)
    summary = describe_violation(run, violation)
    if violation.compared:
        summary += f" {'; '.join(_describe_replica(run, result, ids) for result in violation.compared)}."
    events = [*affected[0]] if affected else []
    for proof in violation.compared or [violation.early or poll]:
        events += [proof.invoke, proof.completion]
    ends = [submission.end.index for submission in affected]
    details: dict[str, Any] = {
        "check": poll.name,
        "kind": _LABELS.get(kind, f"{kind} IDs"),
        "ids": ids,
        "affected": ends,
    }
    if kind in ("missing", "deleted") and not violation.early:
        details["undone"] = ends
    if kind == "not-empty":
        rows = {tuple(sent[key].end.index for key in row if key in sent) for row in poll.result.ids}
        details[ROWS] = sorted(map(list, rows))
    if inconclusive := _list_inconclusive_events(run, violation, affected):
        details["inconclusive"] = inconclusive
    if stall := find_stall(run, violation):
        details[STALL] = stall._asdict()
        summary += f" {_describe_stall(violation, stall)}"
    elif kind not in ("repeated", "refused"):
        details[ADVICE] = _suspect_system_file(run, violation) + _advise_on_unfinished_work(run, violation)
        summary += f" {details[ADVICE]}"
    operations = sorted({event.index for event in events})
    return Evidence(
        kind=describe.slugify(kind),
        summary=summary,
        operations=operations,
        accused=events[0].index,
        details=details,
    )


def _describe_result(violation: Violation) -> str:
    ids, result = violation.ids, violation.poll.result
    match violation.kind:
        case "missing":
            origin = " from the burst that measured the capacity" if violation.early else ""
            return f"lacks {format_count(ids, 'acknowledged ID')}{origin}"
        case "deleted":
            return f"lists {format_count(ids, 'ID')} whose deletion was acknowledged"
        case "repeated":
            return f"lists {format_count(ids, 'ID')} more than once"
        case "refused":
            return f"lists {format_count(ids, 'refused operation')}"
        case "not-empty":
            examples = "" if ids else f", such as {', '.join(map(repr, result.examples))}"
            return f"must return nothing, but returns {format_count(result.ids, 'row')}{examples}"
        case "replicas-differ":
            return "differs between the replicas" + (f" in {format_count(ids, 'ID')}" if ids else "")


def _describe_replica(run: Run, poll: Poll, disputed: Sequence[int]) -> str:
    if poll.query.expect == "growth":
        return f"{poll.replica} counts {poll.result.count}"
    if poll.query.expect == "nothing":
        return f"{poll.replica} returns {format_count(poll.result.ids, 'row')}"
    counts, deletions = count_rows(poll), run.select_deletions(poll.query)
    deleted = {key for key, deletion in deletions.items() if run.is_certain_deletion(deletion)}
    listed = {key for key in disputed if counts[key]}
    flaws = {
        "lacks {:,} acknowledged": {*run.list_living_ids(poll.query)}.intersection(disputed) - listed,
        "still has {:,} deleted": listed & deleted,
        "repeats {:,}": {key for key in listed if counts[key] > 1},
    }
    text = " and ".join(words.format(len(ids)) for words, ids in flaws.items() if ids)
    return f"{poll.replica} {text or f'lists {len(listed):,} of them'}"


def _list_inconclusive_events(run: Run, violation: Violation, affected: Sequence[Submission]) -> list[int]:
    """Return the completions of the operations whose loss would not show, so that they need not have lasted.

    A deleted ID is just as absent if a fault has taken both its creation and its deletion.
    """
    sent = run.select(violation.poll.query)
    since = affected[0].invoke.index if violation.kind == "deleted" else -1
    return [
        submission.end.index
        for key, deletion in run.deletions.items()
        if key in sent and sent[key].end.index > since
        for submission in (sent[key], deletion)
    ]


def _suspect_system_file(run: Run, violation: Violation) -> str:
    """Return advice if the missing IDs follow a pattern that a mistake in the check would cause."""
    poll, missing = violation.poll, {*violation.ids}
    if violation.kind != "missing":
        return ""
    if missing <= run.deletions.keys() and not {*run.deleting} & {*poll.query.operations}:
        name = run.deletions[violation.ids[0]].invoke.key
        return f'Each of them was deleted; if {name} should take them out, add gone = "{name}" to the check. '
    return ""


def _describe_stall(violation: Violation, stall: Stall) -> str:
    checked = violation.poll.invoke.time / 1e9
    return f"At {checked:.1f} s, that included all {stall.requests:,} acknowledged since {stall.since:.1f} s."


def _advise_on_unfinished_work(run: Run, violation: Violation) -> str:
    poll = violation.poll
    if run.timely is None:
        return f"If the work is only late, raise `within`; it is {poll.query.describe_within()}."
    seconds = (poll.invoke.time - run.timely.changed_ns) / 1e9
    words = {"missing": "The work was not done within", "replicas-differ": "They still differed after"}
    what = words.get(violation.kind, "The rows remained after")
    return f"{what} {seconds:.0f} s. If the application may need more, set `within`."
