"""What the pods' counts of shaped packets mean for a verdict. test_faults.py tests the counts themselves."""

import asyncio
from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from splitbrain import Operation
from splitbrain.checkers.faults import FaultEffectiveness
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.systems import Options
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import InjectionError
from splitbrain.harness.worlds.kubernetes.sources import AdoptedPodCluster
from splitbrain.nemesis.network import NetworkNemesis

NODES = ("n1", "n2")
SILENT = InjectionError("its helper is silent")


@pytest.mark.parametrize(
    ("before", "after", "validity", "words"),
    [
        (("old", 5), ("old", 6), "valid", "succeeded."),
        (("old", 5), ("old", 5), "unknown", "headless Service."),
        (("old", 5), ("new", 1), "valid", "succeeded."),
        (("old", 5), ("new", 0), "valid", "could not count its packets."),
        (("old", 5), ("old", SILENT), "valid", "could not count its packets."),
        (("old", SILENT), ("old", 5), "valid", "could not count its packets."),
        ((None, {}), (None, {}), "valid", "could not count its packets."),
    ],
)
def test_a_network_fault_needs_a_packet_or_is_unverified(tmp_path, before, after, validity, words):
    async def inject():
        cluster = AdoptedPodCluster("app=db", None, "run", NODES, tmp_path, "image")
        cluster.shape = AsyncMock()
        environment = Environment(cluster, None, Options(NODES, 2), Random(0))
        nemesis, ops = NetworkNemesis(), []
        for f, state in (("start-network", before), ("stop-network", after)):
            for node, (agent, count) in zip(NODES, [state, ("idle", 0)], strict=True):
                cluster._replicas[node] = SimpleNamespace(agent=agent, request=AsyncMock(side_effect=[count]))
            done = await nemesis.invoke(environment, Operation(f, {"links": "all", "lost": 0.2}))
            for value in (None, done):
                ops.append(Op(len(ops), len(ops) * 10**9, "info", NEMESIS, f, None, value))
        return History(ops)

    verdict = FaultEffectiveness([frozenset({"network"})], NODES, NODES).check(asyncio.run(inject()))
    assert verdict.valid == validity
    assert verdict.summary.removesuffix(" No operation began during a fault.").endswith(words)
