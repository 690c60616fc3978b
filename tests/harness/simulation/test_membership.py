"""Servers that are replaced have lost their disks: one at a time can be borne, a majority cannot. And some
are not who they were."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from splitbrain.harness.systems import proconsul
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
    play: Play, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Gossip never took back who had died elsewhere. Consul does after 30 s; proconsul had no such time."""
    assert play("register", "membership", 2).failure is None
    monkeypatch.setattr(proconsul, "DEAD_NODE_RECLAIM_TIME", 1000)
    assert play("register", "membership", 2).failure == "no liveness"


def test_a_clone_of_a_living_server_has_no_say(play: Play, monkeypatch: pytest.MonkeyPatch) -> None:
    """It was refused where two agents exchange their states, and let in by the first datagram: and then it
    acknowledged entries in the other one's name."""
    small = {"nodes": 3, "servers": 3, "rate": 20.0, "extra": {"features": ""}}
    assert play("register", "membership", 1, **small).failure is None
    monkeypatch.setattr(Gossip, "_find_rejected_members", lambda self, alive: {})
    assert play("register", "membership", 1, **small).failure == "invalid: Acknowledged Entries Stay"
