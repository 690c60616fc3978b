"""Checks blocking queries: a change wakes the waiting clients in time, and no response regresses.

A `watch` on a key has the argument {"index": i, "wait": seconds}. It returns when the key's index exceeds i
or the wait expires, or at once if i is 0. Its result {"index": j, "value": v} is the key's version at that
time. These are Consul's blocking queries on KV, where j is X-Consul-Index. The history may also have reads,
writes and compare-and-sets.

Verifies
    - *missed wake-up*: in a healthy cluster, a watch returns within `wake` seconds after a version later than
      its index is known to exist;
    - *overdue*: a watch returns within `wake` seconds after its wait, plus a sixteenth for Consul's jitter;
    - *back*: no watch or read returns an older version than one that completed before it began. This applies
      across all nodes if reads are `fresh`, and otherwise per server since its last restart;
    - *index*: each index of a key has one value, each written value has one index, and their order agrees
      with real time.
    A fault excuses only a delay, while it lasts and for `settle` seconds afterwards.

Does not verify
    that a watch returns during a fault, which of several versions it returns, or watches on several keys.
    Spurious wake-ups are allowed, and counted. Histories with deletions are not supported, because the index
    may decrease when a tombstone is removed.

Algorithm and source
    The rules come from Consul's documentation, "Blocking Queries", and from its agent/blockingquery. Clients
    must tolerate spurious wake-ups, and an index that decreases after a restore, which no test here performs.
    `_versions` gives the order of versions.

Complexity
    O(n log n) for n operations, plus O(watches x faults).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.findings import select_examples
from splitbrain.checkers._common.quantiles import compute_quantiles
from splitbrain.checkers._common.register_columns import NotARegister
from splitbrain.checkers._common.time_bounds import NEEDS_QUORUM, build_lateness_excuse_details
from splitbrain.checkers.versions._explain import VersionDescriber
from splitbrain.checkers.versions._seen import (
    build_operation_version_columns,
    find_session_guarantee_violations,
)
from splitbrain.checkers.versions._versions import (
    VersionHistory,
    find_version_number_conflicts,
    infer_versions,
)
from splitbrain.checkers.versions.servers import find_server_incarnation_per_operation
from splitbrain.harness.faults.timeline import list_cluster_fault_states
from splitbrain.harness.history import FAIL, INFO, OK, History, Op
from splitbrain.harness.verdict import Evidence, Validity, Verdict, pick_most_severe_validity

EVIDENCE_MAX = 5
_TIMED_KINDS = ("overdue", "missed-wake-up", "late-wake-up")
JITTER = 1 / 16


@dataclass(frozen=True, slots=True)
class Watch:
    """Checks that blocking queries return soon after a change, and never go back to an older value.

    The time limits are in seconds.
    """

    wake: float
    """The maximum delay from a change to the watch's response, in a healthy cluster."""
    settle: float
    """The time after a heal until the cluster counts as healthy again."""
    fresh: bool = True
    """Whether responses must be as fresh as the leader's state."""
    nodes: Sequence[str] = ()
    """The nodes that serve reads from their own state. By default, every node that a client contacted."""

    @property
    def name(self) -> str:
        return "watch"

    def check(self, history: History) -> Verdict:
        try:
            versions = infer_versions(_convert_watches_to_reads(history))
        except (NotARegister, _MalformedWatch) as error:
            return self._build_unknown_verdict(f"Not judged: {error}.")
        watches = _WatchColumns.from_history(history, versions)
        if not (watches.outcome == OK).any():
            return self._build_unknown_verdict("There is nothing to judge: no watch was answered.")
        check = _WatchCheck(self, history, versions, watches)
        evidence = [
            *check.check_values_and_indices(),
            *check.check_for_version_regressions(),
            *check.check_for_late_wake_ups(),
        ]
        blocked = watches.index > 0
        changed = watches.due < np.where(watches.complete >= 0, watches.complete, len(history))
        figures = check.compute_metrics()
        validities: list[Validity] = ["valid"]
        if evidence:
            validities.append("invalid")
            summary = evidence[0].summary
        elif not (blocked & changed & (watches.outcome == OK)).any():
            validities.append("unknown")
            summary = "There is nothing to judge: no watch that waited saw a change."
        else:
            summary = (
                f"{figures['woken']} of {len(watches.row)} watches were woken by a change, the slowest "
                f"{figures['wake-up seconds']['1.0']:.3g} s after it was acknowledged (bound {self.wake:g} "
                f"s in a healthy cluster); {figures['spurious']} woke spuriously, which is allowed."
            )
        return Verdict(
            checker=self.name,
            valid=pick_most_severe_validity(validities),
            summary=summary,
            evidence=select_examples(evidence, EVIDENCE_MAX),
            details={
                **figures,
                "violations": len(evidence),
                "wake bound": self.wake,
                "settle": self.settle,
                **build_lateness_excuse_details(evidence, _TIMED_KINDS, NEEDS_QUORUM),
            },
        )

    def _build_unknown_verdict(self, summary: str) -> Verdict:
        return Verdict(checker=self.name, valid="unknown", summary=summary)


