"""Compares the results of an application's final checks with the operations that it was sent.

Verifies
    from operations `submit` (the key is its name, the value a unique ID) and `check` (a `Query`, then a
    `Result`), that the last result of each check:
    - is empty, if it must return nothing;
    - has no ID that is *repeated* (unless at least once), or whose operation was *refused*;
    - has no acknowledged ID *missing* (unless at most once), unless a deletion in `Query.gone` may have run;
    - has no ID that such a deletion has *deleted*, which is a `submit` with the ID of an earlier one;
    - is the same on each replica, if the check's keys name replicas, as "orders@n2" does.
    A result is final once no check's result has changed for `Query.within` seconds. Until then workers may
    be busy, so only a repeated or refused ID is a violation, and nothing is a pass.
    If `within` is only a default, checks in *overtime* follow. IDs that appear then are *late*, which is only
    noted. The others are missing, unless the listing may be one page (`_invariant.pages`).
    `EffectsAreSeen` requires proof that the operations had an effect: a listing, or a count that grew.
    No fault may have lowered that count for good.
    If a script is the load, its effects precede the last `stop-load`, whose result says how often it ran.
    A `submit` that got a `conflict` is `ok`, because the application served it. Its result is "declined",
    which counts as refused, or "partly declined", which counts as crashed.

Does not verify
    earlier results, or IDs that the check's operations did not send.

Crashed operations
    The ID of a crashed `submit` may be missing, but not repeated. After a crashed deletion, or one that
    began before the ID's creation was acknowledged, the ID may or may not be listed.

Complexity
    Linear in the size of the history.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import msgspec

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.falling_counts import Reading, find_lasting_fall
from splitbrain.checkers._common.recovery import describe_declines, find_lasting_declines
from splitbrain.checkers._invariant.evidence import SHOWN_MAX as SHOWN_MAX
from splitbrain.checkers._invariant.evidence import build_evidence, describe_violation
from splitbrain.checkers._invariant.run import LATEST, Run, Submission, get_check_name
from splitbrain.checkers._invariant.run import STOP_LOAD as STOP_LOAD
from splitbrain.checkers._invariant.run import TRICKLE as TRICKLE
from splitbrain.checkers._invariant.run import Poll as Poll
from splitbrain.checkers._invariant.run import Polls as Polls
from splitbrain.checkers._invariant.run import Query as Query
from splitbrain.checkers._invariant.run import Result as Result
from splitbrain.checkers._invariant.violations import find_violations, list_unfinished_work
from splitbrain.checkers.evidence.requirement import Finding, ObservedRun, Requirement
from splitbrain.harness.faults.timeline import list_cluster_fault_states
from splitbrain.harness.history import History
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.verdict import LATE, UNTESTED, Evidence, Verdict

_DECLINES_MAX = 20
"""How many operations in a row may be declined by chance: two whole groups."""
_ONLY_READS = " If the service only answers reads, assert on them in pytest, with the `cluster` fixture."
_DECLINED = " The application declined it: use {group} for new resources."


@dataclass(frozen=True, slots=True)
class FinalChecks:
    """Checks that each final check of an application returned what it must."""

    @property
    def name(self) -> str:
        return "invariant"

    def check(self, history: History) -> Verdict:
        try:
            run = Run(history)
        except msgspec.ValidationError as error:
            return Verdict(checker=self.name, valid="unknown", summary=f"An operation is malformed: {error}.")
        violations, doubts = [], [*_list_doubts(run)]
        for violation in find_violations(run, run.polls):
            if violation.may_be_page:
                why = (
                    f"lacks IDs, but its {violation.poll.result.rows:,} rows look like a page limit: raise "
                    "it in the request, or set `next`. If it has no limit, the application's work has stopped"
                )
                doubts.append(_build_doubt("page-limit", str(violation.poll.invoke.key), why))
            else:
                violations.append(build_evidence(run, violation))
        failed = {one.details.get("check") for one in (*violations, *doubts)}
        unfinished = [] if run.timely is None else list_unfinished_work(run, run.timely)
        late = [work for work in unfinished if work.poll.name not in failed]
        notes = {work.poll.name: _describe_lateness(run, work.poll) for work in late}
        # The trickle may have repaired a wrong row, as a deposit does with an overdrawn account.
        repaired = [work.poll.name for work in late if work.poll.query.expect == "nothing"]
        doubts += [Evidence(kind="late", summary=notes[name], details={"check": name}) for name in repaired]
        if found := violations or doubts:
            return Verdict(
                checker=self.name,
                valid="invalid" if violations else "unknown",
                summary=" ".join(one.summary for one in (*violations, *doubts)),
                evidence=found,
                doubts=doubts,
            )
        count = sum(one.effect == "ok" for one in run.submissions)
        sent = [pluralize(count, "acknowledged operation")] * bool(run.submissions or not run.load)
        after = " and ".join(sent + ["the load"] * bool(run.load))
        summary = f"Every check holds after {after}: {', '.join(run.polls.latest)}."
        details = {UNTESTED: [*notes.values()], LATE: notes} if late else {}
        return Verdict(checker=self.name, valid="valid", summary=summary, details=details)


def _describe_lateness(run: Run, poll: Poll) -> str:
    assert run.timely is not None
    seconds = (run.polls.changed_ns - run.timely.changed_ns) / 1e9
    return (
        f"The work was late: the check “{poll.name}” held only after about {seconds:.0f} s, which is more "
        f"than {poll.query.describe_within()}. Set `within` to hold the application to a bound."
    )


def _build_doubt(kind: str, key: str, predicate: str) -> Evidence:
    return Evidence(
        kind=describe.slugify(kind),
        summary=f"The check “{key}” {predicate}.",
        details={"check": get_check_name(key)},
    )


def _list_doubts(run: Run) -> Iterator[Evidence]:
    if not run.last_attempts:
        yield Evidence(kind="check-did-not-run", summary="No final check was made.")
    for name, last in run.last_attempts.items():
        if run.polls.is_final(name):
            poll = run.polls.latest[name]
            sent = run.select(poll.query).keys()
            if poll.query.expect in ("exactly once", "at most once") and any(
                len(sent & row) > 1 for row in poll.result.ids
            ):
                why = "has several IDs in one row, which hides repetitions: return a line or item for each"
                yield _build_doubt("ambiguous-row", name, why)
        elif last is None or last.type != "ok":
            why = "the run ended first" if last is None else str(last.error)
            yield _build_doubt("check-did-not-run", name, f"could not run: {why}")
        else:
            yield _build_unsettled_doubt(run, name)


def _build_unsettled_doubt(run: Run, key: str) -> Evidence:
    """Say why a check's result is not final, and what it still lacked."""
    doubt = _build_doubt("not-settled", key, f"is undecided: {_explain_unsettled_result(run, key)}")
    unfinished = list_unfinished_work(run, run.polls, are_final=True)
    lacks = [describe_violation(run, work) for work in unfinished if work.poll is run.polls.latest[key]]
    return msgspec.structs.replace(doubt, summary=" ".join([*lacks, doubt.summary]))


