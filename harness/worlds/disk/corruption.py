"""Corrupts durable data: flips a bit, or moves a sector to the wrong place.

    python corruption.py (rot | misdirect) DIRECTORY PATTERN...

It permanently damages one file in the directory that matches a pattern, and prints what it did. It prints
nothing if no file is long enough. The file is self-contained, so its source runs on any node that has Python.

Preallocated space that was never written is left alone. Misdirection also spares the end of a file, where a
log could not distinguish it from a write that a power cut has torn.
"""

from __future__ import annotations

import glob
import itertools
import os
import random
import sys

SECTOR_BYTES = 512
TAIL_BYTES = 8 * SECTOR_BYTES
BLOCK_BYTES = 1 << 20


def flip_random_bit(path: str, size: int) -> str | None:
    """Flip one bit in the first `size` bytes of the file. Return a description, or None if `size` is 0."""
    if not size:
        return None
    at = random.randrange(size)
    with open(path, "r+b") as file:
        file.seek(at)
        (byte,) = file.read(1)
        _write_durably(file.fileno(), at, bytes([byte ^ 1 << random.randrange(8)]))
    return f"byte {at} of {path}"


def move_random_sector(path: str, size: int) -> str | None:
    """Copy one random sector of the file over another, and fill the source sector with zeros.

    Both lie in the first `size` bytes. Returns a description of the damage, or None if the file is too short.
    """
    sectors = (size - TAIL_BYTES) // SECTOR_BYTES
    if sectors < 2:
        return None
    source, target = (SECTOR_BYTES * number for number in random.sample(range(sectors), 2))
    with open(path, "r+b") as file:
        file.seek(source)
        _write_durably(file.fileno(), target, file.read(SECTOR_BYTES))
        _write_durably(file.fileno(), source, bytes(SECTOR_BYTES))
    return f"the sector of byte {source} of {path} is at byte {target}"


def _write_durably(file: int, offset: int, data: bytes) -> None:
    os.pwrite(file, data, offset)
    os.fsync(file)


def _find_data_length(path: str) -> int:
    """Return the length of the data at the start of the file, without the zeros that follow it.

    The scan stops at the first block that is all zeros. Files can be mostly preallocated space: etcd reserves
    64 MB for a few KB, and reading all of it would block the node's disk for seconds.
    """
    written = 0
    with open(path, "rb") as file:
        for start in itertools.count(0, BLOCK_BYTES):
            used = len(file.read(BLOCK_BYTES).rstrip(b"\0"))
            if not used:
                break
            written = start + used
    return written


def main() -> None:
    kind, directory, *patterns = sys.argv[1:]
    os.chdir(directory)
    files = {
        path for pattern in patterns for path in glob.glob(pattern, recursive=True) if os.path.isfile(path)
    }
    damage = {"rot": flip_random_bit, "misdirect": move_random_sector}[kind]
    for path in random.sample(sorted(files), len(files)):
        done = damage(path, _find_data_length(path))
        if done is not None:
            sys.stdout.write(done)
            return


if __name__ == "__main__":
    main()