class _MalformedWatch(ValueError):
    """The argument or the result of a watch is malformed."""


def _convert_watches_to_reads(history: History) -> History:
    """Return a copy of the history in which each watch is a read of the version that it returned."""
    return History(
        [_convert_watch_to_read(op) if op.f == "watch" else op for op in history.ops], source=history.source
    )


def _convert_watch_to_read(op: Op) -> Op:
    if op.type != "ok":
        if not _is_dict_with_index(op.value, "index", "wait"):
            raise _MalformedWatch(
                f'event {op.index}: a watch takes {{"index": ..., "wait": ...}}, not {op.value!r}'[:200]
            )
        return msgspec.structs.replace(op, f="read", value=None)
    if not _is_dict_with_index(op.value, "index", "value"):
        raise _MalformedWatch(
            f'event {op.index}: a watch gives {{"index": ..., "value": ...}}, not {op.value!r}'[:200]
        )
    # For a missing key, the index is that of the whole store, and not a version of the key.
    index = op.value["index"] if op.value["value"] is not None else 0
    return msgspec.structs.replace(op, f="read", value=op.value["value"], version=index)


def _is_dict_with_index(value: Any, *names: str) -> bool:
    return isinstance(value, dict) and value.keys() == set(names) and isinstance(value["index"], int)


@dataclass(frozen=True, slots=True)
class _WatchColumns:
    """The watch operations, as columns of equal length in invocation order."""

    row: NDArray[np.int64]
    """The position in `History.operations`, which `_convert_watches_to_reads` does not change."""
    invoke: NDArray[np.int64]
    complete: NDArray[np.int64]
    outcome: NDArray[np.int8]
    index: NDArray[np.int64]
    wait: NDArray[np.float64]
    shown: NDArray[np.int64]
    """The index in the response, or -1 if there was none."""
    due: NDArray[np.int64]
    """The first event by which a later version had certainly taken effect, or the number of events if none
    did."""
    due_by: NDArray[np.int64]
    """The version that had taken effect by the event `due`, or -1."""

    @staticmethod
    def from_history(history: History, versions: VersionHistory) -> _WatchColumns:
        operations = history.operations
        row = np.flatnonzero(operations.f == history.fs.index("watch") if "watch" in history.fs else False)
        asked = [history.ops[at].value for at in operations.invoke[row].tolist()]
        given = [
            history.ops[at].value if outcome == OK else None
            for at, outcome in zip(
                operations.complete[row].tolist(), operations.outcome[row].tolist(), strict=True
            )
        ]
        index = np.array([one["index"] for one in asked], np.int64)
        shown = np.array([-1 if one is None else one["index"] for one in given], np.int64)
        due, due_by = _find_wake_up_version_per_watch(versions, row, operations.key[row], index, shown)
        return _WatchColumns(
            row,
            operations.invoke[row],
            operations.complete[row],
            operations.outcome[row],
            index,
            np.array([float(one["wait"]) for one in asked]),
            shown,
            due,
            due_by,
        )


