"""Sets breakpoints in a node's Go programs, records the functions that they reach, and holds goroutines.

Rules
-----
1. A breakpoint is one byte, so it is set and cleared while the program runs. Another thread may therefore
   report one that is already gone.
2. A breakpoint at an entry is cleared at its first hit. A function that is not armed costs one stop.
3. A breakpoint in a stub is meant for one goroutine. Others that grow their stacks there try again shortly.
4. A goroutine that has entered a stub always makes both calls, even if the fault ends meanwhile.
5. A fault outlasts the node's processes. Commands that the harness runs on the node get no breakpoints.
6. A goroutine that the scheduler could not preempt goes on, and its function is armed again shortly.
"""

from __future__ import annotations

import math
import os
import signal
import struct
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from splitbrain.harness.worlds.clocks import ptrace
from splitbrain.harness.worlds.clocks.faster import ClockSpeedUpTracer
from splitbrain.harness.worlds.clocks.ptrace import R14, RIP, RSP
from splitbrain.harness.worlds.goroutines.program import (
    CALL_BYTES,
    THREAD_OFFSET,
    Function,
    GoProgram,
    UnsupportedProgram,
    parse_program,
    simplify_name,
)
from splitbrain.harness.worlds.skew import NORMAL_SPEED

_AT_ENTRY = 9
_RETRY_SECONDS = 0.001
_STAGGER_SECONDS = 0.005
"""The time between the arming of two functions, so that one request does not meet all the holds."""
_NAMES_PER_RESPONSE = 300
"""A response must fit into one datagram."""


@dataclass(slots=True)
class _Fault:
    """The state of a node's fault. Times are seconds of the host's monotonic clock."""

    hold: float = 0.0
    period: float = 0.0
    """The time from a hold until its function is armed again."""
    began: float = 0.0
    due: dict[str, float] = field(default_factory=dict)
    armed: set[str] = field(default_factory=set)
    counts: Counter[str] = field(default_factory=Counter)
    first: float = math.inf
    last: str = ""


class _Process:
    """A running Go program. Addresses are relative to `origin`, its entry point."""

    def __init__(self, pid: int, program: GoProgram) -> None:
        self.program = program
        self.origin: int = dict(struct.iter_unpack("<QQ", Path(f"/proc/{pid}/auxv").read_bytes()))[_AT_ENTRY]
        self.memory = os.open(f"/proc/{pid}/mem", os.O_RDWR)
        self.originals: dict[int, bytes] = {}
        """The byte under each breakpoint that was ever set."""
        self.awaited: dict[int, tuple[int, Function, _Fault]] = {}
        """The goroutine that each breakpoint in a stub is meant for."""

    def break_at_functions(self, names: Iterable[str]) -> None:
        for name in names:
            for function in self.program.by_name.get(name, ()):
                self.set_breakpoint(function.entry)

    def set_breakpoint(self, address: int) -> None:
        # After an exit or exec, reads and writes transfer nothing, and do not fail.
        if address not in self.originals:
            self.originals[address] = os.pread(self.memory, 1, self.origin + address)
        os.pwrite(self.memory, b"\xcc", self.origin + address)

    def clear_breakpoint(self, address: int) -> None:
        os.pwrite(self.memory, self.originals[address], self.origin + address)

    def is_preemptible(self, goroutine: int) -> bool:
        """Return whether the goroutine is neither pinned to its processor nor holds a lock of the runtime."""
        try:
            thread = int.from_bytes(os.pread(self.memory, 8, goroutine + THREAD_OFFSET), "little")
            return os.pread(self.memory, 4, thread + self.program.locks_offset) == bytes(4)
        except (OSError, OverflowError):  # killed meanwhile
            return False

    def call_from_stub(self, registers: list[int], caller: Function, callee: int) -> None:
        registers[RSP] -= 8
        os.pwrite(self.memory, struct.pack("<Q", self.origin + caller.call + CALL_BYTES), registers[RSP])
        registers[RIP] = self.origin + callee


