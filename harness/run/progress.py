"""Shows a run's progress: one live line on a terminal, and elsewhere a line every few seconds."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TextIO

from rich.console import Console
from rich.live import Live
from rich.text import Text

from splitbrain.harness.faults.kinds import FaultId
from splitbrain.harness.faults.operations import SCRIPT_CALL, FaultOperation
from splitbrain.harness.faults.wording import describe_partition
from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.run.loop import Observer
from splitbrain.harness.support.terminal import make_lines_printable, make_printable
from splitbrain.harness.test import FaultChartStyle

_PLAIN_SECONDS = 5.0
_BRIEF_SECONDS = 120.0
"""The time between two lines without `-v`. Some CI systems end a job that is silent for ten minutes."""
_PHASES = {"core": "recovery"}
_LABELS = {"ok": "ok", "fail": "rejected", "info": "unknown"}
_STYLES = {"ok": "green", "fail": "yellow", "info": "magenta"}


def _join_status_parts(parts: Mapping[str, Text]) -> Text:
    return Text("  ", no_wrap=True, overflow="ellipsis").join(parts.values())


class ProgressDisplay:
    """The progress display of one run. Implements `harness.run.loop.Observer`."""

    def __init__(
        self, name: str, marks: tuple[FaultChartStyle, ...], file: TextIO, is_brief: bool = False
    ) -> None:
        self._is_brief = is_brief
        self._name = name
        self._starts = {f: mark.name for mark in marks for f in mark.start}
        self._stops = {f: mark.name for mark in marks for f in mark.stop}
        self._console = Console(file=file, highlight=False)
        self._counts = {"ok": 0, "fail": 0, "info": 0}
        self._phase = "setup"
        self.notes_overtime = True
        """Whether the next overtime gets a line."""
        self._faults: dict[FaultId, str] = {}
        self._open: set[tuple[str, int | str | None]] = set()
        self._began = time.monotonic()
        self._operations: float | None = None
        """When the first operation began."""
        self._printed = 0.0
        self._live: Live | None = None

    def on_phase(self, name: str) -> None:
        if name == "stopping":
            self.print_line(
                "Stopping: healing the faults and checking the history so far. "
                "Press Ctrl-C again to exit now."
            )
        if name == "overtime" and self.notes_overtime:
            self.notes_overtime = False
            self.print_line(f"{self._name} goes on past its time limit, until each fault has had its result.")
        self._phase = _PHASES.get(name, name)
        self._print_status()

    def print_line(self, line: str) -> None:
        """Print a line that stays on the screen, unlike the status line, which is redrawn."""
        self._console.print(make_lines_printable(line), soft_wrap=True, markup=False)

    def on_event(self, event: Op) -> None:
        if event.f == SCRIPT_CALL and event.value.get("type") in self._counts:
            self._counts[event.value["type"]] += 1
        if event.process == NEMESIS:
            self._update_active_faults(event)
            return
        if event.type != "invoke":
            self._counts[event.type] += 1
        elif self._operations is None:
            self._operations = time.monotonic()
        if time.monotonic() - self._printed > _PLAIN_SECONDS:
            self._print_status()

    def _update_active_faults(self, event: Op) -> None:
        """Update the displayed list of active faults from a nemesis event.

        Each nemesis operation has an invocation and a completion event. Only the completion changes the list.
        """
        self._open ^= {(event.f, event.fault_id)}
        if (event.f, event.fault_id) in self._open:
            return
        if event.f in self._starts:
            record = FaultOperation.decode(event, event).record
            target = describe_partition((), record.cut) if record.cut else record.describe_target()
            self._faults[FaultId(self._starts[event.f], event.fault_id)] = make_printable(target or "")
        elif healed := [*filter(FaultId(self._stops.get(event.f, ""), event.fault_id).heals, self._faults)]:
            self._faults = {fault: target for fault, target in self._faults.items() if fault not in healed}
        else:
            return  # a precautionary stop changes nothing
        self._print_status()

    def _print_status(self) -> None:
        """Print the status line if the output is not a terminal. On a terminal, the live display shows it."""
        if self._is_brief and time.monotonic() - max(self._began, self._printed) < _BRIEF_SECONDS:
            return
        self._printed = time.monotonic()
        if not self._console.is_terminal:
            self._console.print(self.render_status(), soft_wrap=True)

    def render_status(self) -> Text:
        """Return the status line. On a narrow terminal, its least important parts are left out."""
        now = time.monotonic()
        parts = {
            "name": Text(self._name, style="bold"),
            "time": Text(f"{now - self._began:5.1f} s"),
            "phase": Text(f"{self._phase:<8}"),
        }
        if self._operations is not None:
            done = sum(self._counts.values())
            parts["rate"] = Text(f"{done / max(now - self._operations, 0.001):7,.0f} ops/s")
        for outcome, count in self._counts.items():
            parts[outcome] = Text(f"{_LABELS[outcome]} ").append(
                f"{count:,}", style=_STYLES[outcome] if count else ""
            )
        faults = (f"{fault.kind} {target}".rstrip() for fault, target in self._faults.items())
        if self._faults:
            parts["faults"] = Text("  ".join(faults), style="bold red")
        for least in ("name", "rate", "phase", "info", "fail", "faults"):
            if not self._console.is_terminal or _join_status_parts(parts).cell_len <= self._console.width:
                break
            parts.pop(least, None)
        return _join_status_parts(parts)

    def __rich__(self) -> Text:
        return self.render_status()

    @contextmanager
    def show_status_line(self) -> Iterator[None]:
        """Draw the live status line within a block, if the output is a terminal."""
        if not self._console.is_terminal:
            yield
            return
        live = Live(self, console=self._console, refresh_per_second=5, transient=True, redirect_stdout=False)
        with _show_live_display(live):
            self._live = live
            yield

    @contextmanager
    def pause(self) -> Iterator[None]:
        """Leave the terminal to a debugger within a block."""
        if self._live is not None:
            self._live.stop()
        yield
        if self._live is not None:
            self._live.start()


@contextmanager
def _show_live_display(live: Live) -> Iterator[None]:
    """Show a Rich `Live` display within the `with` block.

    The display is also stopped explicitly, because Ctrl-C while it starts would leave the cursor hidden.
    """
    try:
        with live:
            yield
    finally:
        live.stop()


class PhaseRecorder:
    """An `Observer` that records the time and the event index at which each phase of a run begins.

    It passes all calls on to the observer `other`, if there is one.
    """

    def __init__(self, other: Observer | None = None) -> None:
        self.first: dict[str, int] = {}
        self.began: list[tuple[str, int, float]] = []
        """Every phase in order: its name, its first event, and the event loop's time."""
        self._events = 0
        self._other = other

    def on_phase(self, name: str) -> None:
        self.first.setdefault(name, self._events)
        self.began.append((name, self._events, asyncio.get_running_loop().time()))
        if self._other is not None:
            self._other.on_phase(name)

    def on_event(self, event: Op) -> None:
        self._events += 1
        if self._other is not None:
            self._other.on_event(event)
