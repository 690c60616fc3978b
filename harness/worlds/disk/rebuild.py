"""Follows a journal, and writes the directory that a kill or a power cut would have left at any instant.

The files' contents are in a scratch directory, so memory holds only what the live disk holds too: the names,
and the undo records of unsynced changes. `writeback` decides what a power cut takes.
"""

from __future__ import annotations

import os
import stat
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from splitbrain.harness.worlds.disk import backing
from splitbrain.harness.worlds.disk.cuts import Cut, FileCut, Loss, PowerCut, Remnant, UnsyncedFile, plan_cut
from splitbrain.harness.worlds.disk.journal import BrokenJournal, Kind, Record, SyncScope, iter_extents
from splitbrain.harness.worlds.disk.unsynced import WRITTEN_BACK_SECONDS, UnsyncedWrites, roll_back
from splitbrain.harness.worlds.disk.writeback import Keep, MetadataLog

_OPEN_FILES_MAX = 64
_NEW_FILE = os.O_RDWR | os.O_CREAT | os.O_EXCL


@dataclass(eq=False, slots=True)
class _File:
    mode: int
    content: UnsyncedWrites
    target: bytes = b""
    entries: dict[str, _File] = field(default_factory=dict)
    attributes: dict[bytes, bytes] = field(default_factory=dict)
    path: str = ""
    """Its name at the last change of its contents."""
    replaced: str = ""
    """The path of the file that it has replaced since."""
    scratch_name: int = 0
    """0 until the file has contents."""
    last: int = 0
    """The number of the last directory operation that a sync of this file makes durable."""
    first: int = 0
    """The same for fdatasync: the number of its creation."""


_Edit = tuple[dict[Any, Any], str | bytes, _File | bytes | None]
"""A directory's entries or a file's attributes, a name among them, and its value, if any."""


class _DirectoryOperation(NamedTuple):
    number: int
    loss: Loss
    undo: list[_Edit]


class Damage(NamedTuple):
    """What a power cut has done to a disk."""

    files: list[str]
    """The files that are left with less than was written."""
    losses: list[Loss]


