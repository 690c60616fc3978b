"""Polls the files that a node has beside `data`, such as its configuration. No journal has them."""

from __future__ import annotations

import os
import stat
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.records.node_files import JOURNAL
from splitbrain.harness.worlds.disk.filesystem import REMOVED_DIRECTORY

_APPENDS_MAX = 8
"""A file that has grown so often in a row is taken for a log, and its further growth is not recorded."""
_VERSIONS_MAX = 10_000
_HOME_BYTES_MAX = 8 << 20
"""The limit of all recorded versions of the files beside one node's `data`."""
_HOME_FILES_MAX = 200
NOT_OF_THE_SYSTEM = {"data", "log", "places.jsonl", "assertions", REMOVED_DIRECTORY, JOURNAL}


class HomeFile(NamedTuple):
    """A version of a file or directory beside `data`."""

    since_ns: int
    path: str
    mode: int
    """0 if it was removed."""
    content: bytes


class HomeWatcher:
    """The versions of the files beside one node's `data`."""

    def __init__(self, home: Path) -> None:
        self.versions: list[HomeFile] = []
        self.unrecorded: set[str] = set()
        self.full_ns: int | None = None
        """When the files became too many to record."""
        self._appends: Counter[str] = Counter()
        self._home = home
        self._stamps: dict[str, tuple[int, ...]] = {}
        self._latest: dict[str, HomeFile] = {}
        self._room = _HOME_BYTES_MAX

    def poll(self, since_ns: int) -> bool:
        """Record what has changed, and return whether anything has."""
        count, found = len(self.versions), set[str]()
        paths = sorted({*os.listdir(self._home)} - NOT_OF_THE_SYSTEM)
        for path in paths:
            if self.full_ns or len(found) >= _HOME_FILES_MAX or count >= _VERSIONS_MAX:
                self.full_ns = self.full_ns or since_ns
                return False
            with suppress(OSError):  # it has just been removed
                status = os.lstat(f"{self._home}/{path}")
                if stat.S_ISDIR(status.st_mode):
                    paths += sorted(f"{path}/{name}" for name in os.listdir(f"{self._home}/{path}"))
                stamp = status.st_ino, status.st_ctime_ns, status.st_size
                if self._stamps.get(path) != stamp:
                    self._read(since_ns, path, status)
                    self._stamps[path] = stamp
                found.add(path)
        for path in self._latest.keys() - found:
            del self._latest[path], self._stamps[path]
            self.versions.append(HomeFile(since_ns, path, 0, b""))
        return len(self.versions) > count

    def _read(self, since_ns: int, path: str, status: os.stat_result) -> None:
        mode, content, last = status.st_mode, b"", self._latest.get(path)
        if stat.S_ISREG(mode):
            inode, _, size = self._stamps.get(path, (0, 0, 0))
            has_grown = inode == status.st_ino and status.st_size > size
            self._appends[path] = self._appends[path] + 1 if has_grown else 0
            if self._appends[path] > _APPENDS_MAX or status.st_size > self._room:
                if last and not has_grown:  # the recorded version is outdated, and is no log
                    self.full_ns = since_ns
                self.unrecorded.add(path)
                return
            content = (self._home / path).read_bytes()
        elif stat.S_ISLNK(mode):
            content = os.fsencode(os.readlink(self._home / path))
        elif not stat.S_ISDIR(mode):
            return
        if last and (last.mode, last.content) == (mode, content):
            return
        self._room -= len(content)
        self._latest[path] = HomeFile(since_ns, path, mode, content)
        self.versions.append(self._latest[path])
