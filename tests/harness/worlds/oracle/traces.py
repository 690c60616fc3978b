"""Records a program on our disk or on a real file system, and mounts the crash states of the latter.

The real file system is on a loop device whose file lies on our disk. The disk's journal is then a trace of
the device's writes and flushes; nothing of our model is involved. It needs root and its own mount namespace.
"""

import os
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.records.node_files import JOURNAL
from splitbrain.harness.worlds.disk import journal
from splitbrain.harness.worlds.disk.mount import Disk

ENGINES_PYTHON = "SPLITBRAIN_ENGINES_PYTHON"
"""The variable that names a Python with lmdb, plyvel and rocksdict."""

_MKFS = {
    "ext4": ("64M", "-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0"),
    "xfs": ("300M",),
}
FILE_SYSTEMS = tuple(_MKFS)


class Trace(NamedTuple):
    marks: list[int]
    """The times that the program has printed."""
    records: list[journal.Record]


def run(*command):
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def run_program(directory, *words):
    """Return the numbers that programs.py prints. Raises CalledProcessError."""
    python = os.environ.get(ENGINES_PYTHON, sys.executable)
    # This process serves the disk, and cannot do so while it waits for a child's exec.
    command = ["env", "-C", directory, python, Path(__file__).with_name("programs.py"), *words]
    return [*map(int, subprocess.run(command, check=True, capture_output=True, timeout=120).stdout.split())]


def _record(data, act):
    disk = Disk(str(data))
    disk.begin_journal()
    disk.boot()
    try:
        marks = act()
    finally:
        summary = disk.end_journal()
    assert not (summary["error"] or summary["full_ns"]), summary
    with data.with_name(JOURNAL).open("rb") as stream:
        return Trace(marks, [*journal.read_records(stream)])


def record_calls(scratch, *words):
    """Run a program on our disk."""
    (data := scratch / "ours/data").mkdir(parents=True)
    return _record(data, lambda: run_program(data, *words))


class RealDisk:
    """The block trace of one program on a new file system."""

    def __init__(self, scratch, file_system, *words):
        self._file_system, self._home = file_system, scratch / file_system
        (data := self._home / "data").mkdir(parents=True)
        (self._home / "mounted").mkdir()
        size, *options = _MKFS[file_system]
        run("truncate", "-s", size, durable := self._home / "durable")
        run(f"mkfs.{file_system}", "-q", *options, durable)
        run("fallocate", "--dig-holes", durable)
        run("cp", "--sparse=always", durable, data / "image")

        def act():
            with self._mount(data / "image") as directory:
                return run_program(directory, *words)

        self.marks, self._records = _record(data, act)

    @contextmanager
    def _mount(self, image):
        options = "loop,nouuid" if self._file_system == "xfs" else "loop"
        run("mount", "-t", self._file_system, "-o", options, image, directory := self._home / "mounted")
        try:
            yield directory
        finally:
            run("umount", directory)

    def _iter_epochs(self):
        """Yield the writes between two flushes, with the last instant at which they are only cached."""
        writes, start = [], [record.kind for record in self._records].index(journal.Kind.DURABLE)
        for record in self._records[start:]:
            if record.time_ns > self.marks[-1]:
                break
            if record.kind == journal.Kind.WRITE:
                writes.append((record.number, record.data))
            elif record.kind == journal.Kind.PUNCH:
                writes.append((record.number, bytes(int(record.data))))
            elif record.kind == journal.Kind.SYNC:
                yield record.time_ns, writes
                writes = []
        yield self.marks[-1], writes

    def examine_crashes(self, examine, since_ns, random, samples):
        """Yield the time of each crash, and what `examine` returns for its directory. Call it once."""
        durable, crashed = self._home / "durable", self._home / "crashed"
        for time_ns, writes in self._iter_epochs():
            if time_ns >= since_ns:
                subsets = [_choose_blocks(writes, random) for _ in range(samples)]
                for blocks in dict.fromkeys([(), *subsets]):
                    run("cp", "--sparse=always", "--remove-destination", durable, crashed)
                    _write_blocks(crashed, blocks)
                    with self._mount(crashed) as directory:
                        found = examine(directory)
                    yield time_ns, found
            _write_blocks(durable, writes)


def _choose_blocks(writes, random):
    size, share = random.choice((512, 4096, 4096, 4096)), random.choice((0.5, 0.8))
    blocks = (
        (at + start, data[start : start + size]) for at, data in writes for start in range(0, len(data), size)
    )
    return tuple(block for block in blocks if random.random() < share)


def _write_blocks(image, blocks):
    with image.open("r+b", buffering=0) as file:
        for offset, data in blocks:
            os.pwrite(file.fileno(), data, offset)
