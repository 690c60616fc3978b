"""A missed time bound counts only at normal speed."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import msgspec
import pytest

from splitbrain.checkers.leases import Leases
from splitbrain.harness import assembly, checker_assembly
from splitbrain.harness.history import History, Op
from splitbrain.harness.options import WrongOption, parse_options, resolve, validate
from splitbrain.harness.records.spec import Spec
from splitbrain.harness.run.checking import check_history_and_decide_outcome, needs_rerun_at_normal_speed
from splitbrain.harness.run.problems import Problem
from splitbrain.harness.run.speed import list_speed_problems
from splitbrain.harness.store import Results
from splitbrain.harness.store.signatures import NOT_RECOVERED, list_failure_signatures
from splitbrain.harness.verdict import EXCUSED_BY, Evidence, Verdict
from splitbrain.harness.worlds.memory import Memory
from tests.support.stored_runs import run_record

VALID = Verdict(checker="any", valid="valid", summary="Fine.")
UNSAFE = Verdict(checker="safety", valid="invalid", summary="Lost.")
STUCK = Verdict(checker="liveness", valid="invalid", outcome="liveness", summary="Stuck.")
LATE = Verdict(checker="bound", valid="invalid", summary="Late.", details={EXCUSED_BY: ["crash", "crowded"]})
UNSERVED = Verdict(
    checker="faults",
    valid="unknown",
    outcome="test",
    summary="Untested.",
    evidence=[Evidence(summary="None succeeded.", kind="majority-unserved")],
)


@dataclass
class Fixed:
    verdict: Verdict
    name: str = "fixed"

    def check(self, history: History) -> Verdict:
        return self.verdict


def judge_at(speed: int, verdicts: list[Verdict], kinds: list[Any], safety_only: bool = False) -> Results:
    problems = [*(Problem(kind, kind) for kind in kinds), *list_speed_problems(speed)]
    return check_history_and_decide_outcome(History([]), map(Fixed, verdicts), problems, safety_only)


@pytest.mark.parametrize(
    ("verdicts", "kinds", "normal", "faster", "is_repeated"),
    [
        ([VALID], [], "valid", "valid", False),
        ([UNSAFE], [], "invalid", "invalid", False),
        ([UNSAFE, LATE], ["recovery"], "invalid", "invalid", False),
        ([VALID], ["crash"], "crashed", "crashed", False),
        ([VALID], ["harness"], "unknown", "unknown", False),
        ([LATE], [], "invalid", "unknown", True),
        ([UNSERVED], [], "unknown", "unknown", True),
        ([STUCK], [], "no liveness", "unknown", True),
        ([VALID], ["recovery"], "no liveness", "unknown", True),
        ([VALID], ["injection"], "injection failed", "injection failed", True),
    ],
)
def test_only_a_missed_time_bound_needs_normal_speed(
    verdicts: list[Verdict], kinds: list[str], normal: str, faster: str, is_repeated: bool
) -> None:
    assert judge_at(1, verdicts, kinds).outcome == normal
    assert not needs_rerun_at_normal_speed(judge_at(1, verdicts, kinds))
    results = judge_at(10, verdicts, kinds)
    assert (results.outcome, needs_rerun_at_normal_speed(results)) == (faster, is_repeated)
    if faster == "unknown" and is_repeated:
        assert "--speed=10" in results.summary
        assert NOT_RECOVERED not in list_failure_signatures(results)


def test_a_recovery_that_is_not_promised_needs_no_confirmation() -> None:
    results = judge_at(10, [STUCK], ["recovery"], safety_only=True)
    assert (results.outcome, needs_rerun_at_normal_speed(results)) == ("valid", False)


@pytest.mark.parametrize(("reads", "outcome"), [("consistent", "invalid"), ("stale", "unknown")])
def test_a_write_that_may_only_be_late_is_not_called_lost(reads: str, outcome: str) -> None:
    options = parse_options(["--world=netns", "--speed=10", f"--reads={reads}"])
    test = assembly.build_test(resolve.build_test_record(options, "set", "none"))
    checker = checker_assembly._add_common_checkers(test, [Fixed(UNSAFE)])[0]
    assert (
        check_history_and_decide_outcome(History([]), [checker], list_speed_problems(10)).outcome == outcome
    )


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["--speed=0"], "from 1 to 50"),
        (["--speed=2.5"], "from 1 to 50"),
        (["--speed=51"], "from 1 to 50"),
        (["--speed=2", "--world=sim"], "the sim world has none"),
        (["--speed=2", "--world=docker", "--containers=a,b,c"], "already running"),
    ],
)
def test_a_speed_that_cannot_work_is_refused(words: list[str], message: str) -> None:
    with pytest.raises(WrongOption, match=message):
        validate.validate_options(parse_options(words))


def test_a_record_without_a_speed_has_the_normal_one() -> None:
    options = parse_options(["--world=netns", "--speed=10"])
    fields = msgspec.to_builtins(resolve.build_spec(options, "set", "none"))
    assert fields.pop("speed") == 10
    assert msgspec.convert(fields, Spec).speed == 1
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert({**fields, "speed": 0}, Spec)


@pytest.mark.parametrize(
    ("words", "kind"),
    [(["--reads=stale"], "unexpected"), (["--system=patroni", "--setting=synchronous_mode=true"], "lost")],
)
def test_a_violation_that_lateness_cannot_explain_counts(words, kind):
    options = parse_options(["--world=netns", "--speed=10", *words])
    test = assembly.build_test(resolve.build_test_record(options, "set", "none"))
    verdict = Verdict(checker="set", valid="invalid", summary="", evidence=[Evidence(summary="", kind=kind)])
    checker = checker_assembly._add_common_checkers(test, [Fixed(verdict)])[0]
    assert (
        check_history_and_decide_outcome(History([]), [checker], list_speed_problems(10)).outcome == "invalid"
    )


def test_an_early_expiry_is_confirmed_at_normal_speed():
    calls = [
        (1.0, "grant", "l", {"ttl": 2, "keys": ["a"]}, {"ttl": 2}),
        (1.1, "read", None, None, ["a"]),
        (2.5, "renew", "l", None, None),
        (3.4, "read", None, None, []),
    ]
    ops = []
    for seconds, f, key, value, result in calls:
        ops.append(Op(len(ops), int(seconds * 1e9), "invoke", 0, f, key, value))
        ops.append(Op(len(ops), int(seconds * 1e9) + 1, "ok", 0, f, key, result))
    assert check_history_and_decide_outcome(History(ops), [Leases()], []).outcome == "invalid"
    assert needs_rerun_at_normal_speed(
        check_history_and_decide_outcome(History(ops), [Leases()], list_speed_problems(10))
    )


def test_a_world_that_cannot_run_faster_has_missed_no_time_bound(tmp_path):
    record = resolve.build_test_record(parse_options(["--world=netns", "--speed=10"]), "set", "none")
    _, results = run_record(record, Memory(), tmp_path)
    assert (results.outcome, "cannot run faster" in results.summary) == ("setup failed", True)
    assert not needs_rerun_at_normal_speed(results)
