"""Scripted clusters in the simulator: checks of their requests, blocks that undo faults, and turn-taking."""

import gc
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from functools import partial

import pytest

import splitbrain
from splitbrain import IMPOSSIBLE, Indeterminate, Model, Refused, SetupError, Verdict
from splitbrain.checkers.script import reveal_requests
from splitbrain.harness.cli import main
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.scripted.requests import copy_as_json
from splitbrain.harness.scripted.session import Session
from splitbrain.harness.store import read_results
from splitbrain.harness.systems.consul_api.client import ConsulKV
from splitbrain.harness.verdict import UNTESTED
from splitbrain.harness.worlds import InjectionError


@pytest.fixture
def start(tmp_path):
    return partial(splitbrain.start_cluster, world="sim", nodes=3, seed=1, op_timeout=1, store=tmp_path)


def read_from_a_deposed_leader(cluster):
    old = cluster.leader()
    cluster.client(old).write("x", 1)
    with cluster.isolate(old):
        new = cluster.client(cluster.leader(other_than=old))
        new.write("x", 2)
        new.read("x")
        with suppress(Refused, Indeterminate):
            cluster.client(old).read("x")


def test_a_stale_read_fails_the_check_and_its_page_has_the_proof(start, tmp_path):
    with pytest.raises(AssertionError, match=r"(?s)Stale read on key x.*report: "):  # noqa: SIM117
        with start(bug="ReadsWithoutQuorum") as cluster:
            read_from_a_deposed_leader(cluster)
            cluster.check()
    run = tmp_path / "latest"
    (verdict,) = read_results(run).verdicts
    assert (verdict.checker, verdict.valid, verdict.evidence[0].kind) == (
        "linearizable",
        "invalid",
        "stale-read",
    )
    page = (run / "report.html").read_text()
    assert "n1 · process" in page or "n2 · process" in page or "n3 · process" in page
    assert "write(&#39;x&#39;, 2)" in page
    assert not (run / "scenario.json").exists(), "it would lack the requests"
    assert main(["check", str(run)]) == 1


def test_a_correct_system_passes_and_its_later_requests_are_checked_too(start, tmp_path):
    with start() as cluster:
        read_from_a_deposed_leader(cluster)
        assert cluster.check().valid == "valid"
        cluster.wait_for_recovery()
        cluster.client("n1").read("x")
    results = read_results(tmp_path / "latest")
    assert (results.outcome, results.untested) == ("valid", [])


def test_a_weaker_model_allows_the_stale_read_and_a_caught_failure_stays_in_the_report(start, tmp_path):
    with pytest.warns(UserWarning, match="invalid: linearizable"), start(bug="ReadsWithoutQuorum") as cluster:
        read_from_a_deposed_leader(cluster)
        assert cluster.check("consistent-prefix").valid == "allowed"
        with pytest.raises(AssertionError, match="Stale read"):
            cluster.wait_until(cluster.check)
        assert cluster.check("sessions:read-your-writes").valid in ("valid", "allowed")
    assert read_results(tmp_path / "latest").outcome == "invalid"


def test_a_background_load_does_not_speak_for_the_tests_requests(start, tmp_path):
    with pytest.warns(UserWarning) as caught, start(workload="register", rate=20) as cluster:
        cluster.client("n1").write("x", 1)
        cluster.sleep(2)
    assert any("left out the keys (x)" in str(one.message) for one in caught)
    assert read_results(tmp_path / "latest").outcome == "valid"


@pytest.mark.filterwarnings("ignore:splitbrain")
def test_beside_a_load_a_proof_names_the_tests_requests(start, tmp_path):
    with start(workload="register", rate=20) as cluster:
        cluster.sleep(2)
        cluster.client("n1").write("x", 1)
        cluster.sleep(1)
        cluster.client("n2").read("x")
        with pytest.raises(AssertionError):
            cluster.check(ForgetfulRegister)
    events = reveal_requests(History.read(tmp_path / "latest/history.jsonl").ops)
    (verdict,) = (one for one in read_results(tmp_path / "latest").verdicts if one.valid == "invalid")
    assert {events[at].key for at in verdict.evidence[0].operations} == {"x"}


