"""What the simulator tells of a run besides its verdict: what every node did, step by step."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path

import msgspec
import pytest

from splitbrain.harness.history import History
from splitbrain.harness.scenarios.replay import replay
from splitbrain.harness.scenarios.scenario import read, simulate
from splitbrain.harness.store import protocol_trace

FIGURE_8 = Path(__file__).parents[2] / "support" / "mutants" / "found" / "CommitsOldTermsByCounting.json"


@pytest.fixture(scope="module")
def steps(tmp_path_factory: pytest.TempPathFactory) -> list[protocol_trace.ProtocolEvent]:
    return list(protocol_trace.read(replay(read(FIGURE_8), "sim", tmp_path_factory.mktemp("store"))[0]))


def test_figure_8_can_be_read_off_the_steps(steps: list[protocol_trace.ProtocolEvent]) -> None:
    """A leader commits an entry of an earlier term, and the next one has another entry there."""
    servers = [step for step in steps if step.role]
    guilty = next(
        step
        for node in ("n1", "n2", "n3")
        for before, step in pairwise(one for one in servers if one.node == node)
        if before.role == step.role == "leader" and step.commit > before.commit
        if step.terms[step.commit - step.last - 1] < step.term
    )
    later = next(step for step in servers if step.role == "leader" and step.term > guilty.term)
    assert later.node != guilty.node
    committed = guilty.terms[guilty.commit - guilty.last - 1]
    assert later.terms[guilty.commit - later.last - 1] != committed


def test_a_message_arrives_or_was_lost_where_its_link_was_cut(
    steps: list[protocol_trace.ProtocolEvent],
) -> None:
    messages = [step for step in steps if step.to]
    assert {step.about for step in messages} == {"vote", "log", "gossip"}
    assert all(step.arrived > step.at for step in messages if step.arrived is not None)
    cut = [step for step in messages if (step.node, step.to) == ("n1", "n2") and 1.0 < step.at < 4.0]
    assert cut and all(step.arrived is None for step in cut if step.about == "gossip")


def test_a_run_is_the_same_whether_or_not_its_steps_are_told(tmp_path: Path) -> None:
    """Sweeps do without."""
    scenario = msgspec.structs.replace(read(FIGURE_8), bug="")
    told, results, _ = replay(scenario, "sim", tmp_path)
    silent = simulate(scenario)
    assert results.operations == silent.results.operations
    recorded = [(op.time, op.type, op.value) for op in History.read(told / "history.jsonl").ops]
    assert recorded == [(op.time, op.type, op.value) for op in silent.history.ops]
