"""The record of a night or a hunt: its entries and their runs. `night_files` reads and writes it."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from functools import lru_cache
from itertools import takewhile
from typing import Literal

import msgspec

from splitbrain.harness import store
from splitbrain.harness.faults.plan import FaultPlan, NemesisError
from splitbrain.harness.faults.plan_text import parse_plan
from splitbrain.harness.records import formats
from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.records.standings import KeptRecord, Standing, count_outcome, is_open
from splitbrain.harness.records.world_traits import get_built_in_traits
from splitbrain.harness.store import Outcome, redaction
from splitbrain.harness.store.checklist import Cell, ChecklistRecord
from splitbrain.harness.store.repeats import FaultSet
from splitbrain.harness.store.trial_records import ImageStatistics, TrialRecord
from splitbrain.harness.support.secrecy import Secrets, context

NOT_VALID_BEFORE = "not valid when it was last done"
"""The value of `EntryRecord.because` for an entry that failed in its last night."""

OUT_OF_TIME, STOPPED = "out-of-time", "stopped"
"""The values of `EntryRecord.reason_code` for the end of the budget, and for Ctrl-C."""
NO_WORLD = "no-world"
"""The value of `EntryRecord.reason_code` if the machine cannot run the world that the entry names."""
NOT_INSTALLED, CANNOT_START = "not-installed", "cannot-start"
"""The values of `EntryRecord.reason_code` if a built-in system is absent, and if the user's cannot start."""
FAILED_BEFORE, FAILED_FOR_REAL = "failed-before", "failed-for-real"
"""The values of `EntryRecord.priority` after a failure in the last night, and on real processes."""

State = Literal["planned", "running", "done", "skipped", "interrupted"]

Role = Literal["trial", "control", "failed start", "image", "cross-check", "superseded"]
"""What a hunt's run is to its trial: the trial itself or a rerun, the repetition of a failure without faults,
a set-up that failed and was tried again, or a further crash image that has failed. A cross-check repeats an
open failure without its known faults. If it is red, it becomes the trial, and the first run is superseded."""

RERUNS = 3
"""How often a failed trial is rerun with all its faults, unless the failure repeats sooner."""


class RunRecord(msgspec.Struct, kw_only=True):
    """The stored result of one run of a night's entry. An entry has several if it is rerun."""

    folder: str | None = None
    """The run's directory, relative to the store; None if its process died before creating it."""
    seed: int | None = None
    outcome: Outcome | None = None
    """None while the run is in progress, and if it never got a verdict."""
    seconds: float | None = None
    """The run's total time, including its set-up and its checkers."""
    expected: bool = False
    """Whether it shows the known result of its entry."""
    trial: TrialRecord | None = None
    """The statistics of a hunt's run, once it has a verdict."""
    script: int = 0
    """For a trial's rerun, the number of its script or scenario among the trial's; 0 for the seed."""
    role: Role = "trial"
    faults: FaultSet | None = None
    """For a trial's rerun, which of the trial's faults it has."""
    standings: list[Standing] = []
    """The run's `Results.standings`."""
    withstood: list[str] = []
    """If the run has passed, the names of the kept failures whose workload and faults it had."""
    waited_seconds: float = 0.0
    """For how long the run had waited for the system after its faults when the hunt cut it off."""
    missing: str = ""
    """The work or the service that the run was waiting for when the budget or Ctrl-C ended it. It is also set
    while a trial finishes that wait after the budget."""

    @property
    def is_open(self) -> bool:
        """Whether the run has failed, and only with open failures."""
        return is_open(self.standings)

    @property
    def counted_outcome(self) -> Outcome | None:
        """The outcome for exit codes, in which an open failure is `allowed`."""
        return count_outcome(self.outcome, self.standings)

    @property
    def is_red(self) -> bool:
        """Whether the run has a failure that is new or back again."""
        return self.counted_outcome in store.FAILED

    @property
    def open_keys(self) -> set[str]:
        return {standing.key for standing in self.standings if standing.status == "open"}


