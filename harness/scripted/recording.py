"""Records a call that a scripted test makes with its own client."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from typing import Any, Self

from splitbrain.harness.errors import Indeterminate, Refused, describe_exception
from splitbrain.harness.faults.operations import SCRIPT_CALL
from splitbrain.harness.history.table import find_synonym
from splitbrain.harness.scripted.nemesis import PendingOperation
from splitbrain.harness.scripted.requests import Connection, Request, build_operation, get_function_name
from splitbrain.harness.scripted.session import Session
from splitbrain.harness.test import Environment

Refusals = type[BaseException] | tuple[type[BaseException], ...]

_NO_RESULT: Any = object()
_WITH_RESULT = ("read", "cas", "dequeue", "pop", "peek", "contains", "delete-min")


class RecordedCall:
    """A `with` block that the history has as one operation, from its start to its end."""

    __slots__ = (
        "_begun",
        "_completion",
        "_connection",
        "_idle",
        "_refused",
        "_request",
        "_session",
        "result",
    )

    result: Any
    """What the call has returned. A query such as `read` or `dequeue` must set it, and so must a `cas`."""

    def __init__(
        self,
        session: Session,
        idle: list[Connection],
        node: str,
        f: str,
        arguments: Sequence[Any],
        refused: Refusals,
    ) -> None:
        """`idle` has the processes of the calling thread that have no open operation."""
        self.result = _NO_RESULT if (find_synonym(f) or f) in _WITH_RESULT else None
        self._session, self._idle, self._refused = session, idle, refused
        self._connection = idle.pop() if idle else Connection(next(session.processes))
        arguments = decode_bytes(arguments)
        text = f"{f}({', '.join(map(repr, arguments))})"
        self._request = Request(node, text, build_operation(self._connection, f, arguments))
        session.checks.recorded_functions.add(get_function_name(f))
        self._begun: PendingOperation | None = None
        self._completion: Future[dict[str, Any]] = Future()

    def __enter__(self) -> Self:
        __tracebackhide__ = True
        if self._begun is not None:
            raise RuntimeError("a recorded call has one `with` block; call cluster.record() again")
        session, invoked = self._session, Future[None]()

        async def await_completion(environment: Environment) -> Any:
            invoked.set_result(None)
            return await asyncio.wrap_future(self._completion)

        session.note_secrets(self._request.text)
        session.open_calls.add(self._abandon)
        self._begun = PendingOperation(SCRIPT_CALL, self._request.describe(), await_completion)
        session.perform(self._begun, until=invoked)
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        __tracebackhide__ = True
        lacks_result = error is None and self.result is _NO_RESULT
        if lacks_result:
            error = TypeError(
                f"{self._request.text} has no result: write `with cluster.record(...) as call`, and assign "
                "`call.result` in the block"
            )
        is_refused = isinstance(error, (self._refused, Refused))
        if error is None:
            self._complete(self._request.describe_result(decode_bytes(self.result)))
        else:
            failure = (Refused if is_refused else Indeterminate)(describe_exception(error))
            self._complete(self._request.describe_failure(error if isinstance(error, Refused) else failure))
            if not is_refused:
                self._connection.continue_as(next(self._session.processes))
        if self._begun is not None and not self._session.has_finished:
            self._session.wait_for(self._begun.done)
        self._idle.append(self._connection)
        if lacks_result and error is not None:
            raise error

    def _abandon(self) -> None:
        self._complete(self._request.describe_failure(Indeterminate("the test ended first")))

    def _complete(self, value: dict[str, Any]) -> None:
        self._session.open_calls.discard(self._abandon)
        with suppress(InvalidStateError):  # the call and the test can end in either order
            self._completion.set_result(value)


def decode_bytes(value: Any) -> Any:
    """Return a value with texts in place of bytes. A library may take one, and return the other."""
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value).decode(errors="backslashreplace")
    if isinstance(value, set | frozenset):
        return sorted(map(decode_bytes, value), key=repr)
    if isinstance(value, dict):
        return {
            decode_bytes(key) if type(key) is bytes else key: decode_bytes(one) for key, one in value.items()
        }
    return [*map(decode_bytes, value)] if isinstance(value, list | tuple) else value
