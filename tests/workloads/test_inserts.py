"""The generator of the workload `inserts`."""

from collections import defaultdict

from splitbrain.harness.generator import clients
from splitbrain.workloads.inserts import KEYS_AT_A_TIME, WRITES_PER_KEY, Inserts
from tests.support.simulated_systems import filter_invocations, simulate_instant_successes


def test_every_client_writes_and_each_key_gets_a_few_unique_elements():
    elements, writers = defaultdict(list), set()
    for operation in filter_invocations(
        simulate_instant_successes(clients(Inserts().generator(None)), concurrency=4, limit=2000)
    ):
        for f, key, element in operation.value:
            if f == "append":
                elements[key].append(element)
                writers.add(operation.process)
    assert writers == {0, 1, 2, 3}
    unfinished = [one for one in elements.values() if one != list(range(1, WRITES_PER_KEY + 1))]
    assert len(elements) > 100 and len(unfinished) <= KEYS_AT_A_TIME
    assert all(len(one) < WRITES_PER_KEY for one in unfinished)
