"""The capacity of a store is measured after it has warmed up. The stores run in virtual time."""

import asyncio
import math
import random
from dataclasses import dataclass, field, replace

import pytest

from splitbrain.harness.assembly import build_test
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.run import capacity
from splitbrain.harness.run.measured_writes import MeasuredWrites
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.worlds.sim.loop import SimulatedLoop

SYSTEM_FILE = """
command = "true"
nodes = 3
port = 80
promises = ["register"]
[http]
read = { request = "GET /{key}", missing = 404 }
write = { request = "PUT /{key}", body = "{value}" }
"""


@dataclass
class Store:
    """A store that performs `workers` writes at once, and in which each client has to connect first."""

    latency: float
    workers: int = 100
    connect_seconds: float = 0.0
    cold_factor: float = 1.0
    """How much slower the first write is. The excess decays by two thirds with each five writes."""
    lost_nodes: tuple[str, ...] = ()
    data: dict = field(default_factory=dict)
    writes: int = 0

    def __post_init__(self):
        self.slots = asyncio.Semaphore(self.workers)


class Client:
    def __init__(self, store, node):
        self.store, self.node, self.delay = store, node, store.connect_seconds

    async def connect(self):
        delay, self.delay = self.delay, 0
        await asyncio.sleep(delay)

    async def write(self, key, value):
        await self.connect()
        store = self.store
        async with store.slots:
            await asyncio.sleep(store.latency * (1 + (store.cold_factor - 1) * math.exp(-store.writes / 5)))
        store.writes += 1
        if self.node not in store.lost_nodes:
            store.data[key] = value

    async def read(self, key):
        await self.connect()
        return self.store.data.get(key)

    async def close(self):
        pass


@pytest.fixture
def test(tmp_path):
    (file := tmp_path / "system.toml").write_text(SYSTEM_FILE)
    return build_test(
        resolve.build_test_record(
            parse_run_options([f"--system={file}", "--world=netns"]), "register", "none"
        )
    )


@pytest.fixture
def measure(test, monkeypatch):
    def measure(store, writes=None, client=Client):
        async def open_client(self, cluster, node):
            return client(store, node)

        monkeypatch.setattr(type(test), "open_system_client", open_client)
        return SimulatedLoop().run(capacity.measure_capacity(test, None, writes))

    return measure


STEADY = [Store(0.002), Store(0.02), Store(0.1), Store(0.1, 1), Store(0.02, 2), Store(1, 1)]


@pytest.mark.parametrize("store", STEADY, ids=lambda one: f"{one.latency}s-{one.workers}")
@pytest.mark.parametrize("seconds", [0.5, 4])
def test_connecting_is_not_taken_for_a_limit(measure, store, seconds):
    found = measure(replace(store, data={}, connect_seconds=seconds))
    assert found.rate == pytest.approx(min(9, store.workers) / store.latency, rel=0.1)


@pytest.mark.parametrize(("latency", "workers"), [(0.002, 1), (0.02, 1), (0.02, 2), (0.02, 100)])
def test_warming_up_is_not_taken_for_a_limit(measure, latency, workers):
    found = measure(Store(latency, workers, cold_factor=10))
    assert found.rate == pytest.approx(min(9, workers) / latency, rel=0.15)


@pytest.mark.parametrize("noise", [0, 0.1])
@pytest.mark.parametrize("shape", ["linear", "geometric"])
@pytest.mark.parametrize(("latency", "workers"), [(0.002, 1), (0.005, 2), (0.01, 1), (0.02, 100)])
def test_a_gradual_warm_up_is_not_taken_for_a_limit(measure, latency, workers, shape, noise):
    draws = random.Random(1)

    class Warming(Client):
        async def write(self, key, value):
            left = max(0, 1 - self.store.writes / 100)
            factor = 1 + 9 * left if shape == "linear" else 10**left
            self.store.latency = latency * factor * draws.uniform(1 - noise, 1 + noise)
            await super().write(key, value)

    found = measure(Store(latency, workers), client=Warming)
    assert found.rate == pytest.approx(min(9, workers) / latency, rel=0.15)


def test_a_store_that_never_stops_getting_faster_is_measured_in_a_bounded_time(measure):
    class Endless(Client):
        async def write(self, key, value):
            self.store.latency *= 0.98
            await super().write(key, value)

    assert measure(store := Store(1, 1), client=Endless).rate < 10 and store.writes < 100


@pytest.mark.parametrize("store", STEADY, ids=lambda one: f"{one.latency}s-{one.workers}")
def test_a_warm_store_is_measured_once_for_each_number_of_clients(measure, store):
    writes = MeasuredWrites()
    found = measure(replace(store, data={}), writes)
    assert found.cold_latency == 0
    assert len(writes.writers) == (1 + 3 if store.workers == 1 else 1 + 3 + 9)


def test_the_timeout_lets_the_clients_of_the_run_connect(test, measure):
    chosen = capacity.choose_load(test, measure(Store(0.002, connect_seconds=6)))
    assert chosen.rate == test.rate and chosen.operation_timeout > 6
    assert capacity.choose_load(test, measure(Store(0.002))).operation_timeout == test.operation_timeout


@pytest.mark.parametrize("lost_nodes", [(), ("n3",)])
def test_the_writes_of_the_warm_up_are_read_back_too(measure, lost_nodes):
    store, writes = Store(0.002, connect_seconds=0.5, lost_nodes=lost_nodes), MeasuredWrites()
    measure(store, writes)
    assert sum(len(one.acknowledged) for one in writes.writers) == store.writes
    assert writes.are_confirmed == (not lost_nodes)


def test_a_store_that_stops_serving_keeps_its_cold_measurement(measure):
    class Quitting(Client):
        async def write(self, key, value):
            if self.store.writes >= 2:
                raise Refused("closed")
            await super().write(key, value)

    assert measure(Store(0.002, connect_seconds=0.5), client=Quitting).rate == 4
