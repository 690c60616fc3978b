"""The record of a night on disk.

    store/nights/<timestamp>/
        night.json       what was planned, and what has become of it (`NightRecord`)
        output/<n>.txt   what the process of entry n printed, if it died
        lock             held by the process whose night it is
        hunts/<n>/       the plan's hunts, each with these same files
    store/nights/latest -> <timestamp>

The runs of a night are ordinary runs of the store (`harness.store`); the record names their folders. Beside
the report of a run that failed in the simulator is what is left of it once it is shrunk: `SMALL`, `SCRIPT`,
`TEST`.

Rules
-----
1. night.json is whole at every moment: it is replaced, never changed. Whoever is killed leaves the one
   before.
2. What `read` says is true. A record cannot know that its process was killed after it was written; the lock
   does, and an entry that was running then has been interrupted.
3. A run is in the record before its first operation, and its outcome is there once it was judged.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import filterfalse, islice
from pathlib import Path
from typing import Literal

import msgspec

from splitbrain.harness import store
from splitbrain.harness.store import Outcome, StoreError, file_locks, formats, paths, redaction
from splitbrain.harness.systems.known import Known

FOLDER = "nights"
"""In the store."""

SMALL = "scenario.small.json"
"""In a run's folder: the smallest scenario found that fails as the run did,"""
SCRIPT = "scenario.small.txt"
"""the same for people,"""
TEST = "test_regression.py"
"""and as a pytest test, which fails as long as the bug is there."""

NOT_VALID_BEFORE = "not valid when it was last done"
"""Why its turn came early: what an entry's `because` says."""

State = Literal["planned", "running", "done", "skipped", "interrupted"]

_HUNTS = "hunts"
_REMEMBERED = 30
"""So many nights decide what comes first in the next."""
_LOCK_SECONDS = 1.0
"""How long a night waits for its lock: who looks whether it goes on has it for a moment."""


class TrialRecord(msgspec.Struct, kw_only=True):
    """What happened in one run of a hunt. It outlasts the run's history."""

    symptoms: list[str]
    """What went wrong (`harness.store.signatures`)."""
    faults: dict[str, int]
    """How many faults took effect, by kind. Each operation is a kind: "maintenance:compaction"."""
    aimed: int
    """How many of them came at their `--moment`."""
    events: list[str]
    """Those of `HuntRecord.events` that a node logged."""

    @property
    def cause(self) -> str:
        """The symptom that explains the others; "" if the run passed."""
        return next(iter(self.symptoms), "")


class RunRecord(msgspec.Struct, kw_only=True):
    """One run of an entry."""

    folder: str | None = None
    """In the store, relative to it; None if its process died before there was one."""
    seed: int | None = None
    outcome: Outcome | None = None
    """None while it goes on, and if it was never judged."""
    seconds: float | None = None
    """From the start of its process to the end."""
    expected: bool = False
    """Whether it shows the known result of its entry."""
    trial: TrialRecord | None = None
    """Set in a hunt, once the run is judged."""


