"""Recorded calls, the check at a cluster's close, and the cost of a repeated `check()`."""

import random
from contextlib import nullcontext, suppress
from functools import partial

import pytest

import splitbrain
from splitbrain import Exemption, Indeterminate, Proconsul, Promise, Refused
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.linearizability.models import CasRegister
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import History, Op
from splitbrain.harness.scripted import checking
from splitbrain.harness.scripted.witness import Witness
from splitbrain.harness.store import read_results
from splitbrain.harness.systems.consul_api.client import ConsulKV

pytestmark = pytest.mark.filterwarnings("ignore:splitbrain")


@pytest.fixture
def start(tmp_path):
    options = {"world": "sim", "nodes": 1, "seed": 1, "op_timeout": 1, "store": tmp_path}
    return partial(splitbrain.start_cluster, **options)


def write(cluster, key, value):
    with cluster.record("n1", "write", key, value):
        pass


def read(cluster, key, value):
    with cluster.record("n1", "read", key) as call:
        call.result = value


def fail_if(condition, match):
    return pytest.raises(AssertionError, match=match) if condition else nullcontext()


@pytest.mark.parametrize(
    ("options", "is_red"),
    [({}, False), ({"bug": "ReadsWithoutQuorum"}, True), ({"reads": "stale"}, False)],
)
@pytest.mark.parametrize("checks_early", [False, True])
def test_the_close_finds_a_stale_read_unless_the_promise_permits_it(start, options, is_red, checks_early):
    with fail_if(is_red, "Stale read"), start(nodes=3, **options) as cluster:
        if checks_early:
            cluster.client(cluster.leader()).write("y", 1)
            cluster.check()
        cluster.isolate(old := cluster.leader())
        for node in cluster.leader(other_than=old), old:
            with suppress(Refused, Indeterminate):
                cluster.client(node).write("x", node)
            with suppress(Refused, Indeterminate):
                cluster.client(node).read("x")


@pytest.mark.parametrize(("fault", "outcome"), [("kill", "allowed"), ("pause", "invalid")])
def test_the_close_permits_only_the_losses_of_the_promise(start, tmp_path, monkeypatch, fault, outcome):
    promise = Promise("Registers are linearizable", unless=(Exemption("crash"),))
    monkeypatch.setattr(Proconsul, "promises", lambda *_: {"register": promise})
    with fail_if(outcome == "invalid", "invalid"), start() as cluster:
        write(cluster, "x", 1)
        with cluster.fault(f"{fault}:n1"):
            cluster.sleep(1)
        cluster.sleep(1)
        read(cluster, "x", None)
    assert read_results(tmp_path / "latest").outcome == outcome
    assert "Registers are linearizable" in (tmp_path / "latest/report.html").read_text()


def test_without_a_promise_the_close_blames_only_a_test_that_records_calls(start, tmp_path, monkeypatch):
    monkeypatch.setattr(Proconsul, "promises", lambda *_: {})
    with start() as cluster:
        cluster.client("n1").write("x", 1)
        cluster.client("n1").read("x")
    assert read_results(tmp_path / "latest").outcome == "valid"
    with pytest.raises(AssertionError, match=r"(?s)unknown.*promises no other order"), start() as cluster:
        cluster.client("n1").write("x", 1)
        cluster.request("n1", "DELETE", "/v1/kv/x")
        cluster.client("n1").read("x")
    with pytest.raises(AssertionError, match="Recorded calls are linearizable"), start() as cluster:
        write(cluster, "x", 1)
        read(cluster, "x", None)


