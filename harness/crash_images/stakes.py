"""Follows how much of the workload's data each of a node's files holds."""

from __future__ import annotations

from collections.abc import Callable

from splitbrain.harness.crash_images.risk import Effect
from splitbrain.harness.faults.kinds.images import DiskChange


class Holdings:
    """The bytes in each file that were written while the workload ran.

    The writes of the set-up and of a restart do not count, because they also reach files that no client uses.
    """

    def __init__(self, is_serving: Callable[[int], bool]) -> None:
        """`is_serving` returns whether the workload may have caused a write at a time."""
        self._is_serving = is_serving
        self._bytes: dict[str, int] = {}

    def apply(self, change: DiskChange, time_ns: int) -> Effect:
        path, held = change.path, self._bytes.get(change.path, 0)
        match change.call:
            case "write" if held or self._is_serving(time_ns):
                held = self._bytes[path] = max(held, min(held + change.size, change.offset + change.size))
            case "resize" if change.size < held or not change.size:
                self._bytes[path] = change.size
                return Effect(change, held - change.size, is_destructive=True)
            case "remove":
                return Effect(change, self._bytes.pop(path, 0), is_destructive=True)
            case "punch":
                return Effect(change, held, is_destructive=True)
            case "rename" | "replace" | "exchange":
                moved, displaced = self._take(path), self._take(change.to)
                self._put(change.to, moved)
                if change.call == "exchange":
                    self._put(path, displaced)
                return Effect(change, max(sum(moved.values()), sum(displaced.values())), is_destructive=True)
        return Effect(change, held, is_destructive=False)

    def _take(self, path: str) -> dict[str, int]:
        """Remove a file or a directory, and return its holdings by the rest of their paths."""
        if path in self._bytes:
            return {"": self._bytes.pop(path)}
        inside = [name for name in self._bytes if name.startswith(f"{path}/")]
        return {name.removeprefix(path): self._bytes.pop(name) for name in inside}

    def _put(self, path: str, holdings: dict[str, int]) -> None:
        self._bytes.update({path + rest: size for rest, size in holdings.items()})
