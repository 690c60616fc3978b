"""The adapters of Consul and proconsul: which errors prove anything, and what is promised."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.consul.adapter import Consul
from splitbrain.harness.systems.consul_api.client import check_response
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.systems.support.http import HttpResponse
from splitbrain.impl.server.rate_limits import RETRY_LATER

THREE = Options(("n1", "n2", "n3"), 3)
TWO_DATACENTERS = Options(("n1", "n2"), 1, datacenters=2)
NO_SERVERS = HttpResponse(500, {}, b"No known Consul servers")


def client(system, *answers):
    kv = asyncio.run(system.open_key_value_client(None, THREE, "n1"))
    kv._client = AsyncMock(request=AsyncMock(side_effect=answers))
    return kv


def ok(body):
    return HttpResponse(200, {}, body)


@pytest.mark.parametrize(
    ("status", "text", "meaning"),
    [
        (500, "rpc error making call: No cluster leader", Refused),
        (403, "Permission denied", Refused),
        (429, "RPC rate limit exceeded", Refused),
        (503, f"rpc error making call: {RETRY_LATER}", Refused),
        (500, "rpc error making call: EOF", Indeterminate),
        (500, "leadership lost while committing log", Indeterminate),
        (502, "Bad Gateway", Indeterminate),
        (503, "upstream connect error", Indeterminate),
        (504, "Gateway Timeout", Indeterminate),
    ],
)
def test_only_an_error_that_proves_it_is_a_refusal(status, text, meaning):
    with pytest.raises(meaning):
        check_response(HttpResponse(status, {}, text.encode()))


@pytest.mark.parametrize(("system", "meaning"), [(Consul(), Indeterminate), (Proconsul(), Refused)])
def test_consul_may_have_resent_an_event_or_a_renewal_but_no_write(system, meaning):
    kv = client(system, NO_SERVERS, NO_SERVERS, NO_SERVERS)
    kv._leases["office"] = "session", 1
    with pytest.raises(meaning):
        asyncio.run(kv.fire_event("e1"))
    with pytest.raises(meaning):
        asyncio.run(kv.claim_leadership("office", 2.0))
    with pytest.raises(Refused):
        asyncio.run(kv.write("key", 1))


def test_a_refused_leave_is_not_taken_for_done_by_the_next():
    kv = client(Proconsul(), NO_SERVERS, ok(b"true"))
    kv._leases["places"] = "session", 0
    with pytest.raises(Refused):
        asyncio.run(kv.release_semaphore_slot("places"))
    asyncio.run(kv.release_semaphore_slot("places"))
    assert [call.args[1] for call in kv._client.request.await_args_list] == [
        "/v1/session/destroy/session"
    ] * 2


def test_a_revocation_counts_only_once_a_consistent_read_confirms_it():
    asyncio.run(client(Consul(), ok(b"true"), ok(b"[]")).revoke_lease("s"))
    for confirmation in (ok(b'[{"ID":"s"}]'), NO_SERVERS):
        with pytest.raises(Indeterminate):
            asyncio.run(client(Consul(), ok(b"true"), confirmation).revoke_lease("s"))


def test_a_leader_of_consul_relies_on_the_ttl_alone():
    kv = client(Consul(), ok(b"true"), ok(b'{"ID":"s"}'), ok(b"true"), ok(b'[{"Session":"s","LockIndex":4}]'))
    assert asyncio.run(kv.claim_leadership("office", 2.0)) == 4
    assert b'"NodeChecks":[]' in kv._client.request.await_args_list[1].args[2]


@pytest.mark.parametrize("system", [Consul(), Proconsul()])
@pytest.mark.parametrize("reads", ["consistent", "default", "stale"])
def test_every_promise_has_a_source_and_follows_the_read_mode(system, reads):
    promised = system.promises(replace(THREE, reads=reads)) | system.promises(
        replace(TWO_DATACENTERS, reads=reads)
    )
    assert all(one.source for one in promised.values())
    for name in ("register", "set", "session", "watch", "leader", "cross-dc"):
        assert promised[name].forbids_stale_reads == (reads == "consistent"), name


def test_consul_promises_no_more_than_its_documentation():
    promised = Consul().promises(THREE) | Consul().promises(TWO_DATACENTERS)
    assert {name for name, one in promised.items() if not one.given} == {
        "mutex",
        "events",
        "gossip",
        "coordinates",
    }
    assert promised["services"].model == "eventual"
    assert Consul().promises(replace(THREE, reads="default"))["register"].staleness is None
    stale = replace(TWO_DATACENTERS, extra={"discovery_max_stale": "1h"})
    assert not Consul().promises(stale)["failover"].given


def test_slower_raft_timing_stretches_the_bounds():
    default, slow = replace(THREE, reads="default"), 'performance={"raft_multiplier":4}'
    system = Proconsul()
    assert (system.promises(default)["register"].staleness, system.get_max_recovery_seconds(default)) == (
        1.5,
        10,
    )
    for options in (replace(default, extra=dict([slow.split("=")])), replace(default, upgrade_to=(slow,))):
        assert (system.promises(options)["register"].staleness, system.get_max_recovery_seconds(options)) == (
            3,
            40,
        )
    assert system.promises(replace(default, adopted=True))["register"].staleness == 6


@pytest.mark.parametrize("system", [Consul(), Proconsul()])
def test_gossip_settings_reach_the_agent_and_void_the_bounds(system):
    options = replace(THREE, extra={"gossip_lan": '{"probe_interval":"9s","gossip_nodes":1}'})
    pool = system._build_config(SimpleNamespace(address=str, get_home_directory=str), options, "n1")[
        "gossip_lan"
    ]
    assert (pool["probe_interval"], pool["gossip_nodes"], pool["suspicion_mult"]) == ("9s", 1, 5)
    timed = {"gossip", "events", "services", *(("agent", "tokens") if system.name == "proconsul" else ())}
    assert system.promises(THREE).keys() - system.promises(options).keys() == timed


@pytest.mark.parametrize(
    ("version", "message"), [("1.14.11", "--setting=raft_logstore needs Consul 1.15"), ("1.15.0", None)]
)
def test_a_log_store_is_refused_before_consul_had_a_choice(version, message):
    options = replace(THREE, agent=["sh", "-c", f"echo Consul v{version}"])
    assert Consul().find_setup_problem(options) is None
    assert Consul().find_setup_problem(replace(options, extra={"raft_logstore": "{}"})) == message


def test_consul_has_time_to_learn_the_address_of_a_moved_leader():
    """Gossip refuses the address for 30 s after the old one is dead, and repeats it only every 30 s."""
    assert Consul().get_max_recovery_seconds(THREE) >= Consul().membership_bounds(THREE).detect + 60
