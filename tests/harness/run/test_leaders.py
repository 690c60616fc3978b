"""Who led while a fault lasted is in the history, said by the system itself."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from splitbrain.harness import generator as gen
from splitbrain.harness.faults.timeline import Fault, list_injected_faults
from splitbrain.harness.generator import Operation
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.memory.adapter import Memory
from splitbrain.harness.worlds import Cluster

if TYPE_CHECKING:
    import pytest

    from tests.harness.conftest import Bench

HALF_SECOND = [
    Operation("start-partition", "leader", time=gen.nanoseconds(0.1)),
    Operation("stop-partition", time=gen.nanoseconds(0.5)),
]


def partitioned(bench: Bench) -> list[Fault]:
    bench.damage("partition", generator=HALF_SECOND)
    bench.change(time_limit=0.6)
    result, history = bench.drive()
    assert [problem for problem in result.problems if problem.kind == "harness"] == []
    return list_injected_faults(history)


def test_it_is_asked_when_the_fault_begins_and_again_until_it_is_over(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("splitbrain.harness.run.leaders.POLL", 0.05)
    answers = ["n1", "n1", "n1", None, "n2"]

    class Elects(Memory):
        async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
            return answers.pop(0) if len(answers) > 1 else answers[0]

    bench.change(system=Elects())
    (cut,) = partitioned(bench)
    assert [node for _, node in cut.leaders] == ["n1", None, "n2"], "the nemesis had the first answer"
    assert cut.begin_ns <= cut.leaders[0][0] < cut.leaders[2][0] <= cut.end_ns


def test_a_question_that_hangs_is_asked_again(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    """As one does that went to a node which was paused then."""
    monkeypatch.setattr("splitbrain.harness.systems.system.LEADER_SECONDS", 0.05)
    monkeypatch.setattr("splitbrain.harness.run.leaders.POLL", 0.05)

    class Hangs(Memory):
        asked = 0

        async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
            self.asked += 1
            if self.asked == 3:
                await asyncio.Event().wait()
            return "n1" if self.asked < 3 else "n2"

    bench.change(system=Hangs())
    (cut,) = partitioned(bench)
    assert [node for _, node in cut.leaders] == ["n1", None, "n2"]


def test_where_a_system_refuses_to_say_who_leads_another_node_is_hit(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("splitbrain.nemesis.targets.LEADER_TIMEOUT_SECONDS", 0.1)

    class Electing(Memory):
        async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
            raise Refused("an election is under way")

    bench.change(system=Electing())
    bench.damage("partition", generator=HALF_SECOND)
    result, history = bench.drive()
    assert result.problems == ()
    (cut,) = list_injected_faults(history)
    assert cut.value["note"] == "no leader was known; the next replica was taken" and cut.value["cut"]


def test_of_a_system_that_has_no_leader_nothing_is_said(bench: Bench) -> None:
    class Leaderless(Memory):
        async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
            return None

    bench.change(system=Leaderless())
    bench.damage("partition", generator=[Operation("start-partition", "one"), HALF_SECOND[1]])
    _, history = bench.drive()
    (cut,) = list_injected_faults(history)
    assert cut.leaders == ()


def test_an_adapter_that_raises_where_it_is_asked_is_not_hidden(bench: Bench) -> None:
    class Broken(Memory):
        async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
            raise KeyError("leader")

    bench.change(system=Broken())
    bench.damage("partition", generator=[Operation("start-partition", "one"), HALF_SECOND[1]])
    result, _ = bench.drive()
    assert [problem.kind for problem in result.problems] == ["harness"]
    assert "asking for the leader: KeyError" in result.problems[0].message


def test_an_adapter_that_names_the_leader_by_its_address_is_told_so(bench: Bench) -> None:
    class Addresses(Memory):
        async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
            return "198.18.0.1"

    bench.change(system=Addresses())
    bench.damage("partition", generator=HALF_SECOND)
    result, _ = bench.drive()
    expected = "`fetch_leader_node` returned '198.18.0.1', not None or one of n1, n2"
    assert expected in result.problems[0].message
