"""Whom a fault hits, how often it comes, and faults of one's own: as the command line names them."""

from __future__ import annotations

from pathlib import Path

import pytest

from splitbrain import nemesis
from splitbrain.harness import generator as gen
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.test import Package
from splitbrain.harness.worlds import CAPABILITIES
from splitbrain.nemesis import FaultTiming, NemesisError
from tests.support import sessions
from tests.support.simulated_systems import filter_invocations, simulate_successes

SUITE = Path(__file__).parents[2] / "harness" / "test_promises.py"

FLOOD = """
from splitbrain import Nemesis

class FillDisk(Nemesis):
    targets = ("one", "all")

    async def start(self, cluster, nodes):
        for node in nodes:
            await cluster.write(node, "ballast", bytes(1000))
        return {"bytes": 1000}

    async def stop(self, cluster, nodes):
        for node in nodes:
            await cluster.write(node, "ballast", b"")
"""


def package(names: str, timing: FaultTiming) -> Package:
    return nemesis.build_package(names, capabilities=frozenset(CAPABILITIES), nodes=5, timing=timing, seed=1)


def started(made: Package) -> list[tuple[float, str, object]]:
    events = filter_invocations(simulate_successes(gen.nemesis(made.generator)))
    return [(event.time / 1e9, event.f, event.value) for event in events if event.f.startswith("start-")]


@pytest.mark.parametrize(
    ("names", "hit"),
    [
        ("partition:leader", {("start-partition", "leader")}),
        (
            "partition:halves,partition:bridge,kill:minority",
            {("start-partition", "halves"), ("start-partition", "bridge"), ("start-kill", "minority")},
        ),
    ],
)
def test_a_nemesis_hits_nobody_but_whom_it_is_told_to(names: str, hit: set[tuple[str, str]]) -> None:
    assert {(f, value) for _, f, value in started(package(names, FaultTiming(120.0)))} == hit


def test_a_target_that_there_is_not_is_told_with_those_that_there_are() -> None:
    with pytest.raises(NemesisError, match=r"^kill: no target 'leaders'; there are leader, one, minority"):
        package("kill:leaders", FaultTiming(60.0))


def test_faults_come_in_the_interval_that_is_asked_for_whatever_the_system_needs() -> None:
    schedule = started(package("kill", FaultTiming(62.0, fault_seconds=20.0, interval=5.0)))
    assert len(schedule) == 12
    turns = [int((at - 2.0) / 5.0) for at, _, _ in schedule]
    assert turns == list(range(12)), "one in each"


def test_anybodys_fault_is_injected_healed_and_told(tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text(FLOOD)
    own = (
        "--system=memory",
        "--workload=register",
        "--nemesis=mine:FillDisk,partition:one",
        "--time-limit=2",
    )
    done = sessions.run(str(SUITE), *own, cwd=tmp_path)
    assert done.returncode == 0, done.stdout
    history = History.read(tmp_path / "store" / "latest" / "history.jsonl")
    faults = [op for op in history.ops if "fill-disk" in op.f]
    assert [op.f for op in faults][:4] == ["start-fill-disk"] * 2 + ["stop-fill-disk"] * 2
    assert faults[1].value["nodes"] and faults[1].value["told"] == {"bytes": 1000}
    assert faults[-1].f == "stop-fill-disk"


def test_while_anybodys_fault_lasts_nobody_knows_what_works() -> None:
    from splitbrain.harness.faults.timeline import find_last_heal_time_ns, list_cluster_fault_states

    events = [("start-fill-disk", 1), ("start-fill-disk", 2), ("stop-fill-disk", 3), ("stop-fill-disk", 4)]
    history = History(
        [Op(n, at, "info", NEMESIS, f, value={"nodes": ["n1"]}) for n, (f, at) in enumerate(events)]
    )
    assert [bool(condition.vague) for condition in list_cluster_fault_states(history)] == [False, True, False]
    assert find_last_heal_time_ns(history) == 4


def test_a_nemesis_that_lacks_something_says_what(tmp_path: Path) -> None:
    (tmp_path / "lacking.py").write_text("from splitbrain import Nemesis\nclass Half(Nemesis):\n  pass\n")
    done = sessions.run(str(SUITE), "--system=memory", "--nemesis=lacking:Half", cwd=tmp_path)
    assert (
        "nemesis 'lacking:Half' lacks start, stop: splitbrain.Nemesis documents" in done.stdout + done.stderr
    )
