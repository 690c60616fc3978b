"""Does what processes do with files, in a folder, and tells what came of each: the same on any file system.

python tests/harness/worlds/file_operations.py FOLDER SEED
"""

from __future__ import annotations

import errno
import mmap
import os
import stat
import sys
import zlib
from random import Random
from typing import Any

STEPS = 300
FOLDERS = (".", "a", "b", "a/c")
KINDS = (
    *(
        "make",
        "make",
        "write",
        "write",
        "write",
        "append",
        "read",
        "cut",
        "rename",
        "rename",
        "link",
        "remove",
    ),
    *("folder", "no-folder", "point", "open", "open", "close", "mode", "time"),
    *("write-open", "read-open", "status", "sync", "map", "extend"),
)
OPEN: dict[int, int] = {}
"""By slot, files that stay open, whatever happens to their names."""


def step(random: Random) -> Any:
    one, other = (f"{random.choice(FOLDERS)}/{random.choice('xyz')}" for _ in range(2))
    number, slot = random.randrange(20_000), random.randrange(3)
    data = bytes([random.randrange(1, 256)]) * random.randrange(1, 9000)
    kind = random.choice(KINDS)
    match kind:
        case "make":
            os.close(os.open(one, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o640))
        case "write":
            file = os.open(one, os.O_WRONLY | random.choice((0, os.O_TRUNC, os.O_CREAT)), 0o600)
            os.pwrite(file, data, number)
            os.close(file)
        case "append":
            with open(one, "ab") as appended:
                appended.write(data)
        case "read":
            return digest(one)
        case "cut":
            os.truncate(one, number)
        case "rename":
            os.rename(one, other)
        case "link":
            os.link(one, other)
        case "remove":
            os.unlink(one)
        case "folder":
            os.mkdir(random.choice((*FOLDERS, one)))
        case "no-folder":
            os.rmdir(random.choice((*FOLDERS, one)))
        case "point":
            os.symlink(random.choice("xyz"), one)
        case "open":
            file = os.open(one, os.O_RDWR)
            if slot in OPEN:
                os.close(OPEN[slot])
            OPEN[slot] = file
        case "close":
            if slot in OPEN:
                os.close(OPEN.pop(slot))
        case "mode":
            os.chmod(one, random.choice((0o600, 0o644)))
        case "time":
            os.utime(one, ns=(number * 10**9 + 5, number * 10**9 + 7))
            return os.stat(one).st_mtime_ns
        case _ if slot in OPEN:
            return step_open(kind, OPEN[slot], number, data)
    return None


def step_open(kind: str, file: int, number: int, data: bytes) -> Any:
    match kind:
        case "write-open":
            os.pwrite(file, data, number)
        case "read-open":
            return zlib.crc32(os.pread(file, number, number // 2))
        case "status":
            status = os.fstat(file)
            return status.st_size, status.st_nlink, status.st_mode
        case "sync":
            os.fsync(file)
        case "extend":
            os.posix_fallocate(file, number, 5000)
        case "map" if os.fstat(file).st_size:
            with mmap.mmap(file, 0) as mapped:
                mapped[len(mapped) // 2] = 65
                return zlib.crc32(mapped[:])
    return None


def digest(path: str) -> tuple[int, int]:
    with open(path, "rb") as file:
        data = file.read()
    return len(data), zlib.crc32(data)


def tree(folder: str) -> list[Any]:
    """All that is there."""
    found: list[Any] = []
    for name in sorted(os.listdir(folder)):
        path = f"{folder}/{name}"
        status = os.lstat(path)
        found.append((path, stat.filemode(status.st_mode)))
        if stat.S_ISDIR(status.st_mode):
            found += tree(path)
        elif stat.S_ISLNK(status.st_mode):
            found.append(os.readlink(path))
        else:
            found.append((status.st_nlink, digest(path)))
    return found


def main() -> None:
    os.chdir(sys.argv[1])
    for number in range(STEPS):
        try:
            told = step(Random(f"{sys.argv[2]} {number}"))
        except OSError as error:
            told = errno.errorcode[error.errno or 0]
        print(number, told)
        if number % 30 == 0:
            print(tree("."))
    print(tree("."))


if __name__ == "__main__":
    main()
