"""`clock:constant`, as real processes see it."""

import asyncio
import time
from random import Random
from unittest.mock import AsyncMock

import pytest

from splitbrain.harness.generator import Operation
from splitbrain.harness.systems import Options
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds.conformance import ProbeClient
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.real.cluster import CLOCK_CAPABILITIES
from splitbrain.nemesis.clock import ClockNemesis
from tests.nemesis.probe_system import ProbeSystem
from tests.support.privileges import require_real_processes

NODES = ("n1", "n2", "n3")


def test_clocks_stay_a_minute_apart_across_restarts_and_heals(tmp_path):
    require_real_processes()

    async def read_minutes_ahead(probes):
        return sorted([round(((await probes.ask(node, "clocks"))[1] - time.time()) / 60) for node in NODES])

    async def main():
        cluster = await Netns().open(NODES, tmp_path)
        try:
            if "clock offset" not in cluster.capabilities:
                pytest.skip("this machine cannot skew clocks")
            probes, nemesis = ProbeClient(cluster), ClockNemesis()
            await asyncio.gather(*map(probes.start, NODES))
            environment = Environment(cluster, ProbeSystem(), Options(NODES, servers=3), Random(1))
            recorded = await nemesis.invoke(environment, Operation("start-clock", "constant"))
            assert await read_minutes_ahead(probes) == [0, 1, 2]
            await asyncio.gather(*map(cluster.kill, NODES))
            await asyncio.gather(*map(probes.start, NODES))
            assert await read_minutes_ahead(probes) == [0, 1, 2]
            assert await nemesis.invoke(environment, Operation("stop-clock")) == {}
            assert await read_minutes_ahead(probes) == [0, 1, 2]
            # A replay keeps them too, unless an earlier release recorded it.
            for value, minutes in ((recorded, [0, 1, 2]), ({"clocks": recorded["clocks"]}, [0, 0, 0])):
                environment = Environment(cluster, environment.system, environment.options, Random(1))
                assert await nemesis.invoke(environment, Operation("start-clock", value)) == value
                stop = await nemesis.invoke(environment, Operation("stop-clock"))
                assert await read_minutes_ahead(probes) == minutes
            assert sorted(stop["set_back"].values()) == [60, 120]
        finally:
            await cluster.close()

    asyncio.run(main())


def test_the_heal_of_a_strobe_is_recorded_as_a_jump_back():
    """The clock may be at the top of its swing, which delays the timers that were set there."""

    async def main():
        cluster = AsyncMock(nodes=NODES, capabilities=CLOCK_CAPABILITIES)
        environment = Environment(cluster, ProbeSystem(), Options(NODES, servers=3), Random(1))
        nemesis = ClockNemesis()
        strobe = {"clocks": {"n1": {"strobe": 30.0, "period": 0.5}}}
        await nemesis.invoke(environment, Operation("start-clock", strobe))
        return await nemesis.invoke(environment, Operation("stop-clock"))

    assert asyncio.run(main()) == {"set_back": {"n1": 30.0}}
