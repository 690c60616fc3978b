"""Groups a store's runs into nights, and finds the runs that have no verdict.

Rules
-----
1. Each `splitbrain night` or `splitbrain hunt` is one night, whose records name its runs.
2. Any other run joins a planned night that it overlaps in time. Otherwise it joins the runs without a plan
   around it. Their night lasts from noon to noon, so that midnight does not split it, and goes on past noon
   until the runs pause. The order in which runs end does not matter.
3. A night is named after its start time, and has the directory store/nights/<timestamp>/.
4. A run without a verdict is listed with its state: in progress, ended early or damaged.
"""

from __future__ import annotations

import os
import re
from bisect import bisect_right
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import cache, partial
from itertools import chain
from pathlib import Path
from typing import Literal

import msgspec

from splitbrain.harness import store
from splitbrain.harness.reading.index import digests
from splitbrain.harness.reading.index.digests import RunSummary, RunSummaryFile
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.records.world_traits import get_built_in_traits
from splitbrain.harness.store import (
    NewerFormat,
    StoreError,
    TestRecord,
    file_locks,
    night_files,
    ownership,
    paths,
)
from splitbrain.harness.store.night import NightRecord
from splitbrain.harness.store.night_files import FOLDER as FOLDER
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

_PAUSE = timedelta(minutes=15)
"""The longest time between two runs that are taken for parts of one command."""
_NIGHT_MAX = timedelta(days=2)
"""When a night without a plan ends even if its runs never pause."""
_SECOND = timedelta(seconds=1)
"""The resolution of the names of runs and nights."""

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
    for folder in night_files.list_nights(root):  # a planned night is shown even if it has no run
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
    for run in unread:
        folder = root / run
        test: TestRecord | None = None
        try:
            secrets = load_secrets(folder)  # an earlier release has not hidden them in its records
            test = hide_in_record(store.read_test_record(folder), secrets)
            results = secrets.hide_in(store.read_results(folder))
            new.append(digests.summarize_run(run, "", test, results))
        except FileNotFoundError as error:
            state, why = _explain_missing_verdict(folder, str(error.filename))
            unjudged.append(UncheckedRun(run, state, why, test))
        except NewerFormat:
            raise
        except StoreError as error:
            unjudged.append(UncheckedRun(run, "damaged", str(error), test))
    if new:
        _assign_nights(_NightFinder(root, indexed.values()), new, unjudged)
    return new, unjudged


def _assign_nights(finder: _NightFinder, new: Sequence[RunSummary], unjudged: Sequence[UncheckedRun]) -> None:
    """Give each new run its night. A run without a verdict may have begun that night, or prolonged it."""
    oldest = parse_timestamp(new[0].start_timestamp) - _NIGHT_MAX
    runs: list[RunSummary | UncheckedRun] = [*new, *unjudged]
    for run in sorted(runs, key=lambda run: run.start_timestamp):
        if isinstance(run, RunSummary):
            run.night = finder.find_night(run.run, _estimate_end(run))
            continue
        with suppress(ValueError):  # a damaged run's name may be no date
            if (began := parse_timestamp(run.start_timestamp)) > oldest:
                finder.find_night(run.run, _read_local_time() if run.state == "in progress" else began)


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
    recent = {folder.name for folder in night_files.list_nights(root)[:_RECORDS_READ]} | {
        run.night for run in new
    }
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
        return [night_files.read(root / FOLDER / night), *night_files.read_hunts(root / FOLDER / night)]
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


class _NightFinder:
    """Applies rules 1 and 2 to new runs, which must come in the order of their start times."""

    def __init__(self, root: Path, known: Collection[RunSummary]) -> None:
        self._root, self._known = root, known
        self._planned = [folder.name for folder in night_files.list_nights(root)]  # the newest first
        self._names = sorted({*self._planned, *(one.night for one in known)})
        self._read_records = cache(partial(_read_records, root))
        self._list_runs = cache(
            lambda name: frozenset[str]().union(*(one.list_runs() for one in self._read_records(name)))
        )
        self._ends: dict[str, datetime] = {}

    def find_night(self, run: str, ended: datetime) -> str:
        """Return the name of the night of the run with this directory."""
        stamp = run.rpartition("/")[2]
        began = parse_timestamp(stamp)
        latest = (began + _CLOCKS_APART).strftime("%Y%m%dT%H%M%S")
        near = [name for name in self._planned if stamp < name <= latest]
        near += [name for name in self._planned if name <= stamp][:_RECORDS_READ]
        planned = chain(
            (name for name in near if run in self._list_runs(name)),
            (name for name in near if self._has_overlap(name, began, ended)),
        )
        if found := next(planned, None):
            return found
        found = self._find_unplanned_night(stamp, ended)
        self._ends[found] = max(self._find_end(found), ended)
        return found

    def _has_overlap(self, planned: str, began: datetime, ended: datetime) -> bool:
        start = parse_timestamp(planned)
        if ended < start + _SECOND and began < start:
            return False
        spent = max((one.spent_seconds for one in self._read_records(planned)), default=0.0)
        return (began + _SECOND - start).total_seconds() <= spent or night_files.is_running(
            self._root / FOLDER / planned
        )

    def _find_unplanned_night(self, stamp: str, ended: datetime) -> str:
        began, place = parse_timestamp(stamp), bisect_right(self._names, stamp)
        earlier = [name for name in self._names[:place][-1:] if name not in self._planned]
        later = [name for name in self._names[place : place + 1] if name not in self._planned]
        nights = chain(
            (name for name in later if parse_timestamp(name) - ended <= _PAUSE),
            (name for name in (*earlier, *later) if _get_night_date(name) == _get_night_date(stamp)),
            (name for name in earlier if began - self._find_end(name) <= _PAUSE),
        )
        if found := next((name for name in nights if began - parse_timestamp(name) < _NIGHT_MAX), None):
            return found
        self._names.insert(place, stamp)
        return stamp

    def _find_end(self, name: str) -> datetime:
        if name not in self._ends:
            ends = (_estimate_end(run) for run in self._known if run.night == name)
            self._ends[name] = max(ends, default=parse_timestamp(name))
        return self._ends[name]


def _estimate_end(run: RunSummary) -> datetime:
    """Return a time that is not after the run's end. A simulated run's seconds are virtual."""
    seconds = 0.0 if get_built_in_traits(run.world).is_simulated else run.seconds
    return parse_timestamp(run.start_timestamp) + timedelta(seconds=min(seconds, _NIGHT_MAX.total_seconds()))


def _read_local_time() -> datetime:
    return datetime.now()  # noqa: DTZ005 (names have no offset)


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
        return night_files.read(root / FOLDER / night.name).hide_secrets()
    except NewerFormat:
        raise
    except (FileNotFoundError, StoreError):
        return None
