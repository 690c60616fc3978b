"""The first failure among the workers of a session, which they signal to each other by a file.

Only that failure is printed at once, because the summary has all of them. Under `-x`, it also cuts off
every run, including its own.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from splitbrain.harness.execution import TestSupervisor
from splitbrain.harness.history import Op
from splitbrain.harness.records.run import CUT_OFF
from splitbrain.harness.run.interruptions import CutoffRequest, cut_off_on_request
from splitbrain.harness.run.problems import Problem
from splitbrain.harness.runner import Run, Watchers
from splitbrain.harness.store import Results
from splitbrain.harness.test import OnlineChecker
from splitbrain.harness.verdict import Violation
from splitbrain.harness.worlds import ConfigurableWorld

STOPPED = "stopped, because another test had failed"
_FILE = "first-failure"


def signal_failure(signals: Path | None) -> bool:
    """Tell the session's workers of a failure, and return whether it is the first."""
    if signals is not None:
        try:
            (signals / _FILE).touch(exist_ok=False)
        except FileExistsError:
            return False
    return True


def has_failure(signals: Path) -> bool:
    return (signals / _FILE).exists()


def is_cut_off(results: Results) -> bool:
    return any(problem.code == CUT_OFF for problem in results.problems)


def is_stopped_by_other_test(results: Results) -> bool:
    """Return whether a run was cut off before it had shown a failure of its own."""
    has_announced = any(problem.code == "ended-early" for problem in results.problems)
    return is_cut_off(results) and not (has_announced or results.is_red)


@dataclass
class SessionSupervisor(TestSupervisor):
    """The supervisor of a session's run, beside which workers may perform others."""

    signals: Path | None = field(default=None, kw_only=True)
    """The directory that the workers share."""
    stops_at_first_failure: bool = field(default=False, kw_only=True)

    def announce_failure(self, name: str, reason: str) -> None:
        if signal_failure(self.signals):
            super().announce_failure(name, reason)

    @contextmanager
    def watch_run(self, run: Run, directory: Path) -> Iterator[Watchers]:
        with super().watch_run(run, directory) as watchers:
            signals = self.signals
            if (
                signals
                and self.is_brief
                and self.ends_at_failure
                and isinstance(run.world, ConfigurableWorld)
            ):
                run.world.tell = partial(_tell_before_failure, signals, run.world.tell)
            if signals is None or not self.stops_at_first_failure:
                yield watchers
                return
            request = CutoffRequest(lambda: has_failure(signals), "pytest's -x ended the run")
            followers = [_RecordingChecker(one, request.violations) for one in watchers.followers]
            with cut_off_on_request(request):
                yield replace(watchers, followers=followers)


def _tell_before_failure(signals: Path, tell: Callable[[str], None], line: str) -> None:
    """Print a note on a run's progress, unless it would only distract from the session's failure."""
    if not has_failure(signals):
        tell(line)


class _RecordingChecker:
    """An online checker whose violation is kept, because no final reads will confirm it."""

    def __init__(self, checker: OnlineChecker, violations: list[Problem]) -> None:
        self._checker = checker
        self._violations = violations
        self.name = checker.name

    @property
    def gave_up(self) -> str | None:
        return self._checker.gave_up

    def check_event(self, op: Op) -> Violation | None:
        violation = self._checker.check_event(op)
        if violation is not None:
            message = f"event {violation.event}: {violation.summary}"
            detail = violation.kind.capitalize()
            self._violations.append(
                Problem("violation", message, code="anomaly", node=op.node, detail=detail)
            )
        return violation
