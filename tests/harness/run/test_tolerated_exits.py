"""Which exits a restart policy excuses."""

import asyncio
from types import SimpleNamespace

import pytest

from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.run.exits import CrashTracker
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.worlds import Exit
from splitbrain.harness.worlds.docker.compose_dependencies import list_dependencies
from splitbrain.harness.worlds.docker.compose_file import Project
from splitbrain.harness.worlds.services import Supervision, parse_restart_policy

KILL_DB = ("kill", 10, 14, {"nodes": ["db"]})
TRACE = 'Traceback (most recent call last):\n  File "app.py", line 1, in <module>\n{}\n'


def make_event(seconds, process, f, value=None, type_="info", node=None):
    return Op(index=0, time=round(seconds * 1e9), type=type_, process=process, f=f, value=value, node=node)


@pytest.fixture
def judge(tmp_path):
    """Return the kinds and messages of the problems after exits of `api`, which needs `db` but not `mail`."""

    def judge_exits(fault, times, *, code=1, log="", policy="always", served=(), is_up=True, crashed=None):
        rule = parse_restart_policy(policy)
        cluster = SimpleNamespace(
            nodes=["api", "db", "mail"],
            exits=[],
            get_log_path=tmp_path.joinpath,
            supervise=lambda *arguments: None,
            get_supervision={"api": Supervision(rule, frozenset({"db"}), "set `restart`")}.get,
            will_restart=lambda node: rule.covers(code, 0),
            is_process_running=lambda node: is_up,
        )
        tracker, problems = CrashTracker(), Problems()
        asyncio.run(tracker.await_restarts(cluster, problems, lambda: 0.0, 20.0))
        if fault:
            kind, begin, end, value = fault
            healed = {"cut": []} if "cut" in value else value
            for at, verb, done in ((begin, "start", value), (end, "stop", healed)):
                tracker.record_event(make_event(at, NEMESIS, f"{verb}-{kind}"))
                tracker.record_event(make_event(at + 0.5, NEMESIS, f"{verb}-{kind}", done))
        for at in served:
            tracker.record_event(make_event(at, 0, "read", type_="ok", node="api"))
        for node, at in [*[("db", crashed)] * bool(crashed), *(("api", at) for at in times)]:
            with (tmp_path / node).open("a") as file:
                file.write(log or "ERROR no database\n")
            cluster.exits.append(Exit(node, f"exit status {code}", expected=False, returncode=code))
            tracker.record_exit(cluster, cluster.exits[-1], at)
        tracker.report_crashes(cluster, problems)
        return [(one.kind, one.message) for one in problems if one.node == "api"]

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
    ((kind, message),) = judge(fault, times, **more)
    assert kind == "untested"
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
    ((kind, message),) = judge(fault, times, **more)
    assert kind == "crash"
    assert why in message


@pytest.mark.parametrize(
    ("message", "kinds"),
    [("connection refused", ["untested", "logged"]), ("assertion failed: tx closed", ["crash"])],
)
def test_a_panic_is_reported_even_if_its_exit_is_excused(judge, message, kinds):
    assert [kind for kind, _ in judge(KILL_DB, [12], code=2, log=f"panic: {message}\n")] == kinds


def test_the_dependencies_of_compose_services():
    services = {
        "db": {"environment": {"POSTGRES_USER": "api"}},
        "cache": {},
        "mail": {},
        "api": {"depends_on": {"db": {}}, "environment": {"URL": "redis://cache:6379"}, "scale": 2},
        "proxy": {"depends_on": {"api": {}}},
    }
    found = list_dependencies(Project("compose.yaml", {"services": services}, has_variables=False))
    assert found["api-1"] == {"api-2", "db", "cache"}
    assert found["proxy"] == {"api-1", "api-2", "db", "cache"}
    assert found["db"] == {"cache", "mail"}
    assert found["mail"] == {"api-1", "api-2", "db", "cache", "proxy"}
