"""Tells the user what a long set-up is waiting for, so that a mistake shows before its timeout.

An error that repeats does not end the set-up early, because a system that starts slowly repeats one too.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

PROGRESS_SECONDS = 10.0
"""How often an unchanged reason is shown again. A new one is shown within half of that."""
_STUCK_SECONDS = 2.0
"""How long a reason must have recurred before the nodes' errors are shown with it."""
_LENGTH_MAX = 800


class _Progress:
    """The reasons of one set-up. Two texts are the same if only their numbers and IDs differ."""

    def __init__(
        self,
        tell: Callable[[str], None],
        list_errors: Callable[[], Iterable[str]],
        now: Callable[[], float],
        name: str,
    ) -> None:
        self._prefix = f"{name} is " if name else ""
        self.tell = tell
        self._list_errors = list_errors
        self._now = now
        self._began = now()
        self._reason = ""
        self._is_stuck = False
        self._first_seen: dict[str, float] = {}
        self._just_shown = ""
        self._shown_errors: set[str] = set()

    def note(self, reason: str) -> None:
        self._reason, now = " ".join(reason.split())[:_LENGTH_MAX], self._now()
        self._is_stuck = now - self._first_seen.setdefault(_mask(self._reason), now) >= _STUCK_SECONDS

    def show(self) -> None:
        errors = {_mask(error): error for error in self._list_errors()} if self._is_stuck else {}
        new = [f"  {error[:_LENGTH_MAX]}" for key, error in errors.items() if key not in self._shown_errors]
        self._shown_errors.update(errors)
        is_late = self._now() - self._began >= PROGRESS_SECONDS
        if new or (is_late and _mask(self._reason) != self._just_shown):
            self.tell(text := "\n".join([f"{self._prefix}still setting up: {self._reason}", *new]))
            if (forward := _forward.get()) is not None:
                forward(text)
            self._just_shown = _mask(self._reason)
        else:
            self._just_shown = ""


def _mask(text: str) -> str:
    return re.sub(r"\b(?=[^\W\d]*\d)\w+", "#", text)


_progress: ContextVar[_Progress | None] = ContextVar("progress", default=None)
_forward: ContextVar[Callable[[str], None] | None] = ContextVar("forward", default=None)


def note_waiting(reason: str) -> None:
    """Record what the set-up is doing, or why it has to wait. Outside a set-up, this has no effect."""
    if (progress := _progress.get()) is not None:
        progress.note(reason)


def warn_in_setup(message: str) -> None:
    """Show a mistake that does not keep the run from starting. Outside a set-up, this has no effect."""
    if (progress := _progress.get()) is not None:
        progress.tell(f"warning: {message}")


@contextmanager
def forward_waiting(forward: Callable[[str], None]) -> Iterator[None]:
    """Also pass to `forward` what the set-ups within the block show. A worker has no terminal."""
    token = _forward.set(forward)
    try:
        yield
    finally:
        _forward.reset(token)


@contextmanager
def show_waiting(
    tell: Callable[[str], None], list_errors: Callable[[], Iterable[str]] = tuple, name: str = ""
) -> Iterator[None]:
    """Pass the latest reason to `tell` at intervals. `list_errors` returns the nodes' latest errors."""
    import asyncio  # clients import this package on hosts, where start-up time counts

    loop = asyncio.get_running_loop()
    progress = _Progress(tell, list_errors, loop.time, name)
    timer: asyncio.TimerHandle

    def tick() -> None:
        nonlocal timer
        progress.show()
        timer = loop.call_later(PROGRESS_SECONDS / 2, tick)

    token, timer = _progress.set(progress), loop.call_later(PROGRESS_SECONDS / 2, tick)
    try:
        yield
    finally:
        timer.cancel()
        _progress.reset(token)
