"""Runs a test again without faults, if only that can show whether a fault has caused its errors.

The result becomes the last event of the history, so that a later check reaches the same verdict.
`checkers.evidence.control` has the rules of the comparison.

The simulator, crash images and existing nodes have no control. There the time before the first fault decides,
and the run is `unknown` if that was too short.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import msgspec

from splitbrain.checkers.evidence.control import Control
from splitbrain.harness.faults.operations import CONTROL
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.history.op import decode_lines
from splitbrain.harness.run.pacing import pace_clients
from splitbrain.harness.run.planned_exits import find_comparison_seconds
from splitbrain.harness.store import Results, TestRecord
from splitbrain.harness.test import Script, Test
from splitbrain.harness.verdict import CONTROL_SECONDS

_DECISIVE = ("interrupted", "store", "violation", "recovery")
"""After these problems, a control would not change the outcome."""


def find_control_seconds(results: Results) -> int:
    """Return the length of the control that the verdicts need, or 0."""
    if any(problem.kind in _DECISIVE for problem in results.problems):
        return 0
    open_verdicts = (one for one in results.verdicts if one.valid != "allowed")
    asked = (int(one.details.get(CONTROL_SECONDS, 0)) for one in open_verdicts)
    return max([find_comparison_seconds(results), *asked])


def remove_faults(record: TestRecord, seconds: float) -> TestRecord:
    """Return the record of the same test without faults, and with another time limit."""
    return msgspec.structs.replace(
        record,
        nemesis="none",
        plan_file=None,
        moment="",
        interval=None,
        fault_duration=None,
        upgrade_to=[],
        time_limit=seconds,
    )


def build_load(test: Test) -> Test:
    """Return the test without its recovery and its final reads."""
    return replace(test, script=Script(pace_clients(test, test.workload.generator(test)), None, final=False))


def append_control(file: Path, history: History, control_file: Path, seconds: int) -> None:
    """Add the summary of a control's history, which may be empty, to the file of a finished run's."""
    seen = History(decode_lines(control_file.read_bytes()))
    control = Control.from_history(seen, seconds) if len(seen) else Control(0, [])
    with file.open("ab") as lines:
        for index, value in enumerate((None, control), len(history)):
            event = Op(index, int(history.time[-1]), "info", NEMESIS, CONTROL, value=value)
            lines.write(msgspec.json.encode(event) + b"\n")
