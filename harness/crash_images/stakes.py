"""Follows how much of the workload's data each of a node's files holds."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from splitbrain.harness.crash_images.risk import Effect
from splitbrain.harness.faults.kinds.images import DiskChange

_COMPRESSION_MAX = 8
"""A file that a recovery has written may hold so many times its size of data."""


class _Holding(NamedTuple):
    size: int = 0
    end: int = 0
    """The offset after the last byte of data. A header may come before the first."""

    def add(self, write: DiskChange) -> _Holding:
        end = max(self.end, write.offset + write.size)
        return _Holding(min(self.size + write.size, end), end)


class Holdings:
    """The bytes in each file that were written while the workload ran.

    The writes of the set-up and of a restart do not count, because they also reach files that no client uses.
    But a recovery that destroys data has presumably copied it, to the large files that it has just written.
    """

    def __init__(self, is_serving: Callable[[int], bool]) -> None:
        """`is_serving` returns whether the workload may have caused a write at a time."""
        self._is_serving = is_serving
        self._held: dict[str, _Holding] = {}
        self._held_by_inode: dict[int, _Holding] = {}
        """What each file had at its last write. The record of a link has only the new name."""
        self._directories: set[str] = set()
        self._recovered: dict[str, _Holding] = {}
        """What the current recovery has written to files without data."""

    def apply(self, change: DiskChange, time_ns: int, inode: int) -> Effect:
        if is_serving := self._is_serving(time_ns):
            self._recovered.clear()
        effect = self._apply(change, inode, is_serving=is_serving)
        if effect.is_destructive and effect.stake:
            for path, written in [*self._recovered.items()]:
                if written.size * _COMPRESSION_MAX >= effect.stake:
                    self._put(path, {"": self._recovered.pop(path)})
        return effect

    def _apply(self, change: DiskChange, inode: int, *, is_serving: bool) -> Effect:
        path, held = change.path, self._held.get(change.path, _Holding())
        match change.call:
            case "write" if held.size or is_serving:
                held = self._held_by_inode[inode] = held.add(change)
                self._put(path, {"": held})
            case "write" if self._held:
                self._recovered[path] = self._recovered.get(path, _Holding()).add(change)
            case "create" | "tmpfile":
                self._held_by_inode.pop(inode, None)
            case "link" if inode in self._held_by_inode:
                self._put(path, {"": (held := self._held_by_inode[inode])})
            case "resize" if change.size < held.end or not change.size:
                lost = min(held.size, held.end - change.size)
                self._held[path] = _Holding(held.size - lost, change.size)
                return Effect(change, lost, is_destructive=True)
            case "remove":
                self._held.pop(path, None)
                self._recovered.pop(path, None)
                return Effect(change, held.size, is_destructive=True)
            case "punch":
                return Effect(change, held.size, is_destructive=True)
            case "rename" | "replace" | "exchange":
                return Effect(change, self._move(change), is_destructive=True)
        return Effect(change, held.size, is_destructive=False)

    def _move(self, change: DiskChange) -> int:
        """Apply a change of names, and return the data under the one of them that has more."""
        moved, displaced = self._take(change.path), self._take(change.to)
        self._put(change.to, moved)
        if change.call == "exchange":
            self._put(change.path, displaced)
        if written := self._recovered.pop(change.path, None):
            self._recovered[change.to] = written
        return max(sum(one.size for one in side.values()) for side in (moved, displaced))

    def _take(self, path: str) -> dict[str, _Holding]:
        """Forget a file or a directory. Return the holdings under it, by their paths after this prefix."""
        if path not in self._directories:
            return {"": self._held.pop(path)} if path in self._held else {}
        self._directories.remove(path)
        inside = [name for name in self._held if name == path or name.startswith(f"{path}/")]
        return {name.removeprefix(path): self._held.pop(name) for name in inside}

    def _put(self, path: str, holdings: dict[str, _Holding]) -> None:
        for rest, holding in holdings.items():
            name = path + rest
            is_new, self._held[name] = name not in self._held, holding
            while is_new and (name := name.rpartition("/")[0]):
                self._directories.add(name)
