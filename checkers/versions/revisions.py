"""A store whose writes are numbered by revisions, and the event streams of its watches.

Operations
    write   {key: value, or None to delete} -> {"revision": R, "changed": [key, ...]}; values are unique
    read    of a prefix (the operation's key), at a revision or None
            -> {"revision": the store's, "items": {key: [value, revision of its put]}}
            or with a limit, {"revision": revision or None, "limit": N} -> the same, and "count": all keys
    watch   of a key, {"prefix": bool, "start": revision or None} -> the store's revision; it replaces the
            process's previous watch
    poll    -> the watch's next notifications, each {"events": [[revision, key, value or None], ...]},
            {"progress": revision} or, if compaction ended the watch, {"oldest": revision}; an event may end
            with the put that it replaced, [value, revision]
Verifies
    that each write has one revision of its own, that revisions never decrease in real time, and that a read
    returns the state at its revision. A watch delivers the changes of its keys from its start on: in order,
    once each, without a gap, and each revision in one notification. A progress notification follows all
    events up to its revision, and is not from before the watch's start. Compaction ends a watch only if it
    discarded a revision that the watch needs. With `dense`, every revision belongs to a write of the history.
    Keys must be empty at first.
Does not verify
    that events arrive in time, or at all after a watch's last notification; that an event has the put that it
    replaced; that a refused read was of a compacted revision.
Crashed operations
    A crashed write may have happened. Its changes count once a read or an event shows them.
Algorithm and source
    Responses and events name their revisions, so there is no order to search for. The properties are those of
    etcd's API guarantees, https://etcd.io/docs/v3.6/learning/api_guarantees/.
Complexity
    O(n log n) for n events and operations, if the number of keys and of watched ranges is fixed.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import accumulate, pairwise

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.calls import Anomaly, Call, build_evidence_per_anomaly_kind
from splitbrain.checkers.versions._revision_log import KeyChange, ParsedOperations, Read, RevisionLog, Watch
from splitbrain.harness.history import History
from splitbrain.harness.support.terminal import inflect
from splitbrain.harness.verdict import Validity, Verdict

_STALE_READ = "stale read"
_DECREASING = "decreasing revision"
_RANKS = {
    **dict.fromkeys(("unrequested event", "duplicate event", "reordered event", "missed event"), 1),
    **dict.fromkeys(("split revision", "partial revision", "needless cancellation"), 1),
    "early progress": 2,
    "unrequested progress": 3,
}
"""The order of the evidence. A fault of the store (rank 0) can cause those of its watches, so it is first."""


@dataclass(frozen=True, slots=True)
class Revisions:
    """Checks that writes, reads and watches agree on one sequence of revisions.

    It reports the first anomaly of each type.
    """

    fresh: bool = True
    """Whether a read must be as new as all that preceded it. If not, a stale read is `allowed`."""
    dense: bool = False
    """Whether each write takes the next revision, and the history has all writes to the store."""

    @property
    def name(self) -> str:
        return "revisions"

    def check(self, history: History) -> Verdict:
        try:
            calls = ParsedOperations(history)
        except ValueError as error:
            return Verdict(checker=self.name, valid="unknown", summary=f"{error}.")
        anomalies = sorted(self._find_anomalies(calls), key=lambda a: (_RANKS.get(a.kind, 0), a.last_index))
        violations = [one for one in anomalies if self.fresh or one.kind != _STALE_READ]
        evidence = build_evidence_per_anomaly_kind(violations or anomalies)
        figures = _count_operations(calls)
        valid: Validity
        if violations:
            valid, summary = "invalid", evidence[0].summary
        elif not figures["events"]:
            valid, summary = "unknown", "There is nothing to check: no watch delivered an event."
        else:
            valid = "allowed" if anomalies else "valid"
            summary = (
                f"{figures['events']} events on {figures['watches']} watches, and {figures['reads']} reads, "
                f"agree with the revisions of {figures['writes']} writes."
            )
            if anomalies:
                summary += f" {len(anomalies)} of the reads were stale, which is allowed."
        details = figures | Counter(describe.slugify(one.kind) for one in anomalies)
        return Verdict(checker=self.name, valid=valid, summary=summary, evidence=evidence, details=details)

    def _find_anomalies(self, calls: ParsedOperations) -> Iterator[Anomaly]:
        log = RevisionLog(calls)
        yield from log.anomalies
        yield from _check_real_time_order(calls, fresh=self.fresh)
        if self.dense:
            yield from _check_revision_gaps(log)
        for write in calls.writes:
            if write.call.ended is not None and write.revision is not None:
                for key in (key for key in write.values if key not in write.changed):
                    yield from _check_missing_key(log, key, write.revision, write.call)
        for read in calls.reads:
            yield from _check_read_against_log(log, read)
            yield from _check_key_count(log, read)
        for read in calls.previous:
            yield from (
                one._replace(kind="wrong previous value") for one in _check_read_against_log(log, read)
            )
        for watch in calls.watches:
            for check in (
                _check_event_order,
                _check_missed_events,
                _check_progress_and_cancellation,
                _check_progress_lower_bound,
            ):
                yield from check(log, watch)


def _count_operations(calls: ParsedOperations) -> dict[str, int]:
    notifications = [one for watch in calls.watches for one in watch.notifications]
    return {
        "writes": sum(write.revision is not None for write in calls.writes),
        "reads": len(calls.reads),
        "reads of past revisions": sum(read.at < read.revision for read in calls.reads),
        "reads with a limit": sum(read.limit is not None for read in calls.reads),
        "watches": len(calls.watches),
        "events": sum(len(one.events) for one in notifications),
        "progress notifications": sum(one.progress is not None for one in notifications),
        "watches ended by compaction": sum(one.oldest is not None for one in notifications),
    }


def _check_real_time_order(calls: ParsedOperations, *, fresh: bool) -> Iterator[Anomaly]:
    """Yield an anomaly for each write or read that returned too old a revision.

    An operation's revision must be at least as high as every revision that was returned before the operation
    began. For a write that changes something, it must be strictly higher.

    A read that breaks this rule is normally reported as a stale read. With `fresh`, it is reported as a
    decreasing revision instead if the node that served it had itself returned a higher revision before.
    """
    writes = [(one.revision, one) for one in calls.writes if one.revision is not None]
    seen = [
        *((revision, write.call) for revision, write in writes if write.call.ended is not None),
        *((read.revision, read.call) for read in calls.reads),
        *((event.revision, event.witness) for event in calls.iter_watch_events()),
    ]
    anywhere = _HighestRevisionFinder(seen)
    for revision, write in writes:
        needs_new_revision = bool(write.changed) or write.call.ended is None
        floor, witness = anywhere.find_highest_before(write.call)
        if witness is not None and revision < floor + needs_new_revision:
            yield _build_regression_anomaly(_DECREASING, write.call, revision, witness, floor)
    nodes = {read.call.begun.node for read in calls.reads if fresh} - {None}
    by_node = {
        node: _HighestRevisionFinder([one for one in seen if one[1].begun.node == node]) for node in nodes
    }
    for read in calls.reads:
        # A node that is behind the others is stale. A node that is behind itself has lost revisions.
        for kind, highest in ((_DECREASING, by_node.get(read.call.begun.node)), (_STALE_READ, anywhere)):
            floor, witness = (0, None) if highest is None else highest.find_highest_before(read.call)
            if witness is not None and read.revision < floor:
                yield _build_regression_anomaly(kind, read.call, read.revision, witness, floor)
                break


class _HighestRevisionFinder:
    """An index that finds the highest revision returned before a given operation began."""

    def __init__(self, observed_revisions: Iterable[tuple[int, Call]]) -> None:
        ordered = sorted(observed_revisions, key=lambda one: one[1].last_index)
        self._ends = [call.last_index for _, call in ordered]
        self._highest = list(accumulate(ordered, _pick_higher_revision))

    def find_highest_before(self, call: Call) -> tuple[int, Call | None]:
        """Return the highest revision seen before `call` began, and the operation that saw it.

        Return (0, None) if there is none.
        """
        place = bisect_left(self._ends, call.begun.index)
        return self._highest[place - 1] if place else (0, None)


def _pick_higher_revision(one: tuple[int, Call], other: tuple[int, Call]) -> tuple[int, Call]:
    return other if other[0] > one[0] else one


def _build_regression_anomaly(
    kind: str, call: Call, revision: int, earlier_call: Call, earlier_revision: int
) -> Anomaly:
    text = (
        f"{call} got revision {revision}, "
        f"but {earlier_call} had got revision {earlier_revision} before it began"
    )
    return Anomaly(kind, text, (earlier_call, call))


def _check_revision_gaps(log: RevisionLog) -> Iterator[Anomaly]:
    """Yield the first gap in the revision numbers that writes of unknown outcome cannot explain."""
    begins, skipped = [write.call.begun.index for write in log.unplaced], 0
    for (before, earlier), (revision, witness) in pairwise(log.list_known_revisions()):
        skipped += revision - before - 1
        candidates = bisect_left(begins, witness.last_index)
        if revision > before + 1 and skipped > candidates:
            text = (
                f"{witness} shows revision {revision}, but no write has a revision between {before} and it. "
                f"So far {skipped} revisions lack a write, and {candidates} writes have an unknown outcome"
            )
            yield Anomaly("revision jump", text, (earlier, witness))
            return


def _check_read_against_log(log: RevisionLog, read: Read) -> Iterator[Anomaly]:
    for key, item in read.items.items():
        last = log.find_last_change(key, read.at)
        text = f"{read.call} of {read.selection} at revision {read.at} shows {item}"
        if item.revision > read.at or not read.selection.has_key(key):
            yield Anomaly("wrong state", text, (read.call,))
        elif last is not None and last.revision > item.revision:
            yield Anomaly(
                "wrong state", f"{text}, but {last.witness} shows {last}", (last.witness, read.call)
            )
    for key in log.list_keys(read.selection):
        if key not in read.items and read.is_key_within_result_limit(key):
            yield from _check_missing_key(log, key, read.at, read.call)


def _check_key_count(log: RevisionLog, read: Read) -> Iterator[Anomaly]:
    if read.limit is None or read.total is None:
        return
    least, most = log.compute_key_count_bounds(read)
    text = (
        f"{read.call} of {read.selection} at revision {read.at} "
        f"counted {read.total} {inflect('key', read.total)}"
    )
    if len(read.items) != min(read.total, read.limit):
        text += f", but returned {len(read.items)} with a limit of {read.limit}"
        yield Anomaly("wrong count", text, (read.call,))
    elif not least <= read.total <= most:
        expected = f"at least {least}" if read.total < least else f"at most {most}"
        yield Anomaly("wrong count", f"{text}, but there were {expected}", (read.call,))


def _check_missing_key(log: RevisionLog, key: str, revision: int, call: Call) -> Iterator[Anomaly]:
    last = log.find_last_change(key, revision)
    if last is not None and last.value is not None and not log.is_key_possibly_deleted(last, revision, call):
        text = f"{call} found no {key} at revision {revision}, but {last.witness} shows {last}"
        yield Anomaly("wrong state", f"{text}, and no delete came between", (last.witness, call))


def _check_event_order(log: RevisionLog, watch: Watch) -> Iterator[Anomaly]:
    """Yield an anomaly for the first event that a watch delivered wrongly.

    An event is wrong if the watch did not request it, if it is a duplicate or out of order, or if it arrives
    in another notification than the rest of its revision.
    """
    delivered: dict[tuple[int, str], KeyChange] = {}
    previous: KeyChange | None = None
    for notification in watch.notifications:
        for place, event in enumerate(notification.events):
            other = previous or event
            if not watch.selection.has_key(event.key) or event.revision < (watch.start or 0):
                kind, how, other = "unrequested event", "", event
            elif (event.revision, event.key) in delivered:
                kind, how, other = "duplicate event", " twice", delivered[event.revision, event.key]
            elif event.revision < other.revision:
                kind, how = "reordered event", f" after {other}"
            elif previous is not None and event.revision == other.revision and place == 0:
                kind, how = "split revision", f" in another notification than {other}"
            else:
                delivered[event.revision, event.key] = previous = event
                continue
            yield Anomaly(kind, f"{watch} delivered {event}{how}", (watch.call, other.witness, event.witness))
            return


def _find_revision_before_watch_start(watch: Watch) -> int:
    """Return the revision just before the watch's start. The watch must deliver every later change."""
    if watch.start is not None:
        return watch.start - 1
    # A watch from the present may begin a little before the revision that its creation reports.
    first = next((one.events[0].revision for one in watch.notifications if one.events), watch.revision + 1)
    return min(watch.revision, first - 1)


