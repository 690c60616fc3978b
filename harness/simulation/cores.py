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

from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.plan import FaultPlan
from splitbrain.harness.records.spec import GOSSIP_CORE, RAFT_CORE
from splitbrain.harness.store.violation import ViolationPlace
from splitbrain.harness.support.import_path import build_worker_environment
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


class CoreBatch(NamedTuple):
    """Consecutive seeds of a core's simulator."""

    workload: str
    first: int
    size: int
    bug: str = ""
    faults: tuple[str, ...] = ()
    """The result of `list_core_faults`. If it is empty, each seed draws its own mixture."""

    def build_command(self) -> list[str]:
        command = ["python", "-m", "splitbrain.impl.bugs.search", CORES[self.workload].name, str(self.first)]
        if self.size > 1:
            command.append(f"--count={self.size}")
        command += [f"--fault={fault}" for fault in self.faults]
        if self.bug:
            command.append(f"--bug={self.bug}")
        return command


class CoreFailure(msgspec.Struct):
    """The first rule that a batch has broken."""

    seed: int
    rule: str
    message: str
    place: ViolationPlace = ViolationPlace()


def list_core_faults(plan: FaultPlan) -> tuple[str, ...]:
    """Return the simulators' names for the plan's faults, or () if one of them has none."""
    if any(fault.names_client for fault in plan.faults):
        return ()
    names = set()
    for kind in map(get_fault_kind, plan.kinds):
        if not kind.isolates_nodes:
            return ()
        names.add("cut" if kind.cuts else "crash" if kind.kills else "pause")
    return tuple(sorted(names))


def simulate_core(batch: CoreBatch) -> CoreFailure | None:
    """Run a batch, and return its failure. The message ends with the command that replays it.

    Raises RuntimeError if the simulator ends without a result.
    """
    _, *arguments = batch.build_command()
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    # Without the checkout on its path, a second clone would test the core of the first.
    environment = build_worker_environment()
    with start_guarded([sys.executable, "-P", *arguments], env=environment, **pipes) as process:
        output, errors = process.communicate()
    if process.returncode == 0:
        return None
    if not output:
        last = errors[-500:].decode(errors="replace")
        raise RuntimeError(f"{shlex.join(arguments)} exited with {process.returncode}: {last}")
    failure = msgspec.json.decode(output, type=CoreFailure)
    command = shlex.join(batch._replace(first=failure.seed, size=1).build_command())
    first_line = failure.message.partition("\n")[0] or failure.rule  # a bare `assert` has no message
    failure.message = f"{first_line}; replay it with {command}"
    return failure
