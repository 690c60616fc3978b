"""Look for memory and file descriptor leaks in the agents and the harness, during a long run under faults.

    python benchmarks/soak.py [--minutes=60] [--nemesis=all] [more options of `splitbrain test`]

Prints a row for each sixth of the run, with the medians of its samples. Under `all`, an agent seldom lives
for a minute. To find leaks in agents, use faults that kill no process:

    python benchmarks/soak.py --nemesis=partition,network,clock,pause,maintenance

Snapshots are frequent here, so that the Raft log reaches its full size within minutes. The exit status is
the run's.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from statistics import median
from typing import NamedTuple

import psutil

ROWS = 6
SAMPLES_PER_ROW = 100
RUN = (
    "--world=netns",
    "--workload=register",
    "--setting=raft_snapshot_threshold=1000",
    "--setting=raft_trailing_logs=1000",
)


class Usage(NamedTuple):
    """One sample of a process's resource usage."""

    megabytes: float
    descriptors: int
    age_seconds: float


def sample(harness: psutil.Process) -> tuple[list[Usage], list[Usage]]:
    """Return the usage of the agents, and of the harness's processes: itself, the hub, and node helpers."""
    agents: list[Usage] = []
    others: list[Usage] = []
    for process in (harness, *harness.children(recursive=True)):
        with suppress(psutil.Error):  # killed meanwhile
            age = time.time() - process.create_time()
            usage = Usage(process.memory_info().rss / 1e6, process.num_fds(), age)
            (agents if "-config-file" in process.cmdline() else others).append(usage)
    return agents, others


def row(minute: float, samples: Sequence[tuple[list[Usage], list[Usage]]]) -> str:
    agents = [agent for some, _ in samples for agent in some]
    if not agents:
        return f"| {minute:.0f} | no agent ran | | | | |"
    return (
        f"| {minute:.0f} | {max(agent.age_seconds for agent in agents):,.0f} s "
        f"| {median(agent.megabytes for agent in agents):.1f} "
        f"| {median(agent.descriptors for agent in agents):.0f} "
        f"| {median(sum(one.megabytes for one in others) for _, others in samples):.0f} "
        f"| {median(sum(one.descriptors for one in others) for _, others in samples):.0f} |"
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--nemesis", default="all")
    options, more = parser.parse_known_args()
    seconds = 60 * options.minutes
    command = [str(Path(sys.executable).with_name("splitbrain")), "test", *RUN]
    command += [f"--nemesis={options.nemesis}", f"--time-limit={seconds}", *more]
    print("| minute | oldest agent | agent: MB | agent: descriptors | harness: MB | harness: descriptors |")
    print("|---|---|---|---|---|---|", flush=True)
    with subprocess.Popen(command, stdout=sys.stderr) as run:
        harness, began = psutil.Process(run.pid), time.monotonic()
        for number in range(1, ROWS + 1):
            samples = []
            while time.monotonic() < began + seconds * number / ROWS:
                if run.poll() is not None:
                    return run.returncode
                samples.append(sample(harness))
                time.sleep(max(0.2, seconds / ROWS / SAMPLES_PER_ROW))
            print(row(options.minutes * number / ROWS, samples), flush=True)
        return run.wait()


if __name__ == "__main__":
    sys.exit(main())
