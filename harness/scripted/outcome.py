"""Describes how a scripted test ended, for the checker `checkers.script`."""

from __future__ import annotations

import re
import sys
import traceback
from collections.abc import Collection
from pathlib import Path
from typing import Any
from unittest import TestCase

import pytest

from splitbrain import _pytest_setup
from splitbrain.harness.scripted.checking import CheckFailed
from splitbrain.harness.scripted.deadlines import ExcusedTimeout, WaitTimeout
from splitbrain.harness.scripted.session import list_running_sessions

_FAILURE_MAX = 2000


def describe_outcome(error: BaseException | None, file: Path, own: Collection[Exception]) -> dict[str, Any]:
    """Return the value of `script-end`. Only a failed assertion is evidence against the system."""
    if error is None or (isinstance(error, CheckFailed) and error in own):  # the session has its verdict
        return {"failure": None}
    if isinstance(error, ExcusedTimeout):
        return {"unfinished": str(error)[:_FAILURE_MAX]}
    # pytest-timeout has no exception of its own.
    modules = {frame.f_globals.get("__name__") for frame, _ in traceback.walk_tb(error.__traceback__)}
    is_aborted = isinstance(error, pytest.xfail.Exception) or "pytest_timeout" in modules
    if isinstance(error, AssertionError) or (isinstance(error, pytest.fail.Exception) and not is_aborted):
        text = re.sub(r"\x1b\[[\d;]*m", "", str(error)).partition("\n +  where")[0] or "an assertion failed"
        frames = [one for one in traceback.extract_tb(error.__traceback__) if one.filename == str(file)]
        for frame in frames[-1:]:
            text = f"At {file.name}:{frame.lineno}: {text}\n(the line is `{frame.line}`)"
        return {"failure": text[:_FAILURE_MAX], "timeout": isinstance(error, WaitTimeout)}
    return {"unfinished": f"{type(error).__name__}: {error}"[:_FAILURE_MAX]}


def note_report(report: pytest.TestReport, item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    """Tell the open clusters that a test has used of its failure, or of a subtest's."""
    for session in list_running_sessions():
        if session.was_used and report.failed and call.excinfo is not None and not session.failure:
            outcome = describe_outcome(call.excinfo.value, item.path, session.errors)
            session.failure = {**outcome, "test": item.name} if outcome.get("failure") else {}
        if session.was_used:
            session.tests.add(item.nodeid)
        session.is_examined = (session.is_examined or report.failed) and call.when != "teardown"
        session.was_used &= call.when != "teardown"


def find_unittest_error() -> BaseException | None:
    """Return the first error of the running `TestCase`. unittest records it, and lets no caller see it."""
    frames = (frame for frame, _ in traceback.walk_stack(sys._getframe()))
    running = next((frame.f_locals for frame in frames if frame.f_code is TestCase.run.__code__), {})
    # unittest reports an expected failure only after the clean-up, in which the cluster is closed.
    if expected := getattr(running.get("outcome"), "expectedFailure", None):
        error: BaseException = expected[1]
        return error
    if (test := _pytest_setup.running_test) is not None:  # pytest's item is the test's `TestResult`
        return next((one.value for one in getattr(test.item, "_excinfo", None) or ()), None)
    for name, kind in (("failures", AssertionError), ("errors", RuntimeError)):
        for failed, text in getattr(running.get("result"), name, ()):
            if getattr(failed, "test_case", failed) is running["self"]:  # a subtest has a `test_case`
                # The lines of a formatted traceback are indented, except for the error.
                return kind(re.split(r"\n(?=\S)", text, maxsplit=1)[-1].strip())
    return None