def _find_wake_up_version_per_watch(
    versions: VersionHistory,
    row: NDArray[np.int64],
    key: NDArray[np.int32],
    requested_index: NDArray[np.int64],
    returned_index: NDArray[np.int64],
) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
    """Find, for each blocking query (watch), the version whose write should have made it return.

    Watch i is the operation at `row[i]`. It waited for `key[i]` to change after `requested_index[i]`, and
    returned the index `returned_index[i]` (-1 if it did not succeed).

    A version counts as a change if its number is above `requested_index[i]`, or if it certainly overwrote the
    version with that number. The watch should wake at the first such version that takes effect.

    Return two arrays: the event by which that version had taken effect, and the version.
    """
    columns = versions.registers
    place = np.searchsorted(columns.row, row)  # meaningful only for watches that returned
    answered = np.flatnonzero(returned_index >= 0)
    at_index = {
        (int(key[at]), int(returned_index[at])): int(columns.observed[place[at]]) for at in answered.tolist()
    }
    numbered: dict[int, tuple[NDArray[np.int64], list[tuple[int, int]]]] = {}
    for k in np.unique(key).tolist():
        mine = np.flatnonzero((versions.key == k) & (versions.number > 0) & ~versions.repeated[k])
        mine = mine[np.argsort(versions.number[mine], kind="stable")]
        # Suffix minima: the first to take effect among each version and all with greater numbers.
        first: list[tuple[int, int]] = [(versions.horizon, -1)]
        for version in mine[::-1].tolist():
            first.append(min(first[-1], (int(versions.by[version]), version)))
        numbered[k] = versions.number[mine], first[::-1]
    found = []
    for k, asked in zip(key.tolist(), requested_index.tolist(), strict=True):
        numbers, first = numbered[k]
        due = first[int(np.searchsorted(numbers, asked, "right"))]
        base = at_index.get((k, asked))
        if base is not None:
            due = min(due, (int(versions.over[base]), int(versions.over_by[base])))
        found.append(due)
    return np.array([event for event, _ in found], np.int64), np.array([by for _, by in found], np.int64)


