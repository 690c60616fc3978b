"""Weak models as their axioms, tried out on every order of a small history's transactions.

Some order of commits must agree with who read of whom (and with each client's order, where sessions count) so
that no transaction overlooks a write that it *sees*: what it reads of a key is the newest of those. What it
sees is said in `_seen`, model by model. Session guarantees are pairs of one client's operations.
"""

from __future__ import annotations

from graphlib import CycleError, TopologicalSorter
from itertools import chain, combinations, pairwise, permutations
from typing import Any, NamedTuple

from splitbrain.harness.history import History
from tests.support.elle.brute_force import Txn, transactions

NOBODY = -1


class External(NamedTuple):
    """A read of what somebody else had written."""

    key: Any
    value: Any
    writer: int


def is_consistent(txn: Txn) -> bool:
    """Whether a transaction reads of each key what it has read or written there before."""
    known: dict[Any, Any] = {}
    for f, key, value in txn.micro:
        if f == "append":
            known[key] = (*(known.get(key) or ()), value) if key in known else ("...", value)
        elif f == "w":
            known[key] = value
        else:
            before = known.get(key, value)
            if isinstance(before, tuple) and before[:1] == ("...",):
                own = before[1:]
                if (value or ())[-len(own) :] != own:
                    return False
            elif (before or None) != (value or None):
                return False
            known[key] = value
    return True


def external(txn: Txn, txns: list[Txn]) -> list[External] | None:
    """None if it reads what nobody committed."""
    found = []
    own: dict[Any, list[Any]] = {}
    for f, key, value in txn.micro:
        mine = own.setdefault(key, [])
        if f != "r":
            mine.append(value)
            continue
        if isinstance(value, tuple):
            left = list(value)
            for one in reversed(mine):
                if left and left[-1] == one:
                    left.pop()
            value = tuple(left)
            last = left[-1] if left else None
        else:
            last = value
            if value in mine:
                continue
        if last is None:
            found.append(External(key, None, NOBODY))
            continue
        writers = [
            other.number
            for other in txns
            if any(g != "r" and (k, v) == (key, last) for g, k, v in other.micro)
        ]
        if len(writers) != 1 or writers == [txn.number]:
            return None
        found.append(External(key, value, writers[0]))
    return found


def _written(txn: Txn) -> dict[Any, list[Any]]:
    found: dict[Any, list[Any]] = {}
    for f, key, value in txn.micro:
        if f != "r":
            found.setdefault(key, []).append(value)
    return found


def keeps(history: History, model: str) -> bool:
    """Whether an order of commits explains the history."""
    return is_explained(transactions(history), model)


def single_operations(history: History) -> list[Txn]:
    """Registers' reads and writes as transactions of their own. What failed may have happened, and reads of
    what nobody wrote say nothing."""
    found: list[Txn] = []
    written = {(key, value) for op in history.ops for f, key, value in op.value if f == "w"}
    read = {(key, value) for op in history.ops if op.type == "ok" for f, key, value in op.value if f == "r"}
    for begun, completed in history.pairs():
        ok = completed if completed is not None and completed.type == "ok" else None
        for at, (f, key, value) in enumerate(begun.value if ok is None else ok.value):
            if (f == "r" and (ok is None or (value is not None and (key, value) not in written))) or (
                f == "w" and ok is None and (key, value) not in read
            ):
                continue
            assert isinstance(begun.process, int)
            invoke, complete = 100 * begun.index + at, None if ok is None else 100 * ok.index + at
            found.append(Txn(len(found), begun.process, invoke, complete, ((f, key, value),)))
    return found


def is_explained(txns: list[Txn], model: str) -> bool:
    """Whether an order of commits explains transactions, some of which may not have happened."""
    certain = [txn for txn in txns if txn.complete is not None]
    perhaps = [txn for txn in txns if txn.complete is None]
    if "monotonic-atomic-view" not in model and not all(map(is_consistent, certain)):
        return False
    return any(
        _is_explained([*certain, *more], model)
        for more in chain.from_iterable(combinations(perhaps, n) for n in range(len(perhaps) + 1))
    )