class ForgetfulRegister(Model):
    functions = frozenset({"read", "write"})

    def step(self, state, call):
        return state if call.f == "write" or call.may_have_returned(None) else IMPOSSIBLE


class Successes(Model):
    functions = frozenset({"GET"})

    def step(self, state, call):
        return state if (call.argument, call.result[0]) == (["/v1/status/leader", None], 200) else IMPOSSIBLE


class Counted:
    name = "counted"

    def check(self, history):
        return Verdict(checker=self.name, valid="valid", summary=f"{len(history.operations)} operations")


def test_a_request_without_a_model_is_refused_until_it_gets_one(start):
    with start() as cluster:
        with pytest.raises(AssertionError, match="No request of the test has succeeded"):
            cluster.check()
        cluster.request("n1", "GET", "/v1/status/leader")
        with pytest.raises(
            ValueError, match="GET /v1/status/leader to n1: the model has only cas, read, write"
        ):
            cluster.check()
        with pytest.raises(ValueError, match="no model 'registre'"):
            cluster.check("registre")
        with pytest.raises(TypeError, match="takes a model's name"):
            cluster.check(Counted)
        assert cluster.check(Successes).valid == "valid"
        assert cluster.check(Counted()).summary == "1 operations"


def test_the_history_has_each_request_as_the_models_know_it(start):
    with start() as cluster:
        client = cluster.client("n1")
        client.write("x", 1)
        assert (client.cas("x", 1, 2), client.cas("x", 1, 3)) == (True, False)
        with cluster.pause("n1"), pytest.raises(Indeterminate):
            client.write("y", 1)
        cluster.wait_for_recovery()
        client.delete("x")
        assert client.read("x") is None
        cluster.check()
    assert [(one.process, one.f, one.key, one.value, one.type) for _, one in cluster.history.pairs()] == [
        (0, "write", "x", 1, "ok"),
        (0, "cas", "x", [1, 2], "ok"),
        (0, "cas", "x", [1, 3], "fail"),
        (0, "write", "y", 1, "info"),
        (1, "write", "x", None, "ok"),
        (1, "read", "x", None, "ok"),
    ]
    assert [begun.f for begun, _ in cluster.history.nemesis][:2] == ["start-pause", "stop-pause"]


@pytest.mark.parametrize("old", [1, 2])
def test_a_cas_that_returns_false_has_seen_another_value(start, monkeypatch, old):
    async def refuse(*_):
        return False

    monkeypatch.setattr(ConsulKV, "cas", refuse)
    fails = pytest.raises(AssertionError, match="Wrong mismatch") if old == 1 else nullcontext()
    with fails, start() as cluster:
        cluster.client("n1").write("x", 1)
        assert not cluster.client("n1").cas("x", old, 3)
        cluster.check()


class OneWriter(Model):
    """A register that only its first client may use."""

    functions = frozenset({"write", "read"})
    by_process = True

    def step(self, state, call):
        return call.process if state in (None, call.process) else IMPOSSIBLE


@pytest.mark.parametrize("is_kept", [True, False])
def test_a_client_keeps_its_identity_after_a_timeout(start, is_kept):
    with nullcontext() if is_kept else pytest.raises(AssertionError, match="invalid"), start() as cluster:
        client = cluster.client("n1")
        client.write("x", 1)
        with cluster.pause("n1"), pytest.raises(Indeterminate):
            client.write("x", 2)
        cluster.wait_for_recovery()
        (client if is_kept else cluster.client("n1")).read("x")
        cluster.check(OneWriter)


@pytest.mark.parametrize(("times_out", "valid"), [(False, "invalid"), (True, "unknown")])
def test_a_session_is_in_doubt_after_its_client_reconnected(start, monkeypatch, times_out, valid):
    async def forget(*_):
        return None

    monkeypatch.setattr(ConsulKV, "read", forget)
    monkeypatch.setattr(splitbrain.Proconsul, "promises", lambda *_: {})  # it would break those in any case
    with pytest.raises(AssertionError, match=f"sessions: {valid}"), start() as cluster:
        client = cluster.client("n1")
        client.write("x", 1)
        if times_out:
            with cluster.pause("n1"), pytest.raises(Indeterminate):
                client.write("y", 1)
        client.read("x")
        cluster.check("sessions:read-your-writes")


