"""Shrinks a row's failing trial as a user would, and replays the script (rule 6 of the benchmark)."""

from __future__ import annotations

import shutil
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec

from benchmarks.known_bugs.hunts import SPLITBRAIN, HuntError
from benchmarks.known_bugs.results import Shrunk
from benchmarks.known_bugs.rows import Row
from splitbrain.harness import store
from splitbrain.harness.campaigns.shrinking.script_extraction import list_symptom_keys
from splitbrain.harness.campaigns.shrinking.script_formatting import format_script
from splitbrain.harness.campaigns.shrinking.steps import get_script
from splitbrain.harness.cli.scripts import NOT_REPRODUCED
from splitbrain.harness.scenarios import scenario

REPLAYS = 10


def shrink_and_replay(
    row: Row, run: Path, directory: Path, options: Sequence[str], save: Callable[[Shrunk], None]
) -> None:
    """Shrink `run` with further `options`, and call `save` with the figures after each replay.

    `directory` is emptied, and gets the script and the replays. Raises HuntError.
    """
    if not (run / "history.jsonl").exists():
        raise HuntError(f"{run} has been deleted; find row {row.number} again with --again")
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    file, began = directory / "script.json", time.monotonic()
    symptom = name_symptom(row, store.read_results(run))
    command = [*SPLITBRAIN, "shrink", "--trust", str(run), f"--symptom={symptom}", f"--out={file}", *options]
    code = subprocess.run(command, check=False).returncode
    if code not in (0, NOT_REPRODUCED):
        raise HuntError(f"shrinking {run} ended with exit code {code}")
    shrunk = Shrunk(seconds=time.monotonic() - began)
    if code == 0:
        script = scenario.read(file)
        shrunk.script, shrunk.faults, shrunk.nodes = (
            format_script(script),
            len(get_script(script).faults),
            script.nodes,
        )
    save(shrunk)
    for number in range(1, REPLAYS + 1) if code == 0 else ():
        root, began = directory / f"replay-{number}", time.monotonic()
        command = [*SPLITBRAIN, "replay", "--trust", str(file), f"--store={root}"]
        if (
            code := subprocess.run(command, stdout=subprocess.DEVNULL, check=False).returncode
        ) not in store.EXIT_CODES.values():
            raise HuntError(f"replaying {file} ended with exit code {code}")
        shrunk.replay_seconds.append(round(time.monotonic() - began, 1))
        shrunk.replays.runs += 1
        shrunk.replays.failures += any(
            row.find_symptom(store.read_results(one))
            for one in store.list_runs(root)
            if row.is_logged_in(one)
        )
        print(f"row {row.number}: the symptom in {shrunk.replays} replays", flush=True)
        save(shrunk)
        for data in root.glob("*/*/nodes/*/data"):
            shutil.rmtree(data, ignore_errors=True)


def name_symptom(row: Row, results: store.Results) -> str:
    """Return splitbrain's name for the row's symptom. The run may have others too. Raises HuntError."""
    parts = [
        msgspec.structs.replace(
            results, verdicts=[msgspec.structs.replace(verdict, evidence=[one])], problems=[]
        )
        for verdict in results.verdicts
        for one in verdict.evidence
    ]
    parts += [msgspec.structs.replace(results, verdicts=[], problems=[one]) for one in results.problems]
    names = {name for part in parts if row.find_symptom(part) for name in list_symptom_keys(part)}
    for name in list_symptom_keys(results):
        if name in names:
            return name
    raise HuntError(f"the trial of row {row.number} does not have the row's symptom")
