"""Faults with keys overlap and heal alone. The world is observed from outside, and compared with a model."""

import asyncio
from itertools import permutations
from random import Random

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from splitbrain import History, Nemesis, Op, Operation, Options
from splitbrain.checkers.faults import FaultEffectiveness
from splitbrain.harness.faults.timeline import (
    find_last_heal_time_ns,
    list_cluster_fault_states,
    list_injected_faults,
)
from splitbrain.harness.reading.report.fault_spans import list_fault_spans
from splitbrain.harness.run.audit import FaultVerifier
from splitbrain.harness.systems.memory.adapter import Memory
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import NO_LIMITS, NO_SKEW, Shape
from splitbrain.harness.worlds.conformance import ProbeClient
from splitbrain.harness.worlds.conformance.suite import PATIENCE_SECONDS
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.shapes import combine_shapes
from splitbrain.harness.worlds.sim import Sim
from splitbrain.nemesis.catalogue import list_all_factories
from splitbrain.nemesis.custom import load_user_nemesis_factory
from splitbrain.nemesis.offers import NemesisOptions
from tests.nemesis.probe_system import ProbeSystem
from tests.support.nemeses import ALL, Watched
from tests.support.simulated_probe import ARGV

NODES = ("n1", "n2", "n3")
LINKS = [*permutations(NODES, 2)]
DOWN = ("kill", "power", "terminate")


class Machines(Watched):
    """A cluster with clocks, disks and limits. Its slow steps let other operations run meanwhile."""

    def __init__(self, directory):
        super().__init__(NODES, directory)
        self.clocks, self.disks, self.limits, self.marked = {}, {}, {}, set()

    async def start(self, *arguments):
        await asyncio.sleep(0)
        await super().start(*arguments)

    async def power_off(self, node):
        await self.kill(node)

    async def set_clock(self, node, skew):
        self.clocks[node] = skew

    async def set_disk_condition(self, node, condition):
        self.disks[node] = condition

    async def apply_resource_limits(self, node, scarcity):
        self.limits[node] = scarcity

    def observe(self):
        return {
            "cut": {link for link in LINKS if self.cuts and link in self.cuts[-1]},
            "latency": {link: shape.latency_ms for link, shape in self.shapes.items()},
            "down": {node for node in NODES if not self.is_process_running(node)},
            "paused": {node for node in NODES if self.is_process_running(node) > self.is_responsive(node)},
            "clocks": {node: skew.offset for node, skew in self.clocks.items() if skew != NO_SKEW},
            "disks": {node: one for node, one in self.disks.items() if one != "ordinary"},
            "limits": {
                node: (one.processor < 1, one.memory_mb is not None)
                for node, one in self.limits.items()
                if one != NO_LIMITS
            },
            "marked": self.marked,
        }


class Mark(Nemesis):
    async def start(self, cluster, nodes):
        assert cluster.marked.isdisjoint(nodes)
        cluster.marked.update(nodes)

    async def stop(self, cluster, nodes):
        assert cluster.marked.issuperset(nodes)
        cluster.marked.difference_update(nodes)


class Run:
    """Performs and audits operations, each fault with a nemesis of its own as in a plan, and records them."""

    def __init__(self, cluster, system):
        self.environment = Environment(cluster, system, Options(NODES, servers=3), Random(1))
        self.audit = FaultVerifier(cluster, self.environment.active)
        self._factories = {
            **list_all_factories(),
            "mark": load_user_nemesis_factory(f"{__name__}:Mark"),
        }
        self._events = []

    async def perform(self, f, value=None, key=None):
        package = self._factories[f.partition("-")[2]](NemesisOptions(3, ALL), Random(0)).package
        self._record(f, value, key)
        done = await package.nemesis.invoke(self.environment, Operation(f, value, key=key))
        self._record(f, done, key)
        return done

    async def perform_and_audit(self, f, value=None, key=None):
        return await self.audit.verify_fault(f, await self.perform(f, value, key), key)

    def _record(self, f, value, key):
        number = len(self._events)
        self._events.append(Op(number, number * 10**9, "info", "nemesis", f, value=value, fault_id=key))

    @property
    def history(self):
        return History(self._events)


