"""A missed time bound counts only at normal speed."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import msgspec
import pytest

from splitbrain.harness import assembly
from splitbrain.harness.history import History
from splitbrain.harness.options import WrongOption, parse_options, resolve, validate
from splitbrain.harness.run.checking import judge, needs_normal_speed
from splitbrain.harness.run.problems import Problem
from splitbrain.harness.run.speed import list_speed_problems
from splitbrain.harness.store import Results
from splitbrain.harness.store.signatures import NOT_RECOVERED, list_failure_signatures
from splitbrain.harness.store.spec import Spec
from splitbrain.harness.verdict import EXCUSED_BY, Evidence, Verdict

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
    return judge(History([]), map(Fixed, verdicts), problems, safety_only)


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
    assert not needs_normal_speed(judge_at(1, verdicts, kinds))
    results = judge_at(10, verdicts, kinds)
    assert (results.outcome, needs_normal_speed(results)) == (faster, is_repeated)
    if faster == "unknown" and is_repeated:
        assert "--speed=10" in results.summary
        assert NOT_RECOVERED not in list_failure_signatures(results)


def test_a_recovery_that_is_not_promised_needs_no_confirmation() -> None:
    results = judge_at(10, [STUCK], ["recovery"], safety_only=True)
    assert (results.outcome, needs_normal_speed(results)) == ("valid", False)


@pytest.mark.parametrize(("reads", "outcome"), [("consistent", "invalid"), ("stale", "unknown")])
def test_a_write_that_may_only_be_late_is_not_called_lost(reads: str, outcome: str) -> None:
    options = parse_options(["--world=netns", "--speed=10", f"--reads={reads}"])
    test = assembly.build_test(resolve.build_test_record(options, "set", "none"))
    checker = assembly._add_common_checkers(test, [Fixed(UNSAFE)])[0]
    assert judge(History([]), [checker], list_speed_problems(10)).outcome == outcome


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
