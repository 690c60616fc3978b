"""A Consul agent's own API: services, checks, anti-entropy, DNS, watches and the smaller endpoints.

Clients change a few services and checks of their own agents without regard for each other, and let TTLs
lapse. After the faults a run goes through these stages, because the slowest timers take over a minute:

1. Clients only read until the cluster has settled, so agents must retry their failed syncs by themselves.
2. Changes resume, and the catalog must follow each of them. The examples run.
3. Clients read until critical services are reaped, watches have retried, and the periodic sync has repaired
   the catalog of the *quiet node*, on which nothing has changed since the faults.

The modules of `checkers.agent` describe the operations.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from splitbrain.checkers.agent.examples import Examples, compute_watch_deadline
from splitbrain.checkers.agent.registrations import SYNC_INTERVAL, Registrations
from splitbrain.checkers.agent.views import Views
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Context, Operation, Source
from splitbrain.harness.systems import Options, System
from splitbrain.harness.systems.consul_fixtures import has_only_passing
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads.agent import operations
from splitbrain.workloads.agent.client import EXAMPLES, AgentClient
from splitbrain.workloads.services import get_discovery_bound_seconds

BUSY_RATE = 30.0
IDLE_RATE = 3.0
BUSY_SECONDS = 15.0
"""The length of stage 2."""
MARGIN_SECONDS = 7.0
"""The usual time for the last heal and an election, and the time to observe the result of a stage."""


class AgentWorkload(Workload):
    """A workload that changes the services and checks of agents, and compares all views of them."""

    name = "agent"
    features = frozenset({"dns", "discovery"})
    time_limit = 16.0
    sweep_weight = 7

    def generator(self, test: Test) -> Source:
        random, nodes = test.make_random_generator("agent"), test.nodes[: test.concurrency]
        quiet = random.choice(nodes) if len(nodes) > 1 else None
        waiting = get_discovery_bound_seconds(test) + MARGIN_SECONDS
        settled = test.time_limit + waiting

        def on_nodes(source: Source, *, is_quiet: bool = False) -> Source:
            return gen.on_threads(
                lambda thread: (
                    isinstance(thread, int) and (test.get_node_of_thread(thread) == quiet) == is_quiet
                ),
                source,
            )

        def draw(rate: float, weights: Mapping[str, float]) -> Source:
            def draw_operation(context: Context) -> Operation:
                return operations.draw_operation(context.random, weights)

            return gen.stagger(1 / rate, draw_operation)

        def schedule_examples(needs: str, begin: float, seconds: float) -> Source:
            names = [name for name, example in EXAMPLES.items() if example.needs == needs]
            random.shuffle(names)
            times = (gen.nanoseconds(begin + seconds * number / len(names)) for number in range(len(names)))
            return on_nodes(
                [
                    Operation("example", f"x{time // 10**6}", name, time=time)
                    for name, time in zip(names, times, strict=True)
                ]
            )

        stages = gen.concat(
            gen.time_limit(test.time_limit, draw(BUSY_RATE, operations.CHANGES | operations.LOCAL_READS)),
            gen.time_limit(waiting, draw(IDLE_RATE, operations.READS)),
            gen.time_limit(BUSY_SECONDS, on_nodes(draw(BUSY_RATE, operations.CHANGES | operations.READS))),
            draw(IDLE_RATE, operations.READS),
        )
        recovered = gen.nanoseconds(test.time_limit + MARGIN_SECONDS)
        tamperings = [Operation("tamper", how, "s0", time=recovered) for how in ("add-service", "add-check")]
        reaper = random.choice([thread for thread, node in enumerate(nodes) if node != quiet])
        return gen.any_of(
            stages,
            on_nodes(tamperings, is_quiet=quiet is not None),
            gen.on_threads(lambda thread: thread == reaper, operations.list_reaping_operations(recovered)),
            schedule_examples("nothing", 0, test.time_limit),
            schedule_examples("nothing", settled, BUSY_SECONDS),
            schedule_examples("settled", settled + BUSY_SECONDS, BUSY_SECONDS),
            schedule_examples("watches", compute_watch_deadline(settled), MARGIN_SECONDS / 2),
        )

    def long_fault_seconds(self, system: System, options: Options) -> float:
        return 8.0  # longer than an agent holds a request, so that a sync fails

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        settled = test.time_limit + get_discovery_bound_seconds(test) + MARGIN_SECONDS
        return (
            max(compute_watch_deadline(settled) - test.time_limit, MARGIN_SECONDS + SYNC_INTERVAL)
            + MARGIN_SECONDS
        )

    def get_blocking_seconds(self, operation: Operation) -> float:
        return 4.0 if operation.f == "example" else 0.0

    def make_probe_operation(self) -> Operation:
        return Operation("read-catalog")

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return AgentClient(test, cluster, node)

    def checkers(self, test: Test) -> Sequence[Checker]:
        settle = get_discovery_bound_seconds(test)
        only_passing = [node for node in test.nodes if has_only_passing(test.options, node)]
        return (
            Registrations(settle),
            Views(settle, test.nodes[: test.options.servers], only_passing, operations.DNS_TTLS),
            Examples(settle),
            *build_common_checkers(test),
        )
