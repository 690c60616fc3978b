"""Lists the runs that a limit or Ctrl-C ended while work was missing or a service was down."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness import limits
from splitbrain.harness.reading.index import terminal
from splitbrain.harness.reading.judge.hunts import list_waiting_runs
from splitbrain.harness.store.night import OUT_OF_TIME, NightRecord

_SHOWN_MAX = 3


class EndedWait(NamedTuple):
    """A run without a verdict that may have been about to fail."""

    folder: str
    missing: str
    is_out_of_time: bool

    @property
    def title(self) -> str:
        if self.is_out_of_time:
            return "A trial was cut off while it waited for the system"
        return "A run was stopped while it waited for the system"

    @property
    def advice(self) -> str:
        remedy = f" Raise --limit={limits.WAIT.name}=SECONDS, or the budget." if self.is_out_of_time else ""
        return f"Only the whole wait shows whether the system was just late.{remedy}"


def list_ended_waits(*records: NightRecord) -> list[EndedWait]:
    """Return the waits of all entries, except those that have since been repeated to their end."""
    return [
        EndedWait(str(run.folder), run.missing, entry.reason_code == OUT_OF_TIME)
        for record in records
        for entry in record.entries
        for run in list_waiting_runs(entry)
    ]


def format_ended_waits(waits: Sequence[EndedWait], root: Path) -> list[terminal.Note]:
    """Return a block of the terminal's summary for each of the first waits."""
    blocks = [
        [
            f"UNKNOWN: {wait.title}",
            f"  {wait.missing}",
            *terminal.wrap(wait.advice, 2, "  "),
            f"  report: {root / wait.folder / 'report.html'}",
            f"  data:   {root / wait.folder / 'nodes'}",
        ]
        for wait in waits[:_SHOWN_MAX]
    ]
    if rest := len(waits[_SHOWN_MAX:]):
        blocks.append([f"The page has {rest:,} more like these."])
    return blocks