class PytestRecord(msgspec.Struct, kw_only=True):
    """A test that pytest has collected for a [[tests]] table of a night file."""

    id: str = ""
    """The test's ID, with a path relative to the working directory. It may also name a whole file."""
    table: int
    """The table's place in the file, from 1."""
    paths: list[str]
    arguments: str = ""
    """pytest's other arguments, as for a shell."""
    timeout_seconds: float

    @property
    def redacted_arguments(self) -> str:
        return context.redact_source(self.arguments)

    @property
    def redacted_words(self) -> list[str]:
        try:
            return shlex.split(self.redacted_arguments)
        except ValueError:  # a secret has taken a quote with it
            return self.redacted_arguments.split()


class EntryRecord(msgspec.Struct, kw_only=True):
    """One planned run, one pytest test, or one trial of a hunt, with its results."""

    system: str
    world: str
    workload: str
    nemesis: str
    options: list[str] = []
    """The run's other options, as on the command line: ["--reads=stale", "--nodes=3"]."""
    seed: int
    seeds: int = 1
    """How many consecutive seeds the simulator sweeps, from `seed` on. The first failing one, or else `seed`,
    is run again for a report."""
    stride: float = 0.0
    """For a row of the simulated order, how far each seed moves it back. Rows take turns, and are `planned`
    between them."""
    batch: int = 1
    """For the row of a core, the number of its simulator's seeds that each of `seeds` stands for."""
    known: KnownResult | None = None
    """The row of the survey that it runs."""
    test: PytestRecord | None = None
    """The test that it runs. Its system and world are then "pytest", and its workload is the test's ID
    without secrets. Its runs name the systems that the test has chosen."""
    plan_names: list[str] = []
    """The named plans from which a hunt drew the trial's faults."""
    fallback: str = ""
    """The `TestRecord.fallback` of its runs."""
    state: State = "planned"
    reason: str = ""
    """Why it was skipped, what interrupted it, or what the set-up of a running trial is waiting for."""
    reason_code: str = ""
    """`OUT_OF_TIME` or `STOPPED`, which say nothing about the test; why it cannot start; or ""."""
    because: str = ""
    """Why the entry was moved forward in the order, such as `NOT_VALID_BEFORE`."""
    priority: str = ""
    """The code of `because`: `FAILED_BEFORE`, `FAILED_FOR_REAL`, or "" for any other reason."""
    outcome: Outcome | None = None
    """The outcome of the first run that did not pass, or else of the last run."""
    summary: str = ""
    """The one-sentence reason for the outcome."""
    judged_seconds: float = 0.0
    """For a hunt's trial, the seconds of the budget that were spent when its first outcome was known."""
    tried: int = 0
    """How many of the seeds have been swept."""
    runs: list[RunRecord] = []
    """The first run and its reruns. A rerun shows whether a failure is flaky, or whether an earlier one is
    fixed."""
    fault_count: int = 0
    """For a hunt's trial with a new cause, the number of faults from which its reruns choose."""
    unfinished_causes: list[str] = []
    """The trial's new causes for which there are more reruns to try."""
    probes: list[str] = []
    """The open failures whose workload and faults the trial was drawn with."""
    cell: Cell | None = None
    """The cell of the checklist that the trial tests. A second attempt is another entry."""
    is_advisory: bool = False
    """Whether the trial's failures were stored as findings, as releases up to 0.7.0 did for a new address."""

    @property
    def redacted_options(self) -> list[str]:
        """The entry's command-line options with secrets redacted, for display."""
        return list(map(redaction.redact_argument, self.options))

    @property
    def command(self) -> list[str]:
        """The command line that repeats the entry's first run, with secrets redacted."""
        if self.test is not None:
            return ["pytest", self.workload, *self.test.redacted_words, *self.redacted_options]
        words = [f"--{name}={getattr(self, name)}" for name in ("system", "world", "workload", "nemesis")]
        return ["splitbrain", "test", *words, *self.redacted_options, f"--seed={self.seed}"]

    @property
    def trial_runs(self) -> list[RunRecord]:
        """The runs of this hunt trial that have been checked: first the original run, and then its reruns.

        The list is empty if the entry is not a trial of a hunt.
        """
        return self.list_checked_runs("trial")

    @property
    def rerun_seconds(self) -> float:
        """The time that the reruns of this hunt trial have taken, including their failed set-ups."""
        return sum(run.seconds or 0.0 for run in self.runs if run.faults is not None)

    @property
    def failed_image(self) -> ImageStatistics | None:
        """The statistics of a trial that has failed in a crash image."""
        found = (run.trial.images for run in self.trial_runs[:1] if run.trial)
        return next((one for one in found if one and one.symptom), None)

    def split_by_image(self) -> list[EntryRecord]:
        """Return this trial, and each of its further failed images as if that were a trial too."""
        runs = (msgspec.structs.replace(run, role="trial") for run in self.list_checked_runs("image"))
        return [self, *(msgspec.structs.replace(self, runs=[run], outcome=run.outcome) for run in runs)]

    def list_checked_runs(self, role: Role) -> list[RunRecord]:
        """Return the checked runs that have this role in a hunt's trial."""
        return [run for run in self.runs if run.trial is not None and run.role == role]

    @property
    def outcomes(self) -> list[Outcome]:
        """The outcomes of the entry's runs, except for interrupted ones."""
        return [run.outcome for run in self.runs if run.outcome is not None]

    @property
    def failures(self) -> list[Outcome]:
        """The outcomes of `list_runs_without_pass`."""
        return [run.counted_outcome or "unknown" for run in self.list_runs_without_pass()]

    def list_runs_without_pass(self) -> list[RunRecord]:
        """Return the entry's runs that have an outcome, and did not pass.

        A run is left out if its result is the one that the adapter declares as expected for this test, or an
        open failure. So is a cross-check without a verdict, which the open failure's standing reports.
        """
        counted = (run for run in self.runs if run.role != "cross-check" or run.is_red)
        return [run for run in counted if not run.expected and run.counted_outcome not in (None, *store.KEPT)]

    @property
    def key(self) -> tuple[str, ...]:
        """The identity of the entry across nights: all its options except the seed."""
        arguments = [self.test.redacted_arguments] if self.test else []
        return self.system, self.world, self.workload, self.nemesis, *arguments, *sorted(self.options)


