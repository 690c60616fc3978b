"""Adds up the statement coverage of a sweep's runs, and reports it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import groupby
from pathlib import Path, PurePosixPath

from splitbrain.harness.worlds.sim.coverage import LineCoverage

MISSED_FILE, LCOV_FILE = "missed.txt", "lcov.info"


@dataclass
class CoverageTotals:
    """The number of runs that executed each statement inside the functions of the simulated program."""

    runs: dict[str, dict[int, int]] = field(default_factory=dict)
    """By file and line."""

    def add_run(self, coverage: LineCoverage) -> None:
        for name, lines in coverage.items():
            for line, has_run in lines.items():
                counts = self.runs.setdefault(name, {})
                counts[line] = counts.get(line, 0) + has_run

    def format_table(self) -> Iterator[str]:
        """Yield a header, a line for each directory without its subdirectories, and the total."""
        directories: dict[str, list[int]] = defaultdict(list)
        for name, counts in self.runs.items():
            directories[f"{PurePosixPath(name).parent}/"] += counts.values()
        rows = [*sorted(directories.items()), ("total", [n for one in directories.values() for n in one])]
        width = max(len("directory"), *(len(name) for name, _ in rows))
        yield f"{'directory':{width}}  statements  missed  covered"
        for name, runs in rows:
            missed = runs.count(0)
            permille = 1000 * (len(runs) - missed) // max(1, len(runs))  # rounded down: 100% means all
            yield f"{name:{width}}  {len(runs):10,}  {missed:6,}  {permille / 1000:7.1%}"

    def write_reports(self, directory: Path) -> None:
        """Write the missed lines of each file, and an LCOV tracefile. Raises OSError."""
        for name, lines in ((MISSED_FILE, self._format_missed()), (LCOV_FILE, self._format_lcov())):
            (directory / name).write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")

    def _format_missed(self) -> Iterator[str]:
        for name, counts in sorted(self.runs.items()):
            gaps = [list(lines) for runs, lines in groupby(sorted(counts), counts.get) if not runs]
            if gaps:
                ranges = ", ".join(f"{gap[0]}-{gap[-1]}" if len(gap) > 1 else f"{gap[0]}" for gap in gaps)
                yield f"{name}: {sum(map(len, gaps))} of {len(counts)} missed: {ranges}"

    def _format_lcov(self) -> Iterator[str]:
        for name, counts in sorted(self.runs.items()):
            yield f"SF:{name}"
            yield from (f"DA:{line},{runs}" for line, runs in sorted(counts.items()))
            yield from (f"LH:{sum(map(bool, counts.values()))}", f"LF:{len(counts)}", "end_of_record")
