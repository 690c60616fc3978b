"""Who believed to hold a lock, and whether a fencing token would have saved the day.

Verifies
    from operations `acquire` (a fencing token, or null) and `release`, for each key by itself:
    - without `fencing`, or with `lease_seconds`: no two processes hold the lock at the same time, or no more
      than there are `places`. A process holds it from the moment when it learns so (its acquire completes)
      until it asks to release it, unless that fails; with `lease_seconds`, at most so long after it asked to
      acquire it, since then the lock may be another's;
    - with `fencing` alone: overlapping holds are counted, and allowed;
    - with `fencing`: no token is given to two processes, and none is less than one that had been given out
      before it was asked for; of operations `use` (of a token; one that fails was refused), none is accepted
      after the resource had accepted a greater token; and of operations `observe` (the token of whoever holds
      the lock, or null), none shows a token that is less than one which was known before.
    - with `free_seconds`: once the last fault has healed and the system serves, nobody waits for longer for a
      lock that nobody has acquired since.
Does not verify
    that a lock is free as soon as its holder frees it; that some order explains all of it: the models mutex,
    owner-mutex and fenced-mutex of `checkers.linearizability` do, for locks that never expire.
Crashed operations
    A crashed acquire may have got the lock, but nobody believes so: it says nothing. A crashed release ends
    what its process believes; one that failed does not: it has not happened. A crashed use may have been
    accepted, or not: it says nothing. With `free_seconds` and no lease, the system has to take back a lock
    that its holder gives up: a failed release and a crashed use end the hold, too.
Algorithm and source
    Sweeps over the holds in the order of their beginnings. M. Kleppmann, "How to do distributed locking",
    2016, for what fencing is for.
Complexity
    O(n log n) for n operations.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.monotonic import went_back
from splitbrain.checkers._common.values import hashable
from splitbrain.harness.faults.timeline import last_heal_ns
from splitbrain.harness.history import FAIL, OK, History
from splitbrain.harness.verdict import Evidence, Validity, Verdict, worst

EVIDENCE_MAX = 5

_Ints = NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class Locks:
    """The checker."""

    fencing: bool = False
    lease_seconds: float | None = None
    """How long after it asked for it a process may believe that it holds the lock; None: until it releases
    it."""
    places: int = 1
    """So many may hold it at the same time."""
    free_seconds: float | None = None
    """Within this a lock is free again whose holder is silent. None: not judged."""

    @property
    def name(self) -> str:
        return "locks"

    def check(self, history: History) -> Verdict:
        operations = history.operations
        concerned = np.array([f in ("acquire", "release", "use", "observe") for f in history.fs], np.bool_)
        rows = np.flatnonzero(concerned[operations.f])
        reclaimed = self.free_seconds is not None and self.lease_seconds is None
        locks = [
            _Lock(history, rows[operations.key[rows] == key], self.lease_seconds, reclaimed)
            for key in np.unique(operations.key[rows]).tolist()
        ]
        holds = sum(len(lock.acquire) for lock in locks)
        tokens = sum(len(lock.tokens) for lock in locks)
        overlaps = [lock.overlapping(self.places) for lock in locks]
        exclusive = not self.fencing or self.lease_seconds is not None
        evidence: list[Evidence] = []
        for lock, (pairs, _) in zip(locks, overlaps, strict=True):
            if self.fencing:
                evidence += lock.token_evidence()
            if exclusive and pairs:
                evidence.append(lock.overlap_evidence(*pairs[0]))
            if self.free_seconds is not None:
                evidence += lock.stuck_evidence(_serves_since_ns(history), self.free_seconds)
        overlapping = sum(len(pairs) for pairs, _ in overlaps)
        validities: list[Validity] = ["valid"]
        if evidence:
            validities.append("invalid")
            summary = evidence[0].summary
        elif not holds:
            validities.append("unknown")
            summary = "There is nothing to judge: nobody acquired a lock."
        elif self.fencing and not tokens:
            validities.append("unknown")
            summary = f"There is nothing to judge: none of {holds} acquires gave a fencing token."
        elif self.fencing:
            summary = (
                f"{tokens} fencing tokens grow; {overlapping} of {holds} holds overlapped an earlier one."
            )
        elif self.places > 1:
            summary = f"None of {holds} holds overlapped {self.places} others."
        else:
            summary = f"None of {holds} holds overlapped another."
        return Verdict(
            checker=self.name,
            valid=worst(validities),
            summary=summary,
            evidence=evidence[:EVIDENCE_MAX],
            details={
                "holds": holds,
                "overlapping holds": overlapping,
                "seconds overlapping": round(sum(seconds for _, seconds in overlaps), 6),
                "tokens": tokens,
                "fencing": self.fencing,
                "lease seconds": self.lease_seconds,
                "places": self.places,
            },
        )


def _serves_since_ns(history: History) -> int | None:
    """From when on nothing was broken, and somebody was served."""
    heal_ns = last_heal_ns(history)
    if heal_ns is None:
        return None
    operations = history.operations
    served = (operations.outcome == OK) & (history.time[operations.invoke] >= heal_ns)
    return int(history.time[operations.complete[served]].min()) if served.any() else None


class _Lock:
    """One lock. Rows are positions in `History.operations`."""

    def __init__(self, history: History, rows: _Ints, lease_seconds: float | None, reclaimed: bool) -> None:
        self.history = history
        operations = history.operations
        f = [history.fs[code] for code in operations.f[rows].tolist()]
        ok = operations.outcome[rows] == OK
        happened = operations.outcome[rows] != FAIL
        self.key = history.keys[int(operations.key[rows[0]])]
        held: dict[int, int] = {}  # by process: which hold
        holds: list[tuple[int, int, int]] = []
        for row, name, done, maybe, process in zip(
            rows.tolist(), f, ok.tolist(), happened.tolist(), operations.process[rows].tolist(), strict=True
        ):
            acquires, releases = name == "acquire" and done, name == "release" and maybe
            if reclaimed:
                releases = name == "release" or (name == "use" and maybe and not done)
            if process in held and (releases or (acquires and lease_seconds is not None)):
                hold = held.pop(process)
                # Who renews it still has the old hold until the new one begins.
                end = operations.invoke[row] if releases else operations.complete[row]
                holds[hold] = holds[hold][0], row, int(end)
            if acquires and process not in held:  # else it is reentrant
                held[process] = len(holds)
                holds.append((row, -1, len(history)))
        holds.sort(key=lambda hold: int(operations.complete[hold[0]]))
        self.acquire, self.release, self.end = np.array(holds, np.int64).reshape(-1, 3).T
        """Of each hold, in the order of their beginnings: what began it, and what ended it (-1: nothing); and
        the event at which nobody can be sure of it any more."""
        self.begin = operations.complete[self.acquire]
        if lease_seconds is not None:
            asked = history.time[operations.invoke[self.acquire]]
            expiry = np.searchsorted(history.time, asked + round(lease_seconds * 1e9))
            self.end = np.minimum(self.end, expiry)
        given = history.results(operations.take(self.acquire))
        told = [at for at, one in enumerate(given) if one is not None]
        asked_first = sorted(told, key=lambda at: int(operations.invoke[self.acquire[at]]))
        self.token_row: _Ints = self.acquire[asked_first]
        self.tokens: list[Any] = [given[at] for at in asked_first]
        self.use_row: _Ints = rows[ok & np.array([name == "use" for name in f], np.bool_)]
        self.used: list[Any] = history.arguments(operations.take(self.use_row))
        asked = rows[np.array([name == "acquire" for name in f], np.bool_)]
        refused = operations.outcome[asked] == FAIL
        self.refused_row: _Ints = asked[refused]
        self.taken_row: _Ints = asked[~refused]
        """Acquires that succeeded, or may have."""
        observed: _Ints = rows[ok & np.array([name == "observe" for name in f], np.bool_)]
        shown = history.results(operations.take(observed))
        self.observe_row: _Ints = observed[[at for at, one in enumerate(shown) if one is not None]]
        self.observed: list[Any] = [one for one in shown if one is not None]

    def overlapping(self, places: int) -> tuple[list[tuple[list[int], int]], float]:
        """Holds that began while so many earlier ones lasted, each with those; and the seconds that there
        were too many."""
        time = self.history.time
        found: list[tuple[list[int], int]] = []
        seconds = 0.0
        longest: list[int] = []
        """Of the holds so far those that end last, so many; the first to end comes first."""
        for hold in np.flatnonzero(self.begin < self.end).tolist():
            if len(longest) == places and self.begin[hold] < self.end[longest[0]]:
                found.append((list(longest), hold))
                until = min(int(self.end[hold]), int(self.end[longest[0]]), len(time) - 1)
                seconds += float(time[until] - time[self.begin[hold]]) / 1e9
            longest = sorted((*longest, hold), key=lambda one: int(self.end[one]))[-places:]
        return found, seconds

    def overlap_evidence(self, others: list[int], hold: int) -> Evidence:
        if len(others) == 1:
            return self._two_holders(others[0], hold)
        held = "; ".join(self._say(self.acquire[one]) for one in others)
        said = f"{self._say(self.acquire[hold])}, but all {len(others)} places were taken: {held}"
        return self._evidence("too many holders", said, [int(self.acquire[one]) for one in (*others, hold)])

    def _two_holders(self, one: int, other: int) -> Evidence:
        said = f"{self._say(self.acquire[other])}, but the lock was held: {self._say(self.acquire[one])}"
        if self.release[one] >= 0 and self.end[one] == self.history.operations.invoke[self.release[one]]:
            said += f", until {self._say(self.release[one])}"
        elif self.end[one] < len(self.history):
            said += f", with a lease until {describe.seconds(self.history, int(self.end[one]))}"
        else:
            said += ", and did not release it"
        rows = [int(row) for hold in (one, other) for row in (self.acquire[hold], self.release[hold])]
        return self._evidence("two holders at once", said, [row for row in rows if row >= 0])

    def token_evidence(self) -> list[Evidence]:
        """Tokens given out twice, or less than before, or accepted after a greater one."""
        operations = self.history.operations
        found = []
        holders: dict[Any, int] = {}
        for row, given in zip(self.token_row.tolist(), self.tokens, strict=True):
            other = holders.setdefault(hashable(given), row)
            if operations.process[other] != operations.process[row]:  # else the holder has renewed it
                said = f"{self._say(row)}, and {self._say(other)}"
                found.append(self._evidence("token given twice", said, [other, row]))
                break
        for kind, rows, tokens in (
            ("token did not grow", self.token_row, self.tokens),
            ("stale token accepted", self.use_row, self.used),
        ):
            for one, other in went_back(operations.invoke[rows], operations.complete[rows], tokens)[:1]:
                said = f"{self._say(rows[other])}, after {self._say(rows[one])}"
                found.append(self._evidence(kind, said, [int(rows[one]), int(rows[other])]))
        return found + self._observed_evidence()

    def stuck_evidence(self, since_ns: int | None, free_seconds: float) -> list[Evidence]:
        """Somebody is refused a lock that nobody can still have."""
        if since_ns is None:
            return []
        operations, time = self.history.operations, self.history.time
        ends = np.where(operations.complete < 0, len(time) - 1, operations.complete)[self.taken_row]
        last_ns = max(since_ns, int(time[ends].max()) if len(ends) else 0)
        late = time[operations.invoke[self.refused_row]] > last_ns + free_seconds * 1e9
        if not late.any():
            return []
        row = int(self.refused_row[late][0])
        seconds = (int(time[operations.invoke[row]]) - last_ns) / 1e9
        said = f"{self._say(row)}, although for {seconds:.1f} s nobody had acquired it"
        return [self._evidence("lock is not free", said, [row])]

    def _observed_evidence(self) -> list[Evidence]:
        """An earlier holder shown, after a later one was known."""
        operations = self.history.operations
        rows = np.concatenate((self.token_row, self.observe_row))
        tokens = [*self.tokens, *self.observed]
        order = np.argsort(operations.invoke[rows], kind="stable")
        rows, tokens = rows[order], [tokens[at] for at in order.tolist()]
        shown = set(self.observe_row.tolist())
        for one, other in went_back(operations.invoke[rows], operations.complete[rows], tokens):
            if int(rows[other]) in shown:
                said = f"{self._say(rows[other])}, after {self._say(rows[one])}"
                return [self._evidence("old holder shown", said, [int(rows[one]), int(rows[other])])]
        return []

    def _say(self, row: int) -> str:
        return describe.describe(self.history, int(row))

    def _evidence(self, kind: str, said: str, rows: list[int]) -> Evidence:
        where = "" if self.key is None else f" on key {self.key}"
        return Evidence(
            kind=describe.slug(kind),
            summary=f"{kind.capitalize()}{where}: {said}.",
            operations=describe.events(self.history, rows),
            key=self.key,
            details={"kind": kind, "operations": [self._say(row) for row in rows]},
        )
