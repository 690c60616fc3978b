"""The workloads `security`, `snapshot` and `configuration` on simulated clusters."""

import pytest

from splitbrain.harness.scenarios.scenario import simulate, simulate_seed
from splitbrain.harness.simulation.seeds import SweepPlan
from splitbrain.impl.server.agent_tokens import AgentTokens
from splitbrain.impl.state import Store


def run(workload, **fields):
    fields = {"nodes": 3, "servers": 3, "rate": 10, "time_limit": 1, "nemesis": "none"} | fields
    return simulate_seed(SweepPlan(workloads=(), **fields).build_test_record(workload, 1))


def list_kinds(result):
    return {one.kind for verdict in result.results.verdicts for one in verdict.evidence}


@pytest.mark.nightly
@pytest.mark.parametrize("workload", ["security", "snapshot", "configuration"])
def test_a_run_with_all_features_is_valid_and_replays(workload):
    extra = {"features": "acl,dns,encrypt,tls", "config_style": "3"}
    first = run(workload, nemesis="kill,maintenance", time_limit=8, extra=extra)
    assert first.results.outcome == "valid", first.results.summary
    again = simulate(first.scenario)
    assert [one for one in again.history.ops if one.node] == [one for one in first.history.ops if one.node]


def test_a_removed_key_that_still_works_is_found():
    assert list_kinds(run("security", bug="AcceptsRemovedGossipKey")) == {"removed-key"}


@pytest.mark.nightly
def test_a_restore_that_wakes_no_query_is_found(monkeypatch):
    monkeypatch.setattr(Store, "mark_all_tables_replaced", lambda self: None)
    monkeypatch.setattr("splitbrain.impl.simulation.watch.is_left_to_other_checks", lambda make: True)
    assert "missed-wakeup" in list_kinds(run("snapshot", nodes=1, servers=1, time_limit=12))


def test_an_ignored_token_is_found(monkeypatch):
    async def ignore(self, name, token):
        return

    monkeypatch.setattr(AgentTokens, "set_token", ignore)
    assert list_kinds(run("configuration", nodes=1, servers=1)) == {"token"}


@pytest.mark.nightly
def test_a_malformed_log_line_is_found(monkeypatch):
    monkeypatch.setattr("splitbrain.impl.telemetry.logs._get_level_name", lambda record: "?")
    assert list_kinds(run("configuration", nodes=1, servers=1)) == {"monitor"}