def _explain_unsettled_result(run: Run, key: str) -> str:
    polls, changes = Polls(), list[tuple[Poll, Poll]]()
    for invoke, completion in run.history.pairs():
        if invoke.f == "check" and completion is not None:
            before, polls = polls.latest.get(str(invoke.key)), polls.add(invoke, completion)
            if before and before.query.phase != "early" and polls.changed_ns == completion.time:
                changes.append((before, polls.latest[str(invoke.key)]))
    last = run.polls.latest[key]
    since_ns = last.invoke.time - last.query.within * 1e9
    if len(changes) < 2 or changes[-1][1].completion.time < since_ns:
        return "the run ended before its wait was over"
    why = "results kept changing. If workers fall behind, lower --rate"
    if not last.replica and any(before.invoke.node != after.invoke.node for before, after in changes):
        why += ". If they differ between nodes, `every_replica = true` makes that a failure"
        why += ". If the program is a single server, set `nodes = 1`"
    return why


@dataclass(frozen=True)
class EffectsAreSeen(Requirement):
    """The requirement that each operation succeeded, and that a check shows the application's last work.

    A check that must return nothing also holds if every job is dropped. It may be about any operation, so
    each one that writes then needs a listing of its IDs, or a count that grows.
    """

    def check(self, run: ObservedRun) -> Iterator[Finding]:
        observed = Run(run.history)
        polls = observed.polls.latest
        queries = [poll.query for poll in polls.values()]
        names = {str(one.invoke.key) for one in observed.submissions}
        for name in sorted(names.union(*(query.operations + query.gone for query in queries))):
            sent = [one for one in observed.submissions if one.invoke.key == name]
            served = [one for one in sent if one.end.type == "ok"]
            if not (done := [one.invoke for one in served if one.effect == "ok"]):
                yield Finding("missing", "effects", f"No {name} was acknowledged.{_DECLINED * bool(served)}")
                continue
            effects = [(one.invoke.time, one.effect == "ok") for one in served]
            is_grouped = any(name in query.grouped for query in queries)
            if not is_grouped and (onset := find_lasting_declines(effects, run.list_fault_changes_ns())):
                why = (
                    f"The application has {describe_declines(name, effects, onset)}. "
                    "If it was only sold out, use {group} for new resources."
                )
                yield Finding("missing", "effects", why, needs_recovery=True, example=served[onset].end)
            elif done[-1].time < (run.heal_ns or 0) <= served[-1].invoke.time:
                yield _describe_declines(run, name, served, is_grouped)
            listing = {check: poll for check, poll in polls.items() if name in poll.query.operations}
            if name in observed.deleting:
                yield _describe_deletions(run, observed, name)
            elif not listing and polls.keys() == observed.last_attempts.keys():
                yield from _describe_unlisted_operation(name, queries)
            for check, poll in listing.items():
                absent = observed.select_deletions(poll.query)
                created = [one for one in served if one.effect == "ok" and one.invoke.value not in absent]
                latest = {one.invoke.value: one.end.index for one in created[-LATEST:]}
                if any(latest.keys() & row for row in poll.result.ids):
                    yield Finding("tested", "effects", f"“{check}” lists one of the last IDs of {name}.")
                else:
                    why = f"“{check}” lists none of the last IDs of {name}, so work may be unfinished."
                    yield Finding("missing", "effects", why, needs_recovery=True, unseen=[*latest.values()])
        for check, poll in polls.items():
            if poll.query.expect == "growth":
                growth = _describe_growth(observed, check, poll)
                if observed.load:
                    growth = replace(growth, sentence=f"{growth.sentence} {observed.load.describe()}")
                yield growth
        for check, readings in observed.readings.items():
            yield from _describe_fall(run, observed, check, readings)
        yield from _describe_replicas(observed)
        if observed.load and polls.keys() == observed.last_attempts.keys():
            if any(query.expect == "growth" for query in queries):
                why = "A count does not show that each request of the load had exactly one effect."
                yield Finding("untested", "effects", why)
            else:
                why = "No check shows that the load had an effect. Add one that counts, with `grows = true`."
                yield Finding("untested" if names else "missing", "effects", why)


