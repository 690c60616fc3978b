"""What a disk does to data that were safe on it: a bit changes, or a sector turns up in another one's place.

    python corruption.py (rot | misdirect) FOLDER PATTERN...

Does it to one of the folder's files that one of the patterns matches, for good, and says what; nothing, if
there is none that is long enough. This text alone runs on any node that has a Python.

What was preallocated and never written is left alone, and so is a file's end by misdirected sectors: a log
cannot tell it from a write that a power cut has torn.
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


def rot(path: str, size: int) -> str | None:
    """Change one of so many bytes, by a bit."""
    if not size:
        return None
    at = random.randrange(size)
    with open(path, "r+b") as file:
        file.seek(at)
        (byte,) = file.read(1)
        _put(file.fileno(), at, bytes([byte ^ 1 << random.randrange(8)]))
    return f"byte {at} of {path}"


def misdirect(path: str, size: int) -> str | None:
    """Move one of so many bytes' sectors to where another is."""
    sectors = (size - TAIL_BYTES) // SECTOR_BYTES
    if sectors < 2:
        return None
    source, target = (SECTOR_BYTES * number for number in random.sample(range(sectors), 2))
    with open(path, "r+b") as file:
        file.seek(source)
        _put(file.fileno(), target, file.read(SECTOR_BYTES))
        _put(file.fileno(), source, bytes(SECTOR_BYTES))
    return f"the sector of byte {source} of {path} is at byte {target}"


def _put(file: int, at: int, data: bytes) -> None:
    os.pwrite(file, data, at)
    os.fsync(file)


def _written(path: str) -> int:
    """How many bytes there are up to the last that is not zero, or to a whole block of zeros.

    etcd has 64 MB preallocated for a few KB. To read them all takes seconds, in which its disk does nothing
    else.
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
    kind, folder, *patterns = sys.argv[1:]
    os.chdir(folder)
    files = {
        path for pattern in patterns for path in glob.glob(pattern, recursive=True) if os.path.isfile(path)
    }
    damage = {"rot": rot, "misdirect": misdirect}[kind]
    for path in random.sample(sorted(files), len(files)):
        done = damage(path, _written(path))
        if done is not None:
            sys.stdout.write(done)
            return


if __name__ == "__main__":
    main()
