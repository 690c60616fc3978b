"""Finds, reads and writes the files of nights and hunts.

    store/nights/<timestamp>/
        night.json       the plan's entries and their results (`NightRecord`)
        night.public.json  the same without secrets, which readers use if they lack night.json
        output/<n>.txt   the output of the worker of entry n, if it died
        lock             held by the process that runs the night
        hunts/<n>/       the plan's hunts, each with these same files
    store/nights/latest -> <timestamp>

A night's runs are ordinary runs of the store (`harness.store`), and the record names their directories. A run
that failed in the simulator has its shrunk form beside its report: `SMALL`, `SCRIPT` and `TEST`.

Rules
-----
1. night.json is replaced atomically, so a killed process leaves the previous version.
2. `read` returns the true state. If the lock is free, the night's process has died, and the entries that the
   record calls running are returned as interrupted.
3. A run is in the record before its first operation, and its outcome as soon as it is known. A hunt may save
   a trial that has not failed a little later.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from itertools import filterfalse, islice
from pathlib import Path
from typing import TypeVar

import msgspec

from splitbrain.harness import store
from splitbrain.harness.store import StoreError, file_locks, paths
from splitbrain.harness.store.night import HuntRecord, NightRecord
from splitbrain.harness.store.ownership import PUBLIC_NIGHT, is_night

FOLDER = "nights"
"""The store's subdirectory for nights."""

SMALL = "scenario.small.json"
"""The file, in a run's directory, of the smallest scenario found with the same failure."""
SCRIPT = "scenario.small.txt"
"""The file of the smallest scenario as readable text."""
TEST = "test_regression.py"
"""The file of the smallest scenario as a pytest test, which fails until the bug is fixed."""

FAULT_SCRIPT = "script.json"
"""The file of the fault script that a run has performed."""

_Record = TypeVar("_Record", bound=msgspec.Struct)

_HUNTS = "hunts"
EARLIER_NIGHTS_MAX = 30
"""How many earlier nights influence the order of the next one."""
_LOCK_SECONDS = 1.0
"""How long a night waits for its lock, which a reader may hold for a moment."""


class _PartialNightRecord(msgspec.Struct):
    hunt: HuntRecord | None = None


def is_hunt(folder: Path) -> bool:
    """Return whether the directory holds a hunt instead of a planned night. Return False if its record is
    unreadable."""
    try:
        return read_fields(folder, _PartialNightRecord).hunt is not None
    except (StoreError, FileNotFoundError):
        return False


def list_nights(root: Path) -> list[Path]:
    """Return the directories of all nights in a store, the newest first."""
    folders = [folder for folder in _list_recorded(root / FOLDER) if not folder.is_symlink()]
    return sorted(filter(is_night, folders), key=lambda folder: folder.name, reverse=True)


def list_hunts(folder: Path) -> list[Path]:
    """Return the directories of the hunts that belong to the night in `folder`, in the plan's order."""
    found = _list_recorded(folder / _HUNTS)
    return sorted(one for one in found if not one.is_symlink() and not one.parent.is_symlink())


def _list_recorded(parent: Path) -> set[Path]:
    return {path.parent for name in ("night.json", PUBLIC_NIGHT) for path in parent.glob(f"*/{name}")}


def _find_record(folder: Path) -> Path:
    """Return night.json, or else its public copy, which is all that a CI job or another user has."""
    private, public = folder / "night.json", folder / PUBLIC_NIGHT
    return private if os.access(private, os.R_OK) or not os.path.exists(public) else public


def read_fields(folder: Path, kind: type[_Record]) -> _Record:
    """Read those fields of a night's record that `kind` has. Raises as `read` does."""
    return store.read(_find_record(folder), kind, usual_name="night.json")


def write_public_records(folder: Path) -> None:
    """Write the records of a night and its hunts without their secrets. Raises StoreError."""
    for directory in (folder, *list_hunts(folder)):
        try:
            record = _load_night_record(directory)
        except (StoreError, FileNotFoundError):  # it has no plan, or its page shows the damage
            continue
        store.write(directory / PUBLIC_NIGHT, record.hide_secrets())


