"""A nemesis that was written for an earlier release gets its operations one at a time."""

import asyncio
from dataclasses import replace

from splitbrain import Nemesis
from splitbrain.harness import assembly
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation
from splitbrain.harness.records.spec import Spec
from splitbrain.harness.runner import Run, run_and_check
from splitbrain.harness.test import Package
from splitbrain.harness.worlds.sim import Sim

CALLS = []


async def work_slowly(name):
    CALLS.append(name)
    await asyncio.sleep(1.5)
    CALLS.append("done")


class Slow(Nemesis):
    async def start(self, cluster, nodes):
        await work_slowly("start")

    async def stop(self, cluster, nodes):
        await work_slowly("stop")


class WithOwnFunctions:
    fs = frozenset({"break", "mend", "sweep"})

    async def invoke(self, environment, operation):
        await work_slowly(operation.f)
        return [operation.value, "as it likes"]


def run(nemesis, package=None):
    CALLS.clear()
    cluster = {"world": "sim", "nodes": ["n1", "n2", "n3"], "servers": 3}
    record = assembly.new_test_record(
        Spec(nemesis=nemesis, seed=1, workload="register", rate=5.0, time_limit=8.0, **cluster)
    )
    test = assembly.build_test(record)
    return run_and_check(Run(record, replace(test, nemesis=package or test.nemesis), Sim()), None).history


def test_the_calls_of_a_class_do_not_overlap_but_other_faults_go_on():
    own = f"{__name__}:Slow[target=n{{}} start=1 duration=2]"
    history = run(f"{own.format(1)},{own.format(2)},partition:n3[start=2 duration=5]")
    assert [call for name in ["start"] * 2 + ["stop"] * 3 for call in (name, "done")] == CALLS
    assert [round(op.time / 1e9) for op, _ in history.nemesis if op.f == "start-partition"] == [2]


def test_a_package_with_its_own_generator_is_performed_in_order():
    schedule = [Operation("break", 7), gen.sleep(1), Operation("mend")] * 9
    heal = [Operation("mend"), Operation("sweep")]
    history = run("none", Package("own", frozenset(), WithOwnFunctions(), schedule, heal, ()))
    assert CALLS[1::2] == ["done"] * (len(CALLS) // 2)
    assert CALLS[::2] == ["break", "mend", "break", "mend", "mend", "sweep"]
    (begun, completed), (next_begun, _), *_ = history.nemesis
    assert (begun.key, begun.value, completed.value) == (None, 7, [7, "as it likes"])
    assert round((next_begun.time - completed.time) / 1e9, 1) == 1
