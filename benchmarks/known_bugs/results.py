"""The saved result of each row, and the table that the manual shows."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import median
from typing import Literal

import msgspec

from benchmarks.known_bugs.rows import Row
from splitbrain.harness import store
from splitbrain.harness.reading.index.failures import format_duration


class Repeats(msgspec.Struct):
    """How often a trial showed a symptom when it was repeated on one release."""

    runs: int = 0
    """The runs that came to a verdict."""
    failures: int = 0

    def __str__(self) -> str:
        return f"{self.failures} of {self.runs}"


class Failure(msgspec.Struct, kw_only=True):
    """A trial that has a row's symptom."""

    seconds: float
    """The time from the start of the hunt to the trial's verdict."""
    options: list[str]
    """The options of `splitbrain test` that repeat the trial, without those of the release."""
    evidence: str
    run: str
    """The trial's directory."""
    affected: Repeats = msgspec.field(default_factory=Repeats)
    fixed: Repeats = msgspec.field(default_factory=Repeats)


class Shrunk(msgspec.Struct, kw_only=True):
    """The script that a row's failing trial was shrunk to."""

    seconds: float
    script: str = ""
    """The script as `splitbrain shrink` prints it; "" if the failure did not return."""
    faults: int = 0
    nodes: int = 0
    replays: Repeats = msgspec.field(default_factory=Repeats)
    """Every replay counts, also one without a verdict."""
    replay_seconds: list[float] = []

    @property
    def is_on_target(self) -> bool:
        """Whether the script has at most five faults, and has failed in nine of ten replays."""
        return self.faults <= 5 and self.replays.failures >= 9


class Result(msgspec.Struct, kw_only=True):
    """What the benchmark knows about one row."""

    status: Literal["pending", "unconfirmed", "found", "missed"] = "pending"
    failure: Failure | None = None
    rejected: list[Failure] = []
    """The failures that the fixed version shows too, or could not run."""
    hunt: str = ""
    """The headline of the hunt's result."""
    shrunk: Shrunk | None = None


def load(root: Path, row: Row) -> Result:
    path = _path(root, row)
    return msgspec.json.decode(path.read_bytes(), type=Result) if path.exists() else Result()


def save(root: Path, row: Row, result: Result) -> None:
    _path(root, row).parent.mkdir(parents=True, exist_ok=True)
    store.write(_path(root, row), result)


def format_table(root: Path, rows: Sequence[Row]) -> Iterator[str]:
    """Yield the lines of a Markdown table, and then the count of the rows that were found."""
    yield "| | bug | version | found | after | repeats | on the fixed version |"
    yield "|--:|---|---|---|--:|--:|--:|"
    results = [load(root, row) for row in rows]
    for row, result in zip(rows, results, strict=True):
        cells = [str(row.number), f"[{row.title}]({row.source})", str(row.affected), _WORDS[result.status]]
        if (failure := result.failure) is None:
            cells += ["", "", ""]
        elif result.status == "found":
            cells += [
                format_duration(failure.seconds),
                str(failure.affected),
                f"{row.fixed.version}: {failure.fixed}",
            ]
        else:
            cells += [format_duration(failure.seconds), "", ""]
        yield f"| {' | '.join(cells)} |"
    yield ""
    yield f"Found: {sum(result.status == 'found' for result in results)} of {len(rows)}."


def format_shrinking_table(root: Path, rows: Sequence[Row]) -> Iterator[str]:
    """Yield the lines of a Markdown table of the rows that were shrunk, if there are any."""
    shrunk = {row: one for row in rows if (one := load(root, row).shrunk) is not None}
    if not shrunk:
        return
    yield ""
    yield "| | version | shrunk in | faults | nodes | replays that failed | median replay |"
    yield "|--:|---|--:|--:|--:|--:|--:|"
    for row, one in shrunk.items():
        cells = [row.number, row.affected, format_duration(one.seconds), "no script", "", "", ""]
        if one.script:
            cells[3:] = one.faults, one.nodes, one.replays, format_duration(median(one.replay_seconds or [0]))
        yield f"| {' | '.join(map(str, cells))} |"
    yield ""
    count = sum(one.is_on_target for one in shrunk.values())
    yield f"At most five faults that fail in nine of ten replays: {count} of {len(shrunk)}."


_WORDS = {"pending": "not run", "unconfirmed": "not confirmed", "found": "**yes**", "missed": "no"}


def _path(root: Path, row: Row) -> Path:
    return root / "results" / f"{row.number:02}.json"
