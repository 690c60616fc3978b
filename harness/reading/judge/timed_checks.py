"""Runs one checker.

If it raises or times out, its verdict is `unknown`, and other checkers are unaffected.
"""

from __future__ import annotations

import threading
import time
import traceback
from typing import get_args

from splitbrain.harness.history import History
from splitbrain.harness.records.checker import Checker
from splitbrain.harness.support.kernels.timing import COMPILATION, read_checker_clock
from splitbrain.harness.verdict import Validity, Verdict

CHECK_TIMEOUT = 120.0
"""Seconds that one checker may take."""
_INTERPRETER_SECONDS_MAX = 120.0
"""Far more than the budget for interpreting. Only a kernel that is stuck in a loop needs so long."""


def run_checker_with_timeout(checker: Checker, history: History, timeout: float) -> Verdict:
    """Run one checker on the history, and return its verdict.

    The verdict is `unknown` if the checker raises an exception, or takes longer than `timeout` seconds. The
    time for compiling kernels does not count, nor do `_INTERPRETER_SECONDS_MAX` of interpreting them.
    """
    verdicts: list[Verdict] = []

    def run_checker() -> None:
        try:
            verdicts.append(_validate_verdict(checker.check(history)))
        except Exception as error:
            summary = f"the checker failed: {type(error).__name__}: {error}"
            verdicts.append(_make_unknown_verdict(checker, summary, traceback.format_exc()))

    # A thread that times out can be abandoned, and a daemon does not keep the process alive.
    thread = threading.Thread(target=run_checker, name=f"checker {checker.name}", daemon=True)
    began, began_with_interpreting = read_checker_clock(), _read_clock_without_compilation()

    def compute_seconds_spent() -> float:
        with_interpreting = _read_clock_without_compilation() - began_with_interpreting
        return max(read_checker_clock() - began, with_interpreting - _INTERPRETER_SECONDS_MAX)

    thread.start()
    while thread.is_alive() and (left := timeout - compute_seconds_spent()) > 0:
        thread.join(left)
    return verdicts[0] if verdicts else _make_unknown_verdict(checker, f"no verdict within {timeout:g} s", "")


def _read_clock_without_compilation() -> float:
    return time.monotonic() - COMPILATION.get_compilation_seconds()


def _validate_verdict(verdict: Verdict) -> Verdict:
    """Return what a checker returned. Raises TypeError if it is not a usable `Verdict`."""
    if not isinstance(verdict, Verdict):
        raise TypeError(f"check() must return a splitbrain.Verdict, not {type(verdict).__name__}")
    if verdict.valid not in (allowed := get_args(Validity)):
        raise TypeError(f"Verdict.valid is {verdict.valid!r}; use one of {', '.join(map(repr, allowed))}")
    return verdict


def _make_unknown_verdict(checker: Checker, summary: str, trace: str) -> Verdict:
    details = {"traceback": trace} if trace else {}
    return Verdict(checker=checker.name, valid="unknown", outcome="test", summary=summary, details=details)
