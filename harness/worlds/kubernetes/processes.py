"""Stops and kills the processes of a pod that has `shareProcessNamespace`. Runs in the helper.

Without that setting, a server is pid 1 of its namespace, and the kernel drops these signals without an error.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.support.waiting import Polls

_POLL_SECONDS = 0.005
_SIGNAL_SECONDS = 10.0
_FORKED_WITHOUT_EXEC = 0x40
_STILL = frozenset("TtD")
"""The states of a thread that runs no further instruction once it has SIGSTOP."""
_HELD = Path("held")
"""Exists while processes may be stopped, so that they are continued even if the agent is killed."""


class PodProcesses:
    """The processes of the pod's containers, except the sandbox and the ephemeral containers."""

    def __init__(self) -> None:
        self.spared: Sequence[str] = ()
        """The ids of the ephemeral containers. A container's id is part of its control group's name."""
        self._own_group = Path("/proc/self/cgroup").read_text()
        self._holding: asyncio.Task[None] | None = None

    def hold(self) -> None:
        """Stop all processes, and each new one until `release`. Raises OSError."""
        _HELD.touch()
        self._holding = self._holding or asyncio.create_task(self._stop_new_processes())
        _await_state("stopped", lambda: not self._stop_running_processes())

    def kill(self) -> None:
        """Kill all processes, and hold their successors. Raises OSError."""
        self.hold()  # so that none sees another one die
        victims = set(self._list())
        for pid in victims:
            _send_signal(pid, signal.SIGKILL)
        _await_state("dead", lambda: victims.isdisjoint(self._list()))

    def release(self) -> None:
        if self._holding is not None:
            self._holding.cancel()
            self._holding = None
        if _HELD.exists():
            for pid in self._list():
                _send_signal(pid, signal.SIGCONT)
            _HELD.unlink()

    def is_paused(self) -> bool | None:
        states = {state for found in self._list().values() for state in found} - {"t", "D"}
        return "T" in states if states else None

    async def _stop_new_processes(self) -> None:
        seen: list[str] = []
        while True:
            await asyncio.sleep(_POLL_SECONDS)
            # Reading every thread's state all the time would take a core.
            if (now := _list_pids()) != seen:
                is_settled = not any(map(_is_runtime, now))
                seen = now if not self._stop_running_processes() and is_settled else []

    def _stop_running_processes(self) -> bool:
        """Send SIGSTOP to each process that is not stopped. Return whether any may still run."""
        pids, may_run = _list_pids(), False
        for pid in reversed(pids):  # the newest is the likeliest to exit before its signal
            if self._read_target_states(pid) - {"T"}:
                _send_signal(pid, signal.SIGSTOP)
                may_run |= not _read_states(pid) <= _STILL
        # A process that forks and exits evades the scan, but leaves a new pid.
        return may_run or not {*_list_pids()} <= {*pids}

    def _list(self) -> dict[str, set[str]]:
        """Return the states of each live process's threads."""
        return {pid: states for pid in _list_pids() if (states := self._read_target_states(pid))}

    def _read_target_states(self, pid: str) -> set[str]:
        """Return the states of a process's threads, or none if it is spared or has exited."""
        with suppress(FileNotFoundError, ProcessLookupError):
            group = Path(f"/proc/{pid}/cgroup").read_text()
            is_spared = group == self._own_group or any(one in group for one in self.spared)
            if not is_spared and not _is_runtime(pid):
                return _read_states(pid)
        return set()


def _list_pids() -> list[str]:
    return [name for name in os.listdir("/proc") if name.isdigit() and name != "1"]


def _is_runtime(pid: str) -> bool:
    """Return whether the process is still setting up a container. Stopping it would block the kubelet."""
    fields = _read_stat(pid)
    return bool(fields and fields[1] == "0" and int(fields[6]) & _FORKED_WITHOUT_EXEC)


def _read_states(pid: str) -> set[str]:
    with suppress(FileNotFoundError, ProcessLookupError):
        threads = os.listdir(f"/proc/{pid}/task")
        return {state for one in threads for state in _read_stat(f"{pid}/task/{one}")[:1]} - {"Z", "X"}
    return set()


def _read_stat(task: str) -> list[str]:
    """Return the fields of proc_pid_stat(5) that follow the name, or none after the task's exit."""
    with suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{task}/stat").read_bytes().rpartition(b")")[2].decode().split()
    return []


def _send_signal(pid: str, number: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        os.kill(int(pid), number)


def _await_state(state: str, is_reached: Callable[[], bool]) -> None:
    if not any(is_reached() for _ in Polls(_SIGNAL_SECONDS, _POLL_SECONDS / 5)):
        raise OSError(f"the pod's processes are not {state} after {_SIGNAL_SECONDS:g} s")
