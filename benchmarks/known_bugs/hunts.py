"""Runs a hunt as a user would, and watches its store for the rows' symptoms."""

from __future__ import annotations

import re
import signal
import subprocess
import sysconfig
import time
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from benchmarks.known_bugs.releases import Release
from benchmarks.known_bugs.results import Failure, Result
from benchmarks.known_bugs.rows import Row
from splitbrain.harness import registry, store
from splitbrain.harness.hunt.space import build_trial_space
from splitbrain.harness.index.hunt import summarize
from splitbrain.harness.night import plan
from splitbrain.harness.options import get_option_value, parse_options
from splitbrain.harness.store import night

SPLITBRAIN = (str(Path(sysconfig.get_path("scripts"), "splitbrain")),)

_POLL_SECONDS = 2.0


class HuntError(Exception):
    """A hunt could not run. It has printed the reason."""


class Hunt:
    """The hunt on one release. Its directory is a store that has no other hunt."""

    def __init__(self, release: Release, directory: Path, budget: str) -> None:
        self._release = release
        self._directory = directory
        self._budget = budget
        self._results: dict[str, store.Results] = {}

    @property
    def is_finished(self) -> bool:
        record = self._read_record()
        return record is not None and record.finished is not None

    @property
    def headline(self) -> str:
        record = self._read_record()
        return "" if record is None else summarize(record).headline

    def run(self) -> int:
        """Spend the whole budget, and return the hunt's exit code, or 128 plus the signal that killed it."""
        with self._start() as process:
            code = process.wait()
        return code if code >= 0 else 128 - code

    def find(self, rows: Mapping[Row, Result]) -> Iterator[tuple[Row, Failure]]:
        """Yield each row's first failure that was not rejected, hunting until all have one or time is up.

        Raises HuntError.
        """
        waiting = dict(rows)
        yield from self._take_failures(waiting)
        if not waiting or self.is_finished:
            return
        with self._start() as process:
            while waiting and process.poll() is None:
                time.sleep(_POLL_SECONDS)
                yield from self._take_failures(waiting)
        if waiting and not self.is_finished:
            raise HuntError(f"the hunt on {self._release} ended early, with exit code {process.returncode}")
        yield from self._take_failures(waiting)

    def repeat(self, options: Sequence[str], count: int) -> Generator[tuple[Path, store.Results], None, None]:
        """Run the trial with these options `count` times, and yield each run's directory and results.

        The copies are planned as the trials of a new hunt, so they share the machine as the original did.
        Raises HuntError.
        """
        given = parse_options([*self._release.options, *self._rename_settings(options)])
        entry = plan.build_entry(given, get_option_value(given, "workload"), get_option_value(given, "seed"))
        record = night.NightRecord(
            started=store.format_current_time(),
            plan=night.PlanRecord(path=None, text=""),
            budget_seconds=plan.parse_duration(self._budget),
            versions=store.collect_versions(),
            entries=[entry] * count,
            hunt=night.HuntRecord(
                options=[*self._release.options, f"--world={entry.world}"], seed=0, trials_max=count
            ),
        )
        night.create_night(self._directory, record).close()
        seen: set[str] = set()
        with self._start(stdout=subprocess.DEVNULL) as process:
            is_running = True
            while is_running:
                time.sleep(_POLL_SECONDS)
                is_running = process.poll() is None
                for one in (self._read_record() or record).entries:
                    for run in one.trial_runs:
                        if run.folder is not None and run.folder not in seen:
                            seen.add(run.folder)
                            directory = self._directory / run.folder
                            self._check_version(directory)
                            yield directory, store.read_results(directory)
        if not self.is_finished:
            raise HuntError(
                f"the repeats on {self._release} ended early, with exit code {process.returncode}"
            )

    def _rename_settings(self, options: Sequence[str]) -> Sequence[str]:
        """Give each setting in `options` the name, among its aliases, that this release accepts."""
        declared = registry.create_system(self._release.system).search_space
        renamed = [one for one in declared.settings if one.aliases]
        if not renamed or not any(word.startswith("--setting=") for word in options):
            return options
        accepted = build_trial_space([*self._release.options, "--world=netns"]).settings
        for setting in renamed:
            names = [setting.name, *setting.aliases]
            for new in accepted.keys() & names:
                old = f"^--setting=(?:{'|'.join(map(re.escape, names))})="
                options = [re.sub(old, f"--setting={new}=", word) for word in options]
        return options

    @contextmanager
    def _start(self, stdout: int | None = None) -> Iterator[subprocess.Popen[bytes]]:
        """Start or resume the hunt, and interrupt it at the end of the block."""
        options: Sequence[str] = [*self._release.options, f"--budget={self._budget}"]
        if self._read_record() is not None:
            options = ["--resume", "--trust"]
        # In its own session, the hunt gets one SIGINT from here, and no second one from the terminal.
        command = [*SPLITBRAIN, "hunt", *options, f"--store={self._directory}"]
        with subprocess.Popen(command, stdout=stdout, start_new_session=True) as process:
            try:
                yield process
            finally:
                process.send_signal(signal.SIGINT)
                process.wait()

    def _read_record(self) -> night.NightRecord | None:
        return next(map(night.read, night.list_nights(self._directory)), None)

    def _take_failures(self, waiting: dict[Row, Result]) -> Iterator[tuple[Row, Failure]]:
        """Yield the failures of the rows in `waiting`, and remove those rows."""
        for seconds, directory, options in sorted(self._list_failed_runs()):
            if directory not in self._results:
                self._check_version(Path(directory))
                self._results[directory] = store.read_results(Path(directory))
            for row, result in list(waiting.items()):
                may_count = row.has_trigger(options) and row.is_logged_in(Path(directory))
                evidence = row.find_symptom(self._results[directory]) if may_count else None
                if evidence is not None and all(one.options != options for one in result.rejected):
                    del waiting[row]
                    yield row, Failure(seconds=seconds, options=options, evidence=evidence, run=directory)

    def _check_version(self, run: Path) -> None:
        """Raise HuntError if the system in a run reported another version than the release's."""
        version = store.read_test_record(run).versions.get(self._release.system, "")
        if version and not re.search(rf"(?<![\d.]){re.escape(self._release.version)}(?!\d)", version):
            raise HuntError(f"{run} tested version {version}, not {self._release}")

    def _list_failed_runs(self) -> Iterator[tuple[float, str, list[str]]]:
        """Yield the time of the verdict, the directory and the options of each failed trial or rerun."""
        record = self._read_record()
        own = {option.partition("=")[0] for option in self._release.options}
        for entry in record.entries if record else ():
            options = [one for one in entry.command[2:] if one.partition("=")[0] not in own]
            seconds = entry.judged_seconds
            for position, run in enumerate(entry.trial_runs):
                seconds += (run.seconds or 0.0) if position else 0.0  # a rerun follows the last run at once
                if run.folder is not None and run.outcome in store.FAILED:
                    yield seconds, str(self._directory / run.folder), options
