"""Samples the processor time of a command's processes."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any, NamedTuple

import psutil

_YOUNG_SECONDS = 3.0
"""A process may execute another program for so long after it was first seen."""


class Mark(NamedTuple):
    """The beginning of a phase."""

    time: float
    pid: int
    phase: str
    directory: str


class Usage(NamedTuple):
    """The processor time that a process has used between two samples."""

    began: float
    ended: float
    seconds: float


@dataclass
class SampledProcess:
    pid: int
    parent: SampledProcess | None
    first_seen: float = 0.0
    arguments: Sequence[str] = ()
    output: str = ""
    """The path of its standard output. That of a forked hub tells to which run it belongs."""
    seconds: float = 0.0
    usages: list[Usage] = field(default_factory=list)


class Recording(NamedTuple):
    """The samples of one command."""

    code: int
    wall_seconds: float
    machine_seconds: float
    """The busy time of the whole machine, without the sampler's own."""
    processes: list[SampledProcess]
    marks: list[Mark]


def record(
    command: Sequence[str],
    environment: Mapping[str, str],
    interval: float,
    on_sample: Callable[[], None] = lambda: None,
    **popen: Any,
) -> Recording:
    """Run a command, and sample it every `interval` seconds. `popen` goes to `subprocess.Popen`."""
    paths = [str(Path(__file__).with_name("site")), *filter(None, [environment.get("PYTHONPATH")])]
    with NamedTemporaryFile("r", prefix="phases-") as log:
        variables = {**environment, "PYTHONPATH": os.pathsep.join(paths), "SPLITBRAIN_PHASE_LOG": log.name}
        began, busy_before = time.monotonic(), _read_others_busy_seconds()
        with subprocess.Popen(command, env=variables, **popen) as process:
            tree = _ProcessTree(process.pid, began)
            while process.poll() is None:
                tree.sample()
                on_sample()
                time.sleep(interval)
        return Recording(
            code=process.returncode,
            wall_seconds=time.monotonic() - began,
            machine_seconds=_read_others_busy_seconds() - busy_before,
            processes=tree.processes,
            marks=[Mark(*json.loads(line)) for line in log],
        )


def _read_others_busy_seconds() -> float:
    times = psutil.cpu_times()
    busy: float = times.user + times.nice + times.system + times.irq + times.softirq
    return busy - time.process_time()


class _ProcessTree:
    """A process and its descendants, including those that have lost their parent."""

    def __init__(self, pid: int, began: float) -> None:
        self.processes = [SampledProcess(pid, None, first_seen=began)]
        self._alive = {pid: (psutil.Process(pid), self.processes[0])}
        self._seen = {pid}
        self._sampled = began

    def sample(self) -> None:
        now = time.monotonic()
        self._add_new_processes(now)
        for handle, process in [*self._alive.values()]:
            try:
                times = handle.cpu_times()
            except psutil.NoSuchProcess:
                del self._alive[process.pid]
                continue
            seconds = times.user + times.system
            if seconds > process.seconds:
                process.usages.append(Usage(self._sampled, now, seconds - process.seconds))
                process.seconds = seconds
            if now - process.first_seen < _YOUNG_SECONDS:
                with suppress(psutil.Error, OSError):
                    process.arguments = handle.cmdline() or process.arguments  # a zombie has none
                    process.output = os.readlink(f"/proc/{process.pid}/fd/1")
        self._sampled = now

    def _add_new_processes(self, now: float) -> None:
        """Look only at new IDs, because `psutil.Process.children` reads every process of the machine."""
        pids = set(psutil.pids())
        for pid in sorted(pids - self._seen):
            self._add(pid, now)
        self._seen &= pids

    def _add(self, pid: int, now: float) -> None:
        if pid in self._seen:
            return
        self._seen.add(pid)
        with suppress(psutil.Error):
            handle = psutil.Process(pid)
            if parent := handle.ppid():
                self._add(parent, now)  # after the IDs have wrapped around, a child has the lower one
            if parent in self._alive:
                self.processes.append(process := SampledProcess(pid, self._alive[parent][1], first_seen=now))
                self._alive[pid] = handle, process
