"""Helpers that await blocking calls, for worlds whose libraries are not async."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from typing import Any, TypeVar

_Result = TypeVar("_Result")


async def run_on_thread(
    function: Callable[..., _Result], *arguments: Any, threads: Executor | None = None
) -> _Result:
    """Run a blocking function on a thread, and return its result.

    If the caller is cancelled, this still waits for the function to finish, so that no work outlives the
    caller.
    """
    call = asyncio.get_running_loop().run_in_executor(threads, partial(function, *arguments))
    try:
        return await asyncio.shield(call)
    except asyncio.CancelledError:
        await asyncio.wait([call])
        raise


async def create_resource_on_thread(
    make: Callable[..., _Result], *arguments: Any, undo: Callable[[_Result], None], threads: Executor
) -> _Result:
    """Call the slow function `make` on a thread, and return the resource that it creates.

    If the caller is cancelled, this does not wait for the thread. Should `make` still succeed, its result is
    passed to `undo`, which releases it.
    """
    call = threads.submit(make, *arguments)

    def release_abandoned_result(future: Future[_Result]) -> None:
        if future.exception() is None:
            undo(future.result())

    try:
        return await asyncio.shield(asyncio.wrap_future(call))
    except asyncio.CancelledError:
        if not call.cancel():
            call.add_done_callback(release_abandoned_result)
        raise
