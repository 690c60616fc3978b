"""What the file system knows of each file, and the descriptors by which it reaches their contents."""

from __future__ import annotations

import errno
import fcntl
import os
import stat
from contextlib import suppress
from enum import Enum, auto

from splitbrain.harness.worlds.disk import fuse
from splitbrain.harness.worlds.disk.unsynced import UnsyncedWrites

_DESCRIPTORS_MAX = 128


class WriteMethod(Enum):
    """How a program has written to a file."""

    BUFFERED = auto()
    DIRECT = auto()
    MAPPED = auto()


class Inode:
    """One file or directory of the FUSE file system, with its links and unsynced writes."""

    __slots__ = (
        "content",
        "first",
        "former_path",
        "hidden_links",
        "inode",
        "last",
        "names",
        "number",
        "opened",
        "pin",
        "unsynced_methods",
    )

    def __init__(self, number: int, inode: int = 0) -> None:
        self.number = number
        self.inode = inode
        """The inode number in the backing directory. The root's is read on demand."""
        self.names: list[tuple[Inode, str]] = []
        """The file's links, as (directory, name), with the hidden ones last. The root has none."""
        self.hidden_links = 0
        """How many of `names` exist only so that a removal can be undone, or are the `pin`."""
        self.pin = ""
        """The path of a hidden link that keeps a file without a name until it is closed."""
        self.former_path = ""
        """The path of the link that was removed last."""
        self.opened = 0
        self.content = UnsyncedWrites()
        self.unsynced_methods: set[WriteMethod] = set()
        """The methods of the writes since the last sync of the whole file."""
        self.first = 0
        """The number of the directory operation that created this file."""
        self.last = 0
        """The number of the last directory operation that affected this file, or an entry of this
        directory."""

    def get_backing_path(self) -> str:
        """Return the file's path in the backing directory. Raises OSError if the file is gone."""
        if self.number == fuse.ROOT:
            return "."
        if not self.names:
            raise OSError(errno.ESTALE, "the file was deleted")
        directory, name = self.names[0]
        return f"{directory.get_backing_path()}/{name}"

    def get_visible_path(self) -> str:
        """Return the path by which programs know the file, or knew it before its removal."""
        is_linked = self.number == fuse.ROOT or len(self.names) > self.hidden_links
        return self.get_backing_path() if is_linked else self.former_path

    def move_link(self, old: tuple[Inode, str], new: tuple[Inode, str]) -> None:
        self.names.remove(old)
        self.names.insert(0, new)

    def encode_attributes(self, status: os.stat_result) -> bytes:
        is_removed_directory = self.hidden_links and stat.S_ISDIR(status.st_mode)
        return fuse.encode_attributes(status, status.st_nlink if is_removed_directory else self.hidden_links)


class DescriptorCache:
    """The descriptors of the recently used backing files.

    The node's processes together may open many more files than the limit of the one that serves the disk.
    """

    def __init__(self) -> None:
        self._descriptors: dict[Inode, int] = {}

    def open(self, file: Inode) -> int:
        """Return a descriptor of a regular file, which is valid until the next call."""
        if (descriptor := self._descriptors.pop(file, None)) is None:
            if len(self._descriptors) >= _DESCRIPTORS_MAX:
                self.close(next(iter(self._descriptors)))
            descriptor = os.open(file.get_backing_path(), os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW)
            with suppress(PermissionError):  # otherwise each read for an undo record updates the inode
                fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_NOATIME)
        self._descriptors[file] = descriptor
        return descriptor

    def close(self, file: Inode) -> None:
        if file in self._descriptors:
            os.close(self._descriptors.pop(file))

    def read_status(self, file: Inode) -> os.stat_result:
        descriptor = self._descriptors.get(file)
        return os.lstat(file.get_backing_path()) if descriptor is None else os.fstat(descriptor)
