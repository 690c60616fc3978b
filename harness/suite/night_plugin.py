"""The pytest plugin through which a night lists its tests, or runs one of them.

`harness.campaigns.night.pytest_process` loads it. The night's store and seed are only the defaults of the
process, because options would replace a marker's seed, and might clash with the suite's own.
"""

from __future__ import annotations

import os
import signal
import threading
import traceback
from collections.abc import Generator
from contextlib import suppress
from multiprocessing.connection import Connection
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from splitbrain.harness.campaigns.night.pytest_messages import CHANNEL, Listed, NewRun, Report, Request
from splitbrain.harness.campaigns.night.pytest_process import get_test_file
from splitbrain.harness.options import resolve
from splitbrain.harness.store import location, run_directory
from splitbrain.harness.suite.kept import SkippedItem
from splitbrain.harness.support.secrecy import context, hide_recent_secrets, note_public, note_secrets

_ERROR = "splitbrain_error"
"""The attribute of a pytest report that has the `Report` of its exception."""
_MESSAGE_MAX = 2000


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    """Connect to the night. This is the first hook, and splitbrain's options get their defaults later."""
    descriptor = int(os.environ.pop(CHANNEL))
    os.set_inheritable(descriptor, False)
    pluginmanager.register(_NightSession(Connection(descriptor)))


class _NightSession:
    """The hooks of one session."""

    def __init__(self, channel: Connection) -> None:
        self._channel = channel
        self._request: Request = channel.recv()
        self._directory = Path.cwd()
        self._stop_reason = ""
        note_secrets(self._request.secrets)
        note_public([str(self._directory), (self._request.test or "").partition("[")[0]])
        location.set_default_store(self._request.store)
        resolve.set_default_seed(self._request.seed)
        run_directory.new_run_listeners.append(lambda directory: channel.send(NewRun(directory.resolve())))
        signal.signal(signal.SIGINT, self._interrupt)
        threading.Thread(target=self._follow_night, name="splitbrain night", daemon=True).start()

    # --- Stopping

    def _follow_night(self) -> None:
        """Interrupt the test when the night asks for that, and end this process if the night dies."""
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
        with suppress(EOFError, OSError):
            while True:
                self._stop_reason = self._channel.recv()
                signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
        os.killpg(0, signal.SIGKILL)

    def _interrupt(self, signal_number: int, frame: FrameType | None) -> None:
        raise KeyboardInterrupt(self._stop_reason + self._name_place(traceback.extract_stack(frame)))

    def _name_place(self, stack: traceback.StackSummary) -> str:
        """Return the innermost line of the test's file, as in " at test_store.py:12", or ""."""
        file = os.path.normpath(self._directory / get_test_file(self._request.test or ""))
        lines = [frame.lineno for frame in stack if frame.filename == file]
        return f" at {os.path.basename(file)}:{lines[-1]}" if lines else ""

    def pytest_keyboard_interrupt(self, excinfo: pytest.ExceptionInfo[BaseException]) -> None:
        self._send(Report("failed", str(excinfo.value) or "it was interrupted", "unknown"))

    # --- Selecting

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_cmdline_main(self, config: pytest.Config) -> Generator[None, Any, Any]:
        if hasattr(config.option, "numprocesses"):  # pytest-xdist's workers would not have this plugin
            config.option.numprocesses = 0
        if self._request.test is not None:  # the table's paths have chosen the configuration
            config.args = [str(get_test_file(self._request.test))]
        return (yield)

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> Generator[None, Any, Any]:
        if self._request.test is not None:
            items[:] = [item for item in items if self._identify(item) == self._request.test][:1]
        return (yield)

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        for item in session.items:
            if not isinstance(item, SkippedItem):  # alone, it would be asked for
                self._channel.send(Listed(self._identify(item)))

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_make_collect_report(
        self, collector: pytest.Collector
    ) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
        report = yield
        if not report.passed:
            self._channel.send(Listed(self._identify(collector)))
        if report.skipped:
            self._send(Report("skipped", _read_skip_reason(report)))
        elif report.failed:
            error = report.longreprtext.strip().rpartition("\n")[2].removeprefix("E ").strip()
            self._send(Report("failed", f"pytest cannot collect it: {error}", "setup failed"))
        return report

    def _identify(self, node: pytest.Item | pytest.Collector) -> str:
        _, separator, name = node.nodeid.partition("::")
        return f"{os.path.relpath(node.path, self._directory)}{separator}{name}"

    # --- Reporting

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if call.excinfo is not None:
            setattr(report, _ERROR, self._describe_error(call.excinfo.value, item.path, call.when))
        return report

    def _describe_error(self, error: BaseException, file: Path, phase: str) -> Report:
        from splitbrain.harness.scripted.outcome import describe_outcome  # slow to import

        described = describe_outcome(error, file, ())
        if "failure" in described:
            report = Report("failed", described["failure"], "invalid")
        else:
            first, newline, rest = described["unfinished"].partition("\n")
            place = self._name_place(traceback.extract_tb(error.__traceback__))
            report = Report("failed", f"{first}{place}{newline}{rest}", "unknown")
        return report._replace(outcome="setup failed") if phase == "setup" else report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.passed:
            if report.when == "call":
                self._send(Report("passed"))
        elif not report.skipped:
            self._send(getattr(report, _ERROR, Report("failed", report.longreprtext, "invalid")))
        elif not hasattr(report, "wasxfail"):
            self._send(Report("skipped", _read_skip_reason(report)))
        else:
            message = f"xfail: {report.wasxfail}".removesuffix(": ")
            has_run = report.when != "setup"
            self._send(Report("xfailed", message, "invalid") if has_run else Report("skipped", message))

    def _send(self, report: Report) -> None:
        note_secrets(context.list_inherited_secrets(os.environ))  # a fixture may have added some
        self._channel.send(report._replace(message=hide_recent_secrets(report.message)[:_MESSAGE_MAX]))


def _read_skip_reason(report: pytest.TestReport | pytest.CollectReport) -> str:
    text = report.longrepr[2] if isinstance(report.longrepr, tuple) else report.longreprtext
    return text.removeprefix("Skipped: ")