def test_any_value_can_be_recorded_and_large_ones_stay_distinct():
    large = ["a" * 100_000, "a" * 100_000, "a" * 99_999 + "b"]
    first, same, other = map(copy_as_json, large)
    assert first == same != other and len(first) < 100
    assert copy_as_json((1, print)) == [1, repr(print)]
    assert copy_as_json("\ud800") != copy_as_json("\ud801")


def serves(cluster, node):
    with suppress(AssertionError):
        return cluster.wait_until(lambda: cluster.client(node).read("x") is None, timeout=10)
    return False


def test_a_block_undoes_its_own_fault_and_no_other(start):
    with start(nodes=5, servers=5) as cluster:
        for inject in (cluster.isolate, cluster.kill, cluster.pause):
            with inject("n1"):
                with suppress(KeyError), inject("n1", "n2"):
                    assert not serves(cluster, "n2")
                    raise KeyError
                assert serves(cluster, "n2") and not serves(cluster, "n1")
            assert serves(cluster, "n1")
        with cluster.kill("n1"), cluster.isolate("n2"):
            cluster.restart("n1")
            cluster.heal()
        with cluster.slow("n1", seconds=0.01), cluster.slow("n2", seconds=0.02):
            pass
    delays = [one for one in list_injected_faults(cluster.history) if one.kind == "network"]
    assert [one.record.shape.latency_ms for one in delays] == [10, 20]
    assert delays[0].begin_ns <= delays[1].begin_ns <= delays[1].end_ns <= delays[0].end_ns


def test_time_advances_only_in_calls_and_two_clusters_with_one_seed_agree(start):
    before = sys.stdout, os.environ, os.environ.get("TZ"), gc.isenabled()
    with start() as one, start() as other:
        assert (sys.stdout, os.environ, os.environ.get("TZ")) == before[:3]
        assert os.environ is before[1]
        for cluster in (one, other):
            read_from_a_deposed_leader(cluster)
            cluster.sleep(2.5)
            cluster.client("n2").read("x")
    assert list(one.history.ops) == list(other.history.ops)
    assert 2.5e9 <= one.history.ops[-2].time - one.history.ops[-3].time < 2.51e9
    assert gc.isenabled() == before[3]


def test_a_second_thread_is_refused_even_if_its_error_is_lost(start):
    with pytest.raises(AssertionError, match=r"unknown.*a second thread"), start() as cluster:  # noqa: SIM117
        with ThreadPoolExecutor() as pool:
            refusal = pool.submit(cluster.kill, "n1").exception()
    assert isinstance(refusal, RuntimeError)


@pytest.mark.parametrize(("error", "outcome"), [(AssertionError, "invalid"), (KeyboardInterrupt, "unknown")])
def test_an_exception_ends_the_run_and_names_its_report(start, tmp_path, error, outcome):
    cluster = start()
    with pytest.raises(error) as caught:
        try:
            cluster.kill("n1")
            raise error("the test's own")
        finally:
            cluster.close()
    assert caught.value.__notes__[0].endswith("report.html")
    assert read_results(tmp_path / "latest").outcome == outcome
    cluster.close()
    with pytest.raises(InjectionError, match="the cluster is shut down"):
        cluster.leader()


def test_wrong_options_are_one_error(start):
    with pytest.raises(SetupError, match=r"start_cluster\(\) has no keyword 'nodez'"):
        start(nodez=3)
    with pytest.raises(SetupError, match="etcd"):
        start(system="etcd")


def test_the_body_of_a_request_is_not_stored(start, tmp_path):
    login = {"user": "bob", "pin": "quince-4711"}
    with start() as cluster:
        response = cluster.request("n1", "PUT", "/v1/kv/login", login)
    ((sent, answered),) = cluster.history.pairs()
    assert (sent.value, answered.value) == (["/v1/kv/login", login], [200, response.text()])
    stored = (tmp_path / "latest/history.jsonl").read_text()  # the report's archive has this file
    assert "/v1/kv/login" in stored and "quince" not in stored


