"""Decides what `splitbrain clean` deletes from a store, and deletes it through `harness.store.ownership`.

A file of the user's in a run stays, and so does a run that was renamed. A node's directory is deleted whole,
and so is a run's own file that the user has edited. If test.json cannot name all nodes, as on Kubernetes, a
directory in `nodes` counts as a node's if it has an entry `log` or `assertions`. Foreign files do not count
towards a bound on the size.

Rules
-----
1. Nothing in use is deleted: a run or a scratch directory that is locked, or the runs of a running night.
2. The history, which is the nights' directories and runs.jsonl, outlives the runs. Under a bound on the size,
   it loses its oldest nights only while it takes more than half of the bound, or when no run is left.
3. The evidence of the latest night, and of the latest planned one, goes only with the history: the runs that
   have not passed or were killed, the other runs of their entries, such as controls, the runs that show a
   finding, and the last run of each earlier failure that is not known to be fixed.
4. Of the other runs, passes go first and failures last. Within each group, the oldest goes first.
"""

from __future__ import annotations

import os
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from splitbrain.harness.reading.index import digests, nights
from splitbrain.harness.reading.index.remarks import FINDING
from splitbrain.harness.reading.index.view import build_night_view
from splitbrain.harness.store import (
    FAILED,
    KEPT,
    LOCK,
    StoreError,
    file_locks,
    marking,
    night,
    night_files,
    ownership,
)
from splitbrain.harness.store.unfinished import list_scratch_files

_SETTLE_SECONDS = 10.0
"""How long a writer may need to lock a new directory, or to rename a temporary file."""