def _check_missed_events(log: RevisionLog, watch: Watch) -> Iterator[Anomaly]:
    """Yield an anomaly for the first change that a watch skipped.

    A change is skipped if the watch did not deliver it, but delivered another of the same or a later
    revision.
    """
    events = [event for one in watch.notifications for event in one.events]
    delivered = {(event.revision, event.key) for event in events}
    last = max((event.revision for event in events), default=0)
    for change in log.iter_changes(watch.selection, _find_revision_before_watch_start(watch), last):
        if (change.revision, change.key) not in delivered:
            passing = next(event for event in events if event.revision >= change.revision)
            kind = "partial revision" if passing.revision == change.revision else "missed event"
            text = f"{watch} delivered {passing}, but not {change}, which is known from {change.witness}"
            yield Anomaly(kind, text, (watch.call, change.witness, passing.witness))
            return


def _check_progress_and_cancellation(log: RevisionLog, watch: Watch) -> Iterator[Anomaly]:
    """Yield an anomaly for the watch's first premature progress notification or needless cancellation.

    A progress notification is premature if some change up to its revision has not been delivered. A
    cancellation because of compaction is needless if the store still has the next revision that the watch
    needs.
    """
    position, is_exact = _find_revision_before_watch_start(watch), watch.start is not None
    for call, events, progress, oldest in watch.notifications:
        if events:
            position, is_exact = max(position, *(event.revision for event in events)), True
        if progress is not None and (
            owed := next(log.iter_changes(watch.selection, position, progress), None)
        ):
            text = f"{watch} reported progress to revision {progress} without having delivered {owed}"
            yield Anomaly("early progress", text, (watch.call, owed.witness, call))
            return
        if oldest is not None and is_exact and oldest <= position + 1:
            text = (
                f"{watch} was ended by compaction when it needed revision {position + 1}, "
                f"although the store keeps all from revision {oldest} on"
            )
            yield Anomaly("needless cancellation", text, (watch.call, call))
            return


def _check_progress_lower_bound(log: RevisionLog, watch: Watch) -> Iterator[Anomaly]:
    """Yield an anomaly if a watch reports progress to a revision that lies before the watch's start.

    The lowest legal revision is `watch.start - 1`. A client that resumed from a lower one would receive
    changes that it never requested. Only the first such progress notification is reported.
    """
    for call, _, progress, _ in watch.notifications:
        if progress is not None and watch.start is not None and progress < watch.start - 1:
            text = f"{watch} reported progress to revision {progress}, which is before its start"
            yield Anomaly("unrequested progress", text, (watch.call, call))
            return
