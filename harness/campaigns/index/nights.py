"""Groups a store's runs into nights, and finds the runs that have no verdict.

Rules
-----
1. Each `splitbrain night` or `splitbrain hunt` is one night, whose records name its runs.
2. Any other run joins the last night, unless that one was planned or noon has passed since it began. Such
   nights last from noon to noon, so that midnight does not split them.
3. A night is named after its start time, and has the directory store/nights/<timestamp>/.
4. A run without a verdict is listed with its state: in progress, ended early or damaged.
"""

from __future__ import annotations

import os
import re
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from pathlib import Path
from typing import Literal

import msgspec

from splitbrain.harness import store
from splitbrain.harness.campaigns.index import digests
from splitbrain.harness.campaigns.index.digests import RunSummary, RunSummaryFile
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.store import NewerFormat, StoreError, TestRecord, file_locks, ownership, paths
from splitbrain.harness.store import night as record
from splitbrain.harness.store.night import FOLDER as FOLDER
from splitbrain.harness.store.night import NightRecord
from splitbrain.harness.store.redaction import hide_in_record
from splitbrain.harness.store.secret_index import load_secrets

PAGE = "index.html"
"""The file name of a night's page, in the night's directory and, for the last night, in the store."""

_STAMP = re.compile(r"\d{8}T\d{6}(-\d+)?")
_RECORDS_READ = 3
"""How many of the planned nights that began before a run are searched for it."""

_CLOCKS_APART = timedelta(hours=26)
"""How much earlier than its night's name a run's name can be. Names use local time, which differs between
machines and goes back when summer time ends."""

_LINES_SEEN = 1 << 16
"""How many bytes at the end of a history are searched for its last event."""

State = Literal["in progress", "ended early", "damaged"]


@dataclass(frozen=True, slots=True)
class UncheckedRun:
    """A stored run that has no verdict yet, for example because it is still in progress or was killed."""

    run: str
    """The run's directory in the store."""
    state: State
    why: str
    """Why the run has no verdict, or its progress so far."""
    test: TestRecord | None

    @property
    def start_timestamp(self) -> str:
        return self.run.rpartition("/")[2]


@dataclass(frozen=True, slots=True)
class NightRuns:
    """The runs of a night, ordered by start time."""

    name: str
    runs: list[RunSummary] = field(default_factory=list)

    @property
    def start_time(self) -> datetime:
        return parse_timestamp(self.name)


@dataclass(frozen=True, slots=True)
class StoreSnapshot:
    """A snapshot of a store's runs and nights."""

    root: Path
    nights: Sequence[NightRuns]
    """The nights that were planned or have a run with a verdict, the oldest first."""
    unjudged: Sequence[UncheckedRun]
    there: frozenset[str]
    """The directories of the runs that have not been deleted."""
    pages: frozenset[str]
    """Nights that have a page."""
    new: frozenset[str]
    """The nights that have gained a run since the index was last updated."""

    def copy_with_night_pages(self, names: Iterable[str]) -> StoreSnapshot:
        """Return a copy with `names` added to the set of nights that have an HTML page."""
        return replace(self, pages=self.pages | frozenset(names))


def read_store(root: Path, kept: RunSummaryFile | None = None) -> StoreSnapshot:
    """Scan the store, and return a snapshot of its runs and nights. Raises StoreError.

    `kept` is the open runs.jsonl file. If it is given, summaries of newly found runs are appended to it.
    """
    paths.require_safe_path(root / FOLDER)
    there = frozenset(_list_run_directories(root))
    known = digests.read(root) if kept is None else kept.by_run
    new, unjudged = _read_new_runs(root, there, known)
    revised = _revise_standings(root, known, new)
    if kept is not None:
        try:
            kept.add([*new, *revised])
        except OSError as error:
            raise store.make_unwritable_error(root / digests.FILE, error) from error
    nights: dict[str, NightRuns] = {}
    runs = sorted([*known.values(), *new], key=lambda one: one.start_timestamp)
    for one in runs:
        if one.night not in nights:
            nights[one.night] = NightRuns(one.night)
        nights[one.night].runs.append(one)
    for folder in record.list_nights(root):  # a planned night is shown even if it has no run
        nights.setdefault(folder.name, NightRuns(folder.name))
    ordered = [nights[name] for name in sorted(nights)]
    return StoreSnapshot(
        root, ordered, unjudged, there, _list_nights_with_pages(root), frozenset(one.night for one in new)
    )