class EntryRecord(msgspec.Struct, kw_only=True):
    """One line of the plan: what is run, and what has come of it."""

    system: str
    world: str
    workload: str
    nemesis: str
    options: list[str] = []
    """Whatever else the plan says of the run, as on the command line: ["--reads=stale", "--nodes=3"]."""
    seed: int
    seeds: int = 1
    """In the simulator: so many seeds, from `seed` on. The first that fails is run once more, for its report;
    if none does, `seed` is."""
    known: Known | None = None
    """The row of the survey that it runs."""
    state: State = "planned"
    reason: str = ""
    """Why it was skipped, or what interrupted it."""
    because: str = ""
    """Why its turn came so early: "failed last night"."""
    outcome: Outcome | None = None
    """Of its first run that was not valid, if there is one."""
    summary: str = ""
    """The sentence that goes with the outcome."""
    judged_seconds: float = 0.0
    """Of a hunt's trial: how much of the budget was spent when its first outcome was known."""
    tried: int = 0
    """So many of the seeds."""
    runs: list[RunRecord] = []
    """The first, and then, if that failed, or if the entry had failed when it was last done, the same again
    with its seed: a failure that does not always come is flaky."""

    @property
    def shown(self) -> list[str]:
        """The options without their secrets, for pages and terminals."""
        return list(map(redaction.argument, self.options))

    @property
    def command(self) -> list[str]:
        """The command that does its first run, without secrets."""
        words = [f"--{name}={getattr(self, name)}" for name in ("system", "world", "workload", "nemesis")]
        return ["splitbrain", "test", *words, *self.shown, f"--seed={self.seed}"]

    @property
    def trial_runs(self) -> list[RunRecord]:
        """The judged runs of a hunt's entry: the trial, and then its reruns."""
        return [run for run in self.runs if run.trial is not None]

    @property
    def outcomes(self) -> list[Outcome]:
        """Of the runs that were judged; others were interrupted."""
        return [run.outcome for run in self.runs if run.outcome is not None]

    @property
    def failures(self) -> list[Outcome]:
        """The outcomes that fail the night. A system's known weakness is not among them."""
        unexpected = (run.outcome for run in self.runs if not run.expected)
        return [outcome for outcome in unexpected if outcome is not None and outcome not in store.KEPT]

    @property
    def key(self) -> tuple[str, ...]:
        """What makes it the same as an entry of another night: everything but the seed."""
        return self.system, self.world, self.workload, self.nemesis, *sorted(self.options)


class PlanRecord(msgspec.Struct, kw_only=True):
    """The plan as it was."""

    path: str | None
    """None: the built-in one."""
    text: str


class HuntRecord(msgspec.Struct, kw_only=True):
    """How the entries of a hunt are drawn (`harness.hunt`)."""

    options: list[str]
    """The user's options, which hold for every trial."""
    seed: int
    drawn: int = 0
    """How many trials the seed has drawn, including those that were too long for the time that was left."""
    trials_max: int | None = None
    features: dict[str, list[str]] = {}
    """The workloads, faults and settings that a trial can draw."""
    events: dict[str, str] = {}
    """`SearchSpace.events`."""
    left_out: dict[str, str] = {}
    """The faults and settings that no trial can have, each with the reason."""

    @property
    def shown(self) -> list[str]:
        """The options without their secrets, for pages and terminals."""
        return list(map(redaction.argument, self.options))


class NightRecord(msgspec.Struct, kw_only=True):
    """night.json."""

    format: int = formats.NIGHT
    started: str
    """Local time with offset, ISO 8601."""
    finished: str | None = None
    """None while it goes on, or if it was interrupted."""
    plan: PlanRecord
    budget_seconds: float
    spent_seconds: float = 0.0
    """Of the budget, so far: a night that is gone on with has the rest."""
    versions: dict[str, str]
    """Of splitbrain, Python, the kernel, and whatever else the runs say of theirs."""
    entries: list[EntryRecord]
    """In the order in which they were to run."""
    hunt: HuntRecord | None = None
    """Set if the entries are drawn and not planned."""

    def list_runs(self) -> frozenset[str]:
        """Return the directories of all runs, relative to the store."""
        return frozenset(run.folder for entry in self.entries for run in entry.runs if run.folder)

    def list_symptoms(self, before: str | None = None) -> set[str]:
        """Return the symptoms of a hunt's failed trials. `before`: of those judged before this run only."""
        symptoms: set[str] = set()
        judged = [entry for entry in self.entries if entry.trial_runs]
        for entry in sorted(judged, key=lambda one: one.judged_seconds):
            first = entry.trial_runs[0]
            if before is not None and first.folder == before:
                break
            if first.outcome in store.FAILED and first.trial is not None:
                symptoms.update(first.trial.symptoms)
        return symptoms


class _Kind(msgspec.Struct):
    hunt: HuntRecord | None = None


