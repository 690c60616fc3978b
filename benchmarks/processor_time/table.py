"""Sums a recording's processor time by the role of each process and by phase."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from statistics import median
from typing import NamedTuple

from benchmarks.processor_time.sampler import Mark, Recording, SampledProcess, Usage

PHASES = ("start", "load", "faults", "recovery", "final reads", "stop", "check", "report", "no run")
"""A phase lasts until the next one begins, so "start" has the imports, and "report" the index. "load" ends
at the first fault. "no run" has the processes that belong to no run, such as a hunt's scheduler."""

COMMAND, WORKERS, HUBS, CLIENTS_HOST, HELPERS = (
    "command",
    "workers",
    "hubs, inits",
    "clients' host",
    "helpers",
)
CLIENT_PROGRAM, SYSTEM = "client program", "system"
_OWN_ROLES = (COMMAND, WORKERS, HUBS, CLIENTS_HOST, HELPERS)
_ROLES_BY_MODULE = {
    "splitbrain.harness.workers.": WORKERS,
    "splitbrain.harness.worlds.netns.hub": HUBS,
    "splitbrain.harness.worlds.node.client_host": CLIENTS_HOST,
    "splitbrain.impl": SYSTEM,
}
_ROLES_BY_PARENT = {
    HUBS: SYSTEM,
    SYSTEM: SYSTEM,
    CLIENTS_HOST: CLIENT_PROGRAM,
    CLIENT_PROGRAM: CLIENT_PROGRAM,
}


class Breakdown(NamedTuple):
    seconds: dict[tuple[str, str], float]
    """The processor time of each role in each phase."""
    unsampled_seconds: float

    def compute_own_share(self) -> float:
        """Return splitbrain's part of the sampled time."""
        own = sum(seconds for (role, _), seconds in self.seconds.items() if role in _OWN_ROLES)
        return own / (sum(self.seconds.values()) or math.inf)


def break_down(recording: Recording) -> Breakdown:
    marks: defaultdict[int, list[Mark]] = defaultdict(list)
    for mark in recording.marks:
        marks[mark.pid].append(mark)
    runners = {mark.directory: mark.pid for mark in recording.marks if mark.directory}
    seconds: defaultdict[tuple[str, str], float] = defaultdict(float)
    for process in recording.processes:
        role, runner = _find_role(process), _find_runner(process, runners)
        for usage in process.usages:
            for phase, part in _divide(usage, marks[runner] if runner else []):
                seconds[role, phase] += part
    return Breakdown(dict(seconds), recording.machine_seconds - sum(seconds.values()))


def _find_role(process: SampledProcess) -> str:
    if process.parent is None:
        return COMMAND
    module = next((name for option, name in pairwise(process.arguments) if option == "-m"), "")
    if role := next((role for prefix, role in _ROLES_BY_MODULE.items() if module.startswith(prefix)), None):
        return role
    inherited = _find_role(process.parent)
    is_fork = process.arguments == process.parent.arguments
    return inherited if is_fork else _ROLES_BY_PARENT.get(inherited, HELPERS)


def _find_runner(process: SampledProcess, runners: dict[str, int]) -> int | None:
    """Return the ID of the process whose run this one serves. `runners` has one for each run's directory."""
    if process.pid in runners.values():
        return process.pid
    if runner := runners.get(process.output.rpartition("/nodes/")[0]):
        return runner
    return None if process.parent is None else _find_runner(process.parent, runners)


def _divide(usage: Usage, marks: Sequence[Mark]) -> Iterator[tuple[str, float]]:
    """Yield each phase's part of the usage, in proportion to the time that they overlap."""
    phases = ["start" if marks else "no run", *(mark.phase for mark in marks)]
    bounds = [-math.inf, *(mark.time for mark in marks), math.inf]
    for phase, (began, ended) in zip(phases, pairwise(bounds), strict=True):
        overlap = min(ended, usage.ended) - max(began, usage.began)
        if overlap > 0:
            yield phase, usage.seconds * overlap / (usage.ended - usage.began)


def format_table(title: str, rounds: Sequence[Breakdown]) -> str:
    """Return a Markdown table of processor seconds. Each cell is the median of the rounds."""
    keys = {key for one in rounds for key in one.seconds}
    cells = {key: median(one.seconds.get(key, 0.0) for one in rounds) for key in keys}
    phases = [phase for phase in PHASES if any(phase == used for _, used in keys)]
    rows = {
        role: [cells.get((role, phase), 0.0) for phase in phases]
        for role in (*_OWN_ROLES, CLIENT_PROGRAM, SYSTEM)
        if any(role == used for used, _ in keys)
    }
    rows["all"] = [sum(column) for column in zip(*rows.values(), strict=True)]
    lines = [f"| {title} | {' | '.join(phases)} | all |", f"|---|{'--:|' * (len(phases) + 1)}"]
    for role, row in rows.items():
        lines.append(f"| {role} | {' | '.join(f'{seconds:.2f}' for seconds in (*row, sum(row)))} |")
    share = median(one.compute_own_share() for one in rounds)
    unsampled = median(one.unsampled_seconds for one in rounds)
    return "\n".join([*lines, "", f"splitbrain's share: {share:.0%}; not sampled: {unsampled:.2f} s"])
