"""The benchmark of explanations takes the right report, and gives no answer away."""

from threading import Event

import pytest

from benchmarks.explanations.__main__ import write_texts
from benchmarks.explanations.cases import CASES
from benchmarks.explanations.hunts import FAULTS_MIN, OUTPUT, run_hunt
from benchmarks.known_bugs.hunts import SPLITBRAIN, HuntError
from splitbrain.harness.faults.plan_text import parse_plan

CASE = next(one for one in CASES if one.name == "proconsul-commit")


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_a_plan_has_several_kinds_of_fault(case):
    assert len({fault.kind for fault in parse_plan(",".join(case.faults), "").faults}) >= 3


def test_a_text_has_a_neutral_name_and_no_name_of_a_bug(tmp_path):
    (tmp_path / "issue.md").write_text(f"agent --bug={CASE.system}")
    key = {case.name: {"text": "01"} for case in CASES} | {CASE.name: {"text": "07", "run": str(tmp_path)}}
    write_texts(key, tmp_path / "texts", from_pages=False)
    assert {one.name: one.read_text() for one in tmp_path.glob("texts/*")} == {"07.md": "agent --bug=MASKED"}


def test_a_refused_command_is_an_error_and_no_miss(tmp_path):
    with pytest.raises(HuntError, match="exit code 64"):
        run_hunt(CASE, [*SPLITBRAIN, "hunt", "--nodes=x"], tmp_path / "store", Event(), awaits_reruns=True)


@pytest.mark.nightly
def test_the_printed_report_is_taken(tmp_path):
    case, root = next(one for one in CASES if one.name == "proconsul-read"), tmp_path / "store"
    faults = f"--nemesis={','.join(one for one in case.faults if not one.startswith('processor'))}"
    hunt = ["hunt", "--world=sim", "--budget=1min", "--trials=1", "--jobs=1", "--seed=1"]
    command = [*SPLITBRAIN, *hunt, f"--bug={case.system}", *case.options.split(), faults]
    found = run_hunt(case, command, root, Event(), awaits_reruns=True)
    assert not isinstance(found, str), found
    assert sum(found.faults.values()) >= FAULTS_MIN
    assert f"report: {found.run}/report.html" in (root / OUTPUT).read_text()
    assert "stale" in (found.run / "issue.md").read_text().lower()