def parse_timestamp(stamp: str) -> datetime:
    """Parse the name of a run's or a night's directory as a local time."""
    return datetime.strptime(stamp[:15], "%Y%m%dT%H%M%S")  # noqa: DTZ007 (names have no offset)


# --- Reading the store -------------------------------------------------------------------------------------


def _list_run_directories(root: Path) -> Iterator[str]:
    """Yield the directories of all runs, relative to the store. It opens no file, so it is fast on a large
    store."""
    try:
        tests = [one.name for one in os.scandir(root) if one.is_dir(follow_symlinks=False)]
    except FileNotFoundError:
        return
    for test in tests:
        if test == FOLDER:
            continue
        # Another process may be deleting runs, and a file system's root has an unreadable lost+found.
        with suppress(FileNotFoundError, PermissionError), os.scandir(root / test) as found:
            for one in found:
                if _STAMP.fullmatch(one.name) and one.is_dir(follow_symlinks=False):
                    yield f"{test}/{one.name}"


def _list_nights_with_pages(root: Path) -> frozenset[str]:
    """Return the names of the nights whose HTML page exists."""
    try:
        with os.scandir(root / FOLDER) as found:
            return frozenset(
                one.name for one in found if not one.is_symlink() and os.path.exists(f"{one.path}/{PAGE}")
            )
    except FileNotFoundError:
        return frozenset()


def _read_new_runs(
    root: Path, directories: frozenset[str], indexed: dict[str, RunSummary]
) -> tuple[list[RunSummary], list[UncheckedRun]]:
    """Read the runs that are not in the index yet.

    `directories` lists all runs in the store, and `indexed` maps the directories of indexed runs to
    their summaries. Return two lists: summaries of the new runs that have a verdict, and the new runs that
    have none.
    """
    new: list[RunSummary] = []
    unjudged: list[UncheckedRun] = []
    unread = [run for run in directories - indexed.keys() if _is_local_run(root / run)]
    unread.sort(key=lambda run: run.rpartition("/")[2])
    find_night = _make_run_to_night_lookup(root, indexed.values()) if unread else None
    for run in unread:
        assert find_night is not None
        folder = root / run
        test: TestRecord | None = None
        try:
            secrets = load_secrets(folder)  # an earlier release has not hidden them in its records
            test = hide_in_record(store.read_test_record(folder), secrets)
            results = secrets.hide_in(store.read_results(folder))
            new.append(digests.summarize_run(run, find_night(run), test, results))
        except FileNotFoundError as error:
            state, why = _explain_missing_verdict(folder, str(error.filename))
            unjudged.append(UncheckedRun(run, state, why, test))
        except NewerFormat:
            raise
        except StoreError as error:
            unjudged.append(UncheckedRun(run, "damaged", str(error), test))
    return new, unjudged


def _is_local_run(directory: Path) -> bool:
    """Return False for a foreign directory, and for a run of which only the report was downloaded."""
    has_data = any(os.path.lexists(directory / name) for name in ("test.json", "history.jsonl"))
    return ownership.is_run(directory) and (has_data or not os.path.exists(directory / "report.html"))


def _revise_standings(
    root: Path, known: dict[str, RunSummary], new: Sequence[RunSummary]
) -> list[RunSummary]:
    """Give recent runs the standings in their night's record, which may be later than their verdicts.

    Return those of the `known` runs that have changed.
    """
    recent = {folder.name for folder in record.list_nights(root)[:_RECORDS_READ]} | {run.night for run in new}
    runs = {run.run: run for run in (*known.values(), *new) if run.symptoms and run.night in recent}
    records = (
        stored for name in {run.night for run in runs.values()} for stored in _read_records(root, name)
    )
    revised = []
    for entry in (entry for stored in records for entry in stored.entries):
        for stored_run in entry.runs:
            if (run := runs.get(str(stored_run.folder))) is None:
                continue
            standings = tuple(stored_run.standings)
            if stored_run.expected and entry.known is not None:
                reason = entry.known.sentence
                standings = tuple(Standing(key=key, status="open", reason=reason) for key in run.symptoms)
            if standings and _list_decisions(standings) != _list_decisions(run.standings):
                run.standings = tuple(load_secrets(root / run.run).hide_in(standings))
                revised.append(run)
    return [run for run in revised if run.run in known]


