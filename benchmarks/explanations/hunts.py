"""Runs a case's hunt, and finds the report that its result points to."""

from __future__ import annotations

import re
import signal
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from threading import Event

from benchmarks.explanations.cases import Case
from benchmarks.known_bugs.hunts import HuntError
from splitbrain.harness import store
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.store import night_files, signatures

FAULTS_MIN = 5
OUTPUT = "output.txt"

_POLL_SECONDS = 0.5
_PRINTED_FAILURE = re.compile(r"^FAILED: (.*)\n(?:.+\n)*? +report:\s+(.+)/report\.html$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Failure:
    """A trial that has shown a case's symptom."""

    trial: Path
    faults: dict[str, int]
    """How many of the trial's faults took effect, by kind."""
    run: Path
    """The directory of the printed report: the trial's, or a rerun's."""


def run_hunt(
    case: Case, command: Sequence[str], root: Path, stop: Event, *, awaits_reruns: bool
) -> Failure | str:
    """Hunt into the new store `root`, and return the failure, or the reason why the trial does not count.

    Raises HuntError if the hunt had no trial, printed no report for the failure, or was stopped.
    """
    root.mkdir(parents=True)
    # In its own session, the hunt gets one SIGINT from here, and no second one from the terminal.
    with (
        (root / OUTPUT).open("wb") as output,
        subprocess.Popen(
            [*command, f"--store={root}"], stdout=output, stderr=output, cwd=root, start_new_session=True
        ) as process,
    ):
        try:
            while process.poll() is None and not stop.wait(_POLL_SECONDS):
                trial = _read_trial(root)
                if trial and (not awaits_reruns or _find_objection(case, *trial)):
                    break
        finally:
            process.send_signal(signal.SIGINT)
    if stop.is_set() or (trial := _read_trial(root)) is None:
        raise HuntError(f"the hunt ended early, with exit code {process.returncode}; see {root / OUTPUT}")
    return _find_objection(case, *trial) or Failure(*trial, find_printed_run(case, root))


def _read_trial(root: Path) -> tuple[Path, dict[str, int]] | None:
    """Return the directory and the faults of the hunt's trial, once it has been checked and reported."""
    for record in map(night_files.read, night_files.list_nights(root)):
        for run in (run for entry in record.entries for run in entry.trial_runs[:1]):
            if run.folder and run.trial:
                return root / run.folder, run.trial.faults
    return None


def _find_objection(case: Case, trial: Path, faults: dict[str, int]) -> str | None:
    results = store.read_results(trial)
    if not (case.has_symptom(results) and case.is_logged_in(trial)):
        return f"{results.outcome}, without the symptom"
    count = sum(faults.values())
    return f"only {count} faults took effect" if count < FAULTS_MIN else None


def find_printed_run(case: Case, root: Path) -> Path:
    """Return the directory of the report that the hunt has printed for the symptom. Raises HuntError.

    A symptom that the hunt takes for a consequence has the report of the first cause.
    """
    printed = [(title, root / run) for title, run in _PRINTED_FAILURE.findall((root / OUTPUT).read_text())]
    if not printed:
        raise HuntError(f"{root / OUTPUT} names no report of a failure")
    for title, run in printed:
        for name, part in signatures.split_by_symptom(store.read_results(run)).items():
            if format_title(name) in title and case.has_symptom(part):
                return run
    return printed[0][1]