class RebuiltDisk:
    """A disk at one instant of its journal. It only moves forward. Its methods raise OSError."""

    def __init__(self, records: Iterable[Record], scratch: Path) -> None:
        """Begin before the first record. Temporary files are kept below `scratch` until `close`."""
        self._records: Iterator[Record] = iter(records)
        self._next = next(self._records, None)
        self._scratch = TemporaryDirectory(dir=scratch)
        self._seconds = 0.0
        self._root = self._make_file(stat.S_IFDIR | 0o755)
        self._files: dict[int, _File] = {}
        self._descriptors: dict[_File, int] = {}
        self._unsynced: deque[_DirectoryOperation] = deque()
        """The operations that no sync of their own file or directory has covered."""
        self._log = MetadataLog()
        self._counter = 0
        self._is_in_snapshot = False

    def close(self) -> None:
        while self._descriptors:
            os.close(self._descriptors.popitem()[1])
        self._scratch.cleanup()

    def advance(self, time_ns: float) -> None:
        """Apply the records up to and including that time. Raises BrokenJournal."""
        while (record := self._next) is not None and record.time_ns <= time_ns:
            self._seconds = record.time_ns / 1e9
            try:
                self._apply(record)
            except KeyError:
                raise BrokenJournal(f"{record.path!r} is changed, but was never created") from None
            self._next = next(self._records, None)
        self._seconds = time_ns / 1e9

    def _apply(self, record: Record) -> None:
        kind, _time_ns, inode, number, path, data = record
        match kind:
            case Kind.WRITE | Kind.RESIZE | Kind.PUNCH:
                self._change_content(self._files[inode], record)
            case Kind.SYNC:
                file, scope = self._files[inode], SyncScope.decode(data)
                self._sync([file], number / 1e9, file.first if scope.is_data_only else file.last, scope.span)
            case Kind.SYNCFS:
                self._sync(self._files.values(), number / 1e9, self._counter)
            case Kind.CREATE:
                file = self._files[inode] = self._make_file(number, data)
                self._change_names(record, (*self._find_entry(path), file))
                file.first = file.last
            case Kind.TMPFILE:
                self._files[inode] = self._make_file(stat.S_IFREG | stat.S_IMODE(number))
            case Kind.LINK if not stat.S_ISDIR(self._files[inode].mode):
                self._change_names(record, (*self._find_entry(path), self._files[inode]))
            case Kind.REMOVE:
                self._change_names(record, (*self._find_entry(path), None))
            case Kind.RENAME | Kind.EXCHANGE:
                (directory, name), (target, new) = self._find_entry(path), self._find_entry(os.fsdecode(data))
                if kind == Kind.RENAME and new in target.entries:
                    directory.entries[name].replaced = os.fsdecode(data)
                other = target.entries[new] if kind == Kind.EXCHANGE else None
                self._change_names(record, (directory, name, other), (target, new, directory.entries[name]))
            case Kind.SETXATTR | Kind.REMOVEXATTR if data.startswith(b"user."):
                file, (key, _, value) = self._files[inode], data.partition(b"\0")
                self._add_operation(
                    record, [(file.attributes, key, value if kind == Kind.SETXATTR else None)]
                )
                file.last = self._counter
            case Kind.CHMOD:
                self._files[inode].mode = stat.S_IFMT(self._files[inode].mode) | stat.S_IMODE(number)
            case Kind.RESET:
                self._root = self._make_file(stat.S_IFDIR | stat.S_IMODE(number))
                self._files, self._is_in_snapshot = {inode: self._root}, True
            case Kind.DURABLE:
                self._unsynced.clear()
                self._is_in_snapshot = False
            case _:
                raise BrokenJournal(f"a record of the kind {kind} is not possible for {path!r}")

    def _change_content(self, file: _File, record: Record) -> None:
        descriptor, file.path, file.replaced = self._open(file), record.path, ""
        if record.kind == Kind.WRITE:
            if not self._is_in_snapshot:
                file.content.record_write(descriptor, record.number, len(record.data))
            _write_all(descriptor, record.data, record.number)
        elif record.kind == Kind.RESIZE:
            if not self._is_in_snapshot:
                file.content.record_resize(descriptor, record.number)
            os.ftruncate(descriptor, record.number)
        else:
            file.content.record_punch(descriptor, record.number, int(record.data))
            backing.punch_hole(descriptor, record.number, int(record.data))

    def _sync(
        self, files: Iterable[_File], began: float, last_operation: int, span: range | None = None
    ) -> None:
        self._log.note_sync(began)
        for file in files:
            self._log.commit(file.content.sync(began, span))
        self._commit_names(last_operation)

    def _make_file(self, mode: int, target: bytes = b"") -> _File:
        if not 0 <= mode < 1 << 16 or stat.S_ISBLK(mode) or stat.S_ISCHR(mode):
            raise BrokenJournal(f"a file cannot have the mode {mode:o}")
        return _File(mode, UnsyncedWrites(lambda: self._seconds), target)

    def _find_entry(self, path: str) -> tuple[_File, str]:
        *parents, name = path.removeprefix("./").split("/")
        directory = self._root
        for parent in parents:
            directory = directory.entries[parent]
        if name in ("", ".", "..") or not stat.S_ISDIR(directory.mode):
            raise BrokenJournal(f"{path!r} is no path in the directory")
        return directory, name

    def _change_names(self, record: Record, *entries: tuple[_File, str, _File | None]) -> None:
        self._add_operation(record, [(directory.entries, name, file) for directory, name, file in entries])
        for directory, _, file in entries:
            directory.last = (file or directory).last = self._counter

    def _add_operation(self, record: Record, edits: list[_Edit]) -> None:
        self._commit_names(0)
        self._counter += 1
        to = os.fsdecode(record.data) if record.kind in (Kind.RENAME, Kind.EXCHANGE) else ""
        loss = Loss(self._seconds, Kind(record.kind), record.path, to)
        self._unsynced.append(_DirectoryOperation(self._counter, loss, _edit_entries(edits)))

    def _commit_names(self, number: int) -> None:
        """Forget the undo records up to `number`, and those that the kernel would have written back."""
        pending, written_back = self._unsynced, self._seconds - WRITTEN_BACK_SECONDS
        while pending and (pending[0].number <= number or pending[0].loss.at < written_back):
            self._log.commit(pending.popleft().loss.at)

    def _open(self, file: _File) -> int:
        if file not in self._descriptors:
            if len(self._descriptors) >= _OPEN_FILES_MAX:
                os.close(self._descriptors.pop(next(iter(self._descriptors))))
            if not file.scratch_name:
                file.scratch_name = self._counter = self._counter + 1
            path = f"{self._scratch.name}/{file.scratch_name}"
            self._descriptors[file] = os.open(path, _NEW_FILE & ~os.O_EXCL, 0o600)
        return self._descriptors[file]

    def save(
        self, directory: Path, power_cut: Random | None = None, *, may_keep_some: bool = True
    ) -> list[str]:
        """Create `directory` with the state after a kill, or after a power cut with these random choices.

        Without `may_keep_some`, the power cut loses every unsynced change. Return the files that lost data.
        """
        if power_cut is None:
            self._save_tree(str(directory), {})
            return []
        keep = Keep.SOME if may_keep_some else Keep.NOTHING
        return self.save_power_cut(directory, PowerCut(str(power_cut.random()), keep)).files

    def save_power_cut(self, directory: Path, power_cut: PowerCut) -> Damage:
        """Create `directory` with the state after a power cut."""
        cut = self._plan_cut(power_cut)
        undone = [operation for operation in self._unsynced if operation.loss.at >= cut.first_lost]
        # A reduction may spare the operations, so the files count that any of them would show.
        files = [file for file in self._list_files(undone) if file in cut.files]
        redo = [_edit_entries(operation.undo) for operation in reversed(undone)]
        try:
            remnants = self._save_tree(str(directory), cut.files)
        finally:
            for edits in reversed(redo):
                _edit_entries(edits)
        writes = [
            loss._replace(remnant=remnants.get(file)) for file in files for loss in cut.files[file].losses
        ]
        losses = sorted([*writes, *cut.operations], key=lambda loss: loss.key)
        return Damage([remnant.path for remnant in remnants.values()], losses)

    def _plan_cut(self, power_cut: PowerCut) -> Cut[_File]:
        self._commit_names(0)
        files = {
            file: UnsyncedFile(file.path, file.replaced, changes)
            for file in self._list_files(self._unsynced)
            if (changes := file.content.list_changes())
        }
        operations = [operation.loss for operation in self._unsynced]
        return plan_cut(power_cut, self._log, self._seconds, operations, files)

    def _list_files(self, operations: Iterable[_DirectoryOperation]) -> list[_File]:
        """Return the files that have a name, or had one before any of these operations."""
        files = [self._root]
        for file in files:
            files += file.entries.values()
        files += [old for operation in operations for *_, old in operation.undo if isinstance(old, _File)]
        return [*dict.fromkeys(files)]

    def _save_tree(self, root: str, cuts: Mapping[_File, FileCut]) -> dict[_File, Remnant]:
        damaged: dict[_File, Remnant] = {}
        saved: dict[_File, str] = {}
        queue = [(root, self._root)]
        for path, file in queue:
            if file in saved:
                os.link(saved[file], path, follow_symlinks=False)
            elif stat.S_ISDIR(file.mode):
                os.mkdir(path)
                _set_attributes(path, file)
                os.chmod(path, file.mode & 0o777 | 0o700)
                queue += [(f"{path}/{name}", file.entries[name]) for name in sorted(file.entries)]
            elif stat.S_ISLNK(file.mode):
                os.symlink(file.target, path)
            elif stat.S_ISREG(file.mode):
                self._save_file(path, file, cuts.get(file))
                if file in cuts and cuts[file].is_damaged:
                    damaged[file] = _inspect_remnant(root, path, cuts[file])
                os.chmod(path, file.mode & 0o777)
            else:
                os.mknod(path, file.mode & ~0o7000)
            saved[file] = path
        return damaged

    def _save_file(self, path: str, file: _File, cut: FileCut | None) -> None:
        copy = os.open(path, _NEW_FILE, 0o600)
        try:
            if file.scratch_name:
                original = self._open(file)
                os.ftruncate(copy, os.fstat(original).st_size)
                for offset, data in iter_extents(original):
                    _write_all(copy, data, offset)
            if cut is not None:
                roll_back(copy, cut.changes, cut.remains, cut.horizon)
            _set_attributes(path, file)
        finally:
            os.close(copy)


def _inspect_remnant(root: str, path: str, cut: FileCut) -> Remnant:
    with open(path, "rb") as file:
        is_zeroed = all(data.count(0) == len(data) for _, data in iter_extents(file.fileno()))
    return Remnant(path.removeprefix(f"{root}/"), cut.remains.size, cut.changes[-1].new_size, is_zeroed)


def _set_attributes(path: str, file: _File) -> None:
    for name, value in file.attributes.items():
        os.setxattr(path, name, value)


def _edit_entries(edits: Iterable[_Edit]) -> list[_Edit]:
    """Apply the edits, and return those that undo them."""
    undo: list[_Edit] = []
    for entries, name, value in edits:
        undo.insert(0, (entries, name, entries.pop(name, None)))
        if value is not None:
            entries[name] = value
    return undo


def _write_all(descriptor: int, data: bytes, offset: int) -> None:
    """Write all of `data`. After a short write on a full disk, the next one raises the error."""
    while (written := os.pwrite(descriptor, data, offset)) < len(data):
        data, offset = data[written:], offset + written
