"""Guesses the pages that a program had changed through `mmap`, and the kernel had not yet written back.

A kill keeps such *unseen* pages, but the journal has only their former contents. Any page with a later
writeback may be one. `triage` varies them to learn whether a kill's failure depends on them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from random import Random
from typing import Literal

from splitbrain.harness.worlds.disk.journal import Kind, Record
from splitbrain.harness.worlds.disk.writeback import PAGE_BYTES

Guess = Literal["next", "random"]
"""What each unseen page holds: the contents of its next writeback, or random bytes."""
GUESSES: tuple[Guess, ...] = ("next", "random")


def guess_unseen_pages(records: Iterable[Record], time_ns: int, guess: Guess) -> Iterator[Record]:
    """Yield the records up to that time, and then a write of each unseen page. No file changes its size."""
    sizes: dict[int, int] = {}
    guessed: set[tuple[int, int]] = set()
    random, is_in_snapshot = Random(time_ns), False
    for record in records:
        kind, file = record.kind, record.file
        if record.time_ns <= time_ns:
            _follow_size(sizes, record)
            yield record._replace(kind=Kind.WRITE) if kind == Kind.MAPPED_WRITE else record
        elif kind in (Kind.RESET, Kind.DURABLE):
            is_in_snapshot = kind == Kind.RESET
        elif kind in (Kind.CREATE, Kind.TMPFILE) and not is_in_snapshot:
            sizes.pop(file, None)  # another file has its number now
        elif kind == Kind.MAPPED_WRITE:
            data = record.data[: max(0, sizes.get(file, 0) - record.number)]
            for start in range(0, len(data), PAGE_BYTES):
                offset, page = record.number + start, data[start : start + PAGE_BYTES]
                if (file, offset) not in guessed:
                    guessed.add((file, offset))
                    content = page if guess == "next" else random.randbytes(len(page))
                    yield Record(Kind.WRITE, time_ns, file, offset, record.path, content)


def _follow_size(sizes: dict[int, int], record: Record) -> None:
    match record.kind:
        case Kind.RESET:
            sizes.clear()
        case Kind.CREATE | Kind.TMPFILE:
            sizes.pop(record.file, None)
        case Kind.RESIZE:
            sizes[record.file] = record.number
        case Kind.WRITE | Kind.MAPPED_WRITE:
            sizes[record.file] = max(sizes.get(record.file, 0), record.number + len(record.data))
