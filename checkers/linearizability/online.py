"""Online checkers ("followers"), which report a violation at the event that causes it, while the run
continues.

Rules
-----
1. A follower receives every event of one history in order, including those of the nemesis. It returns a
   `Violation` at the first event after which no continuation of the history can be valid. It is not called
   again after that.
2. It agrees with the offline checker on every prefix, and raises no false alarm: an open or crashed operation
   may or may not have taken effect.
3. It keeps only the state that can still matter. If it can no longer check a key, or any key, it sets
   `gave_up` and reports nothing more about it. The offline checker always runs afterwards.

`OnlineRegisterChecker` checks registers, and `checkers.online_set.OnlineSetChecker` checks grow-only sets.

Registers
---------
Verifies
    for each key, what `linearizable` verifies with the models register and cas-register, ignoring failed
    compare-and-sets. Written values must be unique among those that can still be read; otherwise the follower
    gives up on the key. It also gives up, silently, on a key that is deleted by writing null.

Algorithm and source
    An incremental version of `_zones` (Gibbons & Korach 1997), which is justified below.

Complexity
    Amortised O(log w) per event, where w is the number of values written since the oldest open operation
    began. Memory: those w values, the values of crashed writes, and one value per key.

Theory. A *version* is a written value. A *chain* is the version of a plain write, and those derived from it
by cas. A version takes effect when the first operation that wrote or observed it completes, and that moment
never changes afterwards. A chain's earliest finish, f (`first`), is therefore fixed when the chain appears.
Its latest start, s (`last`), grows. A new chain cannot cause a violation, because its f is later than every
start. A violation arises only when an operation that began at t and observed a version of chain B completes,
and:

- a cas had replaced the version before t (`replaced`), or
- another chain C with f(C) < t must follow B, that is, f(B) < s(C). Then B had ended before t.

The second test is a lookup in the *stairs*: the chains sorted by f, without those that are hidden by a chain
with an earlier f and a later s. So s rises along the stairs, and the last stair with f < t has the greatest
s. If that stair is B itself, a chain C hidden by B can still end B. Then f(B) < s(C) <= s(B), and s(B) <
f(C), because otherwise the two would already conflict. Zones that do not conflict do not overlap, so only B
hides C. When C becomes hidden, its f is recorded in B's `over`.

A version is discarded once every open operation began after the version was overwritten. A later read of it
is a violation in any case, whether stale or from nowhere. The crashed compare-and-sets that expect it are
discarded with it.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Any, Final, Protocol

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.values import from_hashable, make_hashable
from splitbrain.harness.history import Op
from splitbrain.harness.verdict import Violation

NEVER: Final = 1 << 62
"""An event index that is later than every event."""

_FORGET_AFTER = 1024
"""The minimum number of writes between two passes that discard old versions."""


class OnlineChecker(Protocol):
    """The protocol of an online checker, which receives the events of a run as they happen."""

    @property
    def name(self) -> str:
        """The name of the corresponding offline checker."""
        ...

    @property
    def gave_up(self) -> str | None:
        """The reason why some or all keys can no longer be checked, or None."""
        ...

    def check_event(self, op: Op) -> Violation | None:
        """Process the next event, and return the violation that it causes, if any."""
        ...


class _WriteChain:
    """A value that a write stored, together with the values that compare-and-sets derived from it.

    `first` and `last` are event indices. Among all operations on these values, `first` is the earliest
    completion, and `last` is the latest invocation.
    """

    __slots__ = ("first", "last", "over")

    def __init__(self, first: int, last: int) -> None:
        self.first = first
        self.last = last
        self.over = NEVER
        """The event by which this chain had ended, as proved by a chain that it keeps off the stairs."""


class _Version:
    """One value of a register. The checker creates this record when the value's write is invoked."""

    __slots__ = ("chain", "made_from", "open", "replaced", "start", "value")

    def __init__(self, value: Any, start: int, made_from: Any) -> None:
        self.value = value
        self.start = start
        self.made_from = made_from
        """The value that the cas expects, or `_WRITE` for a plain write."""
        self.chain: _WriteChain | None = None
        """The version's chain, or None until the write is known to have taken effect."""
        self.replaced = NEVER
        """The event by which a cas had certainly replaced this version."""
        self.open = True
        """Whether the write has not completed yet."""


_WRITE: Final = object()