class _WatchCheck:
    """One run of the `Watch` checker. It finds violations, and measures how long watches took to wake."""

    def __init__(
        self, checker: Watch, history: History, versions: VersionHistory, watches: _WatchColumns
    ) -> None:
        self.checker = checker
        self.history = history
        self.versions = versions
        self.watches = watches
        self.describer = VersionDescriber(versions, history)
        self.end_ns = int(history.time[-1])
        self.calm = [
            (one.begin_ns + (int(checker.settle * 1e9) if one.begin_ns else 0), one.end_ns)
            for one in list_cluster_fault_states(history)
            if one.is_fault_free
        ]

    # --- Time --------------------------------------------------------------------------------------------

    def check_for_late_wake_ups(self) -> Iterator[Evidence]:
        """Yield evidence of watches that returned late or never, although the cluster was healthy."""
        for at in np.flatnonzero(self.watches.outcome != FAIL).tolist():
            began, ended, due = self._get_watch_times(at)
            wait = float(self.watches.wait[at]) if self.watches.index[at] else 0.0
            if (
                due is not None
                and self._measure_longest_healthy_seconds(max(began, due), ended) > self.checker.wake
            ):
                yield self._build_late_wake_up_evidence(at, due)
            elif (
                self._measure_longest_healthy_seconds(began + int(wait * (1 + JITTER) * 1e9), ended)
                > self.checker.wake
            ):
                seconds = (ended - began) / 1e9
                text = f"{self._describe_watch(at)}: {seconds:.3f} s, though its wait limit was {wait:g} s"
                yield self._build_evidence("overdue", at, text, [])

    def _build_late_wake_up_evidence(self, watch: int, due_ns: int) -> Evidence:
        watches, describer = self.watches, self.describer
        version = int(watches.due_by[watch])
        witness = describer.find_first_witness_of_version(version)
        began, ended, _ = self._get_watch_times(watch)
        late = (ended - max(began, due_ns)) / 1e9
        if watches.outcome[watch] != OK:
            kind, how = "missed wake-up", f"was not answered in the {late:.3f} s that followed"
        elif watches.shown[watch] <= watches.index[watch]:
            kind, how = "missed wake-up", f"was answered {late:.3f} s later, without that change"
        else:
            kind, how = "late wake-up", f"was answered only {late:.3f} s later"
        text = (
            f"{self._describe_watch(watch)}: the key changed when {describer.describe_operation(witness)}, "
            f"and the watch {how}"
        )
        return self._build_evidence(kind, watch, text, [describer.get_writer(version), witness])

    def _get_watch_times(self, watch: int) -> tuple[int, int, int | None]:
        """Return the times in nanoseconds at which a watch began, ended, and was due to wake.

        A watch is due to wake once the change that it waits for has taken effect. That time is None if the
        watch waited for no change, or ended before one took effect.
        """
        watches, time = self.watches, self.history.time
        complete = int(watches.complete[watch])
        ended = int(time[complete]) if complete >= 0 else self.end_ns
        due = int(watches.due[watch])
        before_end = due < (complete if complete >= 0 else len(self.history))
        changes = before_end and watches.index[watch] > 0
        return int(time[watches.invoke[watch]]), ended, int(time[due]) if changes else None

    def _measure_longest_healthy_seconds(self, begin: int, end: int) -> float:
        """Return the length in seconds of the longest period in which the cluster was healthy.

        Only the time from `begin` to `end`, both in nanoseconds, counts.
        """
        return max((min(end, stop) - max(begin, start) for start, stop in self.calm), default=0) / 1e9

    # --- Order -------------------------------------------------------------------------------------------

    def check_for_version_regressions(self) -> Iterator[Evidence]:
        """Yield evidence of watches that returned an older version than an earlier response did.

        If the checker's option `fresh` is set, a version that is older than a completed write is reported
        too.
        """
        versions, describer, columns = self.versions, self.describer, self.versions.registers
        if self.checker.fresh:
            life = np.zeros(len(columns.row), np.int64)
        else:
            life, _ = find_server_incarnation_per_operation(versions, self.checker.nodes)
        earlier, same, _ = find_session_guarantee_violations(
            build_operation_version_columns(life, versions), versions, has_global_versions=False
        )
        for code in (0, 1) if self.checker.fresh else (1,):
            for at in np.flatnonzero(earlier[code] >= 0).tolist():
                before, again = int(earlier[code, at]), int(same[at]) if code else -1
                text = f"{describer.describe_operation(before)}, and then {describer.describe_operation(at)}"
                shown = [again, before, at]
                if again < 0:
                    past = columns.written[before] if code == 0 else columns.observed[before]
                    why, more = describer.explain_version_order(int(columns.observed[at]), int(past))
                    text, shown = f"{text}, which is older: {why}", [*shown, *more]
                else:
                    text = (
                        f"{describer.describe_operation(again)}, {text}: "
                        "whichever value is the older, it went back"
                    )
                yield self.describer.build_evidence("back", int(columns.observed[at]), text, shown)

    def check_values_and_indices(self) -> Iterator[Evidence]:
        """Yield evidence of wrong values and wrong indices in the responses.

        A value is wrong if no client wrote it. Indices are wrong if they do not match values one to one, or
        contradict the real-time order of the writes.
        """
        from splitbrain.checkers.versions._graph import build_version_order_graph

        versions, columns, describer = self.versions, self.versions.registers, self.describer
        strange = (columns.observed >= columns.keys) & (versions.writer[columns.observed] < 0)
        for at in np.flatnonzero(strange).tolist():
            version = int(columns.observed[at])
            text = (
                f"{describer.describe_operation(at)}, but no client wrote {describer.format_value(version)}"
            )
            yield self.describer.build_evidence("read from nowhere", version, text, [at])
        for version, one, other in find_version_number_conflicts(versions):
            text, shown = describer.explain_version_number_conflict(version, one, other)
            yield self.describer.build_evidence("index", version, text, shown)
        cycle = build_version_order_graph(versions).find_short_cycle()
        if cycle:
            text, shown = describer.explain_cycle(cycle, lambda version, label: ("", []))
            yield self.describer.build_evidence("index", cycle[-1][0], text, shown)

    # --- Evidence and metrics ----------------------------------------------------------------------------

    def _describe_watch(self, watch: int) -> str:
        return describe.describe_operation(self.history, int(self.watches.row[watch]))

    def _build_evidence(self, kind: str, watch: int, description: str, operations: list[int]) -> Evidence:
        row = int(self.watches.row[watch])
        rows = [int(self.versions.registers.row[one]) for one in operations if one >= 0]
        key = self.history.keys[int(self.history.operations.key[row])]
        where = "" if key is None else f" on key {key}"
        return Evidence(
            kind=describe.slugify(kind),
            summary=f"{kind.capitalize()}{where}: {description}.",
            operations=describe.list_event_indices(self.history, [row, *rows]),
            key=key,
            details={"kind": kind},
        )

    def compute_metrics(self) -> dict[str, Any]:
        watches = self.watches
        answered = (watches.outcome == OK) & (watches.index > 0)
        later = answered & (watches.shown > watches.index)
        seconds = (self.history.time[watches.complete] - self.history.time[watches.invoke]) / 1e9
        delays = []
        for at in np.flatnonzero(later).tolist():
            began, ended, due = self._get_watch_times(at)
            delays.append(max(0, ended - max(began, due)) / 1e9 if due is not None else 0.0)
        return {
            "watches": len(watches.row),
            "answered at once, as asked": int(((watches.outcome == OK) & (watches.index == 0)).sum()),
            "woken": int(later.sum()),
            "waited in vain": int((answered & ~later & (seconds >= watches.wait)).sum()),
            "spurious": int((answered & ~later & (seconds < watches.wait)).sum()),
            "not answered": int((watches.outcome >= INFO).sum()),
            "wake-up seconds": compute_quantiles(delays or [0.0]),
        }
