"""The base classes of queries, which read the state, and of commands, which change it.

Both are encoded as msgpack maps with their tag under "type". The type parameter is the result's type, which
mypy and the RPC decoder both use:

    class Get(Query[Pair | None], frozen=True, tag="KVS.Get"): ...

A command is evaluated when it is applied, never when it is proposed: a compare-and-set sees the state at its
position in the log. A new field of an existing command needs a default, so that logs and snapshots of older
versions stay readable.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Annotated, Any, Generic, TypeVar, Union

import msgspec

from splitbrain.impl.state.store import Store

Result_co = TypeVar("Result_co", covariant=True)

Unsigned = Annotated[int, msgspec.Meta(ge=0)]
"""A non-negative integer. msgpack limits it to 2^64-1."""


class Query(msgspec.Struct, Generic[Result_co], frozen=True, tag_field="type"):
    """A request that reads the state. Its consistency mode decides which servers may answer it."""

    def execute(self, store: Store) -> tuple[int, Result_co]:
        """Run the query on `store`, and return (index, result).

        `index` is the log index that serves as the result's version. A blocking query waits until it exceeds
        the index that the client last saw.
        """
        raise NotImplementedError


class Command(msgspec.Struct, Generic[Result_co], frozen=True, tag_field="type"):
    """A request that changes the replicated state.

    Applying it must be deterministic: it must not read a clock, use randomness or iterate over a set.
    """

    def find_validation_error(self) -> str:
        """Return an error message if the command is invalid regardless of the state, and "" otherwise.

        An invalid command must not be proposed.
        """
        return ""

    def apply(self, store: Store, index: int) -> Result_co:
        """Apply the command to `store` as the log entry at `index`, and return its result."""
        raise NotImplementedError


class IncrementalCommand(Command[Result_co], frozen=True):
    """A slow command that can do most of its work in short steps, before it is applied.

    In one step, that work could block the server for longer than a heartbeat timeout.
    """

    def prepare_in_steps(self, store: Store, index: int) -> Iterator[None]:
        """Do the slow part of the command in short steps, without changing the state.

        The server then calls `apply`, unless it restores a snapshot instead. `apply` must also work if this
        method was not called.
        """
        raise NotImplementedError


AnyCommand = Command[Any]

_encoder = msgspec.msgpack.Encoder()

_MAP = 0x80
"""The msgpack type byte of a map with up to 15 entries (fixmap)."""


def encode_command(command: AnyCommand) -> bytes:
    """Encode a command as the data of a log entry."""
    return _encoder.encode(command)


def compute_encoded_command_prefix(kind: type[AnyCommand]) -> bytes:
    """Return the prefix that every encoded command of this class has."""
    fields = len(kind.__struct_fields__) + 1
    return bytes([_MAP | fields]) + _encoder.encode("type") + _encoder.encode(kind.__struct_config__.tag)


def make_union_decoder(kinds: Iterable[type]) -> msgspec.msgpack.Decoder[Any]:
    """Return a msgpack decoder that accepts any of the tagged struct classes `kinds`. The decoder raises
    msgspec.MsgspecError for other input."""
    return msgspec.msgpack.Decoder(Union[tuple(kinds)])  # noqa: UP007 - there is no other way to write it