_parse_cached = lru_cache(maxsize=2048)(parse_plan)


def read_plan(entry: EntryRecord) -> FaultPlan:
    """Return an entry's faults and moment, or an empty plan if they are invalid."""
    moments = (word.removeprefix("--moment=") for word in entry.options if word.startswith("--moment="))
    try:
        return _parse_cached(entry.nemesis, next(moments, ""))
    except NemesisError:
        return FaultPlan()


class PlanRecord(msgspec.Struct, kw_only=True):
    """A copy of the night's plan file."""

    path: str | None
    """None for the built-in plan."""
    text: str


class PlaceCoverage(msgspec.Struct, kw_only=True):
    """How far a store's hunts have come with a system's places. Each list has only the first few."""

    known: dict[str, int]
    """The number of places of each kind."""
    missed_count: int
    missed: list[str]
    untried_count: int
    untried: list[str]

    def describe(self) -> list[tuple[str, str]]:
        """Return (heading, text) pairs. The texts quote the nodes' logs."""
        total = sum(self.known.values())
        kinds = ", ".join(f"{kind} ({count:,})" for kind, count in sorted(self.known.items()))
        hit = total - self.missed_count - self.untried_count
        rows = [("Locations learned", f"{kinds}; faults have hit {hit:,} of {total:,}")] if total else []
        for heading, count, names in (
            ("Locations aimed at, but never hit", self.missed_count, self.missed),
            ("Locations never tried", self.untried_count, self.untried),
        ):
            more = f"; and {count - len(names):,} more" * (count > len(names))
            rows += [(heading, "; ".join(names) + more)] * bool(names)
        return rows


class HuntRecord(msgspec.Struct, kw_only=True):
    """The settings from which a hunt draws its random trials, and how many it has drawn. See
    `harness.campaigns.hunt`."""

    options: list[str]
    """The user's options, which hold for every trial."""
    seed: int
    drawn: int = 0
    """How many trials the seed has drawn, including those that were too long for the time that was left."""
    trials_max: int | None = None
    features: dict[str, list[str]] = {}
    """The workloads, faults and settings that a trial can draw."""
    events: dict[str, str] = {}
    """The log text of each event in the search space (`SearchSpace.events`)."""
    left_out: dict[str, str] = {}
    """The faults and settings that no trial can have, each with the reason."""
    places: PlaceCoverage | None = None
    fallback: str = ""
    """The `EntryRecord.fallback` of its trials."""
    checklist: ChecklistRecord | None = None

    @property
    def has_search(self) -> bool:
        return self.checklist is None or not self.checklist.is_alone

    @property
    def redacted_options(self) -> list[str]:
        """The hunt's command-line options with secrets redacted, for display."""
        return list(map(redaction.redact_argument, self.options))


