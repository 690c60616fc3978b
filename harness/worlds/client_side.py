"""Tells the connections of a test's clients from the harness's own.

A fault on `client` hits only the former. The harness goes on asking for the leader, waiting for restarted
nodes and performing an operator's actions, although it uses the same methods of the cluster for that.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_IS_CLIENT = ContextVar("is_client", default=False)


@contextmanager
def act_as_client() -> Iterator[None]:
    """Make the connections that the block opens a client's, and those of the tasks that it starts."""
    was_client = _IS_CLIENT.get()
    _IS_CLIENT.set(True)
    try:
        yield
    finally:
        _IS_CLIENT.set(was_client)  # `reset` fails if another task's garbage collection closes the coroutine


def is_acting_as_client() -> bool:
    return _IS_CLIENT.get()
