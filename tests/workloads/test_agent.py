"""The workloads `agent`, `tokens` and `leases` on a simulated proconsul, with and without bugs."""

import pytest

from splitbrain.harness.generator import Operation
from splitbrain.harness.scenarios.scenario import simulate_seed
from splitbrain.harness.simulation.sweep import SweepPlan
from splitbrain.harness.systems.clients import Refused
from splitbrain.impl.server.guard import AclGuard
from splitbrain.workloads._consul_api import ConsulApi
from splitbrain.workloads.agent import AgentWorkload
from splitbrain.workloads.tokens import TokensWorkload


def run(workload, nodes=1, seed=1, **plan):
    extra = {"features": "", "config_style": "0"}
    plan = {"nemesis": "none", "nodes": nodes, "servers": 1, "rate": 60.0, "extra": extra, **plan}
    return simulate_seed(SweepPlan(workloads=(workload,), **plan).build_test_record(workload, seed))


def list_kinds(outcome):
    return {one.kind for verdict in outcome.results.verdicts for one in verdict.evidence}


@pytest.mark.parametrize(
    ("workload", "plan"),
    [
        ("agent", {"time_limit": 2.0, "rate": 10.0}),
        ("tokens", {"time_limit": 40.0, "rate": 4.0}),
        *(
            (name, {"nodes": 4, "servers": 3, "nemesis": "partition,kill"})
            for name in ("agent", "tokens", "leases")
        ),
    ],
)
@pytest.mark.nightly(keep=1)
def test_proconsul_passes_every_stage(workload, plan):
    results = run(workload, **plan).results
    assert results.outcome == "valid", results.summary
    assert not [one.summary for one in results.verdicts if "untested" in one.details]


@pytest.mark.parametrize(
    ("bug", "kind"),
    [
        ("KeepsOlderRegistration", "wrong-service"),
        ("NeverExpiresTtlChecks", "wrong-status"),
        ("ResolvesCriticalInstances", "wrong-answer"),
    ],
)
@pytest.mark.nightly
def test_known_bugs_are_found(bug, kind):
    assert kind in list_kinds(run("agent", bug=bug))


@pytest.mark.nightly
def test_a_token_that_stays_cached_is_found(monkeypatch):
    fetch = AclGuard._fetch_and_cache_token

    async def fetch_once(self, secret, cached):
        return cached.identity if cached else await fetch(self, secret, cached)

    monkeypatch.setattr(AclGuard, "_fetch_and_cache_token", fetch_once)
    assert {"late-revocation", "expired-token"} <= list_kinds(run("tokens", nodes=2, time_limit=40.0))


TOKEN = {"rights": {"key": "write"}, "role": False, "scope": "", "expires": 0}


@pytest.mark.parametrize(
    ("workload", "refused", "operations"),
    [
        (AgentWorkload, "GET kv/handled", [Operation("example", "x", "watches of keys")]),
        (
            TokensWorkload,
            "GET agent/host",
            [
                Operation("create", TOKEN, 0),
                Operation("use", ["PUT kv/guarded", "GET agent/host"], 0, time=10**9),
            ],
        ),
    ],
)
def test_a_refusal_after_a_write_is_no_violation(monkeypatch, workload, refused, operations):
    send = ConsulApi.send

    async def send_or_refuse(self, request, *rest):
        if request.startswith(refused):
            raise Refused("the agent is down")
        return await send(self, request, *rest)

    monkeypatch.setattr(ConsulApi, "send", send_or_refuse)
    monkeypatch.setattr(workload, "generator", lambda self, test: operations)
    monkeypatch.setattr(workload, "get_seconds_to_run_after_heal", lambda self, test: 0.0)
    outcome = run(workload.name, time_limit=2.0)
    assert any("the agent is down" in str(op.error) for op in outcome.history.ops)
    assert outcome.results.outcome == "unknown", outcome.results.summary
