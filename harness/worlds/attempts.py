"""The client operation on whose behalf code is running, for worlds that can see what an operation changed.

The interpreter makes an `OperationAttempt` current while a client performs an operation. A world attributes
the client's requests to it, and is called back if the operation is recorded as `fail`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING

if TYPE_CHECKING:  # history imports third-party packages, which a client's host may lack
    from splitbrain.harness.history import Op


class OperationAttempt:
    """One execution of a client operation.

    It holds the event that ended the operation (`ok`, `fail` or `info`) once there is one, and callbacks to
    run if the operation fails.
    """

    __slots__ = ("completion", "on_fail")

    def __init__(self) -> None:
        self.completion: Op | None = None
        self.on_fail: list[Callable[[], None]] = []

    @property
    def has_failed(self) -> bool:
        return self.completion is not None and self.completion.type == "fail"

    def complete(self, completion: Op) -> None:
        """Record the operation's completion event, and run the `on_fail` callbacks if it failed."""
        self.completion = completion
        if self.has_failed:
            for callback in self.on_fail:
                callback()


ATTEMPT: ContextVar[OperationAttempt | None] = ContextVar("attempt", default=None)


def get_unfinished_attempt() -> OperationAttempt | None:
    """Return the client operation on whose behalf the calling code runs.

    Return None if there is no such operation, or if it has already completed. The latter happens when a
    client starts a task that outlives the operation.
    """
    attempt = ATTEMPT.get()
    return attempt if attempt is not None and attempt.completion is None else None


@contextmanager
def exclude_from_current_attempt() -> Iterator[None]:
    """Treat the requests that are sent in this block as separate from the current client operation.

    Use this for setup and cleanup requests. They are allowed to take effect even if the operation fails.
    """
    token = ATTEMPT.set(None)
    try:
        yield
    finally:
        ATTEMPT.reset(token)
