"""Measures the harness's own processor time in 20 fixed trials of a hunt, beside that of a release.

    python -m benchmarks.trial_cost [--baseline=2eba0c2] [--trials=1,2,15] [--jobs=3]

Each side runs the trials of trial_cost.txt with `splitbrain hunt --resume`, in one hunt for each system. The
sides take turns to go first. Kernels and bytecode are compiled beforehand. It needs etcd and ZooKeeper, and
about ten minutes on an idle machine.

Every process of the hunt counts as the harness's, unless it is etcd or Java. Processes are sampled, so the
last few milliseconds of each are missed. Failed trials are not rerun, so that both sides do the same work.
"""

from __future__ import annotations

import argparse
import json
import os
import shlex
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from benchmarks.targets.comparison import CHECKOUT, MeasurementFailed, export_commit
from benchmarks.targets.warm_up import warm_up
from splitbrain.harness import store
from splitbrain.harness.store import night_files

Trial = Mapping[str, Any]
"""An entry of night.json."""

_SAMPLE_SECONDS = 0.02
_SYSTEM_PROGRAMS = (b"etcd", b"java")
_PARTS = {b"fork_server": "workers", b"netns.hub": "hub and inits", b"client_host": "clients"}
"""The parts of the harness, by a word of their command lines. The inits include FUSE and the tracer."""
_COUNTS = ("runs", "passed", "operations", "faults")
_TIMES = ("wall", "system", *_PARTS.values(), "other", "harness")
_WITHOUT_RERUNS = """
from splitbrain.harness.cli import main
from splitbrain.harness.campaigns.night import scheduler, work
scheduler.EntryJob = lambda overtime_seconds=None, **fields: work.EntryJob(**fields | {"seconds": 0})
main()
"""
SPLITBRAIN = (sys.executable, "-c", _WITHOUT_RERUNS)


def read_trials() -> list[Trial]:
    trials: list[Trial] = []
    for line in Path(__file__).with_suffix(".txt").read_text().splitlines():
        if words := shlex.split(line, comments=True):
            system, workload, nemesis, seed, *options = words
            names = {"system": system, "world": "netns", "workload": workload, "nemesis": nemesis}
            trials.append({**names, "seed": int(seed), "options": options})
    return trials


def write_unfinished_hunt(directory: Path, trials: Sequence[Trial]) -> None:
    """Write the record of a hunt that has drawn the trials, in a format that both sides read."""
    options = [f"--system={trials[0]['system']}", "--world=netns"]
    record = {
        "format": 2,
        "started": store.format_current_time(),
        "plan": {"path": None, "text": ""},
        "budget_seconds": 3600,
        "versions": {},
        "entries": trials,
        "hunt": {"options": options, "seed": 1, "trials_max": len(trials)},
    }
    (directory / "night.json").write_text(json.dumps(record))


def sample_until_exit(process: subprocess.Popen[bytes]) -> defaultdict[str, float]:
    """Return the processor seconds of the process and its descendants, for the system and for each part."""
    seen: set[int] = set()
    samples = {process.pid: ("other", 0.0)}
    while process.poll() is None:
        alive = {int(name) for name in os.listdir("/proc") if name.isdigit()}
        for pid in sorted(alive - seen):
            with suppress(OSError):
                if int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1]) in samples:
                    samples[pid] = "other", 0.0
        seen = alive
        for pid in alive & samples.keys():
            with suppress(OSError):
                part, before = samples[pid]
                seconds = time.clock_gettime(~pid << 3 | 2)  # the clock of clock_getcpuclockid(3)
                if before < 0.2 and seconds > before:  # a young process may have called exec
                    part = _find_part(Path(f"/proc/{pid}/cmdline").read_bytes()) or part
                samples[pid] = part, seconds
        time.sleep(_SAMPLE_SECONDS)
    totals: defaultdict[str, float] = defaultdict(float)
    for part, seconds in samples.values():
        totals[part] += seconds
        totals["harness"] += seconds if part != "system" else 0
    return totals


