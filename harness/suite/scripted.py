"""Connects a scripted test to pytest: its options, its outcome and its report."""

from __future__ import annotations

import inspect
import os
import sys
from collections.abc import Callable
from pathlib import Path
from types import FrameType, TracebackType
from typing import Any

import msgspec
import pytest

from splitbrain.harness import execution, registry, store
from splitbrain.harness.history import History
from splitbrain.harness.options import WrongOption, rerun, resolve
from splitbrain.harness.reading.report.formatting import has_script_failed
from splitbrain.harness.run.share_hint import explain_missing_path
from splitbrain.harness.scripted import options as scripted_options
from splitbrain.harness.scripted.checking import CheckFailed
from splitbrain.harness.scripted.cluster import ScriptedCluster
from splitbrain.harness.scripted.outcome import describe_outcome, find_unittest_error
from splitbrain.harness.scripted.session import RunEnded, Session
from splitbrain.harness.suite.gate import read_gate_or_exit
from splitbrain.harness.suite.run import explain_failure, record_outcome, xfail_if_open

MARKER = "splitbrain"


class ScriptedTestRun:
    """The run behind one use of the `cluster` fixture."""

    def __init__(self, item: pytest.Item) -> None:
        """Start the cluster. The test fails with one message if that is impossible."""
        self._item = item
        self._test_frame: FrameType | None = None
        self._stop_watching: Callable[[], None] = lambda: None
        try:
            self._session = _prepare_session(item)
        except (WrongOption, registry.UnknownName) as error:
            raise pytest.fail.Exception(f"splitbrain: {error}", pytrace=False) from None
        self._gate = read_gate_or_exit(item.config, self._session.record.system)
        self._missing_path: str | None = None
        self._error: BaseException | None = RuntimeError("the test was not called")
        self._session.review = self._review
        self.cluster = ScriptedCluster(self._session)
        try:
            self._session.start()
        except RunEnded:
            failure = self.finish(None)
        except (execution.MissingDependency, store.StoreError) as error:
            failure = f"splitbrain: {error}"
        else:
            if item.config.getoption("usepdb", False):
                self._watch_for_test_frame()
            return
        pytest.fail(failure or "the run ended before the test began", pytrace=False)

    def _watch_for_test_frame(self) -> None:
        """Keep the frame of the test's function once it is called, so that its variables outlive it."""
        function = inspect.unwrap(getattr(self._item, "function", object))
        if sys.getprofile() is not None or not inspect.isfunction(function):
            return

        def note_call(frame: FrameType, event: str, argument: object) -> None:
            if event == "call" and frame.f_code is function.__code__:
                self._test_frame = frame
                self._stop_watching()

        self._stop_watching = lambda: sys.setprofile(None)
        sys.setprofile(note_call)

    def end_test(self, error: BaseException | None) -> None:
        """End the run with the test's function, and fail a test that has raised nothing if the run has."""
        cluster = self.cluster  # noqa: F841 (for the debugger, if it lacks the test's frame)
        self._error = error or find_unittest_error()
        if (failure := self._session.examine(self._error)) is not None:
            self._error, is_new = failure, failure is not self._error
            if is_new and (frame := self._test_frame):  # the debugger opens in the last frame
                raise failure.with_traceback(TracebackType(None, frame, frame.f_lasti, frame.f_lineno))
            if is_new:
                raise failure
            return
        message = self.finish(self._error)
        if message is not None and self._error is None:
            pytest.fail(message, pytrace=False)

    def close(self) -> None:
        """End the run at the fixture's teardown, if the test was not called or has been debugged."""
        self._stop_watching()
        self.finish(self._error)

    def finish(self, error: BaseException | None) -> str | None:
        """End the run, and return a message if it has failed. `error` is what the test has raised.

        An open failure ends the test as an expected failure. Only the first call has an effect.
        """
        if self._session.has_finished:
            return None
        self._missing_path = _find_missing_path(error)
        directory, results = self._session.finish(
            {**describe_outcome(error, self._item.path, self._session.errors), "test": self._item.name}
        )
        notes = scripted_options.describe_ignored_arguments()
        record_outcome(self._item.user_properties, self._session.record.name, directory, results, notes)
        if error is None or isinstance(error, RunEnded) or has_script_failed(results):
            xfail_if_open(results)
        if isinstance(error, CheckFailed) and error in self._session.errors:
            error.args = (explain_failure(self._session.record, directory, results),)
        if not self._session.has_unreported_failure(results):
            return None
        return explain_failure(self._session.record, directory, results)

    def _review(self, history: History, results: store.Results) -> bool:
        record, world = self._session.record, self._session.world
        results.standings = [
            msgspec.structs.replace(standing, obstacle="the test chooses its own faults")
            if standing.is_unchecked
            else standing
            for standing in self._gate.list_standings(record, history, results)
        ]
        if self._missing_path is not None:
            results.hint = explain_missing_path(record, world, self._missing_path) or results.hint
        return True


def _find_missing_path(error: BaseException | None) -> str | None:
    if isinstance(error, FileNotFoundError) and isinstance(error.filename, str | bytes | os.PathLike):
        return os.path.realpath(os.fsdecode(error.filename))
    return None


def _prepare_session(item: pytest.Item) -> Session:
    """Raises WrongOption or UnknownName."""
    keywords: dict[str, Any] = {}
    for marker in reversed(list(item.iter_markers(MARKER))):
        if marker.args:
            raise WrongOption(f'the marker takes keywords, as in @pytest.mark.{MARKER}(system="etcd")')
        keywords |= marker.kwargs
    given = scripted_options.list_given_arguments(with_drawn_seed="seed" not in keywords)
    options = scripted_options.merge_options(keywords, item.path.parent, given, "the marker")
    name = f"{os.path.relpath(item.path)}::{item.nodeid.partition('::')[2]}"
    command = [*rerun.reconstruct_pytest_command([name], load_plugin=False), *given]
    record = scripted_options.build_record(options, item.name, command)
    declared = keywords.get(scripted_options.FAULTS)
    session = Session(record, resolve.build_world(options), Path(options.store), declared, [item.path])
    session.has_given_timeout = "op_timeout" in options.given
    return session
