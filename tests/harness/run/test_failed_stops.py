"""Which graceful stops are findings."""

import json
from types import SimpleNamespace

import pytest

from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.records.log_patterns import LogPatterns
from splitbrain.harness.run.exits import CrashTracker
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.worlds import Exit

STACK = "example.org/store.(*Server).Close\n\tstore/server.go:120"
AUDIT = json.dumps({"level": "fatal", "msg": "two lists", "stacktrace": STACK})
TRACE = 'Traceback (most recent call last):\n  File "app.py", line 1, in <module>\n'


@pytest.fixture
def stop(tmp_path):
    """Return the findings of a node whose processes each log a text on SIGTERM, and exit with a code."""

    def stop_processes(*processes, before="", ignore=()):
        cluster = SimpleNamespace(nodes=["n1"], exits=[], get_log_path=tmp_path.joinpath)
        tracker, problems = CrashTracker(LogPatterns(ignore=ignore)), Problems()
        with (tmp_path / "n1").open("w", buffering=1) as log:
            for text, code in processes:
                print(before, file=log)
                tracker.record_event(Op(0, 0, "info", NEMESIS, "start-terminate"), cluster)
                print(text, file=log)
                status = "killed by SIGTERM" if code == -15 else f"exit status {code}"
                tracker.record_exit(cluster, Exit("n1", status, expected=True, returncode=code), 1.0)
        tracker.report_crashes(cluster, problems)
        assert {one.kind for one in problems} <= {"logged"}
        return [one.error.name for one in problems if one.code != "ignored"]

    return stop_processes


@pytest.mark.parametrize(
    ("processes", "name"),
    [
        ([(AUDIT, 1)], "exit status 1, two lists (in store.(*Server).Close)"),
        ([(AUDIT, 0)], "exit status 0, two lists (in store.(*Server).Close)"),
        ([("F0109 10:49:37.9 1 main.go:7] zwei Listen", 255)], "exit status 255, zwei Listen"),
        ([(TRACE + "app.TornIndex: 7", 1)], "TornIndex in app.<module>"),
        ([("ERROR two lists", 3), ("", 0)], "exit status 3, two lists"),
    ],
)
def test_a_failed_stop_is_a_finding(stop, processes, name):
    assert stop(*processes) == [f"{name}, while stopping"]
    assert stop(*processes, ignore="while stopping") == []


@pytest.mark.parametrize(
    "processes",
    [
        [("", 1)],
        [("", 1), ("", 0)],
        [("INFO fatal errors: none", 1)],
        [("ERROR context canceled", 1)] * 2,
        [("ERROR context canceled", 143), ("", 0)],
        [("CRITICAL got SIGTERM", 143)],
        [("CRITICAL got SIGTERM", -15)],
        [("CRITICAL got SIGTERM", 1)],
        [("CRITICAL shutting down", 1)],
        [("2026-01-05 10:00:01 UTC [7] FATAL:  terminating connection due to administrator command", 0)],
        [(TRACE + "KeyboardInterrupt", 1)],
        [(TRACE + "asyncio.exceptions.CancelledError", 1)],
    ],
)
def test_a_correct_stop_may_have_any_status(stop, processes):
    assert stop(*processes, before="CRITICAL the server runs as root") == []


def test_a_programming_error_during_a_stop_is_reported_once(stop):
    assert stop((TRACE + "KeyError: 3", 1)) == ["KeyError in app.<module>"]


def test_a_failed_stop_is_still_ignored_by_its_name_of_release_0_4_0(stop):
    process = "FATAL: Logical error: 'Entry 28 came early'.", 1
    assert stop(process) == ["exit status 1, Logical error: Entry came early, while stopping"]
    assert stop(process, ignore="^exit status 1, Logical error, while stopping$") == []