class _RegisterState:
    """The state of one register."""

    __slots__ = ("firsts", "name", "stairs", "versions")

    def __init__(self, name: int | str | None) -> None:
        self.name = name
        initial = _Version(None, -1, _WRITE)
        initial.chain = _WriteChain(-1, -1)
        initial.open = False
        self.versions: dict[Any, _Version] = {None: initial}
        self.stairs = [initial.chain]
        self.firsts = [-1]
        """The `first` of each stair, for binary search."""

    def add_write_chain(self, chain: _WriteChain) -> None:
        """Start tracking `chain`: a written value and the values that compare-and-sets derive from it.

        This is called once the write is known to have taken effect.
        """
        under = bisect_left(self.firsts, chain.last) - 1
        if under >= 0 and (cover := self.stairs[under]).last > chain.last:
            cover.over = min(cover.over, chain.first)
        if chain.last > self.stairs[-1].last:
            self.stairs.append(chain)
            self.firsts.append(chain.first)

    def is_overwritten_before(self, version: _Version, chain: _WriteChain, start: int) -> bool:
        """Return whether `version` was certainly overwritten before the event with index `start`.

        `chain` must be the write chain that `version` belongs to.
        """
        if version.replaced < start or chain.over < start:
            return True
        under = bisect_left(self.firsts, start) - 1
        if under < 0:
            return False
        stair = self.stairs[under]
        return stair is not chain and stair.last > chain.first

    def record_observation(self, chain: _WriteChain, start: int) -> None:
        """Record that an operation invoked at the event `start` legally observed a value in `chain`.

        `chain` is a written value together with those that compare-and-sets derived from it. The observation
        proves that the register still held one of those values at `start` or later.
        """
        chain.last = start
        stairs, firsts = self.stairs, self.firsts
        under = bisect_left(firsts, start) - 1
        if under >= 0 and (cover := stairs[under]) is not chain and cover.last > start:
            cover.over = min(cover.over, chain.first)
            return
        at = bisect_left(firsts, chain.first)
        if at == len(stairs) or stairs[at] is not chain:
            if at and stairs[at - 1].last > start:
                return  # still hidden
            stairs.insert(at, chain)
            firsts.insert(at, chain.first)
        above = at + 1
        while above < len(stairs) and stairs[above].last < start:
            hidden = stairs[above]
            if hidden.last > chain.first:
                chain.over = min(chain.over, hidden.first)
            above += 1
        del stairs[at + 1 : above], firsts[at + 1 : above]

    def discard_versions_overwritten_before(self, horizon: int) -> None:
        """Free the records of values that had been overwritten before the event `horizon`.

        No operation that begins at or after `horizon` can legally observe them.
        """
        for value, version in list(self.versions.items()):
            chain = version.chain
            if version.open:
                continue
            if chain is None:
                dead = version.made_from is not _WRITE and version.made_from not in self.versions
            else:
                dead = self.is_overwritten_before(version, chain, horizon)
            if dead:
                del self.versions[value]
        below = bisect_left(self.firsts, horizon) - 1
        if below > 0:
            del self.stairs[:below], self.firsts[:below]


