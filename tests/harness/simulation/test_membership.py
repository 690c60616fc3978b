"""Servers that are replaced have lost their disks: one at a time can be borne, a majority cannot. And some
are not who they were."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from splitbrain.harness.scenarios.scenario import Fault, Scenario, simulate
from splitbrain.harness.scenarios.script import Invocation
from splitbrain.harness.systems.consul_api import timing as consul_timing
from splitbrain.impl.gossip import Gossip

if TYPE_CHECKING:
    from tests.harness.simulation.conftest import Play


@pytest.mark.nightly
def test_clients_come_and_go_too(play: Play) -> None:
    played = play("register", "membership", 19, nodes=5, servers=3)
    assert played.failure is None
    changed = [fault.value for fault in played.scenario.faults if fault.f == "start-membership"]
    assert any(change["change"] == "replace" and change["nodes"] == ["n5"] for change in changed)


@pytest.mark.nightly
def test_servers_that_have_exchanged_their_addresses_are_members_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Gossip never took back who had died elsewhere. Consul does after 30 s; proconsul had no such time."""
    moved = Fault(1.5, "start-membership", {"change": "move", "nodes": ["n1", "n2"]})
    operations = [Invocation(0.1, 0, "write", "x", 1), Invocation(0.5, 0, "read", "x")]
    scenario = Scenario(
        workload="register",
        nodes=5,
        servers=5,
        concurrency=5,
        time_limit=15.0,
        faults=[moved],
        operations=operations,
    )
    assert simulate(scenario).failure is None
    monkeypatch.setattr(consul_timing, "DEAD_NODE_RECLAIM_TIME", 1000)
    assert simulate(scenario).failure == "no liveness"


def test_a_clone_of_a_living_server_has_no_say(play: Play, monkeypatch: pytest.MonkeyPatch) -> None:
    """It was refused where two agents exchange their states, and let in by the first datagram: and then it
    acknowledged entries in the other one's name."""
    small = {"nodes": 3, "servers": 3, "rate": 20.0, "extra": {"features": ""}}
    assert play("register", "membership", 1, **small).failure is None
    monkeypatch.setattr(Gossip, "_find_rejected_members", lambda self, alive: {})
    assert play("register", "membership", 1, **small).failure == "invalid: Acknowledged Entries Stay"