class GoroutineTracer(ClockSpeedUpTracer):
    """The tracer of a node whose goroutines can be held. It also applies the node's speed and clock skew."""

    def __init__(self) -> None:
        super().__init__(NORMAL_SPEED)
        self.has_held = False
        """Whether a goroutine was diverted since the node's main process started."""
        self._commands: set[int] = set()
        """The sessions of the harness's commands."""
        self._programs: dict[tuple[int, ...], GoProgram | None] = {}
        self._refusal = "no program has run"
        self._processes: dict[int, _Process] = {}
        self._reached: dict[str, None] = {}
        """The names of the reached functions, in order."""
        self._fault = _Fault()

    # --- Requests

    def note_spawn(self, child: int, *, is_main: bool) -> None:
        """Record whether a new child is the node's main process. Call this before `trace_new_child`."""
        if is_main:
            self.has_held = False
            self._commands.clear()
        else:
            self._commands.add(child)

    def handle_request(self, request: dict[str, Any]) -> object:
        """Execute a request of `real.goroutine_holds`, and return its result."""
        match request["step"]:
            case "explain":
                return None if any(self._programs.values()) else self._refusal
            case "find":
                return self._find_functions(request["word"])
            case "reached":
                return [*self._reached][request["start"] :][:_NAMES_PER_RESPONSE]
            case "forget":
                for process in self._processes.values():
                    process.break_at_functions(self._reached)
                self._reached.clear()
            case "arm":
                self._arm(request["functions"], request["seconds"])
            case "disarm":
                return self._disarm()
        return None

    def _find_functions(self, word: str) -> list[str]:
        """Return the full names that end in `word`, which may leave out the package or a part of its path."""
        if any(program and word in program.by_name for program in self._programs.values()):
            return [word]
        endings = tuple(mark + simplify_name(word) for mark in "./")
        names = {name for program in self._programs.values() if program for name in program.by_name}
        return sorted(name for name in names if f"/{name}".endswith(endings))[:_NAMES_PER_RESPONSE]

    def _arm(self, functions: Sequence[str], seconds: float) -> None:
        """Begin to hold goroutines at the functions, each for `seconds` of the cluster's time."""
        now, hold = time.monotonic(), seconds / self.speed.factor
        due = {name: now + turn * _STAGGER_SECONDS / self.speed.factor for turn, name in enumerate(functions)}
        self._fault = _Fault(hold, hold * (len(due) + 1), now, due)
        self.tick()

    def _disarm(self) -> dict[str, Any] | None:
        """Release all goroutines, and return the outcome that `worlds.GoroutineHoldingCluster` describes."""
        fault, self._fault = self._fault, _Fault()
        self._release_threads(math.inf)
        if not fault.counts:
            return None
        after = round((fault.first - fault.began) * self.speed.factor, 6)
        return {"after": after, "functions": fault.counts, "last": fault.last}

    # --- Timers

    @property
    def next_tick_ms(self) -> int | None:
        of_clock = super().next_tick_ms
        due = min((*self.held_threads.values(), *self._fault.due.values()), default=None)
        if due is None:
            return of_clock
        return math.ceil(min(1000 * max(0.0, due - time.monotonic()), of_clock or 1000))

    def tick(self) -> None:
        super().tick()
        now, fault = time.monotonic(), self._fault
        self._release_threads(now)
        for name in [name for name, due in fault.due.items() if due <= now]:
            del fault.due[name]
            fault.armed.add(name)
            for process in self._processes.values():
                process.break_at_functions([name])

    def _release_threads(self, now: float) -> None:
        for thread in [thread for thread, due in self.held_threads.items() if due <= now]:
            del self.held_threads[thread]
            with suppress(ProcessLookupError):
                ptrace.resume(thread)

    # --- Traced threads

    def _prepare_program(self, process: int) -> None:
        try:
            if os.getsid(process) not in self._commands and (program := self._load_program(process)):
                traced = self._processes[process] = _Process(process, program)
                traced.break_at_functions(program.watched.difference(self._reached) | self._fault.armed)
        except (ProcessLookupError, FileNotFoundError, KeyError):
            pass  # killed meanwhile
        except OSError as error:
            self.handle_thread_exit(process)
            self._programs.clear()
            self._refusal = f"the kernel does not permit breakpoints in its program ({error.strerror})"
        super()._prepare_program(process)

    def _load_program(self, process: int) -> GoProgram | None:
        path = Path(f"/proc/{process}/exe")
        status = path.stat()
        if (key := (status.st_dev, status.st_ino, status.st_ctime_ns)) not in self._programs:
            try:
                self._programs[key] = parse_program(path.read_bytes())
            except UnsupportedProgram as error:
                self._programs[key], self._refusal = None, f"{path.readlink().name} {error}"
        return self._programs[key]

    def handle_thread_exit(self, thread: int) -> None:
        super().handle_thread_exit(thread)
        if (process := self._processes.pop(thread, None)) is not None:
            os.close(process.memory)

    def _resume_thread(self, thread: int, status: int) -> None:
        if ptrace.get_signal_to_forward(status) == signal.SIGTRAP:
            registers = ptrace.get_registers(thread)
            registers[RIP] -= 1
            for pid, process in self._processes.items():
                is_known = registers[RIP] - process.origin in process.originals
                if is_known and os.path.exists(f"/proc/{pid}/task/{thread}"):
                    seconds = self._handle_breakpoint(process, registers)
                    ptrace.set_registers(thread, registers)
                    if seconds:
                        self.held_threads[thread] = time.monotonic() + seconds
                    else:
                        ptrace.resume(thread)
                    return
        super()._resume_thread(thread, status)

    def _handle_breakpoint(self, process: _Process, registers: list[int]) -> float:
        """Change `registers` for the thread's next step, and return how long it must wait before that."""
        address, goroutine = registers[RIP] - process.origin, registers[R14]
        if address in process.program.by_entry:
            self._handle_entry(process, process.program.by_entry[address], registers)
            return 0.0
        if address not in process.awaited or process.awaited[address][0] != goroutine:
            return _RETRY_SECONDS
        _, function, fault = process.awaited.pop(address)
        process.clear_breakpoint(address)
        if address == function.call:
            process.awaited[address + CALL_BYTES] = goroutine, function, fault
            process.set_breakpoint(address + CALL_BYTES)
            process.call_from_stub(registers, function, process.program.enter_syscall)
            return 0.0
        process.call_from_stub(registers, function, process.program.exit_syscall)
        fault.counts[function.name] += 1
        fault.first, fault.last = min(fault.first, time.monotonic()), function.name
        return fault.hold if fault is self._fault else 0.0

    def _handle_entry(self, process: _Process, function: Function, registers: list[int]) -> None:
        process.clear_breakpoint(function.entry)
        if function.name in process.program.watched:
            self._reached[function.name] = None
        if function.name not in (fault := self._fault).armed:
            return
        fault.armed.remove(function.name)
        is_stub_busy = any(other is function for _, other, _ in process.awaited.values())
        can_hold = not is_stub_busy and process.is_preemptible(registers[R14])
        fault.due[function.name] = time.monotonic() + (fault.period if can_hold else _RETRY_SECONDS)
        if can_hold:
            self.has_held = True
            process.awaited[function.call] = registers[R14], function, fault
            process.set_breakpoint(function.call)
            registers[RIP] = process.origin + function.stub