class OnlineRegisterChecker:
    """An `OnlineChecker` of the linearizability of registers with read, write and cas."""

    name = "linearizable"

    def __init__(self) -> None:
        self.gave_up: str | None = None
        self._keys: dict[int | str | None, _RegisterState | None] = {}
        """The state of each key, or None if the follower has given up on it."""
        self._open: dict[int | str, _Version | int] = {}
        """Each process's open operation: the version that it writes, or the invocation index of its read."""
        self._written = 0
        self._forget_at = _FORGET_AFTER

    @property
    def stored_version_count(self) -> int:
        """The number of versions held in memory."""
        return sum(len(key.versions) for key in self._keys.values() if key is not None)

    def check_event(self, op: Op) -> Violation | None:
        process = op.process
        if process.__class__ is str:
            return None
        kind, f = op.type, op.f
        if kind == "invoke":
            if f == "read":
                self._open[process] = op.index
            else:
                self._record_write_invocation(op)
            return None
        begun = self._open.pop(process, None)
        key = self._get_key_state(op.key)
        if begun is None or key is None:
            return None
        if isinstance(begun, int):
            return self._check_read(key, op, begun) if kind == "ok" else None
        begun.open = False
        if kind == "ok":
            return None if begun.chain is not None else self._mark_write_as_applied(key, begun, op)
        if kind == "fail":
            if begun.chain is not None:
                return _build_violation(op, "read of a failed write", f"{_format_value(begun)} had been read")
            del key.versions[begun.value]
        return None

    def _get_key_state(self, name: int | str | None) -> _RegisterState | None:
        try:
            return self._keys[name]
        except KeyError:
            key = self._keys[name] = _RegisterState(name)
            return key

    def _record_write_invocation(self, op: Op) -> None:
        key = self._get_key_state(op.key)
        if key is None:
            return
        if op.f == "write":
            value, made_from = make_hashable(op.value), _WRITE
        elif op.f == "cas" and isinstance(op.value, list | tuple) and len(op.value) == 2:
            made_from, value = map(make_hashable, op.value)
        else:
            self._give_up_on_key(op, f"{op.f} is not an operation of a register")
            return
        if value is None:  # a deletion: only the offline search can tell which absence a read saw
            self._keys[op.key] = None
            return
        if value in key.versions or value == made_from:
            self._give_up_on_key(
                op, f"{describe.format_value_shortened(op.value)} is written again while it can still be read"
            )
            return
        version = _Version(value, op.index, made_from)
        key.versions[value] = version
        self._open[op.process] = version
        self._written += 1
        if self._written >= self._forget_at:
            self._discard_old_versions(op.index)

    def _check_read(self, key: _RegisterState, op: Op, start: int) -> Violation | None:
        version = key.versions.get(make_hashable(op.value))
        if version is None:
            return _build_unwritten_value_violation(op, op.value)
        chain = version.chain
        if chain is None:
            violation = self._mark_write_as_applied(key, version, op)
            if violation is not None:
                return violation
            chain = version.chain
            assert chain is not None
        if start <= chain.last and start <= version.replaced:
            return None  # an operation that began later has observed the chain already
        if key.is_overwritten_before(version, chain, start):
            text = f"{_format_value(version)} had certainly been overwritten before that read began"
            return _build_violation(op, "stale read", text)
        if start > chain.last:
            key.record_observation(chain, start)
        return None

    def _mark_write_as_applied(self, key: _RegisterState, version: _Version, op: Op) -> Violation | None:
        """Record that the write of `version` took effect, as the completion `op` proves.

        If that write is a cas, the write of its expected value must have taken effect too, and so on. Return
        the violation that this causes, if any.
        """
        lineage = [version]
        while lineage[-1].made_from is not _WRITE:
            before = key.versions.get(lineage[-1].made_from)
            if before is None:
                return _build_unwritten_value_violation(op, lineage[-1].made_from)
            if before.chain is not None:
                break
            if before in lineage:
                return _build_violation(
                    op, "circular compare-and-sets", f"{_format_value(version)} was derived from itself"
                )
            lineage.append(before)
        else:
            root = lineage.pop()
            root.chain = _WriteChain(op.index, root.start)
            key.add_write_chain(root.chain)
            before = root
        for made in reversed(lineage):
            chain = before.chain
            assert chain is not None
            if before.replaced != NEVER:
                text = (
                    f"{_format_value(before)} was replaced both by {_format_value(made)} and by another value"
                )
                return _build_violation(op, "lost update", text)
            if key.is_overwritten_before(before, chain, made.start):
                text = (
                    f"{_format_value(before)} had certainly been overwritten before a cas replaced it by "
                    f"{_format_value(made)}"
                )
                return _build_violation(op, "stale read", text)
            if made.start > chain.last:
                key.record_observation(chain, made.start)
            before.replaced = op.index
            made.chain = chain
            before = made
        return None

    def _give_up_on_key(self, op: Op, why: str) -> None:
        self._keys[op.key] = None
        where = "" if op.key is None else f" on key {op.key}"
        self.gave_up = self.gave_up or f"event {op.index}{where}: {why}"

    def _discard_old_versions(self, now: int) -> None:
        """Free the records of overwritten values that no operation can still observe.

        The next cleanup waits for at least as many writes as there are records left, so that the amortized
        cost per write is constant.
        """
        starts = [
            begun if isinstance(begun, int) else begun.start
            for begun in self._open.values()
            if isinstance(begun, int) or begun.made_from is not _WRITE
        ]
        horizon = min(starts, default=now)
        for key in self._keys.values():
            if key is not None:
                key.discard_versions_overwritten_before(horizon)
        self._written = 0
        self._forget_at = max(_FORGET_AFTER, self.stored_version_count)


def _format_value(version: _Version) -> str:
    return (
        "the initial value"
        if version.value is None
        else describe.format_value_shortened(from_hashable(version.value))
    )


def _build_unwritten_value_violation(op: Op, value: Any) -> Violation:
    return _build_violation(
        op,
        "read from nowhere",
        f"no client had written {describe.format_value_shortened(from_hashable(value))}, "
        "or it was overwritten long before",
    )


def _build_violation(op: Op, kind: str, why: str) -> Violation:
    where = "" if op.key is None else f" on key {op.key}"
    by = f"process {op.process}" + (f" on {op.node}" if op.node else "")
    text = f"{kind.capitalize()}{where}, in the {op.f} of {by}: {why}."
    return Violation(event=op.index, kind=kind, summary=text, key=op.key)
