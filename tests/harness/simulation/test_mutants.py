"""Every known bug is found in a whole agent by the kind of check that it should be found by.

Each is sought in as many seeds as the catalogue says, and the search ends at the first that finds it.
Three were found, shrunk, and kept in `tests/support/mutants/found/`; when the agent's timing changes they may
have to be found again: `python -m benchmarks.simulated_mutants --names NAME`.
"""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from splitbrain.harness.campaigns.shrinking.shrink import shrink
from splitbrain.harness.cli import main
from splitbrain.harness.scenarios import formatting
from splitbrain.harness.scenarios.scenario import Scenario, encode, read, simulate
from splitbrain.harness.simulation.sweep import run_seed
from tests.support import campaigns
from tests.support.mutants.catalogue import KEPT, MUTANTS, Mutant

CLEAN = 1
"""Seeds that have to find nothing by default."""

QUICK = (
    "AcknowledgesBeforeReplication",
    "AppliesNondeterministically",
    "NeverSyncs",
    "ReadsWithoutQuorum",
    "SkipsLogFreshness",
)
"""The bugs whose runs are also tried on the unchanged agent by day."""

FINDING_SEEDS = {
    "CommitsOldTermsByCounting": 21,
    "IgnoresLockDelay": 13,
    "IgnoresPreviousTerm": 4,
    "KeepsLocksOfDestroyedSession": 4,
    "KeepsRoutingToDeadServer": 27,
    "LabelsSnapshotsWithCommit": 7,
    "ListsDeniedKeys": 3,
    "RepliesToVotesBeforeSync": 43,
    "VotesTwice": 8,
}
"""For the bugs that take long to find, the seed to try first. The other seeds follow, so a stale entry costs
only time. The JUnit file has each test's current seed."""

FOUND = Path(__file__).parents[2] / "support" / "mutants" / "found"


@pytest.mark.parametrize(
    "mutant",
    MUTANTS,
    ids=lambda mutant: mutant.name,
)
def test_a_known_bug_is_found(mutant: Mutant, request: pytest.FixtureRequest) -> None:
    failures = []
    for seed in sorted(range(mutant.seeds), key=lambda seed: seed != FINDING_SEEDS.get(mutant.name)):
        failures.append(run_seed(mutant.plan(), mutant.workload, seed).failure)
        if (failures[-1] or "").startswith(mutant.finds):
            request.node.user_properties.append(("seed", seed))
            return
    pytest.fail(f"not found in {len(failures)} seeds: {[failure for failure in failures if failure]}")


@pytest.mark.parametrize(
    "mutant",
    [one for one in MUTANTS if campaigns.IS_NIGHTLY or one.name in QUICK],
    ids=lambda mutant: mutant.name,
)
def test_the_same_hunt_finds_nothing_in_the_agent_itself(mutant: Mutant) -> None:
    plan = msgspec.structs.replace(mutant.plan(), bug="", system="proconsul")
    for seed in campaigns.seeds(CLEAN, mutant.seeds):
        assert run_seed(plan, mutant.workload, seed).failure is None


@pytest.mark.parametrize(
    "mutant",
    [one for one in MUTANTS if campaigns.IS_NIGHTLY or one.name == "AppliesNondeterministically"],
    ids=lambda mutant: mutant.name,
)
def test_a_seed_of_a_known_bug_gives_the_same_result_each_time(mutant: Mutant) -> None:
    """A bug that took its values from memory addresses failed differently in each run."""
    plan = msgspec.structs.replace(mutant.plan(), time_limit=4.0)
    first, second = (run_seed(plan, mutant.workload, 0) for _ in range(2))
    assert (first.summary, first.scenario) == (second.summary, second.scenario)


def test_every_bug_of_the_catalogue_exists_and_is_listed(capsys: pytest.CaptureFixture[str]) -> None:
    """The catalogue named a bug that was never written. Only the nightly hunt would have failed."""
    assert all(one.bug for one in MUTANTS)
    assert main(["bugs"]) == 0
    listed = set(capsys.readouterr().out.splitlines())
    assert {one.name for one in MUTANTS if one.plan().bug} - listed == set()


def kept(name: str) -> Scenario:
    return read(FOUND / f"{name}.json")


@pytest.mark.parametrize("name", KEPT)
def test_a_famous_bug_shows_itself_in_few_steps(name: str) -> None:
    scenario = kept(name)
    assert scenario.nodes <= 5 and len(scenario.faults) <= 5 and len(scenario.operations) <= 10
    played = simulate(scenario)
    assert played.failure == scenario.failure, formatting.format_timeline(scenario, played)


@pytest.mark.parametrize("name", KEPT)
def test_the_same_steps_do_no_harm_to_the_agent_itself(name: str) -> None:
    played = simulate(msgspec.structs.replace(kept(name), bug=""))
    assert not (played.failure or "").startswith(("invalid", "crashed", "no liveness")), (
        played.results.summary
    )


@pytest.mark.skipif(not campaigns.IS_NIGHTLY, reason="minutes: SPLITBRAIN_NIGHTLY=1 shrinks them again")
@pytest.mark.parametrize("name", campaigns.cases(KEPT, lambda _: False))
def test_shrinking_a_famous_bug_again_gives_the_kept_scenario(name: str) -> None:
    (mutant,) = (one for one in MUTANTS if one.name == name)
    for seed in range(mutant.seeds):
        run = run_seed(mutant.plan(), mutant.workload, seed)
        if run.scenario is not None and (run.failure or "").startswith(mutant.finds):
            # The kept files may have an older format version.
            expected = msgspec.structs.replace(kept(name), version=run.scenario.version)
            assert encode(shrink(run.scenario)) == encode(expected)
            return
    pytest.fail("not found")
