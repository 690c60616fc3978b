"""Calls that block, awaited: for worlds whose libraries know no event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from typing import Any, TypeVar

_Result = TypeVar("_Result")


async def on_thread(
    function: Callable[..., _Result], *arguments: Any, threads: Executor | None = None
) -> _Result:
    """Call what blocks. Who is cancelled waits for its end all the same: nothing goes on unseen."""
    call = asyncio.get_running_loop().run_in_executor(threads, partial(function, *arguments))
    try:
        return await asyncio.shield(call)
    except asyncio.CancelledError:
        await asyncio.wait([call])
        raise


async def made_on_thread(
    make: Callable[..., _Result], *arguments: Any, undo: Callable[[_Result], None], threads: Executor
) -> _Result:
    """The same for what may take long and can be undone: who is cancelled does not wait."""
    call = threads.submit(make, *arguments)

    def forget(made: Future[_Result]) -> None:
        if made.exception() is None:
            undo(made.result())

    try:
        return await asyncio.shield(asyncio.wrap_future(call))
    except asyncio.CancelledError:
        if not call.cancel():
            call.add_done_callback(forget)
        raise