def _find_part(command: bytes) -> str | None:
    if command.partition(b"\0")[0].endswith(_SYSTEM_PROGRAMS):
        return "system"
    return next((part for word, part in _PARTS.items() if word in command), None)


def measure_hunt(tree: Path, trials: Sequence[Trial], jobs: int, root: Path) -> Mapping[str, float]:
    """Run trials of one system with a source tree, in the store `root`. Raises MeasurementFailed."""
    warm_up(tree, {trial["workload"] for trial in trials})
    directory = store.create_timestamped_directory(root / night_files.FOLDER)
    write_unfinished_hunt(directory, trials)
    command = [*SPLITBRAIN, "hunt", "--resume", f"--jobs={jobs}", f"--store={root}"]
    environment, began = {**os.environ, "PYTHONPATH": str(tree)}, time.monotonic()
    with subprocess.Popen(command, cwd=tree, env=environment, stdout=sys.stderr) as process:
        figures = sample_until_exit(process)
    figures["wall"] = time.monotonic() - began
    for entry in night_files.read(directory).entries:
        if not entry.trial_runs:
            raise MeasurementFailed(f"{shlex.join(entry.command)} has no verdict in {tree}. {entry.reason}")
        for run in entry.runs:
            figures["runs"] += 1
            figures["passed"] += run.outcome in store.KEPT
            figures["operations"] += store.read_results(root / run.folder).operations if run.folder else 0
            figures["faults"] += sum(run.trial.faults.values()) if run.trial else 0
    return figures


def compare(sides: Mapping[str, Path], trials: Sequence[Trial], jobs: int, scratch: Path) -> None:
    rows, order = {}, list(sides)
    for system in dict.fromkeys(trial["system"] for trial in trials):
        batch = [trial for trial in trials if trial["system"] == system]
        for side in order:
            rows[system, side] = measure_hunt(sides[side], batch, jobs, scratch / f"store-{len(rows)}")
        order.reverse()
    for side in sides:
        own = [figures for (_, name), figures in rows.items() if name == side]
        rows["all", side] = {column: sum(one[column] for one in own) for column in (*_COUNTS, *_TIMES)}
    print("| trials | side |", " | ".join([*_COUNTS, *(f"{one} (s)" for one in _TIMES)]), "|")
    print("|---|---|" + "--:|" * len(_COUNTS + _TIMES))
    for names, row in rows.items():
        cells = [*names, *(f"{row[one]:,.0f}" for one in _COUNTS), *(f"{row[one]:.1f}" for one in _TIMES)]
        print("|", " | ".join(cells), "|")
    before, now = (rows["all", side]["harness"] for side in sides)
    print(f"\nThe harness needs {now / before:.0%} of the baseline's processor time. The target is 50%.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--baseline", default="2eba0c2", help="a commit, or the directory of a checkout")
    parser.add_argument("--trials", metavar="N,N", help="the numbers of the trials to run; by default all")
    parser.add_argument("--jobs", type=int, default=3, help="trials at a time; default: %(default)s")
    options = parser.parse_args()
    trials = {str(number): trial for number, trial in enumerate(read_trials(), 1)}
    chosen = options.trials.split(",") if options.trials else list(trials)
    if not trials.keys() >= set(chosen):
        parser.error(f"--trials takes numbers from 1 to {len(trials)}, separated by commas")
    with TemporaryDirectory(prefix="trial-cost-") as scratch:
        try:
            if not (baseline := Path(options.baseline).resolve()).is_dir():
                baseline = export_commit(options.baseline, Path(scratch))
            sides = {"baseline": baseline, "now": CHECKOUT}
            compare(sides, [trials[number] for number in chosen], options.jobs, Path(scratch))
        except MeasurementFailed as error:
            sys.exit(str(error))


if __name__ == "__main__":
    main()
