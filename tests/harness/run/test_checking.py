"""From verdicts and problems to an outcome."""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import cast

import pytest

from splitbrain.checkers.faults import FaultEffectiveness
from splitbrain.harness import store
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading import report
from splitbrain.harness.reading.judge.timed_checks import run_checker_with_timeout
from splitbrain.harness.reading.results import write_results_and_report
from splitbrain.harness.run.checking import (
    check_history_and_decide_outcome,
)
from splitbrain.harness.run.problems import Problem, ProblemKind
from splitbrain.harness.scenarios.scenario import compute_failure_signature
from splitbrain.harness.store import EXIT_CODES, Outcome
from splitbrain.harness.support.kernels.cache import COMPILATION
from splitbrain.harness.support.kernels.timing import OVERHEAD
from splitbrain.harness.verdict import Evidence, Validity, Verdict

HISTORY = History(
    [
        Op(0, 1_000_000_000, "invoke", 0, "read"),
        Op(1, 2_000_000_000, "info", "nemesis", "start-kill", value="one"),
        Op(2, 3_000_000_000, "ok", 0, "read"),
        Op(3, 3_500_000_000, "invoke", 1, "write", value=1),
    ]
)


@dataclass
class Says:
    """A checker that does what it is told to."""

    work: Callable[[], Verdict]
    name: str = "says"

    def check(self, history: History) -> Verdict:
        return self.work()


def says(valid: Validity, liveness: bool = False) -> Says:
    outcome = "liveness" if liveness else "safety"
    return Says(lambda: Verdict(checker="says", valid=valid, summary=valid, outcome=outcome))  # type: ignore[arg-type]


VALID, ALLOWED, UNKNOWN, INVALID = says("valid"), says("allowed"), says("unknown"), says("invalid")
STUCK, SILENT = says("invalid", liveness=True), says("unknown", liveness=True)


@pytest.mark.parametrize(
    ("checkers", "problems", "outcome"),
    [
        ([VALID], [], "valid"),
        ([VALID, UNKNOWN], [], "unknown"),
        ([VALID, ALLOWED], [], "allowed"),
        ([UNKNOWN, ALLOWED], [], "unknown"),
        ([ALLOWED], ["interrupted"], "allowed"),
        ([UNKNOWN, INVALID], [], "invalid"),
        ([VALID, STUCK], [], "no liveness"),
        ([STUCK, INVALID], [], "invalid"),
        ([VALID], ["interrupted"], "valid"),
        ([VALID], ["no-success"], "unknown"),
        ([VALID], ["harness"], "unknown"),
        ([VALID], ["recovery"], "no liveness"),
        ([VALID], ["injection", "recovery"], "injection failed"),
        ([VALID], ["recovery", "crash", "injection"], "crashed"),
        ([INVALID], ["crash"], "invalid"),
        ([UNKNOWN], ["setup"], "setup failed"),
        ([], [], "unknown"),
        ([], ["interrupted"], "unknown"),
    ],
)
def test_the_weightiest_decides(checkers: list[Says], problems: list[ProblemKind], outcome: Outcome) -> None:
    results = check_history_and_decide_outcome(
        HISTORY, checkers, [Problem(kind, f"because of {kind}") for kind in problems]
    )
    assert results.outcome == outcome


def test_nothing_with_a_problem_is_green_but_an_interruption() -> None:
    kinds: tuple[ProblemKind, ...] = ("setup", "injection", "crash", "harness", "no-success", "recovery")
    for kind in kinds:
        assert check_history_and_decide_outcome(HISTORY, [VALID], [Problem(kind, "")]).outcome != "valid"


