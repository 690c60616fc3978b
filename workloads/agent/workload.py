"""The stages and checkers of the workload `agent`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from splitbrain.checkers.agent.examples import Examples, compute_watch_deadline
from splitbrain.checkers.agent.registrations import SYNC_INTERVAL, Registrations
from splitbrain.checkers.agent.views import Views
from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.harness import generator as gen
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.generator import Context, Generator, Operation, Source, Step
from splitbrain.harness.history import Op
from splitbrain.harness.records.declarations import Declarations
from splitbrain.harness.run_view import RunView, WorkloadWithLongFaults
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.consul_api.fixtures import has_only_passing
from splitbrain.harness.test import Checker, Client, Test
from splitbrain.harness.workload_profile import WorkloadProfile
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


class AgentWorkload(WorkloadWithLongFaults):
    """A workload that changes the services and checks of agents, and compares all views of them."""

    name = "agent"
    needs_true_clocks = True
    features = frozenset({"dns", "discovery"})
    time_limit = 16.0
    needs_all_nodes = True
    sweep_weight = 7
    profile = WorkloadProfile(
        follows_members=False,
        functions=(
            *("register", "deregister", "add-check", "remove-check", "update", "maintain", "tamper"),
            *("read-agent", "read-catalog", "view", "example"),
        ),
    )

    def generator(self, test: Test) -> Source:
        changes = _draw_operations(BUSY_RATE, operations.CHANGES | operations.LOCAL_READS)
        main = gen.any_of(changes, _schedule_examples(test, "nothing", 0, test.time_limit))
        return gen.concat(
            gen.time_limit(test.time_limit, main), _Stages(test, _build_stages(test, test.time_limit))
        )

    def compute_long_fault_seconds(self, declared: Declarations, options: Options) -> float:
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

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return [OperationsRecover(["register"], on_every_node=False)]

    def checkers(self, test: RunView) -> Sequence[Checker]:
        settle = get_discovery_bound_seconds(test)
        only_passing = [node for node in test.nodes if has_only_passing(test.options, node)]
        return (
            Registrations(settle),
            Views(settle, test.nodes[: test.options.servers], only_passing, operations.DNS_TTLS),
            Examples(settle),
            *build_common_checkers(test),
        )


class _Stages(msgspec.Struct, frozen=True):
    """The generator of the stages. It starts over while a node is down, because a run may heal it late."""

    test: Test
    rest: Generator

    def op(self, context: Context) -> Step:
        step = self.rest.op(context)
        return (step[0], _Stages(self.test, step[1])) if isinstance(step, tuple) else step

    def update(self, context: Context, event: Op) -> Generator:
        if event.error_code == ErrorCode.NO_CONNECTION:
            return _Stages(self.test, _build_stages(self.test, event.time / 1e9))
        return _Stages(self.test, self.rest.update(context, event))


def _build_stages(test: Test, healed: float) -> Generator:
    """Return the stages that follow a heal at the time `healed`, in seconds."""
    threads = list(range(min(test.concurrency, len(test.nodes))))
    test.make_random_generator("quiet node").shuffle(threads)
    quiet = test.nodes[threads[0]] if len(threads) > 1 else None
    waiting = get_discovery_bound_seconds(test) + MARGIN_SECONDS
    settled, recovered_ns = healed + waiting, gen.nanoseconds(healed + MARGIN_SECONDS)

    def is_busy(thread: object) -> bool:
        return isinstance(thread, int) and test.get_node_of_thread(thread) != quiet

    reads = _draw_operations(IDLE_RATE, operations.READS)
    random = test.make_random_generator(f"changes {healed}")
    one_of_each = [operations.draw_operation(random, {f: 1}) for f in operations.CHANGES]
    drawn = _draw_operations(BUSY_RATE, operations.CHANGES | operations.READS)
    changes = gen.on_threads(is_busy, gen.concat(one_of_each, drawn))
    tamperings = [Operation("tamper", how, "s0", time=recovered_ns) for how in ("add-service", "add-check")]
    examples = gen.any_of(
        _schedule_examples(test, "nothing", settled, BUSY_SECONDS),
        _schedule_examples(test, "settled", settled + BUSY_SECONDS, BUSY_SECONDS),
        _schedule_examples(test, "watches", compute_watch_deadline(settled), MARGIN_SECONDS / 2),
    )
    return gen.any_of(
        gen.concat(gen.time_limit(waiting, reads), gen.time_limit(BUSY_SECONDS, changes), reads),
        gen.on_threads(lambda thread: thread == threads[0], tamperings),
        gen.on_threads(
            lambda thread: thread == threads[-1], operations.list_reaping_operations(recovered_ns)
        ),
        gen.on_threads(is_busy, examples),
    )


def _draw_operations(rate: float, weights: Mapping[str, float]) -> Generator:
    return gen.stagger(1 / rate, lambda context: operations.draw_operation(context.random, weights))


def _schedule_examples(test: Test, needs: str, begin: float, seconds: float) -> Source:
    """Return all examples with one need, spread over `seconds` in a random order."""
    names = [name for name, example in EXAMPLES.items() if example.needs == needs]
    test.make_random_generator(f"examples {begin}").shuffle(names)
    times = {
        name: gen.nanoseconds(begin + seconds * number / len(names)) for number, name in enumerate(names)
    }
    return [Operation("example", f"x{time // 10**6}", name, time=time) for name, time in times.items()]
