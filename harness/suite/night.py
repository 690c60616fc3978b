"""Presents a night as pytest tests, for `pytest harness/ --nightly`. Each test waits for one entry."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import nullcontext
from pathlib import Path
from typing import NoReturn

import pytest

from splitbrain.harness import store
from splitbrain.harness.campaigns.night.creation import plan_night
from splitbrain.harness.campaigns.night.scheduler import Scheduler
from splitbrain.harness.campaigns.night.start import explain_failed_start, publish_night
from splitbrain.harness.options import read_options
from splitbrain.harness.options.fault_plans import format_plan_id
from splitbrain.harness.reading.index.reasons import describe_reason
from splitbrain.harness.reading.judge.nights import judge_night
from splitbrain.harness.reading.judge.reasons import Reason
from splitbrain.harness.store import StoreError, night_files
from splitbrain.harness.store.night import EntryRecord
from splitbrain.harness.suite.run import explain_failure, record_outcome, xfail_if_open
from splitbrain.harness.support.terminal import make_lines_printable
from splitbrain.harness.workers.local import LocalPool

_PROVISIONAL = ("no-world", "nothing-tested", "untested-system")


class PytestNightRunner:
    """The nightly test plan that a pytest session runs under `--nightly`.

    It starts when the first test does, and runs only the plan entries whose tests pytest has selected.
    """

    def __init__(self, config: pytest.Config) -> None:
        """Plan the night from pytest's options. Raises PlanError."""
        options = read_options(config.option)
        self.root = Path(options.store)
        with nullcontext() if config.option.collectonly else explain_failed_start(self.root):
            self._record = plan_night(options, None if options.plan is None else Path(options.plan))
        self.tests = {_format_test_id(entry): entry for entry in self._record.entries}
        """The entries by test ID, in the order of the plan."""
        self._record_writer: night_files.NightRecordWriter | None = None
        self._finished: Generator[EntryRecord, None, None] | None = None
        self._done: dict[tuple[str, ...], EntryRecord] = {}

    def format_header_lines(self) -> list[str]:
        """Return the lines to print before the night starts."""
        minutes = self._record.budget_seconds / 60
        return [
            f"splitbrain: a night of {len(self.tests)} runs, {minutes:.0f} minutes at most, in parallel; "
            f"results in {self.root.resolve()}",
        ]

    def run_until_entry_finishes(self, entry: EntryRecord, session: pytest.Session) -> EntryRecord:
        """Run the night's plan until `entry` has finished, and return the entry with its results.

        The first call starts the night. Raises StoreError.
        """
        if self._finished is None:
            selected = [getattr(item, "callspec", None) for item in session.items]
            ids = {one for spec in selected if spec is not None for one in spec.params.values()}
            self._record.entries = [one for name, one in self.tests.items() if name in ids]
            with explain_failed_start(self.root):
                self._record_writer = night_files.create_night(self.root, self._record)
            publish_night(self.root)
            self._finished = Scheduler(self._record_writer, self.root, LocalPool()).run_entries()
        assert self._finished is not None
        while entry.state != "skipped" and entry.key not in self._done:
            done = next(self._finished)
            self._done[done.key] = done
        return self._done.get(entry.key, entry)

    def list_objections(self, entry: EntryRecord) -> list[Reason]:
        """Return the judge's objections to a finished entry. Raises StoreError.

        An objection to the night as a whole may lapse, so the night goes on until it does, or until its end.
        """
        assert self._finished is not None
        while True:
            objections = [one for one in judge_night([self._record]).objections if one.entry is entry]
            is_provisional = objections and all(one.code in _PROVISIONAL for one in objections)
            if not is_provisional or (done := next(self._finished, None)) is None:
                return objections
            self._done[done.key] = done

    def close(self) -> None:
        """Stop any runs in progress, and close the night's record."""
        if self._finished is not None:
            if all(entry.state not in ("planned", "running") for entry in self._record.entries):
                next(self._finished, None)  # every entry has finished: let the night complete
            self._finished.close()
        if self._record_writer is not None:
            self._record_writer.close()


class PlannedRun:
    """The value of the `splitbrain_promise` fixture under `--nightly`: one entry of the night."""

    def __init__(self, night: PytestNightRunner, name: str, request: pytest.FixtureRequest) -> None:
        self._night = night
        self._name = name
        self._request = request

    def run(self) -> None:
        """Wait for the entry's result, and fail the test unless the system kept every promise."""
        planned = self._night.tests[self._name]
        try:
            entry = self._night.run_until_entry_finishes(planned, self._request.session)
            objections = self._night.list_objections(entry)
        except StoreError as error:
            pytest.exit(str(error), returncode=store.EXIT_CODES["setup failed"])
        matching = [run for run in entry.runs if run.folder and run.outcome and run.outcome == entry.outcome]
        matching.sort(key=lambda run: run.is_open)
        if objections and not (matching and objections[0].run):
            why = describe_reason(objections[0], is_lone_hunt=False)
            pytest.fail(make_lines_printable(f"{self._name}: {why}"), pytrace=False)
        if not matching:
            pytest.skip(make_lines_printable(f"skipped: {entry.reason}"))
        directory = (self._night.root / str(matching[0].folder)).resolve()
        record_outcome(
            self._request.node.user_properties, self._name, directory, store.read_results(directory)
        )
        if objections:
            self._fail_test(entry, directory)
        xfail_if_open(store.read_results(directory))
        if entry.outcome != "valid":
            pytest.xfail(make_lines_printable(entry.summary))

    def _fail_test(self, entry: EntryRecord, directory: Path) -> NoReturn:
        lines = [explain_failure(store.read_test_record(directory), directory, store.read_results(directory))]
        lines += [
            f"repeated: {run.outcome}: {self._night.root / run.folder}"
            for run in entry.runs
            if run.folder and not directory.samefile(self._night.root / run.folder)
        ]
        if (directory / night_files.TEST).exists():
            lines.append(f"small:  {directory / night_files.TEST}")
        pytest.fail("\n".join(lines), pytrace=False)


def _format_test_id(entry: EntryRecord) -> str:
    others = (word.removeprefix("--") for word in entry.redacted_options)
    system = [entry.system] if entry.known else []
    return "-".join([*system, entry.workload, format_plan_id(entry.nemesis), entry.world, *others])
