"""Prints the progress of a hunt."""

from __future__ import annotations

from collections.abc import Callable

from splitbrain.harness import limits
from splitbrain.harness.reading.index import hunt as result
from splitbrain.harness.reading.index.failures import format_duration
from splitbrain.harness.store.night import NightRecord, read_plan
from splitbrain.harness.support.terminal import pluralize

_SILENCE_SECONDS = 60.0


class ProgressPrinter:
    """A printer of a hunt's progress. It prints a line for each run as soon as the run has a verdict."""

    def __init__(self, record: NightRecord, print_line: Callable[[str], None]) -> None:
        self._record = record
        self._print_line = print_line
        self._printed = record.spent_seconds
        self._shown = {number: len(entry.runs) for number, entry in enumerate(record.entries)}
        self._waiting: set[int] = set()

    def print_new_verdicts(self, trial_index: int) -> None:
        entry = self._record.entries[trial_index]
        if trial_index == 0 and entry.state == "running":  # the other trials would repeat its set-up's errors
            for line in entry.reason.splitlines():
                self._say(line)
        for position in range(self._shown.get(trial_index, 0), len(entry.runs)):
            run = entry.runs[position]
            if run.missing and run.seconds is None and trial_index not in self._waiting:
                self._waiting.add(trial_index)
                self._say(
                    f"The budget is over, but trial {trial_index + 1} finishes its wait, for up to "
                    f"{limits.WAIT.value} s (--limit={limits.WAIT.name}=SECONDS). {run.missing}"
                )
            if run.trial is None:
                continue
            is_last = entry.state == "running" and run is entry.runs[-1]
            if run.outcome == "setup failed" and run.role != "failed start" and is_last:
                return  # the worker has yet to decide whether it tries again
            self._say(result.format_run_line(self._record, trial_index, run))
            self._shown[trial_index] = position + 1

    def end_silence(self, spent_seconds: float) -> None:
        """Say what is running if no line has come for a while. Crash images can take a whole budget."""
        if spent_seconds - self._printed < _SILENCE_SECONDS:
            return
        running = [entry for entry in self._record.entries if entry.state == "running"]
        clock = "/".join(map(format_duration, (spent_seconds, self._record.budget_seconds)))
        text = f"[{clock}] {pluralize(len(running), 'trial')} still running"
        if recordings := sum(read_plan(entry).images is not None for entry in running):
            text += f", {recordings} with crash images"
        self._print_line(text)
        self._printed = spent_seconds

    def _say(self, line: str) -> None:
        self._print_line(line)
        self._printed = self._record.spent_seconds
