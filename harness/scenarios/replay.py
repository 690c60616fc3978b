"""Runs a scenario in any world, and stores its history, verdicts and report like those of any other run."""

from __future__ import annotations

from pathlib import Path

import msgspec

from splitbrain.harness import store
from splitbrain.harness.reading.results import write_results_and_report
from splitbrain.harness.runner import Run, Supervisor, run_and_check, write_record
from splitbrain.harness.scenarios.running import has_only_missed_faults, has_recorded_failure
from splitbrain.harness.scenarios.scenario import Scenario, compute_failure_signature, write
from splitbrain.harness.store import Results
from splitbrain.harness.store.signatures import list_keys, list_symptom_keys
from splitbrain.harness.test import Test
from splitbrain.harness.trust import search_path
from splitbrain.harness.worlds import World
from splitbrain.harness.worlds.catalogue import get_world_traits
from splitbrain.harness.worlds.sim import Sim


def replay(
    scenario: Scenario, world_name: str, root: Path, *, trusted: bool = False
) -> tuple[Path, Results, list[str]]:
    """Run the scenario in the named world, and return the run's directory, its results and notes for the
    user.

    The notes list the parts of the scenario that this world could not reproduce. The last note says whether
    the recorded failure happened again. If `trusted`, the stored command for repeating the run includes
    `--trust`. The caller updates the index.

    Raises StoreError, `registry.UnknownName`, or NemesisError if the world does not support one of the
    faults.
    """
    test, is_simulated = scenario.build_test(world_name), get_world_traits(world_name).is_simulated
    world: World = (
        Sim(scenario.index_packet_and_disk_faults()) if is_simulated else scenario.create_world(world_name)
    )
    notes = []
    if not is_simulated and scenario.departures:
        notes.append(
            f"{len(scenario.departures)} random delays, drops and slow syncs are left out: "
            "only the sim world can repeat them"
        )
    if not is_simulated and scenario.startup:
        notes.append("the faults during start-up are left out: only the sim world can repeat them")
    if not is_simulated:
        notes.append("a real world has its own timing: a failure may not come every time")
    directory = store.create_run_directory(root, scenario.build_test_record(world_name).name).resolve()
    with store.hold_run_lock(directory):
        results = _replay_in_directory(scenario, world_name, test, world, directory, trusted)
    return directory, results, [*notes, describe_replay_outcome(scenario, results)]


def describe_replay_outcome(scenario: Scenario, results: Results) -> str:
    """Return a sentence that compares the results of a replay with the failure that the scenario records."""
    recorded, shown = scenario.failure, compute_failure_signature(results, scenario.safety_only)
    if has_only_missed_faults(results):
        return "a fault never fired, so it is unknown whether a failure returns"
    if recorded is None:
        failed = shown is not None and results.outcome not in store.KEPT
        return "the scenario records no failure" + (f", but this run shows one ({shown})" if failed else "")
    what = f"the recorded {'anomaly' if recorded.startswith('allowed') else 'failure'}"
    if has_recorded_failure(scenario, results):
        return f"{what} returned ({recorded})"
    if any(problem.kind in ("interrupted", "setup") for problem in results.problems):
        return f"the run ended early, so it is unknown whether {what} returns ({recorded})"
    if shown is None:
        return f"{what} did not return ({recorded}); this run shows no failure"
    if scenario.key is not None and recorded == shown:  # only the keys tell them apart
        recorded, shown = scenario.key, ", ".join(list_keys(results) or list_symptom_keys(results))
    other = "only an allowed anomaly" if results.outcome == "allowed" else "another failure"
    return f"{what} did not return ({recorded}); this run shows {other} ({shown})"


def _replay_in_directory(
    scenario: Scenario, world_name: str, test: Test, world: World, directory: Path, trusted: bool
) -> Results:
    """Run the scenario's test in `directory`, check the history, and return the results."""
    file = directory / "scenario.json"
    write(scenario, file)
    flags = [f"--world={world_name}", *(["--trust"] if trusted else [])]
    record = msgspec.structs.replace(
        scenario.build_test_record(world_name),
        started=store.format_current_time(),
        command=[*search_path.build_pythonpath_prefix(file), "splitbrain", "replay", *flags, str(file)],
    )
    run = write_record(Run(record, test, world), directory)
    checked = run_and_check(run, directory, Supervisor(is_one_of_many=False))
    return write_results_and_report(directory, checked.results)
