"""What the simulator has found and shrunk fails on real processes, too, and for the same reason."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from splitbrain.harness.scenarios.replay import replay
from splitbrain.harness.scenarios.scenario import Fault, Scenario, compute_failure_signature, read, simulate
from splitbrain.harness.scenarios.script import Invocation
from splitbrain.harness.systems import Reads
from tests.support.privileges import require_fuse

SCENARIOS = sorted((Path(__file__).parent / "real").glob("*.json"))
"""Of mutants in tests/support/mutants/catalogue.py. Since they were shrunk, a hand has let chance decide
less: real nodes elect whom they like, and a real power cut may take nothing. So faults and operations are the
same on every node, or hit the leader, whoever that is; and what is up to chance comes several times."""


def without_bug(scenario: Scenario) -> Scenario:
    return msgspec.structs.replace(scenario, bug="")


def failure_on_the_kernel(scenario: Scenario, store: Path) -> str | None:
    return compute_failure_signature(replay(scenario, "netns", store)[1])


@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_a_scenario_fails_in_the_simulator_by_its_bug_alone(path: Path) -> None:
    scenario = read(path)
    assert simulate(scenario).failure == scenario.failure is not None
    assert simulate(without_bug(scenario)).failure is None


@pytest.mark.nightly
@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_it_fails_on_the_kernel_for_the_same_reason(path: Path, tmp_path: Path) -> None:
    scenario = read(path)
    if any(fault.kind == "power" for fault in scenario.faults):
        require_fuse()
    assert failure_on_the_kernel(scenario, tmp_path) == scenario.failure
    assert failure_on_the_kernel(without_bug(scenario), tmp_path) is None


# --- Clocks that run at different speeds


def slow_leader(bug: str, reads: Reads) -> Scenario:
    """A leader whose clock has half the speed of the others' is cut off from them three times, while it hears
    what they said long before. Others lead soon, and somebody writes; meanwhile the old one is read from."""
    times = [6.0 * number for number in range(3)]
    slow = {"links": [["n2", "n1"], ["n3", "n1"]], "latency_ms": 600.0}
    faults = [Fault(0.0, "start-clock", {"clocks": {"n1": {"drift": -0.5}}})]
    for begin in times:
        faults += [
            Fault(begin + 0.5, "start-membership", {"nodes": ["n1"], "change": "hand-over"}),
            Fault(begin + 2.0, "start-network", slow),
            Fault(begin + 3.0, "start-partition", {"cut": [["n1", "n2"], ["n1", "n3"]]}),
            Fault(begin + 5.0, "stop-partition"),
            Fault(begin + 5.0, "stop-network"),
        ]
    return Scenario(
        workload="register",
        reads=reads,
        bug=bug,
        nodes=3,
        servers=3,
        concurrency=2,
        time_limit=18.0,
        final=False,
        faults=faults,
        operations=[
            operation
            for begin in times
            for number in range(40)
            for operation in (
                Invocation(begin + 4.0 + number / 40, 0, "read", "x"),
                Invocation(begin + 4.0 + number / 40, 1, "write", "x", round(100 * begin) + number),
            )
        ],
    )


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("mutant", "reads", "shown"),
    [
        # Of default reads a short staleness is promised: this is one, and the sound agent has none.
        ("LeasesWithoutMarginOnWallClock", "default", "allowed: linearizable"),
        ("ReadsWithoutQuorumRoundOnWallClock", "consistent", "invalid: linearizable"),
    ],
)
def test_who_believes_to_lead_for_too_long_is_found_by_a_slow_clock(
    mutant: str, reads: Reads, shown: str, tmp_path: Path
) -> None:
    assert failure_on_the_kernel(slow_leader(mutant, reads), tmp_path) == shown
    assert failure_on_the_kernel(slow_leader("RunsRaftOnWallClock", reads), tmp_path) is None