@pytest.mark.parametrize(("checker", "outcome"), [(VALID, "unknown"), (INVALID, "invalid")])
def test_a_run_without_a_report_is_not_green_and_keeps_its_verdict(
    checker: Says, outcome: Outcome, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def write(directory: Path) -> Path:
        raise OSError("the disk is full")

    monkeypatch.setattr(report, "write", write)
    results = write_results_and_report(tmp_path, check_history_and_decide_outcome(HISTORY, [checker], []))
    assert results.outcome == outcome
    assert [one.message for one in results.problems] == ["no report: OSError: the disk is full"]
    assert store.read_results(tmp_path) == results


def test_a_run_whose_verdicts_cannot_be_written_is_not_green(tmp_path: Path) -> None:
    results = write_results_and_report(
        tmp_path / "gone", check_history_and_decide_outcome(HISTORY, [VALID], [])
    )
    assert results.outcome == "unknown" and "verdicts.json" in results.summary


def test_every_outcome_has_its_exit_code() -> None:
    assert list(itertools.chain(EXIT_CODES.items())) == [
        ("valid", 0),
        ("allowed", 0),
        ("invalid", 1),
        ("unknown", 2),
        ("no liveness", 3),
        ("crashed", 4),
        ("injection failed", 5),
        ("setup failed", 5),
    ]


def test_a_checker_that_raises_is_unknown_and_does_not_hide_the_others() -> None:
    def explode() -> Verdict:
        raise ZeroDivisionError("oops")

    results = check_history_and_decide_outcome(HISTORY, [Says(explode), INVALID], [])
    exploded, invalid = results.verdicts
    assert (exploded.valid, invalid.valid) == ("unknown", "invalid")
    assert "ZeroDivisionError: oops" in exploded.summary and "explode" in exploded.details["traceback"]


@pytest.mark.parametrize(
    ("checkers", "problems", "outcome"),
    [
        ([VALID, SILENT, STUCK], ["crash", "recovery", "no-success"], "valid"),
        # The system is excused for serving nobody, and nothing is known of its promise.
        ([VALID, SILENT, UNKNOWN], ["crash", "recovery"], "unknown"),
        ([VALID], ["harness"], "unknown"),
        ([VALID], ["injection"], "injection failed"),
        ([VALID], ["setup"], "setup failed"),
        ([INVALID], [], "invalid"),
        ([Says(lambda: Verdict(checker="", valid="unknown", summary="", outcome="test"))], [], "unknown"),
        ([VALID, Says(lambda: cast(Verdict, 1 // 0))], [], "unknown"),
    ],
)
def test_faults_that_no_system_survives_excuse_the_system_and_not_the_test(
    checkers: list[Says], problems: list[ProblemKind], outcome: Outcome
) -> None:
    found = check_history_and_decide_outcome(
        HISTORY, checkers, [Problem(kind, "") for kind in problems], safety_only=True
    )
    assert found.outcome == outcome


def test_that_nobody_was_left_to_be_asked_is_no_finding_of_a_sweep() -> None:
    def shown(checkers: list[Says], *problems: ProblemKind) -> str | None:
        results = check_history_and_decide_outcome(
            HISTORY, checkers, [Problem(kind, "") for kind in problems], safety_only=True
        )
        return compute_failure_signature(results, safety_only=True)

    assert shown([UNKNOWN], "crash", "recovery") is None
    assert shown([UNKNOWN], "harness") == "unknown"
    assert shown([Says(lambda: cast(Verdict, 1 // 0))]) == "unknown"
    assert shown([UNKNOWN, INVALID]) == "invalid: says"


@pytest.mark.parametrize(
    ("returned", "remedy"),
    [
        (Verdict(checker="says", valid=False, summary=""), "Verdict.valid is False; use one of 'valid', "),
        (None, "check() must return a splitbrain.Verdict, not NoneType"),
    ],
)
def test_a_checker_that_returns_no_usable_verdict_is_unknown(returned, remedy):
    verdict = run_checker_with_timeout(Says(lambda: returned), HISTORY, timeout=60)
    assert (verdict.checker, verdict.valid) == ("says", "unknown") and remedy in verdict.summary


def test_a_checker_that_takes_too_long_is_unknown() -> None:
    released = threading.Event()

    def dawdle() -> Verdict:
        released.wait(10)
        return VALID.work()

    verdict = run_checker_with_timeout(Says(dawdle), HISTORY, timeout=0.05)
    released.set()
    assert verdict.valid == "unknown" and "no verdict within 0.05 s" in verdict.summary


def test_a_kernel_that_is_stuck_in_the_interpreter_times_out(monkeypatch) -> None:
    monkeypatch.setattr("splitbrain.harness.reading.judge.timed_checks._INTERPRETER_SECONDS_MAX", 0.05)
    released = threading.Event()

    def interpret_forever() -> Verdict:
        with OVERHEAD:
            released.wait(30)
        return VALID.work()

    verdict = run_checker_with_timeout(Says(interpret_forever), HISTORY, timeout=0.05)
    released.set()
    assert verdict.valid == "unknown"


def test_what_a_checker_compiles_is_not_counted() -> None:
    def compile_first() -> Verdict:
        COMPILATION.on_start()
        time.sleep(0.3)
        COMPILATION.on_end()
        return VALID.work()

    assert run_checker_with_timeout(Says(compile_first), HISTORY, timeout=0.1).valid == "valid"


def test_the_results_count_what_clients_did() -> None:
    results = check_history_and_decide_outcome(HISTORY, [VALID], [])
    assert results.operations == 2
    assert results.counts == {
        "read": {"ok": 1, "fail": 0, "info": 0, "open": 0},
        "write": {"ok": 0, "fail": 0, "info": 0, "open": 1},
    }
    assert results.seconds == 2.5


def test_the_summary_names_the_weightiest_reason() -> None:
    results = check_history_and_decide_outcome(
        HISTORY, [VALID, INVALID], [Problem("crash", "n1 ended on its own")]
    )
    assert results.summary == "says: invalid"
    results = check_history_and_decide_outcome(HISTORY, [VALID], [Problem("crash", "n1 ended on its own")])
    assert results.summary == "n1 ended on its own"


@pytest.mark.parametrize(
    ("problem", "valid", "outcome"),
    [
        ("crash", "unknown", "crashed"),
        ("crowded", "unknown", "unknown"),
        ("recovery", "invalid", "invalid"),
        ("injection", "invalid", "invalid"),
    ],
)
def test_a_missed_time_bound_is_withdrawn_only_for_the_problems_that_it_names(problem, valid, outcome):
    late = Verdict(
        checker="says", valid="invalid", summary="Late.", details={"excused by": ["crash", "crowded"]}
    )
    results = check_history_and_decide_outcome(HISTORY, [Says(lambda: late)], [Problem(problem, "message")])
    assert (results.verdicts[0].valid, results.outcome) == (valid, outcome)
    assert results.verdicts[0].summary.endswith("Late.")


def test_a_withdrawn_safety_verdict_does_not_pass_where_crashes_are_allowed():
    differs = Verdict(checker="says", valid="invalid", summary="Diverged.", details={"excused by": ["crash"]})
    assert (
        check_history_and_decide_outcome(
            HISTORY, [Says(lambda: differs)], [Problem("crash", "n5", node="n5")], safety_only=True
        ).outcome
        == "unknown"
    )


@pytest.mark.parametrize("safety_only", [False, True])
@pytest.mark.parametrize(
    ("operations", "crashed_at", "valid"),
    [
        ([0, 2], 2.0, "unknown"),
        ([0, 2], 4.0, "unknown"),
        ([0, 2], None, "unknown"),
        ([0, 2], 20.0, "invalid"),
        ([3], 20.0, "unknown"),
        ([], 20.0, "unknown"),
    ],
)
def test_a_crash_does_not_excuse_a_bound_missed_long_before(operations, crashed_at, valid, safety_only):
    evidence = [Evidence(kind="late", summary="Late.", operations=operations)]
    late = Verdict(
        checker="says", valid="invalid", summary="Late.", evidence=evidence, details={"excused by": ["crash"]}
    )
    results = check_history_and_decide_outcome(
        HISTORY, [Says(lambda: late)], [Problem("crash", "n5", crashed_at, node="n5")], safety_only
    )
    assert results.verdicts[0].valid == valid
    assert (results.outcome == "invalid") == (valid == "invalid")


def make_history_with_broken_disk() -> History:
    """Return a history in which a disk is slow from 2 s to 4 s, and takes from 10 s to 11 s to break."""
    slow, broken = ({"nodes": ["n1"], "condition": condition} for condition in ("slow", "full"))
    events = [
        (0, "invoke", 0, "read", None),
        (1, "ok", 0, "read", None),
        (2, "info", "nemesis", "start-disk", None),
        (2, "info", "nemesis", "start-disk", slow),
        (4, "info", "nemesis", "stop-disk", None),
        (4, "info", "nemesis", "stop-disk", slow),
        (10, "info", "nemesis", "start-disk", None),
        (11, "info", "nemesis", "start-disk", broken),
        (12, "invoke", 0, "read", None),
        (13, "ok", 0, "read", None),
    ]
    return History(
        Op(index, seconds * 10**9, type_, process, f, value=value)
        for index, (seconds, type_, process, f, value) in enumerate(events)
    )


@pytest.mark.parametrize(
    ("node", "at", "outcome"),
    [("n1", 1.0, "crashed"), ("n1", 3.0, "crashed"), ("n1", 10.5, "valid"), ("n2", 12.0, "crashed")],
)
def test_a_broken_disk_excuses_only_later_crashes_of_its_node(node, at, outcome):
    crash = Problem("crash", f"{node} ended on its own", at, node=node)
    results = check_history_and_decide_outcome(
        make_history_with_broken_disk(), [VALID, FaultEffectiveness(safety_only=True)], [crash], True
    )
    assert results.outcome == outcome


def test_a_pass_says_that_only_safety_was_checked():
    results = check_history_and_decide_outcome(
        make_history_with_broken_disk(), [VALID, FaultEffectiveness(safety_only=True)], [], True
    )
    assert results.outcome == "valid"
    assert "Only safety was checked" in results.summary