class NightRecord(msgspec.Struct, kw_only=True):
    """The contents of night.json: a night's entries, budget and progress."""

    format: int = formats.NIGHT
    started: str
    """Local time with offset, ISO 8601."""
    finished: str | None = None
    """When the night ended. None while it runs, and if it was interrupted."""
    plan: PlanRecord
    budget_seconds: float
    spent_seconds: float = 0.0
    """The part of the budget that is spent. A resumed night has the rest."""
    versions: dict[str, str]
    """The versions of splitbrain, Python and the kernel, and the checked-out commit."""
    entries: list[EntryRecord]
    """The entries in their planned order."""
    hunt: HuntRecord | None = None
    """Set if the entries are drawn and not planned."""
    kept: list[KeptRecord] = []
    """The kept failures of its systems, as they were when it began or was last resumed."""

    def hide_secrets(self) -> NightRecord:
        """Return a copy for display. The record itself keeps its options, which `--resume` needs."""
        options = (word for one in (*self.entries, self.hunt) if one for word in one.options)
        secrets = Secrets(redaction.list_argument_secrets({*options}))
        for arguments in {one.test.arguments for one in self.entries if one.test}:
            secrets.add(context.list_secrets(arguments))
        hide, replace = lru_cache(secrets.hide), msgspec.structs.replace
        entries = [
            replace(
                one,
                options=one.redacted_options,
                reason=hide(one.reason),
                summary=hide(one.summary),
                test=one.test and replace(one.test, id=one.workload, arguments=one.test.redacted_arguments),
            )
            for one in self.entries
        ]
        hunt = self.hunt and replace(
            self.hunt, options=self.hunt.redacted_options, left_out=secrets.hide_in(self.hunt.left_out)
        )
        plan = replace(self.plan, text=secrets.hide_source(self.plan.text))
        return replace(self, entries=entries, hunt=hunt, plan=plan)

    def list_runs(self) -> frozenset[str]:
        """Return the directories of all runs, relative to the store."""
        return frozenset(run.folder for entry in self.entries for run in entry.runs if run.folder)

    def list_fallbacks(self) -> list[str]:
        """Return the `fallback` of the hunt, or else of each entry."""
        return [self.hunt.fallback] if self.hunt else [entry.fallback for entry in self.entries]

    def has_untried_cells(self) -> bool:
        """Return whether a possible cell of the hunt's checklist has had no trial."""
        planned = self.hunt.checklist.cells if self.hunt and self.hunt.checklist else []
        begun = {entry.cell for entry in self.entries}
        return any(not one.reason and one.cell not in begun for one in planned)

    def has_started_system(self) -> bool:
        """Return whether the set-up of any trial has succeeded."""
        return any(entry.outcome not in (None, "setup failed") for entry in self.entries)

    def list_failure_names(self, before: str | None = None) -> set[str]:
        """Return the names of the failures that this hunt's trials have shown.

        If `before` is the directory of a trial's run, include only the trials that were checked before it.
        """
        failed = (run.trial for run in self.list_first_runs(before) if run.outcome in store.FAILED)
        return {name for trial in failed if trial for name in trial.symptoms}

    def list_first_runs(self, before: str | None = None) -> list[RunRecord]:
        """Return each trial's first run and failed images by their verdicts' times, up to `before`."""
        entries = sorted(self.entries, key=lambda one: one.judged_seconds)
        runs = (run for entry in entries for run in entry.trial_runs[:1] + entry.list_checked_runs("image"))
        return [*takewhile(lambda run: before is None or run.folder != before, runs)]


def find_missing_world(records: Sequence[NightRecord]) -> EntryRecord | None:
    """Return an entry that was skipped for its world, if the night and its hunts ran no real process at all.

    The simulated runs of such a night must not pass for the real ones that its plan asks for.
    """
    entries = [entry for record in records for entry in record.entries if entry.test is None]
    if any(entry.outcomes and get_built_in_traits(entry.world).has_processes for entry in entries):
        return None
    return next((entry for entry in entries if entry.reason_code == NO_WORLD), None)