def _list_decisions(standings: Sequence[Standing]) -> list[tuple[str, ...]]:
    """Leave out the texts, which differ once their secrets are hidden."""
    return [(standing.status, standing.name, standing.cross_check) for standing in standings]


def _read_records(root: Path, night: str) -> list[NightRecord]:
    """Return the records of a night and its hunts, or [] if it has none. Raises NewerFormat."""
    try:
        return [record.read(root / FOLDER / night), *record.read_hunts(root / FOLDER / night)]
    except NewerFormat:
        raise
    except (StoreError, FileNotFoundError):
        return []


def _explain_missing_verdict(folder: Path, missing: str) -> tuple[State, str]:
    if file_locks.is_held(folder / store.LOCK):
        return "in progress", _describe_run_progress(folder / "history.jsonl")
    if missing.endswith("test.json"):
        return "damaged", "test.json is missing: the run was stopped before it began"
    if not (folder / "history.jsonl").exists():
        return "ended early", "before the first operation"
    return "ended early", "before it was judged"


def _describe_run_progress(history: Path) -> str:
    """Describe how far a run has got, as in "12 s, 2,408 events", from the end of its history file.

    Return "" if the file has no readable event.
    """
    try:
        with paths.require_safe_path(history).open("rb") as file:
            file.seek(max(0, history.stat().st_size - _LINES_SEEN))
            [*_, last, _] = file.read().split(b"\n")  # what follows the last newline is being written
        event = msgspec.json.decode(last)
        return f"{event['time'] / 1e9:.0f} s, {event['index'] + 1:,} events"
    except (OSError, StoreError, ValueError, KeyError, TypeError):
        return ""


def _make_run_to_night_lookup(root: Path, known: Iterable[RunSummary]) -> Callable[[str], str]:
    """Return a function that takes a run's directory, and returns the name of the night it belongs to.

    `known` has the runs that are already indexed. Call the function for the other runs in the order of their
    start times.
    """
    records = [folder.name for folder in record.list_nights(root)]  # the newest first
    read: dict[str, frozenset[str]] = {}
    names = sorted({*records, *(one.night for one in known)})

    def list_night_runs(name: str) -> frozenset[str]:
        if name not in read:
            read[name] = frozenset[str]().union(*(one.list_runs() for one in _read_records(root, name)))
        return read[name]

    def find_night(run: str) -> str:
        stamp = run.rpartition("/")[2]
        latest = (parse_timestamp(stamp) + _CLOCKS_APART).strftime("%Y%m%dT%H%M%S")
        for name in [
            *[name for name in records if name <= stamp][:_RECORDS_READ],
            *[name for name in records if stamp < name <= latest],
        ]:
            if run in list_night_runs(name):
                return name
        before = bisect_right(names, stamp)
        last = names[before - 1] if before else None
        if last is not None and last not in records and _get_night_date(last) == _get_night_date(stamp):
            return last
        names.insert(before, stamp)
        return stamp

    return find_night


def _get_night_date(stamp: str) -> str:
    """Return the date, as YYYYMMDD, of the night to which the timestamp `stamp` belongs.

    A night lasts from noon to noon, so an evening and the next morning get the same date.
    """
    return (parse_timestamp(stamp) - timedelta(hours=12)).strftime("%Y%m%d")


def read_night_record(root: Path, night: NightRuns) -> NightRecord | None:
    """Read the night's night.json. Raises NewerFormat.

    Return None if the file is damaged, or if it is missing because the night's runs had no plan.
    """
    try:
        return record.read(root / FOLDER / night.name).hide_secrets()
    except NewerFormat:
        raise
    except (FileNotFoundError, StoreError):
        return None
