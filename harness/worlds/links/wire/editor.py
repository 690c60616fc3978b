"""The base of the editors, which copy a connection's bytes and replace refused requests with errors."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Sequence
from typing import ClassVar, Literal, Protocol

from splitbrain.harness.worlds.links.wire.ids import FollowedIds, IdScanner
from splitbrain.harness.worlds.links.wire.pending import PendingCalls, Trait
from splitbrain.harness.worlds.links.wire.stream import Parser, Stream

Choose = Callable[[str, Collection[str]], str | None]
"""Takes a request's name and the errors that it can get. Returns one of them, or None to let it pass."""


class Sink(Protocol):
    def write(self, data: bytes | bytearray) -> None: ...

    def close(self) -> None: ...


class CopiedStream(Stream):
    """A stream that passes on, holds or drops what its parser consumes. Once the parser ends, all passes."""

    def __init__(self, sink: Sink, parse: Callable[[CopiedStream], Parser[None]]) -> None:
        super().__init__(IdScanner(FollowedIds()))
        self.sink, self._parser = sink, parse(self)
        self._mode = "pass"
        self._held = bytearray()

    def set_mode(self, mode: Literal["pass", "hold", "drop"]) -> None:
        """Decide on the held bytes, and on those that follow."""
        self._mode = mode
        self._release()

    def replace_held(self, old: str, new: str) -> None:
        self._held = self._held.replace(old.encode(), new.encode(), 1)

    def take(self, size: int) -> Parser[bytes]:
        data = yield from super().take(size)
        self._held += data
        self._release()
        return data

    def feed(self, data: bytes, *, is_last: bool = False) -> None:
        self.buffer += data
        try:
            next(self._parser)
        except (ValueError, IndexError, StopIteration):
            self._give_up()
        if is_last:
            self._give_up()
            self.sink.close()

    def _give_up(self) -> None:
        if self._mode == "drop":  # the rest of a refused message must not look like a new one
            self.sink.close()
        self._held += self.buffer
        self.buffer.clear()
        self.set_mode("pass")

    def _release(self) -> None:
        if self._mode == "pass":
            self.sink.write(self._held)
        if self._mode != "hold":
            self._held.clear()


class Editor(ABC):
    """An editor for one connection. It starts between two requests, of which `calls` knows the earlier."""

    ERRORS: ClassVar[Sequence[str]]
    """The protocol's errors, in the order in which a fault goes through them."""
    RARE_ERRORS: ClassVar[Collection[str]] = ()
    """Those that few requests can get. A share of the fault's time would mostly be wasted on them."""

    def __init__(
        self, calls: PendingCalls, traits: Collection[Trait], choose: Choose, callee: Sink, caller: Sink
    ) -> None:
        self._traits, self._choose = traits, choose
        self.requests = CopiedStream(callee, self._edit_requests)
        self.responses = CopiedStream(caller, self._edit_responses)
        self._begin(calls)

    @classmethod
    def list_errors(cls, traits: Collection[Trait]) -> Sequence[str]:
        """Return the errors that a server with these traits can send."""
        return cls.ERRORS

    @classmethod
    def is_left_to_server(cls, request: str, error: str) -> bool:
        """Return whether only the server's response tells if the request has got the chosen error."""
        return False

    @abstractmethod
    def _begin(self, calls: PendingCalls) -> None: ...

    @abstractmethod
    def _edit_requests(self, stream: CopiedStream) -> Parser[None]: ...

    @abstractmethod
    def _edit_responses(self, stream: CopiedStream) -> Parser[None]: ...