def test_the_history_has_each_recorded_outcome(start):
    with start() as cluster:
        write(cluster, b"x", b"1")
        with pytest.raises(TimeoutError), cluster.record("n1", "write", "x", 2):
            raise TimeoutError
        with pytest.raises(ConnectionError), cluster.record("n1", "write", "x", 3, refused=ConnectionError):
            raise ConnectionRefusedError
        with pytest.raises(Refused), cluster.record("n1", "delete", "x"):
            raise Refused("not the leader")
        with cluster.record("n1", "cas", "x", 7, 8) as call:
            call.result = False
        with pytest.raises(TypeError, match=r"assign `call\.result`"), cluster.record("n1", "read", "x"):
            pass
        read(cluster, "x", b"2")
    assert [(one.process, one.f, one.value, one.type) for _, one in cluster.history.pairs()] == [
        (0, "write", "1", "ok"),
        (0, "write", 2, "info"),
        (1, "write", 3, "fail"),
        (1, "write", None, "fail"),
        (1, "cas", [7, 8], "fail"),
        (1, "read", None, "info"),
        (2, "read", "2", "ok"),
    ]


def test_a_refused_write_that_is_read_fails_the_test(start):
    with pytest.raises(AssertionError, match="invalid"), start() as cluster:
        write(cluster, "x", 1)
        with suppress(OSError), cluster.record("n1", "write", "x", 2, refused=OSError):
            raise OSError
        read(cluster, "x", 2)


def test_a_call_that_is_still_open_does_not_hold_up_the_close(start, tmp_path):
    with start() as cluster:
        call = cluster.record("n1", "write", "x", 1).__enter__()
        read(cluster, "x", 1)
    call.__exit__(None, None, None)
    assert read_results(tmp_path / "latest").outcome == "valid"
    assert "the test ended first" in (tmp_path / "latest/history.jsonl").read_text()


def call(cluster, f, *arguments, result=None):
    with cluster.record("n1", f, *arguments) as recorded:
        recorded.result = result


def ping(cluster):
    call(cluster, "ping")
    cluster.ignore_calls("ping")


@pytest.mark.parametrize(
    "between",
    [
        lambda cluster: cluster.request("n1", "GET", "/v1/status/leader"),
        lambda cluster: cluster.request("n1", "DELETE", "/v1/kv/?recurse"),
        lambda cluster: cluster.request("n1", "PUT", "/v1/kv/x", 1),
        ping,
    ],
    ids=["GET", "DELETE", "PUT", "ping"],
)
@pytest.mark.parametrize(("value", "is_red"), [("apple", False), (None, True), ("", True)])
@pytest.mark.parametrize("checks", [False, True])
def test_no_other_request_excuses_a_lost_or_damaged_write(start, between, value, is_red, checks):
    with fail_if(is_red, "invalid"), start() as cluster:
        write(cluster, "x", "apple")
        between(cluster)
        read(cluster, "x", value)
        if checks:
            cluster.check()


@pytest.mark.parametrize("remedy", ["none", "record", "ignore"])
def test_a_fixture_that_seeds_a_key_records_or_declares_that(start, tmp_path, remedy):
    with fail_if(remedy == "none", r"record every write, or call cluster\.ignore_keys"), start() as cluster:
        cluster.client("n1").write("x", 1)
        with cluster.record("n1", "write", "x", 2) if remedy == "record" else nullcontext():
            cluster.request("n1", "PUT", "/v1/kv/x", 2)
        if remedy == "ignore":
            cluster.ignore_keys(b"x")
        assert cluster.client("n1").read("x") == 2
    is_named = "keys (x), because the test ignores them" in read_results(tmp_path / "latest").summary
    assert is_named == (remedy == "ignore")


def test_an_ignored_key_hides_no_other(start):
    with pytest.raises(AssertionError, match="key y"), start() as cluster:
        cluster.ignore_keys("x")
        for key in "xy":
            write(cluster, key, 1)
            read(cluster, key, None)


@pytest.mark.parametrize(("put", "get"), [("set", "get"), ("put", "get"), ("SET", "GET"), ("w", "read")])
@pytest.mark.parametrize("checks", [False, True])
@pytest.mark.parametrize("value", [1, None])
def test_a_register_may_have_the_names_of_a_library(start, put, get, checks, value):
    with fail_if(value is None, "invalid"), start() as cluster:
        call(cluster, put, "x", 1, result=True)
        call(cluster, get, "x", result=value)
        if checks:
            cluster.check()
        call(cluster, "compare_and_set", "x", 7, 8, result=False)
        call(cluster, "del", "x", result=1)
        call(cluster, get, "x", result=None)


