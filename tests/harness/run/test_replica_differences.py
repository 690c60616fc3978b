"""The comparison of replicas records the differences that date a divergence."""

import asyncio

from splitbrain.harness.history import VersionedValue
from splitbrain.harness.run.replicas import DIFFERENCES_MAX, compare_replicas
from splitbrain.harness.systems import Options


class SkipsOneWrite:
    def list_replica_nodes(self, options):
        return options.nodes

    async def read_local_replica(self, cluster, options, node):
        applied = [number for number in range(200) if (node, number) != ("n2", 95)]
        return {f"set/{number}": VersionedValue(number, place) for place, number in enumerate(applied, 1)}


def test_the_oldest_differences_are_recorded():
    bugs = []
    options = Options(("n1", "n2"), servers=2)
    found = asyncio.run(compare_replicas(SkipsOneWrite(), None, options, 0, bugs.append))
    assert (bugs, found["differing"]) == ([], 105)
    assert list(found["differences"]) == [f"set/{number}" for number in range(95, 95 + DIFFERENCES_MAX)]


def test_a_difference_that_rules_out_lag_is_always_recorded():
    class Conflicts(SkipsOneWrite):
        async def read_local_replica(self, cluster, options, node):
            return await super().read_local_replica(cluster, options, node) | {"z": VersionedValue(node, 999)}

    found = asyncio.run(compare_replicas(Conflicts(), None, Options(("n1", "n2"), servers=2), 0, print))
    assert len(found["differences"]) == DIFFERENCES_MAX
    assert {"set/95", "z"} <= set(found["differences"])