def _is_explained(txns: list[Txn], model: str) -> bool:
    reads: dict[int, list[External]] = {}
    for txn in txns:
        found = external(txn, txns) if txn.complete is not None else []
        if found is None:
            return False
        reads[txn.number] = found
    written = {txn.number: _written(txn) for txn in txns}
    sessions = model.startswith("strong-session") or model in ("causal", "PRAM")
    own = {
        txn.number: {other.number for other in txns if _is_earlier(other, txn)} if sessions else set[int]()
        for txn in txns
    }
    sees = [
        (txn.number, read, seen)
        for txn in txns
        for at, read in enumerate(reads[txn.number])
        for seen in _seen(model, txn, at, reads, own) - {txn.number, read.writer}
        if read.key in written[seen]
    ]
    before = {(other, number) for number, those in own.items() for other in those}
    before |= {(read.writer, number) for number, those in reads.items() for read in those}
    before |= {(seen, read.writer) for _, read, seen in sees}
    for read in (read for those in reads.values() for read in those):
        follows = _state(read, written)
        if follows is None:
            return False
        before |= follows
    if not is_order(before | {(NOBODY, txn.number) for txn in txns}):
        return False
    return model != "prefix" or any(
        _are_prefixes(order, reads, written)
        for order in permutations([txn.number for txn in txns])
        if all(one == NOBODY or order.index(one) < order.index(other) for one, other in before)
    )


def _are_prefixes(
    order: tuple[int, ...], reads: dict[int, list[External]], written: dict[int, dict[Any, list[Any]]]
) -> bool:
    """Whether every transaction saw all that was committed before anything that it saw."""
    for number, found in reads.items():
        newest = max((order.index(read.writer) for read in found if read.writer != NOBODY), default=-1)
        before = [other for other in order[: newest + 1] if other != number]
        for read in found:
            if [other for other in before if read.key in written[other]][-1:] not in ([], [read.writer]):
                return False
    return True


def _is_earlier(one: Txn, other: Txn) -> bool:
    return one.process == other.process and one.invoke < other.invoke


def _state(read: External, written: dict[int, dict[Any, list[Any]]]) -> set[tuple[int, int]] | None:
    """Who must come before whom for its writer to leave what was read; None: it never does."""
    if read.writer == NOBODY:
        return set()
    if not isinstance(read.value, tuple):
        return set() if written[read.writer][read.key][-1] == read.value else None
    wrote = {value: number for number, those in written.items() for value in those.get(read.key, ())}
    if not wrote.keys() >= set(read.value):
        return None
    until = list(dict.fromkeys(wrote[value] for value in read.value))
    if read.value != tuple(value for number in until for value in written[number][read.key]):
        return None
    later = set(wrote.values()).difference(until)
    return {*pairwise(until)} | {(read.writer, number) for number in later}


def _seen(
    model: str, txn: Txn, at: int, reads: dict[int, list[External]], own: dict[int, set[int]]
) -> set[int]:
    """Whom a transaction sees when it does its read number `at`."""
    if "monotonic-atomic-view" in model:
        return {read.writer for read in reads[txn.number][:at]} - {NOBODY}

    def directly(number: int) -> set[int]:
        return ({read.writer for read in reads[number]} | own[number]) - {NOBODY}

    if "read-atomic" in model:
        return directly(txn.number)
    if model == "PRAM":
        mine = {txn.number, *own[txn.number]}
        heard = {read.writer for number in mine for read in reads[number]} - {NOBODY}
        return mine | heard | {other for number in heard for other in own[number]}
    seen: set[int] = set()
    left = directly(txn.number)
    while left:
        number = left.pop()
        if number not in seen:
            seen.add(number)
            left |= directly(number)
    return seen


# --- Session guarantees --------------------------------------------------------------------------------


Did = tuple[str, Any, Any]


