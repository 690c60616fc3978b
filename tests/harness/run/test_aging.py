"""Whole runs, in virtual time, of services whose errors depend on their age or begin long after a fault."""

import shutil
import sys
from collections import Counter
from itertools import takewhile
from pathlib import Path

import pytest

from benchmarks.judgement import runs
from benchmarks.judgement.system_file import STORE
from splitbrain import History

SHOP = """
port = 8080
rate = 20
requests_to = ["api"]
{settings}

[service.db]
command = "python3 aging_world.py {mode}"
port = 8080

[service.api]
command = "python3 aging_world.py {mode}"
replicas = {replicas}
"""
ORDERS = """
[operations]
order = { request = "POST /order/{id}", fail = 429 }

[checks]
listed = { request = "GET /list/", exactly_once = "order" }
"""
TRANSACTIONS = """
[http]
execute_one_shot_transaction = { request = "POST /txn", body = "{micros}" }
"""
PAUSE = "pause:db[start=3 duration=1]"


def is_final_check(op):
    return (op.f, op.type) == ("check", "invoke") and op.value.get("phase") != "early"


class Shop:
    def __init__(self, directory):
        shutil.copytree(Path(runs.__file__).with_name("planted"), directory, dirs_exist_ok=True)
        shutil.copy(Path(__file__).with_name("aging_world.py"), directory)
        self.directory, self.batch = directory, runs._Batch(runs.Settings(sys.executable, directory))

    def test(self, mode, nemesis, *options, settings="", replicas=1, actions=ORDERS):
        """Return the run as in `--json`, with its history."""
        file = self.directory / "shop.toml"
        file.write_text(SHOP.format(mode=mode, settings=settings, replicas=replicas) + actions)
        words = "--system=shop.toml", "--world=aging_world:Aging", "--seed=1", f"--nemesis={nemesis}"
        run = self.batch.run(self.directory / "test.out", "test", *words, *options)
        assert "path" in run, run
        return run | {"history": History.read(Path(run["path"], "history.jsonl"))}

    def check(self, run):
        return self.batch.run(self.directory / "check.out", "check", "--trust", run["path"])["outcome"]


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    shop = Shop(tmp_path_factory.mktemp("aging"))
    yield shop
    shop.batch.close()


def has_control(run):
    return run["history"].ops[-1].f == "control"


@pytest.mark.parametrize(
    ("mode", "nemesis", "outcome", "is_compared"),
    [
        ("limited", PAUSE, "valid", True),
        ("limited", "none", "valid", False),
        ("tight", PAUSE, "valid", True),
        ("throttled", PAUSE, "no liveness", True),
        ("limited+third", PAUSE, "no liveness", True),
        ("third+limited", PAUSE, "no liveness", True),
        ("stall+limited", PAUSE, "valid", True),
        ("limited+dies", "none", "no liveness", False),
        ("limited+lease", PAUSE, "no liveness", False),
    ],
)
def test_errors_are_excused_only_if_they_are_as_frequent_without_faults(
    shop, mode, nemesis, outcome, is_compared
):
    run = shop.test(mode, nemesis, "--time-limit=40", settings='recovery = "10s"')
    assert (run["outcome"], has_control(run)) == (outcome, is_compared), run["summary"]
    assert shop.check(run) == outcome
    assert "Refused" not in run["summary"]
    assert outcome != "valid" or "Service without errors" in str(run["untested"])


@pytest.mark.parametrize(
    ("mode", "replicas", "outcome"),
    [
        ("lease", 1, "no liveness"),
        ("stall", 1, "valid"),
        ("flap", 1, "no liveness"),
        ("compaction", 1, "valid"),
        ("slot", 3, "no liveness"),
        ("ramp", 3, "valid"),
        ("drops", 1, "unknown"),  # its listing stops growing long after the fault, as a page does
        ("slow-worker", 1, "valid"),
    ],
)
def test_the_service_is_watched_while_the_checks_wait(shop, mode, replicas, outcome):
    run = shop.test(mode, "kill:db", replicas=replicas)
    assert run["outcome"] == outcome == shop.check(run), run["summary"]


