"""The problems of a run, as opposed to the verdicts on its history."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, fields
from typing import Literal

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.records.exits import ExitRecord
from splitbrain.harness.records.run import ProblemRecord

ProblemKind = Literal[
    "violation",
    "setup",
    "injection",
    "crash",
    "harness",
    "store",
    "no-success",
    "recovery",
    "interrupted",
    "crowded",
    "speed",
    "client",
    "clock",
    "switch",
    "tracer",
    "probe",
    "doubt",
    "logged",
    "untested",
]


@dataclass(frozen=True, slots=True)
class Problem:
    """Something that went wrong during a run, such as a crashed node or a failed fault injection.

    A run with a problem does not pass, unless its kind is "interrupted", "logged" or "untested".
    """

    kind: ProblemKind
    """The category of the problem:

        violation    the simulator, an online checker or a log pattern saw a broken promise
        setup        the system did not start
        injection    a fault was not injected or not healed
        crash        a node exited on its own; a restart policy may excuse that
        harness      a client, generator or nemesis has a bug
        store        the disk had no room for the rest of the run
        no-success   a function never succeeded, or a node's final operations did not
        recovery     the system did not serve again after the heal
        crowded      a time bound was missed on a saturated machine (`harness.run.crowding`)
        speed        a higher speed excuses a missed time bound (`harness.run.speed`)
        client       the clients' process broke or froze, which excuses every missed time bound
        clock        the heal set a clock back, which excuses a missed time bound
        switch       a time bound was missed while the harness's switch was the bottleneck
        tracer       Go's runtime failed after a goroutine was held, which excuses every missed time bound
        probe        a health probe restarted a node before its time was up, which excuses a missed time bound
        doubt        something that a pass needs was not seen; it excuses nothing, and names the remedy
        logged       a node logged an error and survived; it becomes one of `Results.log_findings`
        untested     a limit of what the run shows; it becomes one of `Results.untested`
        interrupted  the user pressed Ctrl-C, or a hunt's budget ran out; the history so far is checked
    """
    message: str
    at: float | None = None
    """When a node first crashed in this way, in seconds since the first operation. For a failing log
    line, a time by which it had been written."""
    code: str | None = field(default=None, compare=False)
    """The case within the kind, in lower-case words joined by hyphens, such as "not-serving"."""
    node: str | None = field(default=None, compare=False)
    """The node that the problem concerns, if there is one."""
    status: str | None = field(default=None, compare=False)
    """For a crash, how the process ended, such as "exit status 1"."""
    detail: str | None = field(default=None, compare=False)
    """What tells problems of one code apart: a crashed node's last log line, the name of a violated property,
    or the function that never succeeded."""
    error: LoggedError | None = field(default=None, compare=False)
    """What the node's log says about the problem."""
    exits: tuple[ExitRecord, ...] = field(default=(), compare=False)
    """For a crash, the facts by which a restart policy may excuse each of its exits."""


def to_problem_record(problem: Problem | ProblemRecord) -> ProblemRecord:
    """Return the problem in the form that verdicts.json stores."""
    if isinstance(problem, ProblemRecord):
        return problem
    return ProblemRecord(**{one.name: getattr(problem, one.name) for one in fields(problem)})


class Problems:
    """The problems of one run, in the order in which they arose."""

    def __init__(self, third_party: Iterable[str] = ()) -> None:
        self.third_party = frozenset(third_party)
        """The nodes that run another project's program."""
        self._problems: list[Problem] = []
        self._bugs: set[str] = set()

    def __iter__(self) -> Iterator[Problem]:
        return iter(self._problems)

    def add(
        self,
        kind: ProblemKind,
        message: str,
        at: float | None = None,
        *,
        code: str | None = None,
        node: str | None = None,
        status: str | None = None,
        detail: str | None = None,
        error: LoggedError | None = None,
        exits: tuple[ExitRecord, ...] = (),
    ) -> None:
        self._problems.append(Problem(kind, message, at, code, node, status, detail, error, exits))

    def rewrite(self, change: Callable[[Problem], Problem]) -> None:
        self._problems = [*map(change, self._problems)]

    def add_harness_bug(self, message: str) -> None:
        """Record a bug in a client, adapter or nemesis as a problem.

        Repeats of the same bug are ignored, because a client may hit one bug a thousand times.
        """
        signature = re.sub(r"'[^']*'|\b\d+\b(?!\))", "", message)  # drops keys and values, keeps the line
        if signature not in self._bugs:
            self._bugs.add(signature)
            self.add("harness", message)

    def report_operations_that_never_succeeded(
        self,
        counts: Mapping[str, Mapping[str, int]],
        errors: Mapping[str, str],
        codes: Mapping[str, str | None],
    ) -> None:
        """Add a problem for each type of operation, such as "read", that never succeeded during the run.

        `counts` maps each type to its numbers of "invoke", "ok" and other events. `errors` maps each type to
        its last error, and `codes` to the code of that error.
        """
        if not counts and not self.has_kind("setup"):
            self.add("no-success", "no operation was attempted", code="no-operations")
        for f, count in counts.items():
            if not count["ok"] and codes.get(f) != ErrorCode.UNSUPPORTED:
                last = f"; the last: {errors[f]}" if f in errors else ""
                message = f"none of {count['invoke']} {f} operations succeeded{last}"
                self.add("no-success", message, code="never-succeeded", detail=f)

    def has_kind(self, *kinds: ProblemKind) -> bool:
        return any(problem.kind in kinds for problem in self._problems)

    def must_stop(self) -> bool:
        """Return whether the run has a fatal problem, or was interrupted."""
        return self.is_fatal() or self.has_kind("interrupted")

    def is_fatal(self) -> bool:
        """Return whether the run should stop: a violation was found, a fault injection failed, or the harness
        hit an error."""
        return self.has_kind("injection", "harness", "violation")
