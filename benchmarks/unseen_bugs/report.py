"""Runs the controls of a pass, and formats its tables."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from benchmarks.known_bugs.hunts import Hunt
from benchmarks.known_bugs.releases import Release
from benchmarks.known_bugs.results import Failure
from benchmarks.known_bugs.rows import Row, read_results_with_lines
from splitbrain.harness import store
from splitbrain.harness.reading.index.failures import FailureGroup, format_duration
from splitbrain.harness.reading.index.hunt import summarize
from splitbrain.harness.store.night import NightRecord

_CONTROL_RUNS = 3
_TRIALS_MAX = 3
_RERUNS = 3


@dataclass(slots=True)
class Control:
    """The results of a reported run's repetitions on the fixed release."""

    failure: Failure
    passed: int = 0
    same: int = 0
    other: int = 0
    unknown: int = 0

    @property
    def is_confirmed(self) -> bool:
        return self.passed > 0 and not self.same and self.passed + self.other >= _CONTROL_RUNS

    def __str__(self) -> str:
        counts = {
            "passed": self.passed,
            "had the symptom": self.same,
            "failed otherwise": self.other,
            "had no verdict": self.unknown,
        }
        return ", ".join(f"{count} {words}" for words, count in counts.items() if count)


def run_controls(row: Row, hunt: Hunt, root: Path, checkout: Path) -> list[Control]:
    """Check the trials with the row's symptom until one is confirmed. Raises InstallError and HuntError."""
    controls: list[Control] = []
    for failure in hunt.list_failures(row):
        if all(one.failure.options != failure.options for one in controls):
            row.fixed.install()
            controls.append(_run_control(row, failure, root, checkout))
            if controls[-1].is_confirmed or len(controls) == _TRIALS_MAX:
                break
    return controls


def _run_control(row: Row, failure: Failure, root: Path, checkout: Path) -> Control:
    control, original = Control(failure), Path(failure.run)
    directory = root.joinpath("controls", row.fixed.name, *original.parts[-2:])
    for number in range(2 * _CONTROL_RUNS):  # up to half of the runs may end without a verdict
        run = Hunt(row.fixed, directory / str(number), "", checkout).run_once(failure)
        results = read_results_with_lines(run)
        if row.find_symptom(results) is not None and row.is_logged_in(run):
            control.same += 1
        elif results.outcome in store.KEPT:
            control.passed += 1
        elif results.outcome in store.FAILED:
            control.other += 1
        else:
            control.unknown += 1
        if control.same or control.passed + control.other == _CONTROL_RUNS:
            break
    return control


def format_bugs(rows: Mapping[Row, Sequence[Control]], *, blind: bool) -> Iterator[str]:
    """Yield the lines of a Markdown table of the rows, and the number of finds."""
    yield "| bug | release | found | after | on the fixed release |"
    yield "|---|---|---|--:|---|"
    for row, controls in rows.items():
        name = str(row.number) if blind else f"{row.number}. [{row.title}]({row.source})"
        cells = ["no", "", ""]
        if controls:
            cells = [
                "**yes**" if controls[-1].is_confirmed else "not confirmed",
                format_duration(controls[-1].failure.seconds),
                f"{row.fixed.version}: " * (not blind) + "; next trial: ".join(map(str, controls)),
            ]
        yield f"| {name} | {row.affected} | {' | '.join(cells)} |"
    yield ""
    yield f"Found: {sum(one.is_confirmed for some in rows.values() for one in some)} of {len(rows)}."


def format_hunts(records: Mapping[Release, NightRecord] | Mapping[str, NightRecord]) -> Iterator[str]:
    """Yield the lines of a Markdown table of the hunts, and the share of causes that failed again."""
    yield "| release | commit | trials | without a verdict | causes | rerun | failed again |"
    yield "|---|---|--:|--:|--:|--:|--:|"
    everything: list[bool | None] = []
    for release, record in records.items():
        summary = summarize(record)
        causes = [_has_failed_again(cause) for cause in summary.failures]
        everything += causes
        trials = summary.outcomes.total()
        cells = [
            release,
            record.versions.get("checkout", ""),
            trials,
            trials - summary.conclusive_trial_count,
        ]
        cells += [len(causes), len(causes) - causes.count(None), causes.count(True)]
        yield f"| {' | '.join(map(str, cells))} |"
    yield ""
    yield f"Causes that failed again within three reruns: {everything.count(True)} of {len(everything)}."


def _has_failed_again(cause: FailureGroup) -> bool | None:
    """Apply rule 5 of the benchmark. Return None if the cause was never rerun."""
    for entry in sorted(cause.trials, key=lambda one: one.judged_seconds):
        if (image := entry.failed_image) and image.reruns:
            return image.repeats > 0
        _, *reruns = (run.trial for run in entry.trial_runs if run.trial is not None)
        if reruns:
            return any(cause.name in one.symptoms for one in reruns[:_RERUNS])
    return None
