"""The simulator finds an operation that is recorded as `fail` and took effect, and accuses no other."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from splitbrain.harness.history import Op
from splitbrain.harness.scenarios.scenario import read, simulate
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.consul_api.client import ConsulKV
from splitbrain.harness.worlds.attempts import (
    ATTEMPT,
    OperationAttempt,
    exclude_from_current_attempt,
    get_unfinished_attempt,
)
from splitbrain.harness.worlds.sim.ledger import INVARIANT, WriteTracker
from splitbrain.impl.features import sessions
from splitbrain.impl.features.events import FireEvent
from splitbrain.impl.simulation.watch import ClusterInvariantChecker

FOUND = f"invalid: {INVARIANT}"
QUIET = {"nodes": 2, "servers": 1, "time_limit": 3.0, "rate": 30.0}


def request(ledger, change):
    attempt = OperationAttempt()
    token = ATTEMPT.set(attempt)
    ledger.record_request(change)
    ATTEMPT.reset(token)
    return attempt


def complete(attempt, type_):
    attempt.complete(
        Op(index=7, time=0, type=type_, process=3, f="write", key="k", value=1, node="n2", error="no")
    )


@pytest.mark.parametrize("effect_first", [True, False])
def test_an_effect_counts_before_and_after_the_failure(effect_first):
    found = []
    ledger = WriteTracker(found.append)
    attempt = request(ledger, "x")
    steps = [lambda: complete(attempt, "fail"), lambda: ledger.record_applied_write("x", 1, "n1 applied it")]
    for step in reversed(steps) if effect_first else steps:
        assert not found
        step()
    said = "event 7 records `write k 1` of process 3 on n2 as failed (no), but n1 applied it"
    assert found == [f"{INVARIANT}: {said}"]


@pytest.mark.parametrize("other", ["ok", "info", "open", "own"])
def test_an_equal_request_that_did_not_fail_explains_one_effect(other):
    found = []
    ledger = WriteTracker(found.append)
    complete(request(ledger, "x"), "fail")
    if other == "own":
        ledger.record_internal_write_request("x")
    elif other == "open":
        request(ledger, "x")
    else:
        complete(request(ledger, "x"), other)
    for node in ("n1", "n2"):
        ledger.record_applied_write("x", 1, f"{node} applied it")
    assert not found
    ledger.record_applied_write("x", 2, "n1 applied it again")
    assert len(found) == 1


def test_auxiliary_and_late_requests_belong_to_no_operation():
    attempt = OperationAttempt()
    token = ATTEMPT.set(attempt)
    with exclude_from_current_attempt():
        assert get_unfinished_attempt() is None
    assert get_unfinished_attempt() is attempt
    complete(attempt, "fail")
    assert get_unfinished_attempt() is None
    ATTEMPT.reset(token)


def test_an_event_whose_response_is_lost_has_an_unknown_outcome(monkeypatch):
    scenario = read(Path(__file__).with_name("events-resent.json"))
    played = simulate(scenario)
    assert played.results.outcome != "invalid"
    assert {end.type for begin, end in played.history.pairs() if (begin.f, begin.node) == ("fire", "n2")} == {
        "info"
    }

    monkeypatch.setattr(FireEvent, "has_side_effects", False)  # so a client agent resends it
    assert simulate(scenario).failure == "invalid: Writes Are Sent Once"
    monkeypatch.setattr("splitbrain.impl.simulation.watch.is_left_to_other_checks", lambda make: True)
    resent = simulate(scenario)
    assert resent.failure == FOUND
    assert re.search(r'`fire "e6"` .* on n2 .*No known Consul servers.*n1 delivered', resent.results.summary)


@pytest.mark.parametrize(
    ("workload", "method", "effect"),
    [
        ("register", "cas", "applied it as log entry"),
        ("register", "delete", "applied it as log entry"),
        ("bank", "write_all", "applied it as log entry"),
        ("lock", "acquire", "applied it as log entry"),
        ("lock", "release", "applied it as log entry"),
        ("semaphore", "acquire_semaphore_slot", "applied it as log entry"),
        ("leader", "_renew_session", "n1 renewed the session"),
        ("events", "fire_event", "n1 delivered the event"),
        ("services", "register", " registered "),
        ("services", "deregister", " deregistered "),
    ],
)
def test_an_adapter_that_denies_an_effect_is_found(play, monkeypatch, workload, method, effect):
    honest = getattr(ConsulKV, method)

    async def denying(self, *arguments):
        result = await honest(self, *arguments)
        if method == "_renew_session" and result is None:
            return
        raise Refused("denied")

    monkeypatch.setattr(ConsulKV, method, denying)
    played = play(workload, "none", 1, **QUIET | {"rate": 100.0})
    assert played.failure == FOUND
    assert effect in played.results.summary


@pytest.mark.parametrize(
    ("workload", "refusal"), [("register", "the value was not"), ("semaphore", "all places")]
)
def test_a_refusal_in_the_log_is_no_effect_and_the_check_changes_no_run(play, monkeypatch, workload, refusal):
    checked = play(workload, "none", 1, **QUIET)
    assert checked.failure is None
    assert any(refusal in (op.error or "") for op in checked.history.ops)
    monkeypatch.setattr(ClusterInvariantChecker, "report_to", lambda self, ledger: None)
    assert list(play(workload, "none", 1, **QUIET).history.ops) == list(checked.history.ops)


def test_a_session_that_expires_is_not_blamed_on_a_refused_release(play, monkeypatch):
    apply = sessions.Destroy.apply
    expired = []

    def noting(self, store, index):
        expired.append(self.id)
        return apply(self, store, index)

    async def refused(self, key):
        answer = await self._client.request("PUT", f"/v1/session/destroy/{self._sessions[key]}?dc=nowhere")
        released.add(self._sessions[key])
        raise Refused(answer.text())

    released = set()
    monkeypatch.setattr(sessions.Destroy, "apply", noting)
    monkeypatch.setattr(ConsulKV, "release", refused)
    assert play("lock", "none", 1, **QUIET).failure != FOUND
    assert released & set(expired)