def test_an_outer_cluster_leaves_the_proof_of_an_inner_one(start, tmp_path):
    with pytest.raises(AssertionError, match="Stale read on key x"):  # noqa: SIM117
        with start(store=tmp_path / "outer"), start(bug="ReadsWithoutQuorum") as inner:
            read_from_a_deposed_leader(inner)
            inner.check()
    assert "assertions held" not in read_results(tmp_path / "outer/latest").summary


@pytest.mark.filterwarnings("ignore:splitbrain")
def test_a_key_that_the_load_writes_is_refused_and_is_no_violation(start, tmp_path):
    with start(workload="register", rate=50) as cluster:
        cluster.sleep(2)
        assert cluster.client("n1").read("r0") is not None
        with pytest.raises(ValueError, match="the key 'r0', which the workload uses too"):
            cluster.check()
        cluster.ignore_keys("r0")
    assert read_results(tmp_path / "latest").outcome == "valid"


def test_a_check_without_a_successful_read_says_that_it_could_not_fail(start):
    with pytest.warns(UserWarning, match="No read succeeded"), start() as cluster:
        cluster.client("n1").write("x", 1)
        with cluster.kill("n2"), suppress(Refused):
            cluster.client("n2").read("x")
        cluster.check()


def test_ctrl_c_during_the_set_up_leaves_no_simulation_running(start, monkeypatch):
    def interrupt(session, future):
        raise KeyboardInterrupt

    monkeypatch.setattr(Session, "_await", interrupt)
    before = {*threading.enumerate()}
    with pytest.raises(KeyboardInterrupt):
        start()
    assert "splitbrain" not in {one.name for one in {*threading.enumerate()} - before}


def test_a_close_during_an_error_claims_no_assertions(start, tmp_path):
    cluster = start()
    with pytest.raises(Refused):
        try:
            cluster.client("n1").write("x", 1)
            cluster.kill("n1")
            cluster.client("n1").read("x")
        finally:
            cluster.close()
    summary = read_results(tmp_path / "latest").summary
    assert summary.startswith("script: The cluster got 2 requests, and was closed during Refused.")


def test_a_successful_exit_does_not_hide_a_run_that_has_not_passed(start):
    with pytest.raises(AssertionError, match="a second thread"), start() as cluster:
        with ThreadPoolExecutor() as pool:
            pool.submit(cluster.kill, "n1")
        sys.exit(0)


@pytest.mark.parametrize(("fault", "undo"), [("isolate", r"heal\(\)"), ("pause", r"resume\('n1'\)")])
def test_a_wait_for_recovery_during_a_fault_does_not_blame_the_system(start, tmp_path, fault, undo):
    with pytest.raises(AssertionError, match=f"still in effect.* call {undo} before"), start() as cluster:
        getattr(cluster, fault)("n1")
        cluster.wait_for_recovery()
    assert read_results(tmp_path / "latest").outcome == "unknown"


def test_isolating_every_node_says_that_no_other_is_left(start):
    with start(nodes=1) as cluster, pytest.raises(ValueError, match="no other node to cut n1 off from"):
        cluster.isolate("n1")


def test_a_cas_that_succeeded_or_was_refused_leaves_nothing_unjudged(start):
    with start() as cluster:
        assert cluster.client("n1").cas("x", None, 1)
        with cluster.kill("n2"), pytest.raises(Refused):
            cluster.client("n2").cas("x", 1, 2)
        assert UNTESTED not in cluster.check().details


def test_reaching_the_time_limit_names_the_keyword(start):
    with (
        pytest.raises(InjectionError, match="raise the keyword `time_limit`"),
        start(time_limit=5) as cluster,
    ):
        cluster.sleep(60)


def test_a_list_of_nodes_and_an_unknown_method_get_their_remedies(start):
    with start() as cluster:
        with pytest.raises(ValueError, match=r"put \* before the list"):
            cluster.isolate(cluster.others("n1"))
        with pytest.raises(AttributeError, match=r"no method 'get', only .*cas, .*read, .*write"):
            cluster.client("n1").get("x")
        cluster.client("n1").read("x")
