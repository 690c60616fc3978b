"""A user's nemesis gets its operations one at a time."""

import asyncio

from splitbrain import Nemesis
from splitbrain.harness import assembly
from splitbrain.harness.records.spec import Spec
from splitbrain.harness.runner import Run, run_and_check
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


def run(nemesis):
    CALLS.clear()
    cluster = {"world": "sim", "nodes": ["n1", "n2", "n3"], "servers": 3}
    record = assembly.new_test_record(
        Spec(nemesis=nemesis, seed=1, workload="register", rate=5.0, time_limit=8.0, **cluster)
    )
    test = assembly.build_test(record)
    return run_and_check(Run(record, test, Sim()), None).history


def test_the_calls_of_a_class_do_not_overlap_but_other_faults_go_on():
    own = f"{__name__}:Slow[target=n{{}} start=1 duration=2]"
    history = run(f"{own.format(1)},{own.format(2)},partition:n3[start=2 duration=5]")
    assert [call for name in ["start"] * 2 + ["stop"] * 3 for call in (name, "done")] == CALLS
    assert [round(op.time / 1e9) for op, _ in history.nemesis if op.f == "start-partition"] == [2]