def test_the_watch_takes_the_place_of_the_wait_and_ends_before_the_deciding_reads(shop):
    run = shop.test("ok", "kill:db")
    invokes = [op for op in run["history"].ops if op.type == "invoke" and op.f in ("submit", "check")]
    first, *_, last = (op.time / 1e9 for op in invokes if is_final_check(op))
    sent = [op.time / 1e9 for op in invokes if op.f == "submit"]
    assert (run["outcome"], has_control(run)) == ("valid", False)
    assert first + 19 < sent[-1] < last - 0.5 < first + 22
    assert len({op.value for op in invokes if op.f == "submit"}) == len(sent)


@pytest.mark.parametrize(
    ("mode", "query", "outcome"),
    [
        ("page", "", "unknown"),
        ("page+newest", "", "unknown"),
        ("page+hashed", "?limit=250", "unknown"),
        ("expires", "", "invalid"),
        ("page+stuck", "", "invalid"),
    ],
)
def test_a_page_that_the_watch_fills_is_no_pass_and_no_loss(shop, mode, query, outcome):
    actions = ORDERS.replace("/list/", f"/list/{query}")
    run = shop.test(mode, "kill:db[start=3 duration=1 times=1]", "--time-limit=10", actions=actions)
    assert run["outcome"] == outcome == shop.check(run), run["summary"]
    assert (outcome == "unknown") == ("250 rows look like a page limit" in run["summary"])


def test_no_operation_follows_checks_that_never_hold(shop):
    run = shop.test("stuck", "kill:db", settings='recovery = "10s"')
    first = next(op.index for op in run["history"].ops if is_final_check(op))
    assert run["outcome"] == "invalid"
    assert "submit" not in [op.f for op in run["history"].ops[first:]]


def test_each_replica_gets_a_baseline(shop):
    ops = shop.test("ok", "kill:db", replicas=3)["history"].ops
    before = Counter(op.node for op in takewhile(lambda op: op.f != "start-kill", ops) if op.type == "ok")
    assert len(before) == 3 and min(before.values()) >= 24


@pytest.mark.parametrize(
    ("mode", "outcome"), [("sealed", "no liveness"), ("half-sealed", "no liveness"), ("thawing", "valid")]
)
def test_keys_from_before_the_faults_must_be_writable_again(shop, mode, outcome):
    run = shop.test(mode, "kill:db", "--rate=50", settings='promises = ["register"]', actions=STORE)
    assert run["outcome"] == outcome == shop.check(run), run["summary"]
    assert outcome == "valid" or "could not be written again" in run["summary"]


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("workload", "mode", "seconds", "outcome"),
    [
        ("wr", "sealed", 1, "no liveness"),
        ("wr", "sealed", 30, "no liveness"),  # the outage retires every old key
        ("wr", "thawing", 1, "valid"),
        ("append", "sealed", 1, "no liveness"),
        ("append", "ok", 1, "valid"),
    ],
)
def test_transactions_must_write_old_keys_again(shop, workload, mode, seconds, outcome):
    nemesis, settings = f"kill:db[start=3 duration={seconds} times=1]", f'promises = ["{workload}"]'
    options = "--rate=50", f"--time-limit={seconds + 5}"
    run = shop.test(mode, nemesis, *options, settings=settings, actions=TRANSACTIONS)
    assert run["outcome"] == outcome == shop.check(run), run["summary"]
    assert outcome == "valid" or "could not be written again" in run["summary"]


@pytest.mark.nightly
@pytest.mark.parametrize(("mode", "outcome"), [("tight+half-sealed", "no liveness"), ("tight", "valid")])
def test_a_rate_limiter_hides_no_unwritable_key(shop, mode, outcome):
    run = shop.test(mode, "kill:db", "--rate=50", settings='promises = ["register"]', actions=STORE)
    assert run["outcome"] == outcome, run["summary"]