class StoreCleaner:
    """Deletes parts of one store, and calls `report` with a line for each."""

    def __init__(self, root: Path, report: Callable[[str], None], *, spares_evidence: bool = True) -> None:
        """Raises StoreError."""
        self._root = root
        self._report = report
        self._undeletable: set[Path] = set()
        snapshot = nights.read_store(root) if spares_evidence else None
        self._outcomes = {
            root / run.run: run.outcome for one in (snapshot.nights if snapshot else ()) for run in one.runs
        }
        self._evidence = {root / run for run in _list_evidence(snapshot)} if snapshot else set()
        self.spared: set[Path] = set()
        """The runs that only rule 3 has kept."""
        self.errors: list[str] = []
        """What could not be deleted, and why."""

    def keep_runs(self, count: int) -> None:
        """Delete all runs but `count` of each test."""
        seen: Counter[tuple[bool, str]] = Counter()
        for run in reversed(self._list_idle_runs()):
            is_proof = run.parents[1] != self._root
            test = is_proof, run.parent.name
            seen[test] += 1
            if seen[test] > count and run in self._evidence:
                self.spared.add(run)
            elif seen[test] > count:
                self._delete(run, ownership.list_run_files(run))

    def limit_size(self, bytes_max: int) -> bool:
        """Delete runs and nights until the store fits (rule 2). Return whether there were any."""
        excess = self.measure_size() - bytes_max
        if excess <= 0:
            return False
        runs = [run for run in self._list_idle_runs() if run not in self._evidence]
        summaries: defaultdict[str, list[digests.RunSummary]] = defaultdict(list)
        for summary in digests.read(self._root).values():
            summaries[summary.night].append(summary)
        names = sorted({*summaries, *(path.name for path in ownership.list_nights(self._root))})
        sizes = {
            name: _measure(self._list_night_files(name)) + len(msgspec.json.encode(summaries[name]))
            for name in names[:-1]
            if not night_files.is_running(self._root / night_files.FOLDER / name)
            if self._root / night_files.FOLDER / name not in self._undeletable
        }
        forgotten: set[str] = set()
        has_deleted = False
        while excess > 0:
            oldest = None
            if not runs or sum(sizes.values()) > bytes_max / 2:
                oldest = next((name for name in sizes if not self._has_any_run(summaries[name])), None)
            if oldest is not None:
                excess -= sizes.pop(oldest)
                self._delete(self._root / night_files.FOLDER / oldest, self._list_night_files(oldest))
                forgotten.add(oldest)
            elif runs:
                files = ownership.list_run_files(run := runs.pop(0))
                excess -= _measure(files)
                self._delete(run, files)
            else:
                break
            has_deleted = True
        digests.forget_nights(self._root, forgotten)
        return has_deleted

    def delete_history(self) -> None:
        """Delete the nights, the index, and what hunts and surveys have learned."""
        for directory in ownership.list_nights(self._root):
            if not night_files.is_running(directory):
                self._delete(directory, ownership.list_night_files(directory))
        for path in self._list_index_files():
            self._delete(path, [path])

    def delete_leftovers(self) -> None:
        """Delete what killed commands have left, the links to deleted runs, and emptied directories."""
        for run in self._list_idle_runs():
            for path in list_scratch_files(run):
                self._delete(path, [path])
        for root in self._list_idle_stores():
            for directory in [*ownership.list_directories(root), root]:
                self._tidy(directory)

    def measure_size(self) -> int:
        """Return the bytes of splitbrain's files in the store."""
        files = self._list_index_files()
        for root in [*ownership.list_inner_stores(self._root), self._root]:
            for run in ownership.iter_runs(root):
                files += ownership.list_run_files(run)
        for directory in ownership.list_nights(self._root):
            files += ownership.list_night_files(directory)
        return _measure(files)

    def _tidy(self, directory: Path) -> None:
        for path in ownership.list_entries(directory):
            if ownership.is_temporary(path) and ownership.is_own_file(path) and _is_abandoned(path):
                self._delete(path, [path])
        link = directory / ownership.LATEST
        if (target := ownership.read_link_target(link)) and not os.path.lexists(target):
            self._remove(link, [link])
        if directory != self._root and not file_locks.is_held(directory / LOCK):
            has_lock = directory == self._root / ownership.PLACES or directory.match("kept/keep-*")
            entries = ownership.list_entries(directory)
            if all(_is_bookkeeping(path, has_lock=has_lock) for path in entries):
                self._remove(directory, entries)
                if directory.match("kept/keep-*"):
                    ownership.remove_empty_directories(directory, self._root)

    def _list_idle_stores(self) -> list[Path]:
        inner = ownership.list_inner_stores(self._root)
        return [*(root for root in inner if not file_locks.is_held(root / LOCK)), self._root]

    def _list_idle_runs(self) -> list[Path]:
        """Return the runs that may be deleted (rule 1), in the order of rule 4."""
        running = [path for path in ownership.list_nights(self._root) if night_files.is_running(path)]
        needed = {self._root / run for record in _read_records(running) for run in record.list_runs()}
        runs = {run for root in self._list_idle_stores() for run in ownership.iter_runs(root)}
        return sorted(filter(_is_idle, runs - needed - self._undeletable), key=self._rank)

    def _rank(self, run: Path) -> tuple[bool, bool, bool, str, int, Path]:
        outcome = self._outcomes.get(run)
        stamp, _, number = run.name.partition("-")
        return run in self._evidence, outcome in FAILED, outcome not in KEPT, stamp, int(number or 1), run

    def _list_night_files(self, name: str) -> list[Path]:
        directory = self._root / night_files.FOLDER / name
        is_own = ownership.is_night(directory) and not directory.parent.is_symlink()
        return ownership.list_night_files(directory) if is_own else []

    def _list_index_files(self) -> list[Path]:
        names = (*ownership.PAGES, *ownership.RUN_SUMMARIES, "survey.json", "survey.md")
        tables = ownership.list_entries(self._root / ownership.PLACES, follow=False)
        files = [*(self._root / name for name in names), *(path for path in tables if path.suffix == ".json")]
        return [path for path in files if os.path.lexists(path) and ownership.may_write(path)]

    def _has_any_run(self, summaries: Iterable[digests.RunSummary]) -> bool:
        return any(ownership.is_run(self._root / summary.run) for summary in summaries)

    def _delete(self, path: Path, files: Sequence[Path]) -> None:
        """Delete `files`, which are splitbrain's part of `path`, and report that."""
        links = []
        if ownership.is_run(path) or ownership.is_night(path):
            for parent in path.parents[:2]:
                ownership.remove_copied_link(parent)
                if ownership.read_link_target(link := parent / ownership.LATEST) == path:
                    links.append(link)
        if not self._remove(path, [*links, *files]):
            return
        if not files and (ownership.is_run(path) or ownership.is_night(path)):
            ownership.remove_empty_directories(path, self._root)
        if foreign := ", ".join(entry.name for entry in ownership.list_entries(path)):
            self._report(f"deleted {path}, except for what splitbrain did not make: {foreign}")
        else:
            self._report(f"deleted {path}")
        if os.path.lexists(path):
            self._undeletable.add(path)

    def _remove(self, path: Path, files: Sequence[Path]) -> bool:
        try:
            ownership.remove(files, self._root)
        except OSError as error:
            self._undeletable.add(path)
            self.errors.append(f"cannot delete {path}: {error.strerror or error}")
            return False
        return True