def run_on_machines(directory, scenario):
    async def main():
        run = Run(cluster := Machines(directory), Memory())
        await asyncio.gather(*map(run.environment.start, NODES))
        await scenario(run, cluster)

    asyncio.run(main())


def combine(active):
    """Return what `Machines.observe` must show while these faults, by (kind, key), are active."""

    def values(*kinds):
        return [value for (kind, _), value in active.items() if kind in kinds]

    def nodes(*kinds):
        return {node for value in values(*kinds) for node in value["nodes"]}

    latency = {
        link: sum(one["latency_ms"] for one in values("network") if link in one["links"]) for link in LINKS
    }
    offsets = {
        node: sum(one["clocks"][node]["offset"] for one in values("clock") if node in one["clocks"])
        for node in NODES
    }
    stalled = {node for one in values("disk") if one["condition"] == "stalled" for node in one["nodes"]}
    return {
        "cut": {link for one in values("partition") for link in one["cut"]},
        "latency": {link: total for link, total in latency.items() if total},
        "down": nodes(*DOWN),
        "paused": nodes("pause") - nodes(*DOWN),
        "clocks": {node: total for node, total in offsets.items() if total},
        "disks": {node: "stalled" if node in stalled else "slow" for node in nodes("disk")},
        "limits": {
            node: (node in nodes("processor"), node in nodes("memory"))
            for node in nodes("processor", "memory")
        },
        "marked": nodes("mark"),
    }


SOME_NODES = st.lists(st.sampled_from(NODES), min_size=1, unique=True)
SOME_LINKS = st.lists(st.sampled_from(LINKS), min_size=1, unique=True)
OFFSET = st.fixed_dictionaries({"offset": st.sampled_from([-5.0, 5.0, 60.0])})
VALUES = {
    **dict.fromkeys(
        (*DOWN, "pause", "processor", "memory", "mark"), st.fixed_dictionaries({"nodes": SOME_NODES})
    ),
    "partition": st.fixed_dictionaries({"cut": SOME_LINKS}),
    "network": st.fixed_dictionaries({"links": SOME_LINKS, "latency_ms": st.sampled_from([20.0, 80.0])}),
    "clock": st.fixed_dictionaries({"clocks": st.dictionaries(st.sampled_from(NODES), OFFSET, min_size=1)}),
    "disk": st.fixed_dictionaries({"nodes": SOME_NODES, "condition": st.sampled_from(["slow", "stalled"])}),
}


@st.composite
def steps_of_few_kinds(draw):
    """Draw (kind, key, value). A step heals that fault if it is active, and without a key the whole kind."""
    kinds = draw(st.lists(st.sampled_from([*VALUES]), min_size=1, max_size=4))
    keys = st.sampled_from(["a", "b", "c", "a", "b", "c", None])
    return draw(
        st.lists(st.one_of([st.tuples(st.just(one), keys, VALUES[one]) for one in kinds]), max_size=25)
    )


async def take_step(run, active, kind, key, value):
    if key is None or (kind, key) in active:
        for fault in [fault for fault in active if fault[0] == kind and key in (None, fault[1])]:
            del active[fault]
        await run.perform(f"stop-{kind}", key=key)
    else:
        done = await run.perform(f"start-{kind}", value, key)
        if kind in (*DOWN, "pause", "partition", "network", "clock"):
            active[kind, key] = value
        else:  # the others hit only running nodes
            active[kind, key] = {**value, "nodes": done["nodes"]}