def is_hunt(folder: Path) -> bool:
    """Return whether the night is a hunt. A night without a readable record is none."""
    try:
        return store.read(folder / "night.json", _Kind).hunt is not None
    except (StoreError, FileNotFoundError):
        return False


def nights(root: Path) -> list[Path]:
    """The folders of all nights in a store, the newest first."""
    folders = [path.parent for path in (root / FOLDER).glob("*/night.json") if not path.parent.is_symlink()]
    return sorted(folders, key=lambda folder: folder.name, reverse=True)


def list_hunts(folder: Path) -> list[Path]:
    """Return the directories of the hunts of a night's plan, in the plan's order."""
    found = [path.parent for path in folder.glob(f"{_HUNTS}/*/night.json")]
    return sorted(one for one in found if not one.is_symlink() and not one.parent.is_symlink())


def read_hunts(folder: Path) -> list[NightRecord]:
    """Return the records of a night's hunts, except for damaged ones."""
    records = []
    for directory in list_hunts(folder):
        with suppress(StoreError, FileNotFoundError):
            records.append(read(directory))
    return [record for record in records if record.hunt is not None]


def earlier(root: Path) -> list[NightRecord]:
    """The last planned nights of a store, the newest first. (A damaged one says nothing.)"""
    records = []
    for folder in islice(filterfalse(is_hunt, nights(root)), _REMEMBERED):
        with suppress(StoreError, FileNotFoundError):
            records.append(read(folder))
    return records


def read(folder: Path) -> NightRecord:
    """The record of a night, as it is now (rule 2). Raises StoreError; FileNotFoundError if there is none."""
    before = goes_on(folder)
    record = _load(folder)
    if not before:  # (who ended after this question may have left a record that says so)
        for entry in record.entries:
            if entry.state == "running":
                entry.state, entry.reason = "interrupted", "the night was killed"
    return record


def _load(folder: Path) -> NightRecord:
    path = folder / "night.json"
    record = store.read(path, NightRecord)
    for run in (run for entry in record.entries for run in entry.runs if run.folder is not None):
        try:
            msgspec.convert(run.folder, paths.RunPath)
        except msgspec.ValidationError:
            raise StoreError(f"{path}: {run.folder!r:.80} is not the name of a run in the store") from None
    return record


def goes_on(folder: Path) -> bool:
    """Whether a process is at work on this night."""
    return file_locks.held(folder / "lock")


class Keeper:
    """Writes the record of a night that goes on. Nobody else can, for as long as this process lives."""

    def __init__(self, folder: Path, record: NightRecord | None = None) -> None:
        """`record`: None for the one that is there.

        Raises StoreError if the night goes on elsewhere, or cannot be read or written.
        """
        self.folder = folder
        for directory in (folder, folder / "output"):
            paths.check_entries(directory)
        formats.check_directory(folder)
        try:
            self._file = (folder / "lock").open("wb")
        except OSError as error:
            raise store.unwritable(folder, error) from error
        if not file_locks.take(self._file, seconds=_LOCK_SECONDS):
            self._file.close()
            raise StoreError(f"{folder}: this night is running in another process")
        try:
            # Not before: whoever had the lock may have written until then.
            self.record = record or _load(folder)
            self.save()
        except StoreError:
            self.close()
            raise

    def save(self) -> None:
        """Write it down. Raises StoreError; then the record before this one is still there."""
        store.write(self.folder / "night.json", self.record)

    def close(self) -> None:
        """Let others have it."""
        self._file.close()


def create(root: Path, record: NightRecord, hunts: Sequence[NightRecord] = ()) -> Keeper:
    """Add a night and the hunts of its plan to the store. Raises StoreError."""
    folder = store.new_folder(root / FOLDER)
    for number, hunt in enumerate(hunts, 1):
        directory = folder / _HUNTS / f"{number:05}"
        try:
            directory.mkdir(parents=True)
        except OSError as error:
            raise store.unwritable(directory, error) from error
        store.write(directory / "night.json", hunt)
    return Keeper(folder, record)