@pytest.mark.parametrize(
    ("workload", "update", "query", "right", "wrong"),
    [
        ("counter", ("add", 5), "read", b"5", None),
        ("counter", ("add", 5), "get", 5, 10),
        ("set", ("write", 5), "read", 5, None),
        ("set", ("add", 5), "read", [5], []),
        ("set", ("add", "a"), "read", {b"a"}, set()),
        ("queue", ("enqueue", 5), "dequeue", 5, None),
        ("queue", ("enqueue", 5), "dequeue", 5, 6),
        ("stack", ("push", 5), "pop", 5, None),
    ],
)
def test_the_close_checks_each_promise_whose_operations_the_test_used(
    start, monkeypatch, workload, update, query, right, wrong
):
    monkeypatch.setattr(Proconsul, "promises", lambda *_: {workload: Promise("Nothing is lost")})
    for result in right, wrong:
        with (
            fail_if(result is wrong, "(?s)invalid.*Nothing is lost|Nothing is lost.*invalid"),
            start() as cluster,
        ):
            call(cluster, update[0], "x", update[1])
            call(cluster, query, "x", result=result)


def test_a_counter_may_begin_at_any_value_and_a_queue_may_keep_elements(start, tmp_path, monkeypatch):
    promises = {"counter": Promise("Counts"), "queue": Promise("Delivers")}
    monkeypatch.setattr(Proconsul, "promises", lambda *_: promises)
    with start() as cluster:
        read(cluster, "hits", 100)
        call(cluster, "add", "hits", 5)
        read(cluster, "hits", 105)
        call(cluster, "enqueue", "jobs", 1)
        call(cluster, "enqueue", "jobs", 2)
        call(cluster, "dequeue", "jobs", result=1)
    assert read_results(tmp_path / "latest").outcome == "valid"


@pytest.mark.parametrize("arguments", [("ping",), ("expire", "x", 10)])
@pytest.mark.parametrize("is_named", [False, True])
def test_a_recorded_call_that_nothing_judges_must_be_named(start, arguments, is_named):
    with fail_if(not is_named, rf"(?s)unknown.*recorded calls \({arguments[0]}\)"), start() as cluster:
        write(cluster, "x", 1)
        call(cluster, *arguments)
        read(cluster, "x", 1)
        if is_named:
            cluster.ignore_calls(arguments[0])


@pytest.mark.parametrize("is_named", [False, True])
def test_a_call_of_the_client_that_nothing_judges_must_be_named(start, is_named):
    with fail_if(not is_named, r"(?s)unknown.*calls \(scan\)"), start() as cluster:
        cluster.client("n1").write("x", 1)
        cluster.client("n1").scan("y")
        if is_named:
            cluster.ignore_calls("scan")


class Indifferent:
    name = "indifferent"

    def check(self, history):
        return splitbrain.Verdict(checker=self.name, valid="valid", summary="")


@pytest.mark.parametrize("value", [1, None])
def test_a_users_checker_does_not_replace_the_promise(start, value):
    with fail_if(value is None, "invalid"), start() as cluster:
        call(cluster, "set", "x", 1)
        call(cluster, "get", "x", result=value)
        cluster.check(Indifferent())


def fail(cluster, *arguments):
    with suppress(OSError), cluster.record("n1", *arguments):
        raise OSError("broken")


@pytest.mark.parametrize("arguments", [("get", "x"), ("set", "x", 2)])
@pytest.mark.parametrize("when", ["during", "after", "after, but once"])
def test_only_a_fault_or_a_success_excuses_a_failed_call(start, arguments, when):
    with fail_if(when == "after", "(?s)unknown.*no fault was in effect"), start() as cluster:
        write(cluster, "x", 1)
        with cluster.pause("n1"):
            fail(cluster, *arguments)
        cluster.wait_for_recovery()
        if when != "during":
            fail(cluster, *arguments)
        if when == "after, but once":
            write(cluster, "x", 3)
            read(cluster, "x", 3)


