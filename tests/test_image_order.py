"""The counts of the benchmark of the order of crash images."""

import json

import pytest

from benchmarks.image_order.__main__ import Check, find_first, print_report
from benchmarks.image_order.bugs import SUBJECTS, Bug

[REDIS] = (subject for subject in SUBJECTS if subject.name == "redis")
EXIT = ["problem/crash: n1 ended on its own"]


def write_logs(directory, *logs):
    for number, text in enumerate(logs):
        (node := directory / f"failures/{number}/nodes/n1").mkdir(parents=True)
        (node / "log").write_text(text)


def test_a_bug_needs_its_symptom_and_its_log_in_one_check(tmp_path):
    write_logs(tmp_path, "bad header", "bad header", "out of memory", "bad header", "bad header")
    failures = [[], ["set-full/lost: 3"], EXIT, EXIT, EXIT]
    checks = [Check(number, "kill:write log", lines) for number, lines in enumerate(failures)]
    assert find_first(Bug("", "problem/crash", "bad header"), reversed(checks), tmp_path).number == 3


@pytest.mark.parametrize(("log", "count"), [("Bad file format reading", 1), ("another bug", 60)])
def test_a_bug_that_no_check_shows_counts_as_the_limit(tmp_path, capsys, log, count):
    write_logs(tmp_path / "redis", "", log)
    (tmp_path / "redis/checks.json").write_text(json.dumps([[0, "a", []], [1, "b", EXIT]]))
    print_report([REDIS], tmp_path, 60)
    assert capsys.readouterr().out.endswith(f"Median of the bugs set aside: {count}\n")


def test_a_third_of_at_least_ten_bugs_of_four_programs_is_set_aside():
    bugs = [bug for subject in SUBJECTS for bug in subject.bugs]
    assert len({subject.release.system for subject in SUBJECTS}) >= 4
    assert 3 * sum(bug.is_set_aside for bug in bugs) == len(bugs) >= 10
