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


def test_without_a_promise_the_close_judges_only_a_test_that_records_calls(start, tmp_path, monkeypatch):
    monkeypatch.setattr(Proconsul, "promises", lambda *_: {})
    with start() as cluster:
        cluster.client("n1").write("x", 1)
        cluster.client("n1").read("x")
    assert "keys (x), because the system promises no order" in read_results(tmp_path / "latest").summary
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


@pytest.mark.parametrize(
    ("before", "between", "is_red"),
    [(None, None, True), ("DELETE", None, True), (None, "GET", True), (None, "DELETE", False)],
)
def test_a_request_without_a_model_excuses_only_what_it_may_have_done(
    start, tmp_path, before, between, is_red
):
    with fail_if(is_red, "invalid"), start() as cluster:
        if before:
            cluster.request("n1", before, "/v1/kv/?recurse")
        write(cluster, "x", 1)
        if between:
            cluster.request("n1", between, "/v1/kv/?recurse")
        read(cluster, "x", None)
    assert is_red or "the keys (x), because a command" in read_results(tmp_path / "latest").untested[0]


@pytest.mark.parametrize(("path", "is_red"), [("/v1/kv/other", True), ("/v1/kv/x", False)])
def test_a_put_excuses_an_old_value_only_of_the_key_that_it_names(start, path, is_red):
    with fail_if(is_red, "record every write"), start() as cluster:
        write(cluster, "x", 1)
        write(cluster, "x", 2)
        cluster.request("n1", "PUT", path, 1)
        read(cluster, "x", 1)


@pytest.mark.parametrize(("reads_first", "checks"), [(False, False), (True, False), (False, True)])
def test_an_own_client_explains_only_an_unknown_value_and_only_at_the_close(start, reads_first, checks):
    with fail_if(reads_first or checks, "invalid"), start() as cluster:
        cluster._session.has_given_address = True  # the simulator has no addresses
        if reads_first:
            read(cluster, "x", 0)
        write(cluster, "x", 1)
        read(cluster, "x", 0)
        if checks:
            cluster.check()


def test_a_lone_mismatch_and_unknown_functions_leave_nothing_to_judge(start, tmp_path):
    with start() as cluster:
        assert not cluster.client("n1").cas("x", 1, 2)
        with cluster.record("n1", "set", "y", 1):
            pass
    assert "recorded calls (set), because it knows only" in read_results(tmp_path / "latest").untested[0]


def test_a_key_that_is_left_out_hides_no_other(start):
    with pytest.raises(AssertionError, match="key y"), start() as cluster:
        cluster.client("n1").write("x", 1)
        cluster.request("n1", "PUT", "/v1/kv/x", 2)
        assert cluster.client("n1").read("x") == 2
        write(cluster, "y", 1)
        read(cluster, "y", None)


def test_data_from_before_the_test_is_no_violation(start, tmp_path):
    with start() as cluster:
        read(cluster, "setting", "on")
        read(cluster, "x", 7)
        write(cluster, "x", 1)
        read(cluster, "x", 1)
    assert "keys that the test never wrote (setting)" in read_results(tmp_path / "latest").summary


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