@pytest.mark.parametrize("jams", [False, True])
@pytest.mark.parametrize("waits", [False, True])
def test_the_close_repeats_a_write_that_failed_after_the_fault(start, monkeypatch, jams, waits):
    async def refuse(*_):
        raise Refused("read-only")

    original = ConsulKV.write
    with fail_if(jams, "(?s)No update has succeeded.*read-only"), start() as cluster:
        cluster.client("n1").write("x", 1)
        with cluster.pause("n1"):
            cluster.sleep(3)
        if waits:
            cluster.wait_for_recovery()
        monkeypatch.setattr(ConsulKV, "write", refuse)
        with pytest.raises(Refused):
            cluster.client("n1").write("x", 2)
        if not jams:
            monkeypatch.setattr(ConsulKV, "write", original)
        cluster.client("n1").read("x")


def test_a_violation_beside_a_request_that_may_have_changed_the_key_is_unknown(start):
    with pytest.raises(AssertionError, match=r"(?s)unknown.*its model lacks"), start() as cluster:
        write(cluster, "x", 1)
        call(cluster, "incr", "x")
        read(cluster, "x", 2)


@pytest.mark.parametrize("goes_on", [False, True])
def test_the_close_leaves_a_key_to_the_model_that_the_test_has_chosen(start, goes_on):
    with fail_if(goes_on, r"follow the last check\(\)"), start() as cluster:
        call(cluster, "put", "x", "a")
        call(cluster, "append", "x", "b")
        call(cluster, "get", "x", result="ab")
        cluster.check("kv")
        if goes_on:
            call(cluster, "get", "x", result="")


@pytest.mark.parametrize("succeeds_once", [False, True])
def test_a_history_without_any_success_is_unknown(start, succeeds_once):
    with fail_if(not succeeds_once, "No request of the test has succeeded"), start() as cluster:
        if succeeds_once:
            cluster.client("n1").write("x", 1)
        with cluster.kill("n1"), pytest.raises(Refused):
            cluster.client("n1").read("x")


def test_the_response_inside_a_failed_call_is_no_success(start):
    with pytest.raises(AssertionError, match="No request of the test has succeeded"), start() as cluster:  # noqa: SIM117
        with suppress(KeyError), cluster.record("n1", "write", "x", 1):
            raise KeyError(cluster.request("n1", "PUT", "/v1/wrong-path", 1).status)


def test_deletions_cannot_be_ignored_without_the_other_writes(start):
    with start() as cluster, pytest.raises(ValueError, match="has delete as a write"):
        cluster.ignore_calls("delete")


@pytest.mark.parametrize(
    "calls",
    [
        [("set", 1, True), ("set", 2, False), ("get", None, 1)],
        [("push", 1, None), ("push", 2, None), ("pop", None, 1)],
        [("append", "a", None), ("get", None, "a")],
    ],
    ids=["a refused write", "a queue with a stack's names", "a text"],
)
def test_calls_that_may_mean_something_else_blame_no_system(start, tmp_path, calls):
    with pytest.raises(AssertionError, match=r"check\(\)"), start() as cluster:
        for f, value, result in calls:
            call(cluster, f, "x", *filter(None, [value]), result=result)
    assert read_results(tmp_path / "latest").outcome == "unknown"


@pytest.mark.parametrize(("left", "is_red"), [(["b"], False), (["a", "b"], True)])
def test_the_removal_of_an_element_is_no_deletion_of_its_key(start, left, is_red):
    with fail_if(is_red, "invalid"), start() as cluster:
        read(cluster, "s", ["a", "b"])
        call(cluster, "remove", "s", "a")
        read(cluster, "s", left)


def test_a_test_that_records_nothing_passes_on_its_assertions(start, tmp_path):
    with start() as cluster, cluster.kill("n1"):
        assert not cluster.is_running("n1")
    assert read_results(tmp_path / "latest").outcome == "valid"


