"""The fault `request` on a small web application, as a user asks for it."""

from pathlib import Path

import pytest

from splitbrain.harness.faults.timeline import list_effective_faults
from splitbrain.harness.history import History
from splitbrain.harness.store import calls, places
from tests.support import payment_retries, visit_counter
from tests.support.commands import SPLITBRAIN, get_only_run, require_programs, run, run_test
from tests.support.privileges import require_real_processes
from tests.support.shop import copy_shop

LOST = "the response to INCRBY from api to redis was lost"


@pytest.fixture(autouse=True)
def _application(tmp_path):
    pytest.importorskip("redis", minversion="6")
    require_programs("redis-server")
    require_real_processes()
    (tmp_path / "app.toml").write_text(visit_counter.SYSTEM)


def run_plan(directory, *faults):
    plan = ",".join(
        f'request:{action}[at="request:{place}" start={1.5 * number} duration=1.4]'
        for number, (action, place) in enumerate(faults)
    )
    options = ["--system=app.toml", "--workload=counter", f"--time-limit={1.5 * len(faults)}"]
    return run_test(directory, *options, f"--nemesis={plan}")


def read_only_hit(found):
    """Return what the history says of the run's only fault, and the call that it hit."""
    [fault] = list_effective_faults(History.read(Path(found["path"], "history.jsonl")))
    [call] = [one for one in calls.read(Path(found["path"])).calls if one.fault]
    return fault.value["fired"]["api"], call


def test_a_lost_response_doubles_an_increment(tmp_path):
    found = get_only_run(run_plan(tmp_path, ("lose-response", "INCR* to redis")))
    assert found["outcome"] == "invalid", found
    fired, call = read_only_hit(found)
    assert (fired["description"], call.request, call.outcome) == (LOST, "INCRBY", "ok")


def test_a_caller_is_killed_before_its_request_arrives(tmp_path):
    fired, call = read_only_hit(get_only_run(run_plan(tmp_path, ("kill-caller", "GET"))))
    assert (fired["killed"], call.request, call.outcome) == (True, "GET", "closed")


@pytest.mark.nightly
def test_the_other_actions_double_nothing(tmp_path):
    faults = [(action, "INCRBY") for action in ("reset", "delay", "kill-caller")]
    assert get_only_run(run_plan(tmp_path, *faults))["outcome"] == "valid"


@pytest.mark.nightly
def test_a_miss_is_reported(tmp_path):
    found = get_only_run(run_plan(tmp_path, ("reset", "LPUSH")))
    assert found["outcome"] == "unknown"
    assert "No request matched LPUSH" in found["summary"]


@pytest.mark.nightly
def test_a_failure_shrinks_to_the_lost_response(tmp_path):
    found = get_only_run(run_plan(tmp_path, ("reset", "GET"), ("lose-response", "INCRBY")))
    done = run([*SPLITBRAIN, "shrink", found["path"], "--trust", "--budget=2min"], tmp_path)
    assert "lose the response to INCRBY" in done.stdout, done
    assert "reset the connection at" not in done.stdout


@pytest.mark.nightly
def test_a_hunt_names_the_command_within_a_minute(tmp_path):
    done = run(
        [*SPLITBRAIN, "hunt", "--system=app.toml", "--budget=1min", "--trials=1", "--checklist=off"], tmp_path
    )
    assert done.returncode == 1, done
    assert "redis responded to `INCRBY` from api, but the response was lost" in done.stdout
    table = places.read_table(next(tmp_path.glob("store/places/*.json")))
    assert table.places["request:INCRBY from api to redis"].tries["request:lose-response"] == 1


@pytest.mark.nightly
def test_a_hunt_finds_the_shops_three_bugs_within_five_minutes(tmp_path):
    hunt = [*SPLITBRAIN, "hunt", "--system=local.toml", "--budget=5min", "--trials=4", "--checklist=off"]
    lines = run(hunt, copy_shop(tmp_path)).stdout.splitlines()
    failed = "".join(line for line in lines if "FAILED" in line or "Also seen as" in line)
    assert all(bug in failed for bug in ("Stale reads", "“charged”", "“shipped”")), failed


def run_payments(directory, last_status, target="pay"):
    (directory / "pay.toml").write_text(payment_retries.describe_system(last_status))
    plan = f"--nemesis=request:error:{target}[start=1 duration=3]"
    return get_only_run(run_test(directory, "--system=pay.toml", plan, "--time-limit=5"))


def test_errors_exhaust_the_retries(tmp_path):
    found = run_payments(tmp_path, 200)
    assert found["outcome"] == "invalid", found
    assert "pay responded to requests with errors" in Path(found["path"], "issue.md").read_text()


@pytest.mark.nightly
def test_errors_of_a_service_that_only_the_harness_calls_are_not_tested(tmp_path):
    found = run_payments(tmp_path, 200, "api")
    assert found["outcome"] == "unknown", found
    assert "Error responses were not tested: no other node or client library called api" in found["summary"]


@pytest.mark.nightly
def test_an_api_that_reports_its_exhausted_retries_passes(tmp_path):
    assert run_payments(tmp_path, 502)["outcome"] == "valid"


@pytest.mark.nightly
def test_a_failure_under_errors_is_replayed_and_kept(tmp_path):
    path = run_payments(tmp_path, 200)["path"]
    done = run([*SPLITBRAIN, "keep", path, "--trust", "--reason=known"], tmp_path)
    assert done.returncode == 0, done
    [entry] = tmp_path.glob("kept-failures/*/failure.toml")
    assert 'needs = ["request"]' in entry.read_text()


@pytest.mark.nightly
def test_one_fault_goes_through_the_errors_of_redis(tmp_path):
    options = ["--system=app.toml", "--workload=counter", "--time-limit=16"]
    found = get_only_run(run_test(tmp_path, *options, "--nemesis=request:error:redis[start=1 duration=14]"))
    assert found["outcome"] == "valid", found
    [fault] = list_effective_faults(History.read(Path(found["path"], "history.jsonl")))
    assert " ".join(fault.record.sent_errors) == "LOADING BUSY MASTERDOWN MISCONF NOREPLICAS READONLY OOM"
