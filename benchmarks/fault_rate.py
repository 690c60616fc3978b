"""Counts the faults that take effect in a minute: in default runs of `splitbrain test`, and in a hunt.

    python -m benchmarks.fault_rate --system=etcd --agent=/usr/bin/etcd

Both are timed from the start of the command to its exit, so start-up, recovery and checking count. The faults
of runs without a verdict do not. Options other than `--budget` go to both commands.
"""

from __future__ import annotations

import argparse
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.known_bugs.hunts import SPLITBRAIN
from splitbrain.harness import store
from splitbrain.harness.campaigns.night.trial import collect_statistics
from splitbrain.harness.store import night_files

_JUDGED = store.KEPT | store.FAILED


def count_faults(root: Path) -> list[int]:
    """Return the number of effective faults of each run in the store that has a verdict."""
    if hunts := night_files.list_nights(root):
        runs = [run for entry in night_files.read(hunts[0]).entries for run in entry.runs]
        trials = [run.trial for run in runs if run.trial is not None and run.outcome in _JUDGED]
    else:
        results = {directory: store.read_results(directory) for directory in store.list_runs(root)}
        trials = [
            collect_statistics(directory, one, {})
            for directory, one in results.items()
            if one.outcome in _JUDGED
        ]
    return [sum(trial.faults.values()) for trial in trials]


def measure(command: Sequence[str], options: Sequence[str]) -> str:
    """Run a command of splitbrain, and return its row of the table."""
    with TemporaryDirectory(prefix="fault-rate-") as root:
        started = time.monotonic()
        subprocess.run([*SPLITBRAIN, *command, *options, f"--store={root}"], check=False)
        seconds = time.monotonic() - started
        faults = count_faults(Path(root))
    rate = 60 * sum(faults) / seconds
    return f"| `{' '.join(command)}` | {seconds:.0f} | {len(faults)} | {sum(faults)} | {rate:.0f} |"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--budget", default="5min", help="the hunt's; default: %(default)s")
    own, options = parser.parse_known_args()
    rows = [
        measure(["test", "--workload=register", "--nemesis=partition"], options),
        measure(["hunt", f"--budget={own.budget}"], options),
    ]
    print("| command | seconds | runs | faults | faults a minute |", "|---|--:|--:|--:|--:|", *rows, sep="\n")


if __name__ == "__main__":
    main()
