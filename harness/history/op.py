"""The events of a history, and their JSON encoding."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import combinations
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal, NamedTuple

import msgspec

from splitbrain.harness.errors import ErrorCode

if TYPE_CHECKING:
    _Code = str | None
    _Status = int | str | None
    _Process = int | None
else:  # other programs' histories may have fields of these names, with values of any type
    _Code = _Status = _Process = Any

OpType = Literal["invoke", "ok", "fail", "info"]
NEMESIS = "nemesis"
UNSUPPORTED = "the system has no such operation"
"""The error of an optional operation that the system lacks. The run reports the operation as untested."""

COMPARE = "compare-copies"
"""The function of the nemesis's last operation, which is not a fault: it reads all data from every node."""


Int64 = Annotated[int, msgspec.Meta(ge=-(2**63), le=2**63 - 1)]
"""An integer that fits the 64-bit columns of a history."""


class Op(msgspec.Struct, gc=False, omit_defaults=True):
    """One event of a history: the invocation or the completion of an operation.

    As in Jepsen, an operation is two events of the same process. This read returned 7:

        Op(index=0, time=0, type="invoke", process=0, f="read")
        Op(index=1, time=5, type="ok", process=0, f="read", value=7)

    Each event is one line of `history.jsonl`.
    """

    index: Int64
    """The event's position in the history: 0, 1, 2, ..."""
    time: Int64
    """Nanoseconds since the run began."""
    type: OpType
    """"invoke" starts an operation. It ends as "ok" (it took effect), "fail" (it did not) or "info"
    (unknown)."""
    process: Int64 | str
    """The number of the client process, from 0, or "nemesis"."""
    f: str
    """The function: "read", "write", "cas", "add", "members", "start-partition", ..."""
    key: int | str | None = None
    """The object that the operation acts on, if there are several independent ones (Jepsen's `[k v]`
    tuples)."""
    value: Any = None
    """The argument in an invocation, and the result in a completion. A read is invoked with None, and a cas
    with [old, new]."""
    error: str | None = None
    """The reason why the operation ended as "fail" or "info"."""
    node: str | None = None
    """The node to which the client sent the request."""
    version: Int64 | None = None
    """The version of the object that an "ok" operation wrote or read, if the system reports one (Consul's
    ModifyIndex, etcd's mod_revision). Every write increases it, and 0 means that the object was never
    written."""
    code: _Code = None
    """The recorded `ErrorCode`. Decide by `error_code`, because a foreign history may have a number here."""
    status: _Status = None
    """The system's own name for the error, such as an HTTP status."""
    response: _Code = None
    """The status and the start of the last response that a system file's client got, as in "200 done"."""
    fault_id: int | str | None = None
    """In the nemesis's events, the fault that the operation belongs to, such as "kill #2". A stop without one
    ends every fault of its kind."""
    answerer: _Code = None
    """The node that answered, if `node` redirected a system file's client."""
    first_process: _Process = None
    """The client's first process, if the client continues under a new number after an "info"."""

    @property
    def client(self) -> int | str:
        """The client's identity, which outlasts an operation of unknown outcome."""
        return self.first_process if isinstance(self.first_process, int) else self.process

    @property
    def error_code(self) -> str | None:
        """The `ErrorCode` of a "fail" or "info" completion, or None if the reason is not known."""
        return self.code if isinstance(self.code, str) else None

    def has_error(self, errors: tuple[str, ...]) -> bool:
        """Return whether one of `errors` is the code of this event's error, or a prefix of its message."""
        if self.error_code in errors:
            return True
        return (self.error or "").startswith(tuple(one for one in errors if one not in _CODES))


class VersionedValue(NamedTuple):
    """A result together with the object's version. A client's `invoke` returns it to set `Op.version`."""

    value: Any
    version: int


def has_version_with_two_values(copies: Mapping[str, Any]) -> bool:
    """Return whether two nodes hold different values at the same version, which lag cannot explain."""
    return any(
        version and version == other_version and value != other_value
        for (value, version), (other_value, other_version) in combinations(copies.values(), 2)
    )


INVOKE, OK, FAIL, INFO, OPEN = range(5)
"""The codes in `History.type` and `Operations.outcome`. OPEN means that no completion was recorded."""

TYPE_CODES: dict[str, int] = {"invoke": INVOKE, "ok": OK, "fail": FAIL, "info": INFO}

_CODES = frozenset(code for name, code in vars(ErrorCode).items() if name.isupper())

_encoder = msgspec.json.Encoder()
_decoder = msgspec.json.Decoder(Op)


def encode(op: Op) -> bytes:
    """Encode an event as one line of `history.jsonl`, including the newline."""
    return _encoder.encode(op) + b"\n"


def decode(line: bytes) -> Op:
    """Decode one line of `history.jsonl`. Raises InvalidEventLine."""
    try:
        return _decoder.decode(line)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        shown = line if len(line) <= 80 else line[:77] + b"..."
        raise InvalidEventLine(f"{error}: {shown.decode('utf-8', 'replace')}") from error


def decode_lines(lines: bytes) -> list[Op]:
    """Decode several lines of `history.jsonl`. Raises InvalidEventLine, without a line number."""
    try:
        return _decoder.decode_lines(lines)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise InvalidEventLine(str(error)) from error


class InvalidEventLine(ValueError):
    """A line is not the JSON encoding of an `Op`."""


class BrokenHistory(Exception):
    """A history is damaged: a line cannot be parsed, or its events contradict each other.

    No verdict can be based on such a history. `file`, `line` and `why` locate and describe the damage.
    """

    def __init__(self, file: str | Path, line: int, why: str) -> None:
        super().__init__(f"{file}:{line}: {why}")
        self.file = str(file)
        self.line = line
        """The line number, from 1. For a history built in memory, the event's position from 1."""
        self.why = why