def read_hunts(folder: Path) -> list[NightRecord]:
    """Return the records of the hunts nested in the night at `folder`.

    Each hunt is stored as a `NightRecord` of its own. Damaged or missing records are skipped.
    """
    records = []
    for directory in list_hunts(folder):
        with suppress(StoreError, FileNotFoundError):
            records.append(read(directory))
    return [record for record in records if record.hunt is not None]


def read_recent_nights(root: Path) -> list[NightRecord]:
    """Return the store's latest nights, the newest first, without hunts and damaged records."""
    records = []
    for folder in islice(filterfalse(is_hunt, list_nights(root)), EARLIER_NIGHTS_MAX):
        with suppress(StoreError, FileNotFoundError):
            records.append(read(folder))
    return records


def read(folder: Path) -> NightRecord:
    """Read the night.json in `folder`.

    If the night's process was killed, entries that are stored as running are returned as interrupted. Raises
    StoreError, or FileNotFoundError if there is no such file.
    """
    before = is_running(folder)
    record = _load_night_record(folder)
    if not before:  # a night that ends after the check has saved its final states itself
        for entry in record.entries:
            if entry.state == "running":
                entry.state, entry.reason = "interrupted", "the night was killed"
    return record


def _load_night_record(folder: Path) -> NightRecord:
    path, record = _find_record(folder), read_fields(folder, NightRecord)
    for run in (run for entry in record.entries for run in entry.runs if run.folder is not None):
        try:
            msgspec.convert(run.folder, paths.RunPath)
        except msgspec.ValidationError:
            raise StoreError(f"{path}: {run.folder!r:.80} is not the name of a run in the store") from None
    return record


def is_running(folder: Path) -> bool:
    """Return whether a process is running this night."""
    return file_locks.is_held(folder / "lock")


class NightRecordWriter:
    """The only writer of a night's record. It holds the night's lock until it is closed."""

    def __init__(self, folder: Path, record: NightRecord | None = None) -> None:
        """Lock the night's directory `folder`, and write `record` to its night.json.

        If `record` is None, continue with the record that is stored there. Raises StoreError if another
        process runs the night, or if the record cannot be read or written.
        """
        self.folder, self.is_resumed = folder, record is None
        for directory in (folder, folder / "output"):
            paths.require_safe_directory_entries(directory)
        store.check_directory_formats(folder)
        if self.is_resumed and _find_record(folder).name == PUBLIC_NIGHT:
            raise StoreError(
                f"{folder}: resuming needs the private file night.json; start again without --resume"
            )
        try:
            self._file = (folder / "lock").open("wb")
        except OSError as error:
            raise store.make_unwritable_error(folder, error) from error
        if not file_locks.acquire(self._file, seconds=_LOCK_SECONDS):
            self._file.close()
            raise StoreError(f"{folder}: this night is running in another process")
        try:
            # Load only now, because the lock's last holder may have written until it released it.
            self.record = record or _load_night_record(folder)
            self.save()
        except StoreError:
            self.close()
            raise

    def save(self) -> None:
        """Write the record. Raises StoreError, in which case the previous version remains."""
        store.write(self.folder / "night.json", self.record)

    def close(self) -> None:
        """Release the night's lock."""
        self._file.close()


def create_night(root: Path, record: NightRecord, hunts: Sequence[NightRecord] = ()) -> NightRecordWriter:
    """Create a new night in the store at `root`, and return the writer of its record. Raises StoreError.

    `hunts` has the records of the hunts that the night's plan includes. Each gets a subdirectory.
    """
    folder = store.create_timestamped_directory(root / FOLDER, 0o777)
    for number, hunt in enumerate(hunts, 1):
        directory = folder / _HUNTS / f"{number:05}"
        try:
            directory.mkdir(parents=True)
        except OSError as error:
            raise store.make_unwritable_error(directory, error) from error
        store.write(directory / "night.json", hunt)
    return NightRecordWriter(folder, record)
