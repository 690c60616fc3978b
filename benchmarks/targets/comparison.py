"""One row of the table, and the helpers that run both sides of a comparison."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median

CHECKOUT = Path(__file__).resolve().parents[2]


class MeasurementFailed(Exception):
    """A command of a measurement is missing or has failed."""


@dataclass(frozen=True, slots=True)
class Comparison:
    """A figure of this checkout, and that of a release or a peer."""

    work: str
    unit: str
    """"s" for a duration, "GB" for memory, or the unit of a rate."""
    ours: float
    theirs: float
    other: str
    """The name of the release or peer."""
    target: float
    """How many times as fast this checkout should be."""

    def format_row(self) -> str:
        ratio = self.theirs / self.ours if self.unit in ("s", "GB") else self.ours / self.theirs
        ours, theirs = (
            f"{figure:,.0f} {self.unit}" if figure >= 100 else f"{figure:.3g} {self.unit}"
            for figure in (self.ours, self.theirs)
        )
        target = f"{self.target:.2f}, {'met' if ratio >= self.target else 'missed'}"
        return f"| {self.work} | {ours} | {self.other}: {theirs} | {ratio:.2f} | {target} |"


@dataclass(frozen=True, slots=True)
class Setup:
    """The command's options, and its temporary files."""

    baseline: Path
    """The source tree of the earlier release."""
    baseline_name: str
    consul: str
    rounds: int
    scratch: Path

    def alternate(self, measure: Callable[[Path], float]) -> tuple[float, float]:
        """Measure this checkout and the baseline in turn, and return the median of each."""
        pairs = [(measure(CHECKOUT), measure(self.baseline)) for _ in range(self.rounds)]
        return median(ours for ours, _ in pairs), median(theirs for _, theirs in pairs)


def export_commit(commit: str, directory: Path) -> Path:
    """Write a commit's source tree below `directory`, and return its path. Raises MeasurementFailed."""
    archive, tree = directory / "baseline.tar", Path(tempfile.mkdtemp(dir=directory))
    run_command(["git", "archive", f"--output={archive}", "--end-of-options", commit])
    run_command(["tar", "-xf", str(archive), "-C", str(tree)])
    return tree


def run_python(tree: Path, *arguments: str, environment: Mapping[str, str] | None = None) -> str:
    """Run Python with the splitbrain of a source tree, and return its output. Raises MeasurementFailed."""
    # Without cached bytecode, every start would compile the sources.
    own = {"PYTHONPATH": str(tree), "PYTHONDONTWRITEBYTECODE": "", **(environment or {})}
    return run_command([sys.executable, *arguments], tree, own)


def run_command(
    command: Sequence[str], directory: Path = CHECKOUT, environment: Mapping[str, str] | None = None
) -> str:
    """Run a command, and return its output. Raises MeasurementFailed."""
    variables = {**os.environ, **(environment or {})}
    try:
        done = subprocess.run(command, cwd=directory, env=variables, capture_output=True, text=True)
    except OSError as error:
        raise MeasurementFailed(f"{command[0]}: {error.strerror}") from error
    if done.returncode:
        raise MeasurementFailed((done.stdout + done.stderr).strip()[-1000:])
    return done.stdout
