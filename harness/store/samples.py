"""samples.json: what the nodes' processes used during a run, and what the system asks of findings.

Every run on real processes has the file. It has samples only where the nodes have splitbrain's init.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import msgspec

from splitbrain.harness.records import formats
from splitbrain.harness.store import paths
from splitbrain.harness.store.errors import StoreError
from splitbrain.harness.store.upgrade import upgrade

FILE = "samples.json"

_Amount = Annotated[float, msgspec.Meta(ge=0, le=1e9)]
_Count = Annotated[int, msgspec.Meta(ge=0, le=10**9)]


class Sample(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One `ProcessUsage` of a node. Times are seconds since the run began, and None means not measured."""

    begin: _Amount
    end: _Amount
    process: _Count
    cores: _Amount
    waiting: _Amount | None
    threads: _Count
    descriptors: _Count | None
    delay: _Amount
    """The time that the init took to respond, without its work. It rises with the machine's load."""
    accepted: _Count | None = 0


class SampleRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The samples of each node in order, and the kinds of finding that fail the run or are ignored."""

    format: int = formats.SAMPLES
    nodes: dict[str, list[Sample]] = {}
    final_phase: _Amount | None = None
    """When the final reads began, which are another load than the one before the faults."""
    fail: tuple[str, ...] = ()
    ignore: tuple[str, ...] = ()


def select_samples(samples: Sequence[Sample], begin_ns: float, end_ns: float) -> Sequence[Sample]:
    """Return those of a node's samples that were taken in the interval, and mostly cover it."""
    first = bisect_left(samples, begin_ns / 1e9, key=lambda sample: (sample.begin + sample.end) / 2)
    return samples[first : bisect_right(samples, end_ns / 1e9, key=lambda sample: sample.end)]


def write(directory: Path, record: SampleRecord) -> None:
    """Write the record into a run's directory. Raises OSError."""
    paths.write_atomically(directory / FILE, msgspec.json.encode(record))


def read(directory: Path) -> SampleRecord | None:
    """Return the run's record, if it has one. Raises OSError and StoreError."""
    path = directory / FILE
    try:
        data = paths.require_safe_path(path).read_bytes()
    except FileNotFoundError:
        return None
    try:
        return msgspec.json.decode(upgrade(FILE, data, path), type=SampleRecord)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise StoreError(f"{path} is damaged: {error}; delete it to do without the samples") from error