def _describe_deletions(run: ObservedRun, observed: Run, name: str) -> Finding:
    """Say whether the run could have seen an ID return that the operation `name` has deleted."""
    times = [
        deletion.end.time
        for deletion in observed.deletions.values()
        if deletion.invoke.key == name and observed.is_certain_deletion(deletion)
    ]
    if not times:
        return Finding("missing", "effects", f"No {name} deleted an ID whose creation was acknowledged.")
    if run.heal_ns and min(times) > run.heal_ns:
        why = f"No {name} was acknowledged before the last heal, so no fault could undo one."
        return Finding("missing", "effects", f"{why} Raise --time-limit or --rate.")
    return Finding(
        "tested", "effects", f"The checks looked for each ID that {name} deleted ({len(times):,})."
    )


def _describe_replicas(observed: Run) -> Iterator[Finding]:
    for name, polls in observed.polls.group_by_check().items():
        if polls[1:]:
            replicas = ", ".join(poll.replica for poll in polls)
            yield Finding("tested", "replicas", f"“{name}” was compared between {replicas}.")
        elif polls[0].replica:
            why = f"Whether replicas agree on “{name}”, because only {polls[0].replica} has a result."
            yield Finding("untested", "replicas", why)


def _describe_declines(
    run: ObservedRun, name: str, served: Sequence[Submission], is_grouped: bool
) -> Finding:
    """Describe an operation that was only declined after the last heal."""
    *earlier, last = map(len, "".join(" " if one.effect == "ok" else "x" for one in served).split(" "))
    sentence = f"No {name} took effect after the last heal."
    if not is_grouped:
        # Stock runs out at any time, and seldom just as a fault begins or ends.
        done, declined = served[-last - 1], served[-last]
        changes = (state.end_ns for state in list_cluster_fault_states(run.history))
        if not any(earlier) and any(done.invoke.time <= at <= declined.end.time for at in changes):
            why = " The application declined none before a fault, and all since."
            why += " If it was only sold out, use {group} for new resources."
            return Finding("missing", "effects", sentence + why, needs_recovery=True, example=declined.end)
        return Finding("untested", "effects", sentence + _DECLINED)
    if last <= max(_DECLINES_MAX, 2 * max(earlier)):
        return Finding("untested", "effects", sentence)
    why = f" The application declined the last {last:,}, although their {{group}} kept changing."
    return Finding("missing", "effects", sentence + why, needs_recovery=True, example=served[-1].end)


