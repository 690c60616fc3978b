"""Which exits a restart policy excuses."""

from types import SimpleNamespace

import pytest

from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.run.checking import check_history_and_decide_outcome
from splitbrain.harness.run.exits import CrashTracker
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.verdict import Verdict
from splitbrain.harness.worlds import Exit
from splitbrain.harness.worlds.docker.compose_dependencies import list_dependencies
from splitbrain.harness.worlds.docker.compose_file import Project
from splitbrain.harness.worlds.services import Supervision, parse_restart_policy

KILL_DB = ("kill", 10, 14, {"nodes": ["db"]})
PASSING = SimpleNamespace(name="any", check=lambda history: Verdict(checker="any", valid="valid", summary=""))
TRACE = 'Traceback (most recent call last):\n  File "app.py", line 1, in <module>\n{}\n'


def make_event(seconds, process, f, value=None, type_="info", node=None):
    return Op(index=0, time=round(seconds * 1e9), type=type_, process=process, f=f, value=value, node=node)


@pytest.fixture
def judge(tmp_path):
    """Return the results of a run with exits of `api`, which needs `db` but not `mail`."""

    def judge_exits(
        fault,
        times,
        *,
        code=1,
        log="",
        policy="always",
        served=(),
        is_up=True,
        crashed=None,
        written=(),
        last_code=None,
    ):
        rule = parse_restart_policy(policy)
        cluster = SimpleNamespace(
            nodes=["api", "db", "mail"],
            exits=[],
            get_log_path=tmp_path.joinpath,
            supervise=lambda *arguments: None,
            get_supervision={"api": Supervision(rule, frozenset({"db"}), "set `restart`")}.get,
            will_restart=lambda node: rule.covers(cluster.exits[-1].returncode, 0),
            is_process_running=lambda node: is_up,
        )
        tracker, problems = CrashTracker(), Problems()
        tracker.recovery_seconds = 20.0
        if fault:
            kind, begin, end, value = fault
            healed = {"cut": []} if "cut" in value else value
            for at, verb, done in ((begin, "start", value), (end, "stop", healed)):
                tracker.record_event(make_event(at, NEMESIS, f"{verb}-{kind}"))
                tracker.record_event(make_event(at + 0.5, NEMESIS, f"{verb}-{kind}", done))
        for at in served:
            tracker.record_event(make_event(at, 0, "read", type_="ok", node="api"))
        for at in written:
            tracker.record_event(make_event(at, 0, "write", type_="ok", node="db"))
        for node, at in [*[("db", crashed)] * bool(crashed), *(("api", at) for at in times)]:
            with (tmp_path / node).open("a") as file:
                file.write(log or "ERROR no database\n")
            if last_code is not None and at == times[-1]:
                code = last_code
            cluster.exits.append(Exit(node, f"exit status {code}", expected=False, returncode=code))
            tracker.record_exit(cluster, cluster.exits[-1], at)
        tracker.report_crashes(cluster, problems)
        return check_history_and_decide_outcome(
            History([]), [PASSING], [one for one in problems if one.node == "api"]
        )

    return judge_exits


@pytest.mark.parametrize(
    ("fault", "times", "more", "why"),
    [
        (KILL_DB, [10.1], {}, "during the kill fault of db"),
        (KILL_DB, [12, 14, 30], {}, "3 times, first during the kill fault of db"),
        (KILL_DB, [18], {"served": [15]}, "after the kill fault of db"),
        (KILL_DB, [12], {"code": -15}, "during"),
        (KILL_DB, [12], {"code": 0}, "during"),
        (KILL_DB, [12], {"log": TRACE.format("ConnectionRefusedError: refused")}, "during"),
        (KILL_DB, [12], {"log": TRACE.format("RuntimeError: the database system is starting up")}, "during"),
        (("partition", 10, 14, {"cut": [["db", "api"]]}), [12], {}, "between db and api"),
        (("pause", 10, 14, {"nodes": ["api"]}), [15], {}, "after the pause fault of api"),
        (None, [0.0, 1, 3], {}, "while its dependencies were starting"),
        (None, [9], {"crashed": 8}, "after the crash of db"),
    ],
)
def test_an_exit_that_a_dependency_explains_is_a_note(judge, fault, times, more, why):
    results = judge(fault, times, **more)
    ((message,), (problem,)) = results.untested, results.tolerated
    assert (results.outcome, results.problems) == ("valid", [])
    assert (problem.excuse.kind, problem.excuse.rule) == ("exemption", "restart-policy")
    assert [one.at for one in problem.exits] == times
    assert why in message


