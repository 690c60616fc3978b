"""Does what processes do with files, on a disk that loses its power again and again, and compares what is
left with a plain model: what was synced is there, and all that is there was so at one time.

python tests/harness/worlds/power_cuts.py FOLDER SCENARIO SEED ...

Each raises AssertionError if the disk has broken a promise. It runs where it may mount.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from random import Random

from splitbrain.harness.worlds.disk.mount import Disk
from splitbrain.harness.worlds.disk.writeback import PAGE_BYTES, SECTOR_BYTES

LIVES = 4
PLACES = [f"{folder}{name}" for folder in ("", "a/", "b/") for name in "xy"]
STEPS = (
    *("make", "make", "make", "write", "write", "write", "write", "write", "cut", "extend"),
    *("rename", "rename", "rename", "link", "remove", "remove", "folder", "no_folder", "move_folder"),
    *("sync", "sync", "sync", "sync_folder", "restart"),
)


def is_mixture(left: bytes, states: list[bytes]) -> bool:
    """Return whether the size ends a state or a page, and each sector is as in one of the states."""
    sizes = [*map(len, states)]
    if len(left) not in sizes and (len(left) % PAGE_BYTES or not min(sizes) < len(left) < max(sizes)):
        return False
    # A truncation may also have cut an earlier state.
    cut = [state[:size] for position, state in enumerate(states) for size in sizes[position:]]
    choices = {state.ljust(len(left), b"\0")[: len(left)] for state in cut}
    sectors = (slice(at, at + SECTOR_BYTES) for at in range(0, len(left), SECTOR_BYTES))
    return all(any(left[sector] == state[sector] for state in choices) for sector in sectors)


class Life:
    """From one power cut to the next, in the current directory. Everything that is there is safe."""

    def __init__(self, disk: Disk, random: Random) -> None:
        self._disk, self._random = disk, random
        self._names = [_names()]
        """After each change of one."""
        self._safe = 0
        """The first of them that a power cut may leave."""
        self._last: dict[int, int] = {}
        """By inode, the last of them that a sync of that file or folder makes safe."""
        self._contents = {
            inode: [Path(path).read_bytes()]
            for path, inode in self._names[0].items()
            if isinstance(inode, int)
        }
        """By inode, after each change since the last sync."""

    def step(self) -> None:
        step = self._random.choice(STEPS)
        with suppress(OSError):  # there is no such file, or there is one
            getattr(self, f"_{step}")(*self._random.sample(PLACES, 2))

    def check(self) -> None:
        """What a power cut has left."""
        left = _names()
        assert left in self._names[self._safe :], f"{left} never was since {self._names[self._safe]}"
        for path, inode in left.items():
            if isinstance(inode, int):
                content, states = Path(path).read_bytes(), self._contents[inode]
                assert is_mixture(content, states), path

    def _named(self, *paths: str) -> None:
        """Syncing any of them makes safe what has just happened."""
        self._names.append(_names())
        self._last.update((os.stat(path or ".").st_ino, len(self._names) - 1) for path in paths)

    def _make(self, path: str, _: str) -> None:
        with open(path, "xb") as file:
            self._contents[os.fstat(file.fileno()).st_ino] = [b""]
        self._named(path, os.path.dirname(path))

    def _write(self, path: str, _: str) -> None:
        with open(path, "r+b") as file:
            size = os.fstat(file.fileno()).st_size
            file.seek(self._random.choice([size, self._random.randrange(size + SECTOR_BYTES)]))
            file.write(self._random.randbytes(1) * self._random.randrange(1, 4 * SECTOR_BYTES))
        self._changed(path)

    def _cut(self, path: str, _: str) -> None:
        os.truncate(path, self._random.randrange(os.stat(path).st_size + 1))
        self._changed(path)

    def _extend(self, path: str, _: str) -> None:
        os.truncate(path, os.stat(path).st_size + SECTOR_BYTES)
        self._changed(path)

    def _changed(self, path: str) -> None:
        self._contents[os.stat(path).st_ino].append(Path(path).read_bytes())

    def _rename(self, path: str, new: str) -> None:
        if os.path.exists(new) and os.path.samefile(path, new):
            return  # nothing happens
        os.rename(path, new)
        self._named(new, os.path.dirname(path), os.path.dirname(new))

    def _link(self, path: str, new: str) -> None:
        os.link(path, new)
        self._named(new, os.path.dirname(new))

    def _remove(self, path: str, _: str) -> None:
        os.unlink(path)
        self._named(os.path.dirname(path))

    def _folder(self, path: str, _: str) -> None:
        folder = os.path.dirname(path)
        os.mkdir(folder)
        with suppress(OSError):  # only root may
            os.chown(folder, 1, 1)
        self._named(folder, "")

    def _no_folder(self, path: str, _: str) -> None:
        os.rmdir(os.path.dirname(path))
        self._named("")

    def _move_folder(self, *_: str) -> None:
        os.rename("a", "b")
        self._named("b", "")

    def _sync(self, path: str, _: str) -> None:
        inode = _sync(path)
        self._safe = max(self._safe, self._last.get(inode, 0))
        if inode in self._contents:
            del self._contents[inode][:-1]

    def _sync_folder(self, path: str, _: str) -> None:
        self._safe = max(self._safe, self._last.get(_sync(os.path.dirname(path) or "."), 0))

    def _restart(self, *_: str) -> None:
        """All processes were killed: that loses nothing, and makes nothing safe."""
        _boot(self._disk)


def _names() -> dict[str, int | str]:
    """Of all files, their inodes; and folders, which have others when they come back, by their owners."""
    return {
        str(path): f"folder of {path.owner()}" if path.is_dir() else path.stat().st_ino
        for path in Path(".").rglob("*")
    }


def _sync(path: str) -> int:
    """Returns its inode."""
    file = os.open(path, os.O_RDONLY)
    try:
        os.fsync(file)
        return os.fstat(file).st_ino
    finally:
        os.close(file)


def _overwrite(path: str, data: bytes) -> None:
    with open(path, "r+b") as file:
        file.write(data)


def _boot(disk: Disk) -> None:
    disk.boot()
    os.chdir(disk._path)  # what is mounted there now


def _cut_power(disk: Disk) -> None:
    disk.cut_power()
    disk.lose_unsynced_changes()
    os.chdir(disk._path)


# --- Scenarios


def anything(disk: Disk, random: Random) -> None:
    for _ in range(LIVES):
        _boot(disk)
        life = Life(disk, random)
        for _ in range(random.randrange(5, 60)):
            life.step()
        _cut_power(disk)
        life.check()


def new_disk(disk: Disk, random: Random) -> None:
    """Its files may have the inodes of those that were on the old one."""
    _boot(disk)
    for name in range(100):
        Path(str(name)).touch()
    disk.make_all_durable()
    os.chdir(disk._path)
    for name in range(100):
        os.unlink(str(name))
    _boot(disk)
    for name in reversed(range(100)):
        Path(str(name)).write_bytes(b"kept")
        _sync(str(name))
    for name in range(50, 100):
        Path(str(name)).write_bytes(b"lost")
        os.unlink(str(name))
    _cut_power(disk)
    assert {Path(str(name)).read_bytes() for name in range(50)} == {b"kept"}


def failed_flush(disk: Disk, random: Random) -> None:
    """What it should have written no later one writes."""
    _boot(disk)
    Path("file").write_bytes(b"kept")
    _sync("file")
    _overwrite("file", b"gone")
    disk.set_condition("failing")
    with suppress(OSError):
        _sync("file")
        raise AssertionError("it has not failed")
    disk.set_condition("ordinary")
    _sync("file")
    _cut_power(disk)
    assert Path("file").read_bytes() == b"kept"


def slow_flush(disk: Disk, random: Random) -> None:
    """What it was about to make safe one power cut or another takes."""

    def flush() -> None:
        with suppress(OSError):  # the power is cut
            _sync("file")

    for _ in range(100):
        _boot(disk)
        Path("file").write_bytes(b"before")
        _sync("file")
        _overwrite("file", b"latest")
        disk.set_condition("slow")
        flushing = threading.Thread(target=flush)
        flushing.start()
        while flushing.is_alive() and not (disk._session and disk._session._later):
            time.sleep(0.001)  # until it is under way, if it is a slow one
        is_slow = flushing.is_alive()
        _cut_power(disk)
        flushing.join()
        disk.set_condition("ordinary")
        if is_slow and Path("file").read_bytes() == b"before":
            return
    raise AssertionError("it was always there")


def main(folder: str, scenario: str, *seeds: str) -> None:
    for seed in seeds:
        data = Path(folder, seed, "data")
        data.mkdir(parents=True)
        os.chdir(data)
        disk, random = Disk("."), Random(seed)
        disk._random = Random(seed)
        try:
            globals()[scenario](disk, random)
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise


if __name__ == "__main__":
    main(*sys.argv[1:])
