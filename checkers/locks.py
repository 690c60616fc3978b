"""Checks mutual exclusion and fencing tokens of distributed locks.

Verifies
    for each key, from the operations `acquire` (which returns a fencing token or null) and `release`:
    - without `fencing`, or with `lease_seconds`: at most `places` processes hold the lock at a time. A hold
      lasts from the completion of the acquire until the invocation of a release that does not fail. With
      `lease_seconds`, it ends at most that long after the acquire was invoked;
    - with `fencing` alone: overlapping holds are counted but allowed;
    - with `fencing`: no token is issued to two processes, and none is less than a token issued before it was
      requested. No `use` of a token succeeds after the resource has accepted a greater token. No `observe`,
      which returns the holder's token or null, returns a token less than one that was already known;
    - with `free_seconds`: once the last fault has healed and the system serves again, no acquire is refused
      more than that long after the lock was last acquired or used.

Does not verify
    that a lock is free as soon as it is released, or that the operations are linearizable. For locks that
    never expire, the models mutex, owner-mutex and fenced-mutex of `checkers.linearizability` check that.

Crashed operations
    A crashed acquire is ignored: its process does not believe that it holds the lock. A crashed release ends
    the hold, but a failed one does not. It may take effect late, and so end the client's next hold too,
    unless another client has had the lock in between. A crashed use is ignored. With `free_seconds` and no
    lease, the system must reclaim an abandoned lock, so a failed release and a crashed use also end the hold.

Algorithm and source
    A sweep over the holds in order of their start. For the purpose of fencing, see M. Kleppmann, "How to do
    distributed locking", 2016.

Complexity
    O(n log n) for n operations.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.findings import select_examples
from splitbrain.checkers._common.monotonic import find_monotonicity_violations
from splitbrain.checkers._common.time_bounds import (
    NEEDS_QUORUM,
    build_lateness_excuse_details,
)
from splitbrain.checkers._common.values import make_hashable
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.timeline import find_last_heal_time_ns
from splitbrain.harness.history import FAIL, OK, History
from splitbrain.harness.verdict import Evidence, Validity, Verdict, pick_most_severe_validity

EVIDENCE_MAX = 5
_TIMED_KINDS = ("lock-is-not-free",)

_Ints = NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class Locks:
    """Checks that at most `places` processes hold a distributed lock at a time.

    If `fencing` is true, it also checks that the fencing tokens increase. If `fencing` is true and
    `lease_seconds` is None, any number of holders is allowed.
    """

    fencing: bool = False
    lease_seconds: float | None = None
    """How long a hold lasts at most, from the invocation of its acquire. None: until it is released."""
    places: int = 1
    """The number of processes that may hold the lock at the same time."""
    free_seconds: float | None = None
    """The time within which a lock must be free again after its holder goes silent. None: not checked."""
    requires_expiry: bool = False
    """Whether a lock that is not freed is a failure of liveness, which fails a run without any promise."""
    advice_if_taken: str = ""
    """What follows the report of a lock that is not freed, such as the setting behind `free_seconds`."""

    @property
    def name(self) -> str:
        return "locks"

    def check(self, history: History) -> Verdict:
        operations = history.operations
        concerned = np.array([f in ("acquire", "release", "use", "observe") for f in history.fs], np.bool_)
        rows = np.flatnonzero(concerned[operations.f])
        reclaimed = self.free_seconds is not None and self.lease_seconds is None
        locks = [
            _LockHistory(history, rows[operations.key[rows] == key], self.lease_seconds, reclaimed)
            for key in np.unique(operations.key[rows]).tolist()
        ]
        holds = sum(len(lock.acquire) for lock in locks)
        tokens = sum(len(lock.tokens) for lock in locks)
        overlaps = [lock.find_holds_exceeding_capacity(self.places) for lock in locks]
        exclusive = not self.fencing or self.lease_seconds is not None
        evidence: list[Evidence] = []
        for lock, (pairs, _) in zip(locks, overlaps, strict=True):
            if self.fencing:
                evidence += lock.check_fencing_tokens()
            if exclusive and pairs:
                evidence.append(lock.build_overlap_evidence(*pairs[0]))
            if self.free_seconds is not None:
                since_ns = _find_first_success_after_heal_ns(history)
                evidence += lock.check_for_stuck_lock(since_ns, self.free_seconds, self.advice_if_taken)
        evidence.sort(key=lambda one: one.kind in _TIMED_KINDS)
        stuck = [one for one in evidence if self.requires_expiry and one.kind in _TIMED_KINDS]
        evidence = stuck or evidence
        overlapping = sum(len(pairs) for pairs, _ in overlaps)
        validities: list[Validity] = ["valid"]
        if evidence:
            validities.append("invalid")
            summary = evidence[0].summary
        elif not holds:
            validities.append("unknown")
            summary = "There is nothing to judge: no client acquired a lock."
        elif self.fencing and not tokens:
            validities.append("unknown")
            summary = f"There is nothing to judge: none of {holds} acquires gave a fencing token."
        elif self.fencing:
            summary = (
                f"All {tokens} fencing tokens increased; {overlapping} of {holds} "
                "holds overlapped an earlier one."
            )
        elif self.places > 1:
            summary = f"None of {holds} holds overlapped {self.places} others."
        else:
            summary = f"None of {holds} holds overlapped another."
        return Verdict(
            checker=self.name,
            valid=pick_most_severe_validity(validities),
            outcome="liveness" if stuck else "safety",
            summary=summary,
            evidence=select_examples(evidence, EVIDENCE_MAX),
            details={
                "holds": holds,
                "overlapping holds": overlapping,
                "seconds overlapping": round(sum(seconds for _, seconds in overlaps), 6),
                "tokens": tokens,
                "fencing": self.fencing,
                "lease seconds": self.lease_seconds,
                "places": self.places,
                **build_lateness_excuse_details(evidence, _TIMED_KINDS, NEEDS_QUORUM),
            },
        )


def _find_first_success_after_heal_ns(history: History) -> int | None:
    """Return the time of the first success after the last heal, or None."""
    heal_ns = find_last_heal_time_ns(history)
    if heal_ns is None:
        return None
    operations = history.operations
    served = (operations.outcome == OK) & (history.time[operations.invoke] >= heal_ns)
    return int(history.time[operations.complete[served]].min()) if served.any() else None


class _LockHistory:
    """The periods during which processes held one lock, and the fencing tokens that they were given.

    An operation is identified by its row in `History.operations`.
    """

    def __init__(self, history: History, rows: _Ints, lease_seconds: float | None, reclaimed: bool) -> None:
        self.history = history
        operations = history.operations
        f = [history.fs[code] for code in operations.f[rows].tolist()]
        ok = operations.outcome[rows] == OK
        happened = operations.outcome[rows] != FAIL
        self.key = history.keys[int(operations.key[rows[0]])]
        held: dict[int, int] = {}  # each process's current hold, as an index into `holds`
        holds: list[tuple[int, int, int]] = []
        releasing: set[int] = set()  # the clients whose release may still take effect
        doubted: list[int] = []  # the acquires that such a release may undo
        clients = history.client[operations.invoke[rows]].tolist()
        for row, name, done, maybe, process in zip(
            rows.tolist(), f, ok.tolist(), happened.tolist(), clients, strict=True
        ):
            acquires, releases = name == "acquire" and done, name == "release" and maybe
            if reclaimed:
                releases = name == "release" or (name == "use" and maybe and not done)
            if process in held and (releases or (acquires and lease_seconds is not None)):
                hold = held.pop(process)
                # A process that renews the lock keeps its old hold until the new one begins.
                end = operations.invoke[row] if releases else operations.complete[row]
                holds[hold] = holds[hold][0], row, int(end)
            if acquires and process not in held:  # otherwise the acquire is reentrant
                held[process] = len(holds)
                holds.append((row, -1, len(history)))
                releasing &= {process}
                doubted += [row] * len(releasing)
            if name == "release" and maybe and not done:
                releasing.add(process)
        holds.sort(key=lambda hold: int(operations.complete[hold[0]]))
        self.acquire, self.release, self.end = np.array(holds, np.int64).reshape(-1, 3).T
        """For each hold, in order of start: its acquire, its release (or -1), and the event at which it
        ends."""
        self.begin = operations.complete[self.acquire]
        self.end = np.where(np.isin(self.acquire, doubted), self.begin + 1, self.end)
        if lease_seconds is not None:
            asked = history.time[operations.invoke[self.acquire]]
            expiry = np.searchsorted(history.time, asked + round(lease_seconds * 1e9))
            self.end = np.minimum(self.end, expiry)
        given = history.results(operations.take(self.acquire))
        text = [at for at, one in enumerate(given) if one is not None]
        asked_first = sorted(text, key=lambda at: int(operations.invoke[self.acquire[at]]))
        self.token_row: _Ints = self.acquire[asked_first]
        self.tokens: list[Any] = [given[at] for at in asked_first]
        self.use_row: _Ints = rows[ok & np.array([name == "use" for name in f], np.bool_)]
        self.used: list[Any] = history.arguments(operations.take(self.use_row))
        asked = rows[np.array([name == "acquire" for name in f], np.bool_)]
        refused = operations.outcome[asked] == FAIL
        self.refused_row: _Ints = asked[refused]
        renewals = rows[happened & np.array([reclaimed and name == "use" for name in f], np.bool_)]
        self.taken_row: _Ints = np.concatenate((asked[~refused], renewals))
        """The acquires that succeeded or are indeterminate, and such uses, which may renew a lease."""
        observed: _Ints = rows[ok & np.array([name == "observe" for name in f], np.bool_)]
        shown = history.results(operations.take(observed))
        self.observe_row: _Ints = observed[[at for at, one in enumerate(shown) if one is not None]]
        self.observed: list[Any] = [one for one in shown if one is not None]

    def find_holds_exceeding_capacity(self, capacity: int) -> tuple[list[tuple[list[int], int]], float]:
        """Find each time that a process acquired the lock while `capacity` other processes held it.

        A hold is one period of holding the lock, given as an index into `self.acquire`. Return a list of
        (existing holds, new hold) pairs, and the total seconds during which there were too many holders.
        """
        time = self.history.time
        found: list[tuple[list[int], int]] = []
        seconds = 0.0
        longest: list[int] = []
        """The `capacity` holds so far that end last, sorted by their end."""
        for hold in np.flatnonzero(self.begin < self.end).tolist():
            if len(longest) == capacity and self.begin[hold] < self.end[longest[0]]:
                found.append((list(longest), hold))
                until = min(int(self.end[hold]), int(self.end[longest[0]]), len(time) - 1)
                seconds += float(time[until] - time[self.begin[hold]]) / 1e9
            longest = sorted((*longest, hold), key=lambda one: int(self.end[one]))[-capacity:]
        return found, seconds

    def build_overlap_evidence(self, others: list[int], hold: int) -> Evidence:
        if len(others) == 1:
            return self._build_two_holders_evidence(others[0], hold)
        held = "; ".join(self._describe_operation(self.acquire[one]) for one in others)
        text = (
            f"{self._describe_operation(self.acquire[hold])}, but all {len(others)} places were taken: {held}"
        )
        return self._build_evidence(
            "too many holders", text, [int(self.acquire[one]) for one in (*others, hold)]
        )

    def _build_two_holders_evidence(self, one: int, other: int) -> Evidence:
        text = (
            f"{self._describe_operation(self.acquire[other])}, but the lock was held: "
            f"{self._describe_operation(self.acquire[one])}"
        )
        if self.release[one] >= 0 and self.end[one] == self.history.operations.invoke[self.release[one]]:
            text += f", until {self._describe_operation(self.release[one])}"
        elif self.end[one] < len(self.history):
            text += f", with a lease until {describe.format_event_time(self.history, int(self.end[one]))}"
        else:
            text += ", and did not release it"
        rows = [int(row) for hold in (one, other) for row in (self.acquire[hold], self.release[hold])]
        return self._build_evidence("two holders at once", text, [row for row in rows if row >= 0])

    def check_fencing_tokens(self) -> list[Evidence]:
        """Return evidence of wrong fencing tokens.

        A token is wrong if two processes were given it, or if it was issued, accepted or observed after a
        greater one.
        """
        operations = self.history.operations
        found = []
        holders: dict[Any, int] = {}
        for row, given in zip(self.token_row.tolist(), self.tokens, strict=True):
            other = holders.setdefault(make_hashable(given), row)
            first, second = self.history.client[operations.invoke[[other, row]]]
            if first != second:  # otherwise the holder renewed the lock
                text = f"{self._describe_operation(row)}, and {self._describe_operation(other)}"
                found.append(self._build_evidence("token given twice", text, [other, row]))
                break
        for kind, rows, tokens in (
            ("token did not grow", self.token_row, self.tokens),
            ("stale token accepted", self.use_row, self.used),
        ):
            for one, other in find_monotonicity_violations(
                operations.invoke[rows], operations.complete[rows], tokens
            )[:1]:
                text = f"{self._describe_operation(rows[other])}, after {self._describe_operation(rows[one])}"
                found.append(self._build_evidence(kind, text, [int(rows[one]), int(rows[other])]))
        return found + self._check_observed_fencing_tokens()

    def check_for_stuck_lock(
        self, since_ns: int | None, free_seconds: float, advice: str = ""
    ) -> list[Evidence]:
        """Return evidence of an acquire that was refused although the lock should have been free.

        `since_ns` is the time at which the system recovered. The lock should be free `free_seconds` after
        that time, or after the last acquire or use that may have succeeded, whichever is later. Nothing is
        checked if `since_ns` is None.
        """
        if since_ns is None:
            return []
        operations, time = self.history.operations, self.history.time
        ends = np.where(operations.complete < 0, len(time) - 1, operations.complete)[self.taken_row]
        last_ns = max(since_ns, int(time[ends].max()) if len(ends) else 0)
        late = time[operations.invoke[self.refused_row]] > last_ns + free_seconds * 1e9
        for row in self.refused_row[late].tolist():
            if self.history.ops[int(operations.complete[row])].error_code != ErrorCode.NO_CONNECTION:
                break
        else:
            return []
        seconds = (int(time[operations.invoke[row]]) - last_ns) / 1e9
        text = f"{self._describe_operation(row)}, although for {seconds:.1f} s no client had acquired it"
        text += f". {advice.removesuffix('.')}" if advice else ""
        return [self._build_evidence("lock is not free", text, [row])]

    def _check_observed_fencing_tokens(self) -> list[Evidence]:
        """Return evidence of an `observe` operation that returned an old fencing token after a newer one had
        been seen."""
        operations = self.history.operations
        rows = np.concatenate((self.token_row, self.observe_row))
        tokens = [*self.tokens, *self.observed]
        order = np.argsort(operations.invoke[rows], kind="stable")
        rows, tokens = rows[order], [tokens[at] for at in order.tolist()]
        shown = set(self.observe_row.tolist())
        for one, other in find_monotonicity_violations(
            operations.invoke[rows], operations.complete[rows], tokens
        ):
            if int(rows[other]) in shown:
                text = f"{self._describe_operation(rows[other])}, after {self._describe_operation(rows[one])}"
                return [self._build_evidence("old holder shown", text, [int(rows[one]), int(rows[other])])]
        return []

    def _describe_operation(self, row: int) -> str:
        return describe.describe_operation(self.history, int(row))

    def _build_evidence(self, kind: str, description: str, rows: list[int]) -> Evidence:
        where = "" if self.key is None else f" on key {self.key}"
        return Evidence(
            kind=describe.slugify(kind),
            summary=f"{kind.capitalize()}{where}: {description}.",
            operations=describe.list_event_indices(self.history, rows),
            key=self.key,
            details={"kind": kind, "operations": [self._describe_operation(row) for row in rows]},
        )
