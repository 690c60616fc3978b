"""What is shown while a run goes on: one live line on a terminal, a line every few seconds elsewhere."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TextIO

from rich.console import Console
from rich.live import Live
from rich.text import Text

from splitbrain.harness.faults.timeline import meant
from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.kernels.cache import HEARD, done
from splitbrain.harness.run.loop import Observer
from splitbrain.harness.test import Mark

_PLAIN_SECONDS = 5.0
_STYLES = {"ok": "green", "fail": "yellow", "info": "magenta"}


def _joined(parts: Mapping[str, Text]) -> Text:
    return Text("  ", no_wrap=True, overflow="ellipsis").join(parts.values())


class Progress:
    """Implements `harness.run.loop.Observer`."""

    def __init__(self, name: str, marks: tuple[Mark, ...], file: TextIO) -> None:
        self._name = name
        self._starts = {f: mark.name for mark in marks for f in mark.start}
        self._stops = {f: mark.name for mark in marks for f in mark.stop}
        self._console = Console(file=file, highlight=False)
        self._counts = {"ok": 0, "fail": 0, "info": 0}
        self._phase = "setup"
        self._faults: dict[str, str] = {}
        self._orders: dict[str, bool] = {}
        self._began = time.monotonic()
        self._operations: float | None = None
        """When the first operation began."""
        self._printed = 0.0

    def phase(self, name: str) -> None:
        if name == "stopping":
            self.say(
                "Stopping: healing the faults and judging the history so far. Press Ctrl-C again to exit now."
            )
        self._phase = name
        self._report()

    def say(self, line: str) -> None:
        """A line that stays."""
        self._console.print(line, soft_wrap=True, markup=False)

    def event(self, event: Op) -> None:
        if event.process == NEMESIS:
            self._fault(event)
            return
        if event.type != "invoke":
            self._counts[event.type] += 1
        elif self._operations is None:
            self._operations = time.monotonic()
        if not self._console.is_terminal and time.monotonic() - self._printed > _PLAIN_SECONDS:
            self._report()

    def _fault(self, event: Op) -> None:
        """A nemesis's events come in pairs, order and completion: only the second means that it is done."""
        completed = self._orders.pop(event.f, False)
        if not completed:
            self._orders[event.f] = True
            return
        if event.f in self._starts:
            self._faults[self._starts[event.f]] = meant(event.value) or ""
        elif self._faults.pop(self._stops.get(event.f, ""), None) is None:
            return  # healed to be sure: nothing is new
        self._report()

    def _report(self) -> None:
        """A line for those without a terminal; a terminal draws by itself."""
        if not self._console.is_terminal:
            self._printed = time.monotonic()
            self._console.print(self.line(), soft_wrap=True)

    def line(self) -> Text:
        """The state of things."""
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
            parts[outcome] = Text(f"{outcome} ").append(f"{count:,}", style=_STYLES[outcome] if count else "")
        faults = (f"{fault} {target}".rstrip() for fault, target in self._faults.items())
        if self._faults:
            parts["faults"] = Text("  ".join(faults), style="bold red")
        for least in ("name", "rate", "phase", "info", "fail", "faults"):
            if not self._console.is_terminal or _joined(parts).cell_len <= self._console.width:
                break
            parts.pop(least, None)
        return _joined(parts)

    def __rich__(self) -> Text:
        return self.line()

    @contextmanager
    def shown(self) -> Iterator[None]:
        """Draw the line, on a terminal, until the run is over."""
        if not self._console.is_terminal:
            yield
            return
        with _drawn(
            Live(self, console=self._console, refresh_per_second=5, transient=True, redirect_stdout=False)
        ):
            yield


@contextmanager
def _drawn(live: Live) -> Iterator[None]:
    """Rich leaves the terminal without a cursor, and draws on, if Ctrl-C comes while it begins to draw."""
    try:
        with live:
            yield
    finally:
        live.stop()


@contextmanager
def kernels_told(name: str, file: TextIO) -> Iterator[None]:
    """Tell how far the compiler is, whenever something waits for it."""
    console = Console(file=file, highlight=False)

    def line() -> Text:
        if not HEARD.waits():
            return Text()
        return Text(f"{name}  compiling kernels: {done()} done, {HEARD.seconds():.0f} s", no_wrap=True)

    def tell() -> None:
        while not over.wait(_PLAIN_SECONDS):
            if HEARD.waits():
                console.print(line(), soft_wrap=True)

    over = threading.Event()
    telling = threading.Thread(target=tell, daemon=True)
    before = HEARD.tell
    HEARD.tell = lambda told: console.print(f"{name} {told}", soft_wrap=True, markup=False)
    try:
        if console.is_terminal:
            with _drawn(Live(get_renderable=line, console=console, refresh_per_second=5, transient=True)):
                yield
        else:
            telling.start()
            yield
    finally:
        HEARD.tell = before  # the file may be closed from now on
        over.set()
        if telling.ident is not None:
            telling.join()


class Phases:
    """Implements `harness.run.loop.Observer`: which event was the first of each phase. Passes everything
    on."""

    def __init__(self, other: Observer | None = None) -> None:
        self.first: dict[str, int] = {}
        self.began: list[tuple[str, int, float]] = []
        """Every phase in order: its name, its first event, and the event loop's time."""
        self._events = 0
        self._other = other

    def phase(self, name: str) -> None:
        self.first.setdefault(name, self._events)
        self.began.append((name, self._events, asyncio.get_running_loop().time()))
        if self._other is not None:
            self._other.phase(name)

    def event(self, event: Op) -> None:
        self._events += 1
        if self._other is not None:
            self._other.event(event)
