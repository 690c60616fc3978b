"""A caller that exits while its dependency is starting is a finding. Once that is ready, it is a crash."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from splitbrain.harness.history import Op
from splitbrain.harness.reading.judge.restarts import judge_exit, report_early_starts
from splitbrain.harness.records.exits import ExitRecord
from splitbrain.harness.records.run import ProblemRecord
from splitbrain.harness.run.exits import CrashTracker
from splitbrain.harness.worlds import Exit
from splitbrain.harness.worlds.services import RestartPolicy, Supervision
from tests.support.commands import get_only_run, run_test
from tests.support.privileges import require_fuse

SYSTEM = """
requests_to = ["api"]
port = 8000
service.db = {{ command = "python3 {app} db {{data}} {db}", {sign} }}
service.api = {{ command = "python3 {app} api {{data}} {api}", port = 8000 }}
service.worker = {{ command = "python3 {app} worker {{data}}" }}
operations.add = {{ request = "POST /{{id}}" }}
checks.within = "1s"
checks.stored = {{ service = "db", command = "cat {{data}}/state", at_least_once = "add" }}
"""
PORT, READY = "port = 8000", 'port = 8000, ready = { request = "GET /" }'
FINDING = "api exits if it starts without db"
TOGETHER = "[target=all start=~1 duration=1]"
NIGHTLY = pytest.mark.nightly


def run_application(directory, nemesis, db, sign, api="ok"):
    app = Path(__file__).with_name("starting_app.py")
    (directory / "s.toml").write_text(SYSTEM.format(app=app, db=db, sign=sign, api=api))
    options = "--system=s.toml", f"--nemesis={nemesis}", "--time-limit=4", "--rate=20"
    return get_only_run(run_test(directory, *options))


@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize(
    ("nemesis", "db", "sign"),
    [
        (f"kill{TOGETHER}", "3 before", PORT),
        pytest.param(f"terminate{TOGETHER}", "3 after", READY, marks=NIGHTLY),
        pytest.param(f"power{TOGETHER}", "8 after", PORT, marks=NIGHTLY),
        pytest.param(
            "kill:db[start=1 duration=0.2],kill:api[start=2 duration=0.2]", "9 before", PORT, marks=NIGHTLY
        ),
        pytest.param(
            "pause:db[start=1 duration=2.5],kill:api[start=1.2 duration=0.2]", "0 before", PORT, marks=NIGHTLY
        ),
    ],
)
def test_a_caller_that_starts_before_its_dependency_is_a_finding(tmp_path, nemesis, db, sign):
    found = run_application(tmp_path, nemesis, db, sign)
    assert found["outcome"] == "valid", found["summary"]
    assert FINDING in found["findings"]


@NIGHTLY
@pytest.mark.usefixtures("real_processes")
def test_a_caller_that_exits_although_its_dependency_is_ready_has_crashed(tmp_path):
    found = run_application(tmp_path, f"kill{TOGETHER}", "1 before", READY, api="stale")
    assert found["outcome"] == "crashed"
    assert "the lock file is stale" in found["summary"]


@NIGHTLY
@pytest.mark.usefixtures("real_processes")
def test_a_crash_image_goes_on_after_an_early_start(tmp_path):
    require_fuse()
    found = run_application(tmp_path, "crash-images[duration=25]", "3 after", PORT)
    assert found["outcome"] == "valid", found["summary"]


@pytest.fixture
def explain(tmp_path):
    """Return the missing dependencies at each exit of `api`, after a kill of it and of `db` at 10 s."""

    def list_missing(lives, *, db_ready=15.0, is_verified=True, code=1, served=(), db_down=10.0):
        supervision = Supervision(RestartPolicy(), frozenset({"db"}))
        cluster = SimpleNamespace(
            nodes=["api", "db"],
            get_log_path=tmp_path.joinpath,
            supervise=lambda *arguments: None,
            get_supervision={"api": supervision}.get,
            will_restart=lambda node: False,
        )
        tracker, found = CrashTracker(), []
        tracker.services = {"api": "api", "db": "db"}
        db = tracker.timeline.begin_restart("db", db_down, is_by_harness=True)
        db.ready, db.is_verified = db_ready, is_verified
        restart = tracker.timeline.begin_restart("api", 10.0, is_by_harness=True)
        for at in served:
            tracker.record_event(Op(0, round(at * 1e9), "ok", 0, "read", node="api"))
        for restart.started, at in lives:
            tracker.record_exit(cluster, Exit("api", "exit status 1", expected=False, returncode=code), at)
            found.append(bool(tracker.find_missing_dependencies(cluster, "api")))
            restart = tracker.timeline.begin_restart("api", at, is_by_harness=False)
        return found

    return list_missing


@pytest.mark.parametrize(
    ("lives", "more", "excused"),
    [
        ([(12, 13), (14, 15.5)], {}, [True, True]),
        ([(12, 13), (16, 16.5)], {}, [True, False]),
        ([(12, 13), (16, 16.5)], {"is_verified": False}, [True, True]),
        ([(12, 13), (16, 80)], {"is_verified": False}, [True, False]),
        ([(12, 40)], {"db_ready": 45}, [True]),
        ([(12, 20)], {}, [False]),
        ([(16, 16.2)], {}, [False]),
        ([(12, 16)], {"served": [15.5]}, [False]),
        ([(12, 13)], {"code": -11}, [False]),
        ([(12, 14)], {"db_down": 13, "served": [5]}, [True]),
        ([(12, 14)], {"db_down": 13, "served": [5, 12.5]}, [False]),
        ([(12, 14)], {"db_down": 13}, [False]),
    ],
)
def test_only_a_start_before_the_dependency_is_ready_explains_an_exit(explain, lives, more, excused):
    assert explain(lives, **more) == excused


@pytest.mark.parametrize(("crashed", "is_finding"), [("api", False), ("worker", True)])
def test_an_early_exit_is_no_finding_if_the_node_crashes_in_the_same_way(crashed, is_finding):
    exits = (ExitRecord(at=1.0, started_without="db", has_come_back=True),)
    early = ProblemRecord(kind="crash", message="", node="api", exits=exits, excuse=judge_exit(*exits))
    crash = ProblemRecord(kind="crash", message="", node=crashed)
    assert bool(report_early_starts([early], [crash])) == is_finding