@pytest.mark.parametrize(
    ("fault", "times", "more", "why"),
    [
        (None, [3], {}, "No dependency was faulted"),
        (KILL_DB, [9], {}, "No dependency was faulted"),
        (KILL_DB, [35], {}, "No dependency was faulted"),
        (KILL_DB, [21], {"served": [15]}, "No dependency was faulted"),
        (("kill", 10, 14, {"nodes": ["mail"]}), [12], {}, "No dependency was faulted"),
        (("kill", 10, 14, {"nodes": ["api"]}), [15], {}, "No dependency was faulted"),
        (("partition", 10, 14, {"cut": [["mail", "api"]]}), [12], {}, "No dependency was faulted"),
        (KILL_DB, [12], {"code": -11}, "ended on its own"),
        (KILL_DB, [12], {"code": 139}, "ended on its own"),
        (KILL_DB, [12], {"code": -9}, "ended on its own"),
        (KILL_DB, [12], {"log": TRACE.format("KeyError: 3")}, "KeyError"),
        (KILL_DB, [12], {"is_up": False}, "did not recover"),
        (KILL_DB, [12, 33, 35], {}, "did not recover"),
        (KILL_DB, [12], {"policy": "no"}, "during the kill fault of db; if it is meant to be restarted, set"),
        (KILL_DB, [12], {"policy": "on-failure", "code": 0}, "does not cover"),
    ],
)
def test_any_other_exit_is_a_crash(judge, fault, times, more, why):
    results = judge(fault, times, **more)
    (problem,) = results.problems
    assert (results.outcome, problem.kind, problem.excuse) == ("crashed", "crash", None)
    assert why in problem.message


@pytest.mark.parametrize(
    ("more", "outcome"), [({}, "valid"), ({"log": TRACE.format("KeyError: 3")}, "crashed")]
)
def test_an_orderly_exit_with_status_0_needs_no_fault(judge, more, outcome):
    assert judge(None, [6, 12, 18], code=0, **more).outcome == outcome


@pytest.mark.parametrize(("written", "outcome"), [(range(10), "crashed"), ((), "unknown")])
def test_only_an_observed_time_without_faults_shows_that_exits_are_more_frequent(judge, written, outcome):
    fault = ("kill", 10, 10.5, {"nodes": ["mail"]})
    assert judge(fault, [*range(11, 21)], code=0, written=written).outcome == outcome


def test_a_later_exit_does_not_make_a_covered_one_a_crash(judge):
    results = judge(KILL_DB, [11, 13], policy="on-failure", last_code=0, is_up=False)
    assert [(one.at, one.status) for one in results.problems] == [(13, "exit status 0")]
    assert [(one.at, one.status) for one in results.tolerated] == [(11, "exit status 1")]


def test_an_excused_exit_hides_no_earlier_crash_of_the_same_name(judge):
    results = judge(KILL_DB, [9, 12])
    assert (results.outcome, [one.at for one in results.problems]) == ("crashed", [9])


@pytest.mark.parametrize(("end", "outcome"), [(23, "unknown"), (30, "valid")])
def test_a_run_that_may_have_ended_between_two_exits_does_not_pass(judge, end, outcome):
    results = judge(KILL_DB, [15, 18, 21], written=[tenth / 10 for tenth in range(10 * end)])
    assert results.outcome == outcome
    assert ("Let the operations go on" in results.summary) == (outcome == "unknown")


@pytest.mark.parametrize(
    ("node", "at", "outcome"), [("db", 17, "valid"), ("db", 12, "crashed"), ("mail", 17, "crashed")]
)
def test_a_trap_explains_exits_only_after_it_has_fired_on_a_dependency(judge, node, at, outcome):
    trap = {"nodes": ["db", "mail"], "action": "kill", "fired": {node: {"after": 6.0, "killed": True}}}
    assert judge(("syscall", 10, 20, trap), [at]).outcome == outcome


@pytest.mark.parametrize(
    ("message", "outcome", "findings"),
    [("connection refused", "valid", 1), ("assertion failed: tx closed", "crashed", 0)],
)
def test_a_panic_is_reported_even_if_its_exit_is_excused(judge, message, outcome, findings):
    results = judge(KILL_DB, [12], code=2, log=f"panic: {message}\n")
    assert (results.outcome, len(results.log_findings)) == (outcome, findings)


def test_the_dependencies_of_compose_services():
    services = {
        "db": {"environment": {"POSTGRES_USER": "api"}},
        "cache": {},
        "mail": {},
        "api": {"depends_on": {"db": {}}, "environment": {"URL": "redis://cache:6379"}, "scale": 2},
        "proxy": {"depends_on": {"api": {}}},
    }
    found = list_dependencies(Project("compose.yaml", {"services": services}))
    assert found["api-1"] == {"api-2", "db", "cache"}
    assert found["proxy"] == {"api-1", "api-2", "db", "cache"}
    assert found["db"] == {"cache", "mail"}
    assert found["mail"] == {"api-1", "api-2", "db", "cache", "proxy"}


@pytest.mark.parametrize(("times", "is_up"), [(range(0, 26, 2), True), ([0, 1, 3], False)])
def test_a_service_that_never_stays_up_is_not_told_to_wait_for_its_dependencies(judge, times, is_up):
    results = judge(None, [*times], is_up=is_up, log="ERROR no such option.\n")
    text = " ".join([*(one.message for one in results.problems), *results.untested])
    assert results.outcome == "crashed"
    assert "no such option. It has kept exiting since its first start" in text
    assert "dependencies" not in text