def _describe_unlisted_operation(name: str, queries: Sequence[Query]) -> Iterator[Finding]:
    if not queries:
        return
    empty = [query for query in queries if query.expect == "nothing"]
    if count := next((query for query in queries if query.expect == "growth"), None):
        if name in count.writes:
            doubt = f", nor that {name} raised it" * (len(count.writes) > 1)
            why = f"No check lists the IDs of {name}, and a count does not show that none was lost{doubt}."
            yield Finding("untested", "effects", why)
    elif len(empty) == len(queries) or any(name in query.writes for query in empty):
        has_writes = any(query.writes for query in queries)
        yield Finding(
            "missing",
            "effects",
            f"No check shows that {name} had an effect, and one that must return nothing also holds if every "
            f"{name} is dropped. Add a check that counts the effects, with `grows = true`, or one that lists "
            f"their IDs.{'' if has_writes else _ONLY_READS}",
        )
    else:
        yield Finding("untested", "effects", f"No check lists IDs to show that {name} had an effect.")


def _describe_fall(
    run: ObservedRun, observed: Run, check: str, readings: Sequence[Reading]
) -> Iterator[Finding]:
    first, *later = list_cluster_fault_states(run.history)
    if later and (fall := find_lasting_fall(readings, first.end_ns)):
        high, low = fall
        # The workload deletes fewer than half of its IDs.
        if observed.deleting and 2 * low.value > high.value:
            why = f"“{check}” fell, as deletions may make it, so it cannot show a loss of earlier data."
            yield Finding("untested", "count-fell", why)
            return
        why = (
            f"“{check}” fell from {high.value} to {low.value} at {low.time_ns / 1e9:.1f} s, after a fault, "
            "so earlier data may be lost. Count stored data, or list its IDs with `at_least_once`."
        )
        counted = [one.end.index for one in _select_writes(observed, check) if one.end.time < high.time_ns]
        unseen = counted[-math.ceil(high.value - low.value) :]
        yield Finding("missing", "count-fell", why, needs_recovery=True, unseen=unseen)


def _select_writes(observed: Run, check: str) -> list[Submission]:
    """Return the acknowledged operations that may have raised a count."""
    polls = (poll for key, poll in observed.polls.latest.items() if check in (key, poll.name))
    writes = {name for poll in polls for name in poll.query.writes}
    return [one for one in observed.submissions if one.effect == "ok" and one.invoke.key in writes]


def _describe_growth(observed: Run, check: str, last: Poll) -> Finding:
    first = observed.before_last_submit.get(check)
    if first is None or first.result.count is None or last.result.count is None:
        why = f"“{check}” could not be counted before the last operations, so nothing shows that it grows."
        return Finding("missing", "effects", why, needs_recovery=True)
    before, after = first.result.count, last.result.count
    if after > before:
        return Finding(
            "tested", "effects", f"The last operations made “{check}” grow from {before} to {after}."
        )
    change = f"stayed at {after}" if after == before else f"fell from {before} to {after}"
    why = f"“{check}” must grow, but {change}, so nothing shows that the last operations had an effect."
    unseen = [one.end.index for one in _select_writes(observed, check) if one.end.index > first.invoke.index]
    # No fault excuses a count that never left 0.
    return Finding(
        "missing", "effects", why, needs_recovery=bool(before), example=last.completion, unseen=unseen
    )
