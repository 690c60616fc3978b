"""Runs the simulators of proconsul's bare Raft and gossip cores, as if each were a workload of a sweep.

One seed of such a workload is a batch of the simulator's seeds, which amortizes the start of its process.
A failure has no scenario, because a command with its seed repeats it.
"""

from __future__ import annotations

import shlex
import subprocess
import sys
from typing import NamedTuple

import msgspec

from splitbrain.harness.records.spec import GOSSIP_CORE, RAFT_CORE
from splitbrain.harness.worlds.guarded import start_guarded


class Core(NamedTuple):
    """A core's simulator."""

    name: str
    batch: int
    """The number of its seeds in one batch."""
    seconds: float
    """The approximate processor time of a batch."""
    sweep_weight: float


CORES = {RAFT_CORE: Core("raft", 200, 9.0, 9), GOSSIP_CORE: Core("gossip", 30, 4.0, 4)}


class CoreFailure(msgspec.Struct):
    """The first rule that a batch has broken."""

    seed: int
    rule: str
    message: str


def build_core_command(workload: str, seed: int, count: int, bug: str) -> list[str]:
    """Return the command that runs `count` seeds of the core's simulator."""
    options = [f"--count={count}"] * (count > 1) + [f"--bug={bug}"] * bool(bug)
    return ["python", "-m", "splitbrain.impl.bugs.search", CORES[workload].name, str(seed), *options]


def simulate_core(workload: str, batch: int, bug: str) -> CoreFailure | None:
    """Run a batch, and return its failure. The message ends with the command that replays it.

    Raises RuntimeError if the simulator ends without a result.
    """
    size = CORES[workload].batch
    _, *arguments = build_core_command(workload, batch * size, size, bug)
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with start_guarded([sys.executable, "-P", *arguments], **pipes) as process:
        output, errors = process.communicate()
    if process.returncode == 0:
        return None
    if not output:
        last = errors[-500:].decode(errors="replace")
        raise RuntimeError(f"{shlex.join(arguments)} exited with {process.returncode}: {last}")
    failure = msgspec.json.decode(output, type=CoreFailure)
    command = shlex.join(build_core_command(workload, failure.seed, 1, bug))
    first_line = failure.message.partition("\n")[0] or failure.rule  # a bare `assert` has no message
    failure.message = f"{first_line}; replay it with {command}"
    return failure