@given(steps=steps_of_few_kinds())
@example(
    steps=[(kind, "a", {"nodes": ["n1"]}) for kind in ("pause", "kill", "power", "kill", "power", "pause")]
)
@settings(max_examples=80, deadline=None)
def test_the_world_is_the_combination_of_the_active_faults(steps, tmp_path_factory):
    async def scenario(run, cluster):
        active = {}
        for step in steps:
            await take_step(run, active, *step)
            expected, state = combine(active), list_cluster_fault_states(run.history)[-1]
            assert cluster.observe() == expected
            assert (state.cut, state.dead, state.paused) == (
                expected["cut"],
                expected["down"],
                expected["paused"],
            )
            lasting = {(one.kind, one.key) for one in list_injected_faults(run.history) if one.stop is None}
            assert lasting == active.keys()
        for kind in VALUES:
            await run.perform(f"stop-{kind}")
        assert cluster.observe() == combine({})
        assert not run.environment.active.effects
        assert find_last_heal_time_ns(run.history) is not None

    run_on_machines(tmp_path_factory.getbasetemp(), scenario)


@given(steps=steps_of_few_kinds(), pauses=st.lists(st.integers(0, 6), min_size=25, max_size=25))
@settings(max_examples=50, deadline=None)
def test_operations_of_different_faults_may_overlap(steps, pauses, tmp_path_factory):
    async def scenario(run, cluster):
        active, tracks = {}, {}
        for step, turns in zip(steps, pauses, strict=False):
            if step[1] is not None and step[0] in (*DOWN, "pause", "partition", "network", "clock"):
                tracks.setdefault(step[:2], []).append((step, turns))

        async def follow(track):
            for step, turns in track:
                for _ in range(turns):
                    await asyncio.sleep(0)
                await take_step(run, active, *step)

        await asyncio.gather(*map(follow, tracks.values()))
        assert cluster.observe() == combine(active)

    run_on_machines(tmp_path_factory.getbasetemp(), scenario)


def test_two_kills_are_two_faults_in_the_report(tmp_path):
    async def scenario(run, cluster):
        await run.perform("start-kill", {"nodes": ["n1"]}, "long")
        await run.perform("start-kill", {"nodes": ["n1", "n2"]}, "brief")
        assert await run.perform("stop-kill", key="brief") == {"nodes": ["n2"]}
        assert await run.perform("stop-kill", key="long") == {"nodes": ["n1"]}
        await run.perform("stop-partition")
        spans = [(one.text, one.begin, one.end) for one in list_fault_spans(run.history, NODES)]
        assert spans == [("kill of n1", 1, 6), ("kill of n1 n2", 3, 4)]
        accounts = FaultEffectiveness(servers=NODES, nodes=NODES).check(run.history).details["faults"]
        assert accounts[0]["sides"][1] == {
            "side": "spared",
            "nodes": ["n2", "n3"],
            "begun": 0,
            "ok": 0,
            "down": ["n2"],
        }

    run_on_machines(tmp_path, scenario)


def test_without_keys_a_heal_starts_every_dead_node_as_in_older_scripts(tmp_path):
    async def scenario(run, cluster):
        await run.perform("start-kill", {"nodes": ["n1"]})
        await run.perform("start-power", {"nodes": ["n2"]})
        assert await run.perform("stop-power") == {"nodes": ["n1", "n2"]}
        assert list_cluster_fault_states(run.history)[-1].is_fault_free

    run_on_machines(tmp_path, scenario)


def test_a_heal_that_waits_for_restarts_holds_up_no_other_link_fault(tmp_path):
    async def scenario(run, cluster):
        restarted = asyncio.Event()

        async def cut_and_wait(links):
            await Machines.cut(cluster, links)
            await restarted.wait()

        await run.perform("start-partition", {"cut": [("n1", "n2")]}, "cut")
        await run.perform("start-network", {"links": [("n1", "n3")], "latency_ms": 20.0}, "delay")
        cluster.restart_seconds, cluster.cut = 300.0, cut_and_wait
        healing = asyncio.create_task(run.perform("stop-partition", key="cut"))
        await asyncio.sleep(0)
        await asyncio.wait_for(run.perform("stop-network", key="delay"), PATIENCE_SECONDS)
        assert cluster.observe() == combine({}) and not healing.done()
        restarted.set()
        await healing

    run_on_machines(tmp_path, scenario)