def test_a_lone_mismatch_is_an_answer(start, tmp_path):
    with start() as cluster:
        assert not cluster.client("n1").cas("x", 1, 2)
    assert read_results(tmp_path / "latest").outcome == "valid"


@pytest.mark.parametrize(
    ("values", "message"), [(["on", "off", "on"], "unknown.*compares a version"), (["off", "on"], "invalid")]
)
def test_a_mismatch_is_in_doubt_only_if_a_version_can_explain_it(start, values, message):
    with pytest.raises(AssertionError, match=f"(?s){message}"), start() as cluster:
        for value in values:
            write(cluster, "x", value)
        call(cluster, "cas", "x", "on", "off", result=False)


@pytest.mark.parametrize("later", ["on", None])
def test_data_from_before_the_test_is_no_violation_but_its_loss_is(start, later):
    with fail_if(later is None, "invalid"), start() as cluster:
        read(cluster, "setting", "on")
        read(cluster, "x", 7)
        write(cluster, "x", 1)
        read(cluster, "x", 1)
        read(cluster, "setting", later)


def test_check_leaves_out_a_request_without_a_key_and_still_judges_across_it(start):
    with pytest.raises(AssertionError, match="invalid"), start() as cluster:
        write(cluster, "x", 1)
        cluster.request("n1", "GET", "/v1/status/leader")
        read(cluster, "x", 1)
        assert "requests without a model (GET)" in cluster.check().summary
        cluster.request("n1", "PUT", "/v1/kv/other", 1)
        read(cluster, "x", None)
        cluster.check()


@pytest.mark.parametrize("model", ["cas-register", "consistent-prefix"])
def test_a_repeated_check_searches_once_and_still_finds_a_violation(start, monkeypatch, model):
    searches, run = [], checking.run_checker_with_timeout
    monkeypatch.setattr(checking, "run_checker_with_timeout", lambda *a: searches.append(1) or run(*a))
    with pytest.raises(AssertionError, match="invalid"), start() as cluster:
        for number in range(30):
            with suppress(OSError), cluster.record("n1", "write", "x", number % 4):
                if number % 7 == 6:
                    raise OSError
            read(cluster, "x", number % 4)
            cluster.check(model)
        assert len(searches) == 1
        write(cluster, "x", "last")
        read(cluster, "x", "never written")
        cluster.check(model)


def draw_events(draw):
    events, pending, idle = [], {}, [0, 1]
    for index in range(16):
        if idle and (not pending or draw.random() < 0.3):
            f, values = draw.choice(["read", "write", "cas"]), [draw.choice([None, 1, 2]) for _ in "ab"]
            value = {"read": None, "write": values[0], "cas": values}[f]
            events.append(pending.setdefault(idle[-1], Op(index, index, "invoke", idle.pop(), f, "x", value)))
            continue
        begun = pending.pop(draw.choice([*pending]))
        kind = draw.choices(["ok", "fail", "info"], [5, 1, 1])[0]
        value = draw.choice([None, 1, 2]) if (begun.f, kind) == ("read", "ok") else begun.value
        code = ErrorCode.MISMATCH if (begun.f, kind) == ("cas", "fail") else None
        events.append(Op(index, index, kind, begun.process, begun.f, "x", value, code=code))
        idle.append(index + 2 if kind == "info" else begun.process)
    return events


@pytest.mark.parametrize("histories", [150, pytest.param(5000, marks=pytest.mark.nightly)])
def test_the_witness_accepts_only_what_the_checker_accepts(histories):
    accepted = rejected = 0
    for seed in range(histories):
        events, witness = draw_events(random.Random(seed)), Witness(CasRegister(), is_strict_register=True)
        for end, event in enumerate(events, 1):
            is_explained = witness.extend([event])
            if event.type == "invoke":
                continue
            if Linearizable(evidence_max=0).check(History(events[:end])).valid == "invalid":
                assert not is_explained, seed
                rejected += 1
                break
            accepted += is_explained
    assert min(accepted, 2 * rejected) > histories
