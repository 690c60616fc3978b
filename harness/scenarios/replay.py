"""Runs a scenario in any world, and stores its history, verdicts and report like those of any other run."""

from __future__ import annotations

import sys
from pathlib import Path

import msgspec

from splitbrain.harness import index, store
from splitbrain.harness.assembly import (
    add_metadata_to_record,
    build_checkers,
    copy_adapter_and_workload_sources,
)
from splitbrain.harness.history import History
from splitbrain.harness.results import check_and_write_results
from splitbrain.harness.run.loop import run_synchronously
from splitbrain.harness.run.progress import PhaseRecorder
from splitbrain.harness.scenarios.scenario import Scenario, compute_failure_signature, encode
from splitbrain.harness.store import Results
from splitbrain.harness.test import Test
from splitbrain.harness.trust import search_path
from splitbrain.harness.worlds import World
from splitbrain.harness.worlds.sim import Sim


def replay(
    scenario: Scenario, world_name: str, root: Path, *, trusted: bool = False
) -> tuple[Path, Results, list[str]]:
    """Run the scenario in the named world, and return the run's directory, its results and notes for the
    user.

    The notes list the parts of the scenario that this world could not reproduce. The last note says whether
    the recorded failure happened again. If `trusted`, the stored command for repeating the run includes
    `--trust`.

    Raises StoreError, `registry.UnknownName`, or NemesisError if the world does not support one of the
    faults.
    """
    test = scenario.build_test(world_name)
    world: World = (
        Sim(scenario.index_packet_and_disk_faults())
        if world_name == Sim.name
        else scenario.create_world(world_name)
    )
    notes = []
    if world_name != Sim.name and scenario.departures:
        notes.append(
            f"{len(scenario.departures)} departures are left out: only the sim world can repeat them"
        )
    if world_name != Sim.name and scenario.startup:
        notes.append("the faults during start-up are left out: only the sim world can repeat them")
    if world_name != Sim.name:
        notes.append("a real world has its own timing: a failure may not come every time")
    directory = store.create_run_directory(root, scenario.build_test_record(world_name).name).resolve()
    with store.hold_run_lock(directory):
        results = _run_and_check(scenario, world_name, test, world, directory, trusted)
    index.update_or_print_error(directory.parents[1], sys.stderr)
    return directory, results, [*notes, describe_replay_outcome(scenario, results)]


def describe_replay_outcome(scenario: Scenario, results: Results) -> str:
    """Return a sentence that compares the results of a replay with the failure that the scenario records."""
    recorded, shown = scenario.failure, compute_failure_signature(results, scenario.safety_only)
    if recorded is None:
        failed = shown is not None and results.outcome not in store.KEPT
        return "the scenario records no failure" + (f", but this run shows one ({shown})" if failed else "")
    what = f"the recorded {'anomaly' if recorded.startswith('allowed') else 'failure'}"
    # Another failure may outweigh the recorded one, and then `shown` names only the other.
    if recorded == shown or recorded in (f"{one.valid}: {one.checker}" for one in results.verdicts):
        return f"{what} returned ({recorded})"
    if any(problem.kind in ("interrupted", "setup") for problem in results.problems):
        return f"the run ended early, so it is unknown whether {what} returns ({recorded})"
    if shown is None:
        return f"{what} did not return ({recorded}); this run shows no failure"
    other = "only an allowed anomaly" if results.outcome == "allowed" else "another failure"
    return f"{what} did not return ({recorded}); this run shows {other} ({shown})"


def _run_and_check(
    scenario: Scenario, world_name: str, test: Test, world: World, directory: Path, trusted: bool
) -> Results:
    """Run the scenario's test in `directory`, check the history, and return the results."""
    file = directory / "scenario.json"
    file.write_bytes(encode(scenario))
    flags = [f"--world={world_name}", *(["--trust"] if trusted else [])]
    record = msgspec.structs.replace(
        scenario.build_test_record(world_name),
        started=store.format_current_time(),
        command=[*search_path.build_pythonpath_prefix(file), "splitbrain", "replay", *flags, str(file)],
    )
    store.write_test_record(directory, add_metadata_to_record(record, test, world))
    copy_adapter_and_workload_sources(directory, test)
    problems = run_synchronously(test, world, directory, PhaseRecorder())
    history = History.read(directory / "history.jsonl")
    return check_and_write_results(
        directory, history, build_checkers(test), problems, test.nemesis.safety_only
    )
