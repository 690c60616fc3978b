"""Runs a hunt as a user would, and watches its store for the rows' symptoms."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sysconfig
import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from benchmarks.known_bugs.releases import Release
from benchmarks.known_bugs.results import Failure, Result
from benchmarks.known_bugs.rows import Row, read_results_with_lines
from splitbrain.harness import registry, store
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.campaigns.night import plan
from splitbrain.harness.options import get_option_value, parse_options
from splitbrain.harness.reading.index.hunt import summarize
from splitbrain.harness.store import night, night_files

SPLITBRAIN = (str(Path(sysconfig.get_path("scripts"), "splitbrain")),)

Goal = Callable[[Path, night.EntryRecord], bool]
"""Whether the run in a directory, which belongs to that trial, shows a bug."""

_POLL_SECONDS = 2.0
_Output = IO[bytes] | int | None


class HuntError(Exception):
    """A hunt could not run. It has printed the reason."""


@dataclass(frozen=True, slots=True)
class Sighting:
    """The first run of a hunt that shows a bug."""

    seconds: float
    run: Path

    def __str__(self) -> str:
        return f"found after {self.format_time()}, in {self.run}"

    def format_time(self) -> str:
        minutes, seconds = divmod(round(self.seconds), 60)
        return f"{minutes}:{seconds:02}"


def run_test(release: Release, directory: Path, options: Sequence[str]) -> tuple[int, Path]:
    """Install the release, and run one test in the store `directory`. Return its exit code and its log."""
    release.install()
    directory.mkdir(parents=True, exist_ok=True)
    log = Path(f"{directory}.txt")
    with log.open("wb") as output:
        command = [*SPLITBRAIN, "test", *release.options, *options, f"--store={directory}"]
        return subprocess.run(command, stdout=output, stderr=output, check=False).returncode, log


class Hunt:
    """The hunt on one release. Its directory is a store that has no other hunt.

    With `checkout`, the splitbrain of that source tree runs instead of the installed one. With `executable`,
    that program runs.
    """

    def __init__(
        self,
        release: Release,
        directory: Path,
        budget: str,
        checkout: Path | None = None,
        *,
        executable: Path | None = None,
    ) -> None:
        self._executable = executable
        self._checkout = checkout
        self._release = release
        self._directory = directory
        self._budget = budget
        self._stop_note = Path(f"{directory}.stopped")
        self._results: dict[str, store.Results] = {}

    @property
    def is_finished(self) -> bool:
        """Whether the hunt has spent its budget, or `finish` has stopped it at its goals."""
        record = self.read_record()
        return record is not None and (record.finished is not None or self._stop_note.exists())

    @property
    def headline(self) -> str:
        record = self.read_record()
        return "" if record is None else summarize(record).headline

    def run(self, *options: str, output: IO[bytes] | None = None, document: IO[bytes] | None = None) -> int:
        """Spend the whole budget, and return the hunt's exit code, or 128 plus the signal that killed it.

        `document` gets the output of `--json`.
        """
        with self._start(*options, stdout=document or output, stderr=output, json=bool(document)) as process:
            code = process.wait()
        return code if code >= 0 else 128 - code

    def finish(self, *options: str, goals: Mapping[str, Goal] | None = None) -> dict[str, Sighting]:
        """Hunt until each of the `goals` has a run, or else spend the budget. Return the goals that have one.

        The output goes to a file beside the store. Raises HuntError.
        """
        waiting, sightings, examined = dict(goals or {}), dict[str, Sighting](), set[object]()
        record = self.read_record()
        began = time.monotonic() - (record.spent_seconds if record else 0.0)
        self._stop_note.unlink(missing_ok=True)
        log = Path(f"{self._directory}.txt")
        with log.open("ab") as output, self._start(*options, stdout=output, stderr=output) as process:
            while process.returncode is None and (waiting or not goals):
                with suppress(subprocess.TimeoutExpired):
                    process.wait(_POLL_SECONDS)
                for name, run in self._take_goals(waiting, examined):
                    sightings[name] = Sighting(time.monotonic() - began, run)
        if goals and not waiting:
            self._stop_note.write_text("".join(f"{name}: {one}\n" for name, one in sightings.items()))
        if not self.is_finished:
            raise HuntError(f"a hunt ended early, with exit code {process.returncode}; see {log}")
        return sightings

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
        night_files.create_night(self._directory, record).close()
        seen: set[str] = set()
        with self._start(stdout=subprocess.DEVNULL) as process:
            is_running = True
            while is_running:
                time.sleep(_POLL_SECONDS)
                is_running = process.poll() is None
                for one in (self.read_record() or record).entries:
                    for run in one.trial_runs:
                        if run.folder is not None and run.folder not in seen and not run.script:
                            seen.add(run.folder)
                            directory = self._directory / run.folder
                            self._check_version(directory)
                            yield directory, read_results_with_lines(directory)
        if not self.is_finished:
            raise HuntError(
                f"the repeats on {self._release} ended early, with exit code {process.returncode}"
            )

    def run_once(self, failure: Failure) -> Path:
        """Repeat a failure's run unless the store has one, and return the directory. Raises HuntError."""
        self._directory.mkdir(parents=True, exist_ok=True)
        latest, log = self._directory / "latest", self._directory / "output.txt"
        if not _is_complete(latest):
            arguments = ["test", *self._release.options, *self._rename_settings(failure.options)]
            if (script := Path(failure.run, night_files.FAULT_SCRIPT)).exists():
                agent = [one for one in self._release.options if one.startswith("--agent=")]
                arguments = ["replay", str(script), "--trust", "--budget=1s", *agent]
            with log.open("wb") as output, self._spawn(arguments, output, output) as process:
                process.wait()
        if not _is_complete(latest):
            raise HuntError(f"a run on {self._release} has no result; see {log}")
        self._check_version(latest.resolve())
        return latest.resolve()

    def list_failures(self, row: Row) -> Iterator[Failure]:
        """Yield the runs that have reported the row's symptom, the earliest first. Raises HuntError."""
        for seconds, directory, options in sorted(self._list_reported_runs()):
            if directory not in self._results:
                self._check_version(Path(directory))
                self._results[directory] = read_results_with_lines(Path(directory))
            evidence = row.find_symptom(self._results[directory])
            if evidence is not None and row.has_trigger(options) and row.is_logged_in(Path(directory)):
                yield Failure(seconds=seconds, options=options, evidence=evidence, run=directory)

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

    def _start(
        self, *extra: str, stdout: _Output = None, stderr: _Output = None, json: bool = False
    ) -> AbstractContextManager[subprocess.Popen[bytes]]:
        """Start or resume the hunt."""
        options = [*self._release.options, f"--budget={self._budget}", *extra]
        if self.read_record() is not None:
            options = ["--resume", "--trust"]
        if json:
            options.append("--json")
        return self._spawn(["hunt", *options], stdout, stderr)

    @contextmanager
    def _spawn(
        self, arguments: Sequence[str], stdout: _Output, stderr: _Output
    ) -> Iterator[subprocess.Popen[bytes]]:
        """Start splitbrain, and interrupt it at the end of the block."""
        environment = os.environ | ({"PYTHONPATH": str(self._checkout)} if self._checkout else {})
        program, cwd = SPLITBRAIN, self._checkout
        if self._executable:  # its subprocesses must not import this source tree
            program, cwd = (str(self._executable),), self._executable.parent
            environment.pop("PYTHONPATH", None)
        # In its own session, the hunt gets one SIGINT from here, and no second one from the terminal.
        command = [*program, *arguments, f"--store={self._directory}"]
        with subprocess.Popen(
            command, stdout=stdout, stderr=stderr, cwd=cwd, env=environment, start_new_session=True
        ) as process:
            try:
                yield process
            finally:
                process.send_signal(signal.SIGINT)
                process.wait()

    def read_record(self) -> night.NightRecord | None:
        return next(map(night_files.read, night_files.list_nights(self._directory)), None)

    def _take_goals(self, waiting: dict[str, Goal], examined: set[object]) -> Iterator[tuple[str, Path]]:
        """Yield the goals that a new run meets, each with that run, and remove them from `waiting`."""
        record = self.read_record() if waiting else None
        for entry in record.entries if record else ():
            for run in entry.trial_runs + entry.list_checked_runs("image"):
                if run.folder is None or (run.folder, run.outcome) in examined:
                    continue
                examined.add((run.folder, run.outcome))
                for name, goal in list(waiting.items()):
                    with suppress(FileNotFoundError):  # the hunt deletes the files of most runs that pass
                        if goal(self._directory / run.folder, entry):
                            del waiting[name]
                            yield name, self._directory / run.folder

    def _take_failures(self, waiting: dict[Row, Result]) -> Iterator[tuple[Row, Failure]]:
        """Yield the failures of the rows in `waiting`, and remove those rows."""
        for row, result in list(waiting.items()):
            for failure in self.list_failures(row):
                if all(one.options != failure.options for one in result.rejected):
                    del waiting[row]
                    yield row, failure
                    break

    def _check_version(self, run: Path) -> None:
        """Raise HuntError if the system in a run reported another version than the release's."""
        version = store.read_test_record(run).versions.get(self._release.system, "")
        if version and not re.search(rf"(?<![\d.]){re.escape(self._release.version)}(?!\d)", version):
            raise HuntError(f"{run} tested version {version}, not {self._release}")

    def _list_reported_runs(self) -> Iterator[tuple[float, str, list[str]]]:
        """Yield the time, directory and options of each run with a failure or finding."""
        record = self.read_record()
        own = {option.partition("=")[0] for option in self._release.options}
        for entry in record.entries if record else ():
            options = [one for one in entry.command[2:] if one.partition("=")[0] not in own]
            seconds = entry.judged_seconds
            for position, run in enumerate(entry.trial_runs + entry.list_checked_runs("image")):
                seconds += (run.seconds or 0.0) if position else 0.0  # a rerun follows the last run at once
                has_findings = run.trial is not None and bool(run.trial.log_findings)
                if run.folder is not None and (run.outcome in store.FAILED or has_findings):
                    yield seconds, str(self._directory / run.folder), options


def _is_complete(run: Path) -> bool:
    return (run / "verdicts.json").exists() and all(
        problem.kind != "interrupted" for problem in store.read_results(run.resolve()).problems
    )