def test_no_state_is_known_while_any_of_several_operations_is_open():
    events = [
        ("start-kill", "a", None),
        ("start-pause", "b", None),
        ("start-pause", "b", {"nodes": ["n2"]}),
        ("start-kill", "a", {"nodes": ["n1"]}),
        ("await-moment", "c", None),
        ("stop-pause", "b", None),
        ("stop-pause", "b", {"nodes": ["n2"]}),
        ("await-moment", "c", {}),
    ]
    history = History(
        [
            Op(at, at, "info", "nemesis", f, None, value, fault_id=key)
            for at, (f, key, value) in enumerate(events)
        ]
    )
    states = [(one.begin_ns, one.end_ns, one.dead, one.paused) for one in list_cluster_fault_states(history)]
    assert states == [(0, 0, set(), set()), (3, 5, {"n1"}, {"n2"}), (6, 7, {"n1"}, set())]
    faults = [(one.kind, one.begin_ns, one.end_ns) for one in list_injected_faults(history)]
    assert faults == [("pause", 2, 5), ("kill", 3, 7)]


@pytest.mark.parametrize(
    ("first", "second", "both"),
    [
        (Shape(lost=0.2, latency_ms=5), Shape(lost=0.5, latency_ms=7), Shape(lost=0.6, latency_ms=12)),
        (Shape(lost=0.5), Shape(twice=1.0, delay_ms_max=9), Shape(lost=0.5, twice=0.5, delay_ms_max=9)),
        (Shape(rate_kbit=80), Shape(rate_kbit=50, jitter_ms=3), Shape(rate_kbit=50, jitter_ms=3)),
        (Shape(lost=0.05, late=0.1), Shape(held=True), Shape(lost=0.05, late=0.1, held=True)),
        (Shape(latency_ms=5), Shape(lost=1, protocol="udp"), Shape(lost=1, protocol="udp")),
        (Shape(held=True), Shape(lost=1, protocol="udp"), Shape(held=True)),
    ],
)
def test_two_shapes_of_one_link_combine_as_the_manual_says(first, second, both):
    assert combine_shapes(first, second) == both


@pytest.mark.parametrize("name", ["sim", "netns"])
def test_two_links_have_their_own_delays_at_once(name, tmp_path, request):
    if name == "netns":
        request.getfixturevalue("real_processes")
    world, probe = (Sim(), ARGV) if name == "sim" else (Netns(), None)

    def delay(other, latency_ms):
        return {"links": [["n1", other], [other, "n1"]], "latency_ms": latency_ms}

    async def scenario(run, probes):
        async def measure():
            """Return the fastest round trips from n1, in steps of 40 ms. Load only adds to a time."""
            return [min(await probes.ask("n1", "time_exchanges", one, 5)) // 40 * 40 for one in ("n2", "n3")]

        async def await_round_trips(*expected):
            async with asyncio.timeout(PATIENCE_SECONDS):
                while await measure() != [*expected]:
                    pass

        await probes.start()
        await run.audit.record_working_links()
        assert all([await probes.try_connect_nodes("n1", other, other) for other in ("n2", "n3")])
        assert await asyncio.gather(
            run.perform_and_audit("start-network", delay("n2", 20.5), "near"),
            run.perform_and_audit("start-network", delay("n3", 80.5), "far"),
        ) == ["", ""]
        await await_round_trips(40, 160)
        await run.perform_and_audit("start-network", delay("n2", 40.0), "detour")
        await await_round_trips(120, 160)
        await run.perform_and_audit("stop-network", key="near")
        await run.perform_and_audit("stop-network", key="far")
        await await_round_trips(80, 0)
        await run.perform_and_audit("stop-network")
        await await_round_trips(0, 0)

        await asyncio.gather(
            run.perform_and_audit("start-partition", {"cut": [("n1", "n2")]}, "a"),
            run.perform_and_audit("start-partition", {"cut": [("n1", "n2"), ("n3", "n1")]}, "b"),
        )
        await run.perform_and_audit("stop-partition", key="b")
        await probes.assert_only_links_work({*LINKS} - {("n1", "n2")})

    async def main():
        cluster = await world.open(NODES, tmp_path, 0)
        try:
            await scenario(Run(cluster, ProbeSystem()), ProbeClient(cluster, probe))
        finally:
            await cluster.close()

    world.run(main())
