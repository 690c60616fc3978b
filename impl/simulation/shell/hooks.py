"""Observes the calls of one object's methods, without adding a suspension point.

An observer is a generator function with the method's parameters. It runs up to its only `yield` before the
call. The `yield` then returns the method's result, or raises its exception. The caller gets that result or
exception even if the observer catches it. An observer changes a run only by raising an error of its own.

The method is looked up once, so a known bug that overrides it must be planted before the observer.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any, cast

Observation = Generator[None, Any, None]


def observe_before(target: object, name: str, observer: Callable[..., object]) -> None:
    """Call the plain function `observer` with the arguments of each call of a method, before the method."""
    observed = getattr(target, name)

    def call(*arguments: Any, **named: Any) -> Any:
        observer(*arguments, **named)
        return observed(*arguments, **named)

    setattr(target, name, _mark_wrapper(call, observed))


def observe(target: object, name: str, observer: Callable[..., Observation]) -> None:
    """Run `observer` around each call of a method."""
    observed = getattr(target, name)

    def call(*arguments: Any, **named: Any) -> Any:
        observation = observer(*arguments, **named)
        next(observation)
        try:
            result = observed(*arguments, **named)
        except Exception as error:
            _finish(observation.throw, error)
            raise
        _finish(observation.send, result)
        return result

    setattr(target, name, _mark_wrapper(call, observed))


def observe_async(target: object, name: str, observer: Callable[..., Observation]) -> None:
    """Run `observer` around each call of a coroutine method."""
    setattr(target, name, wrap_async(getattr(target, name), observer))


def wrap_async(observed: Callable[..., Any], observer: Callable[..., Observation]) -> Callable[..., Any]:
    """Return a coroutine function that runs `observer` around `observed`."""

    async def call(*arguments: Any, **named: Any) -> Any:
        observation = observer(*arguments, **named)
        next(observation)
        try:
            result = await observed(*arguments, **named)
        except BaseException as error:
            _finish(observation.throw, error)
            raise
        _finish(observation.send, result)
        return result

    return _mark_wrapper(call, observed)


def _mark_wrapper(call: Any, observed: Callable[..., Any]) -> Callable[..., Any]:
    """Let `impl.simulation.places` find the agent's method behind any number of observers."""
    call.__wrapped__ = observed
    return cast(Callable[..., Any], call)


def _finish(resume: Callable[[Any], None], outcome: object) -> None:
    try:
        resume(outcome)
    except StopIteration:
        return