def guaranteed(history: History, *models: str) -> bool:
    """Whether one order of versions keeps all these guarantees of each client's operations, of transactions
    that happened."""
    txns = transactions(history)
    reads = [(txn, one) for txn in txns if txn.complete is not None for one in txn.micro if one[0] == "r"]
    told = [read for _, read in reads]
    clients: dict[int, list[Did]] = {}
    for txn in txns:
        happened = txn.complete is not None or any(_has(read, one) for one in txn.micro for read in told)
        if happened:
            known = [one for one in txn.micro if txn.complete is not None or one[0] != "r"]
            clients.setdefault(txn.process, []).extend(known)
    pairs = [pair for did in clients.values() for pair in combinations(did, 2)]
    wanted = {_KINDS[model] for model in models}
    demanded = [
        (a, b)
        for a, b in pairs
        if (a[0] == "r", b[0] == "r") in wanted and (a[1] == b[1] or b[0] != "r")  # reads: of one key
    ]
    if any(f == "append" for did in clients.values() for f, _, _ in did):
        happened_ = {one[1:] for did in clients.values() for one in did if one[0] == "append"}
        return all(
            _in_lists(a, b, [read for txn, read in reads if not _is_just_added(txn, read, b)])
            for a, b in demanded
            if a[1] == b[1]
        ) and is_order(
            _listed(reads, happened_)
            | {(one, b[1:]) for a, b in demanded if b[0] != "r" for one in _elements(a)}
        )
    written = {(key, value) for event in history.ops for f, key, value in event.value if f == "w"}
    own = [(a, b) for a, b in pairs if a[0] == b[0] == "w" and a[1] == b[1]]  # of registers it is always so
    older = {((key, None), (key, value)) for key, value in written}
    for a, b in demanded + own:
        one, other = a[1:], b[1:]
        is_known = all(version in written or version[1] is None for version in (one, other))
        if is_known and (one != other or b[0] != "r"):  # the same: read before it was written
            older.add((one, other))
    return is_order(older)


_KINDS = {
    "read-your-writes": (False, True),
    "monotonic-reads": (True, True),
    "writes-follow-reads": (True, False),
    "monotonic-writes": (False, False),
}
"""Whether the first of two operations is a read, and the second."""


def is_order(older: set[tuple[Any, Any]]) -> bool:
    """Whether these pairs, each of the older and the newer, go in no circle."""
    before: dict[Any, set[Any]] = {}
    for one, other in older:
        before.setdefault(other, set()).add(one)
    try:
        TopologicalSorter(before).prepare()
    except CycleError:
        return False
    return True


def _elements(did: Did) -> list[Any]:
    """What an operation on a list wrote or found there."""
    return [(did[1], one) for one in ((did[2] or ()) if did[0] == "r" else (did[2],))]


def _listed(reads: list[tuple[Txn, Did]], appended: set[Any]) -> set[tuple[Any, Any]]:
    """The order that reads of lists tell: what stands there came before what does not."""
    found = set()
    for txn, read in reads:
        there = [one for one in _elements(read) if not _is_just_added(txn, read, ("append", *one))]
        found |= {(a, b) for at, b in enumerate(there) for a in there[:at] if a != b}
        found |= {(a, b) for a in there for b in appended - set(there) if b[0] == read[1]}
    return found


def _is_just_added(txn: Txn, read: Did, one: Did) -> bool:
    """Whether a transaction read what it had appended itself: that stands last, whatever it missed."""
    own = [did for did in txn.micro[: txn.micro.index(read)] if did[0] != "r" and did[1] == read[1]]
    elements = list(read[2] or ())
    if one not in own or elements.count(one[2]) != 1:  # twice: it was there before, too
        return False
    tail = elements[elements.index(one[2]) :]
    return tail == [value for _, _, value in own if value in tail]


def _has(read: Did, one: Did) -> bool:
    if one[0] == "r" or read[1] != one[1]:
        return False
    return one[2] in read[2] if isinstance(read[2], tuple) else bool(read[2] == one[2])


def _in_lists(one: Did, other: Did, told: list[Did]) -> bool:
    """Whether what a client did later has what it did before: an append, in whoever read it; or its read."""
    elements = (one[2] or ()) if one[0] == "r" else (one[2],)
    if other[0] == "r":
        return set(elements) <= set(other[2] or ())
    if other[2] in elements:
        return False  # read before it was written
    lists = [list(read[2]) for read in told if _has(read, other)]
    return all(set(elements) <= set(those[: those.index(other[2])]) for those in lists)