def _list_evidence(snapshot: nights.StoreSnapshot) -> Iterator[str]:
    """Yield the runs of rule 3. A single run after a night, such as a replay, is a night of its own."""
    planned = {folder.name for folder in night_files.list_nights(snapshot.root)[:1]}
    names = planned | {one.name for one in snapshot.nights[-1:]}
    unjudged = [] if names else [*snapshot.unjudged]
    for name in names:
        view = build_night_view(snapshot, name)
        unjudged += view.unjudged
        yield from (run.run for run in view.runs if run.outcome not in KEPT)
        yield from (bug.last.run for bug in view.bugs if bug.status != "fixed" and not bug.is_inconclusive)
        yield from (remark.run for remark in view.remarks if remark.label == FINDING)
        yield from (finding.run for finding in view.log_findings)
        yield from (finding.run.rpartition("/")[0] for finding in view.portability_findings)
        for entry in (entry for record in view.records for entry in record.entries):
            if any(run.outcome in FAILED or run.missing for run in entry.runs):
                yield from (run.folder for run in entry.runs if run.folder)
    yield from (run.run for run in unjudged if run.test is not None)


def _read_records(directories: Iterable[Path]) -> Iterator[night.NightRecord]:
    for directory in directories:
        with suppress(StoreError, FileNotFoundError):
            yield from [night_files.read(directory), *night_files.read_hunts(directory)]


def _is_bookkeeping(path: Path, *, has_lock: bool) -> bool:
    """Return whether the file is splitbrain's, and of no use in an otherwise empty directory."""
    if path.name == LOCK:
        return has_lock and ownership.may_write(path)
    return path.name in (ownership.MARKER, marking.GITIGNORE) and ownership.is_own_file(path)


def _is_idle(run: Path) -> bool:
    if not ownership.list_entries(run):
        return _is_abandoned(run)
    return not any(file_locks.is_held(path / LOCK) for path in (run, *list_scratch_files(run)))


def _is_abandoned(path: Path) -> bool:
    if os.path.isfile(path / LOCK):
        return not file_locks.is_held(path / LOCK)
    try:
        return time.time() - path.lstat().st_mtime > _SETTLE_SECONDS
    except FileNotFoundError:
        return False


def _measure(paths: Iterable[Path]) -> int:
    """Return the bytes of files and directories. A sparse file counts with its whole length."""
    total = 0
    for path in paths:
        with suppress(OSError):
            status = path.lstat()
            total += max(status.st_size, getattr(status, "st_blocks", 0) * 512)
        total += _measure(ownership.list_entries(path, follow=False))
    return total
