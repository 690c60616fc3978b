"""Links that are shaped without netem: what the conformance suite does not see of it."""

from __future__ import annotations

import asyncio
import os
import signal
from pathlib import Path

import pytest

from splitbrain.harness.worlds import InjectionError, Shape
from splitbrain.harness.worlds.netns.cluster import Netns, NetnsCluster, _list_children
from tests.support import sessions

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize(("nemesis", "said"), [("network", True), ("partition", False)])
def test_what_shapes_links_is_said_before_a_run_that_shapes_some(nemesis: str, said: bool) -> None:
    options = ("--world=netns", f"--nemesis={nemesis}", "--workload=register")
    told = sessions.run("harness/", "--collect-only", *options, cwd=ROOT).stdout
    assert "splitbrain: proconsul in world netns" in told
    assert (f"splitbrain: links are shaped by {Netns().get_traffic_shaper_name()}\n" in told) == said


def test_a_switch_that_has_ended_is_told_at_the_heal(tmp_path: Path) -> None:
    """Links were not shaped meanwhile, but cut."""
    if Netns().get_traffic_shaper_name() == "netem":
        pytest.skip("the kernel does it here")

    async def scenario() -> None:
        cluster = await Netns().open(("n1", "n2"), tmp_path)
        try:
            before = _hubs_children(cluster)
            await cluster.shape({("n1", "n2"): Shape(lost=0.5)})
            (switch,) = _hubs_children(cluster) - before
            os.kill(switch, signal.SIGKILL)
            with pytest.raises(InjectionError, match="the switch for shaped links has ended"):
                await cluster.shape({})
        finally:
            await cluster.close()

    asyncio.run(scenario())


def _hubs_children(cluster: NetnsCluster) -> set[int]:
    assert cluster._helper is not None
    (hub,) = _list_children(cluster._helper.pid)
    return set(_list_children(hub))
