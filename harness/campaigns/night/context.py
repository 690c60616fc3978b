"""What a worker knows about the hunt whose trial it runs."""

from __future__ import annotations

import math
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Self

import msgspec

from splitbrain.harness import store
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.store import night_files
from splitbrain.harness.store.night import NightRecord


class TrialContext(msgspec.Struct, kw_only=True):
    """The information about a hunt that a worker needs to run one of its trials."""

    known_causes: list[str]
    """The causes of the trials that had not passed when this one began, without open failures."""
    events: dict[str, str]
    """`HuntRecord.events`."""
    night: str = ""
    """The directory of the hunt's record, which has the later failures. Another machine cannot read it."""
    known_symptoms: list[str] = []
    """Those causes, and their consequences."""
    known_signs: list[str] = []
    """The `ImageStatistics.sign` of each failed crash image."""
    known_losses: dict[str, int] = {}
    """The most writes that a trial has lost with each of the symptoms."""
    has_untried_cells: bool = False
    newest_recording: int | None = None
    """The seed of the latest running trial that the hunt has drawn for its crash images."""
    log_findings: dict[str, int] = {}
    """How many trials had each error in their logs."""
    findings: dict[str, int] = {}
    """The same for the title of each other finding."""
    has_started_system: bool = False
    workload: str = ""
    """The trial's workload. The `TrialRecord.workload_symptoms` of other workloads are new to it."""
    budget_seconds: float = math.inf
    rerun_seconds: float = 0.0
    """The time that the reruns of other trials have taken."""
    reported_open_keys: list[str] = []
    """The keys of the open failures that have a run with a report."""

    @classmethod
    def from_record(
        cls, record: NightRecord, directory: str, before: str | None = None, *, workload: str = ""
    ) -> Self:
        """Collect what a hunt knows, or what it knew before the run in the directory `before`."""
        runs = record.list_first_runs(before)
        trials = [run.trial for run in runs if run.trial is not None]
        workloads = {run.folder: entry.workload for entry in record.entries for run in entry.runs}
        known_causes, symptoms, losses = set[str](), set[str](), Counter[str]()
        for run in runs:
            if run.trial is not None:
                foreign = {*run.trial.workload_symptoms} if workloads[run.folder] != workload else set()
                foreign |= run.open_keys  # the same key with other faults is no repeat
                known_causes |= {*run.trial.causes} - foreign
                symptoms |= {*run.trial.symptoms} - foreign
                losses |= Counter({key: lost for key, lost in run.trial.losses.items() if key not in foreign})
        running = (entry for entry in reversed(record.entries) if entry.state == "running")
        return cls(
            known_causes=sorted(known_causes),
            events=record.hunt.events if record.hunt else {},
            night=directory,
            known_symptoms=sorted(symptoms),
            known_signs=sorted({one.images.sign for one in trials if one.images and one.images.sign}),
            known_losses=dict(losses),
            has_untried_cells=record.has_untried_cells(),
            newest_recording=next((one.seed for one in running if CRASH_IMAGES.name in one.plan_names), None),
            log_findings=dict(Counter(error.name for one in trials for error in one.log_findings)),
            findings=dict(Counter(title for one in trials for title in one.findings)),
            has_started_system=record.has_started_system(),
            reported_open_keys=sorted({key for run in runs for key in run.open_keys}),
            workload=workload,
            budget_seconds=record.budget_seconds,
            rerun_seconds=sum(
                entry.rerun_seconds
                for entry in record.entries
                if all(run.folder != before for run in entry.trial_runs[:1])
            ),
        )

    def read_latest(self, before: str | None = None) -> Self:
        """Return the context with the trials that have ended meanwhile, if the hunt's record can be read."""
        with suppress(store.StoreError, OSError):
            if self.night:
                record = night_files.read(Path(self.night))
                return self.from_record(record, self.night, before, workload=self.workload)
        return self

    def may_prolong_images(self, seed: int) -> bool:
        """Return whether a recording may outlast its duration. Two such would keep all other trials out."""
        latest = self.read_latest()
        return not latest.has_untried_cells and latest.newest_recording in (None, seed)

    def read_known_failures(self) -> list[str]:
        latest = self.read_latest()
        return latest.known_symptoms + latest.known_signs
