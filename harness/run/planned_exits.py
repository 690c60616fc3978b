"""Measures how often a node exits with status 0 under a restart policy, with faults and without them.

`harness.reading.judge.restarts` compares the two. The time before the first fault is often too short to show
even one such exit, and a run without faults then supplies the figure (`harness.run.control`).
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace as replace_fields

from msgspec.structs import replace

from splitbrain.harness.reading.judge.restarts import MARGIN, is_routine, lacks_comparison
from splitbrain.harness.records.exits import ExitPeriod, ExitRecord
from splitbrain.harness.run.disturbances import DependencyTimeline
from splitbrain.harness.run.problems import Problem
from splitbrain.harness.store import Results

_SPARE_SECONDS = 3
_HARMLESS = ("crash", "logged", "untested")
"""The problems with which a run without faults still shows how often a node exits."""


def add_periods(exits: Sequence[ExitRecord], fault: float, timeline: DependencyTimeline) -> list[ExitRecord]:
    """Return one node's exits with status 0 with their periods. The run's first fault began at `fault`.

    The periods are means, because a worker exits in quick succession while it drains a backlog.
    """

    def measure(begin: float, end: float, count: int, *, is_minimum: bool = False) -> ExitPeriod:
        return ExitPeriod((end - begin) / count, timeline.count_writes(begin, end) / count, is_minimum)

    before, after = [one for one in exits if one.at < fault], [one for one in exits if one.at >= fault]
    count, last = sum(one.at > 0 for one in before), before[-1].at if before else 0.0
    usual = measure(0.0, last, count or 1)
    found = [replace(one, period=usual, usual_period=usual) for one in before]
    if not after:
        return found
    if count < 2:  # the first process is older than the history, so its exit shows no period
        was_seen = timeline.has_served_before(fault)  # unlike the time before a crash image
        usual = measure(0.0, fault if was_seen else 0.0, count + 1, is_minimum=True)
    period = measure(last, max(after[-1].at, timeline.get_last_write_time()), len(after))
    return found + [replace(one, period=period, usual_period=usual) for one in after]


def find_comparison_seconds(results: Results) -> int:
    """Return the length of a run without faults that would decide the exits in doubt, or 0."""
    doubted = (problem for problem in results.problems if problem.excuse and problem.excuse.kind == "doubt")
    periods = (one.period for problem in doubted for one in problem.exits if lacks_comparison(one))
    return max((math.ceil(MARGIN * one.seconds) + _SPARE_SECONDS for one in periods if one), default=0)


def compare_exits(problems: Sequence[Problem], control: Sequence[Problem], seconds: float) -> list[Problem]:
    """Return the problems with the usual periods that a run of `seconds` without faults has shown."""
    if any(one.kind not in _HARMLESS for one in control):
        return [*problems]
    seen = {one.node: ended.period for one in control for ended in one.exits if ended.period and ended.at}
    compared, notes = [], {}
    for problem in problems:
        if problem.node and any(map(lacks_comparison, problem.exits)):
            usual = seen.get(problem.node) or ExitPeriod(seconds, None, is_minimum=True)
            exits = tuple(replace(one, usual_period=usual) if one.period else one for one in problem.exits)
            how = f"not once in {seconds:g} s" if usual.is_minimum else f"every {usual.seconds:.1f} s"
            sentence = f"Without faults, {problem.node} exited {how}"
            message = f"{problem.message.removesuffix('.')}. {sentence}"
            problem = replace_fields(problem, exits=exits, message=message)
            if all(map(is_routine, exits)):
                notes[problem.node] = f"Recovery of {problem.node} without its restart policy. {sentence}."
        compared.append(problem)
    noted = {one.node for one in problems if one.code == "restarted-by-policy"}
    return compared + [
        Problem("untested", note, code="restarted-by-policy", node=node)
        for node, note in notes.items()
        if node not in noted
    ]
