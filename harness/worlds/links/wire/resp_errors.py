"""Answers commands with Redis's transient errors. The texts are from its server.c, cluster.c and multi.c.

Rules
-----
1. The callee gets an unknown command in place of a refused one, and its complaint is replaced with the
   error. So Redis itself keeps the order among replies and published messages, and fails the transaction.
2. A refused EXEC follows such a command, so that Redis discards the transaction. Its reply is dropped.
3. A replica's connection is left alone, and so is one that has turned its replies off.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence

from splitbrain.harness.worlds.links.wire import resp
from splitbrain.harness.worlds.links.wire.editor import CopiedStream, Editor
from splitbrain.harness.worlds.links.wire.pending import PendingCalls, Trait
from splitbrain.harness.worlds.links.wire.resp_commands import UNBLOCKED, list_possible_errors
from splitbrain.harness.worlds.links.wire.stream import Parser

_TEXTS = {
    UNBLOCKED: "client unblocked via CLIENT UNBLOCK",
    "TRYAGAIN": "Multiple keys request during rehashing of slot",
    "LOADING": "Redis is loading the dataset in memory",
    "BUSY": "Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
    "MASTERDOWN": "Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
    "CLUSTERDOWN": "The cluster is down",
    "MISCONF": "Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. "
    "Commands that may modify the data set are disabled, because this instance is configured to report "
    "errors during writes if RDB snapshotting fails (stop-writes-on-bgsave-error option). Please check the "
    "Redis logs for details about the RDB error.",
    "NOREPLICAS": "Not enough good replicas to write.",
    "READONLY": "You can't write against a read only replica.",
    "OOM": "command not allowed when used memory > 'maxmemory'.",
}
"""The errors that most commands can get come first, because a command that passes may block for the rest."""
_CLUSTER_ERRORS = ("TRYAGAIN", "CLUSTERDOWN")
_REPLICA_ERRORS = ("READONLY",)
"""A cluster's replica redirects a write instead."""

_COMPLAINT = re.compile(rb"-[^\n]*splitbrain-(refused|aborted)-(%b)" % "|".join(_TEXTS).encode(), re.I)
_WORDS_MAX, _WORD_BYTES_MAX = 16, 64


class RedisEditor(Editor):
    ERRORS = tuple(_TEXTS)
    RARE_ERRORS = (UNBLOCKED, "TRYAGAIN")

    @classmethod
    def list_errors(cls, traits: Collection[Trait]) -> Sequence[str]:
        impossible = _REPLICA_ERRORS if "cluster" in traits else _CLUSTER_ERRORS
        return [] if "sentinel" in traits else [error for error in cls.ERRORS if error not in impossible]

    def _begin(self, calls: PendingCalls) -> None:
        self._awaited_complaints = 0
        self._exec_errors: set[str] | None = None
        """In a transaction, the errors that its EXEC can get."""
        for command in calls.queued_commands:
            self._follow_transaction(command, list_possible_errors([command], is_queued=True))

    def _edit_requests(self, stream: CopiedStream) -> Parser[None]:
        while words := (yield from _hold_command(stream)):
            command = words[0].upper()
            if command in ("PSYNC", "SYNC", "REPLCONF", "MONITOR"):
                return
            if " ".join(words[:2]).upper() == "CLIENT REPLY":
                return
            possible = list_possible_errors(words, is_queued=self._exec_errors is not None)
            is_exec = command == "EXEC"
            if error := self._choose(command, (self._exec_errors or ()) if is_exec else possible):
                unknown = f"splitbrain-{'aborted' if is_exec else 'refused'}-{error}"
                stream.sink.write(f"*1\r\n${len(unknown)}\r\n{unknown}\r\n".encode())
                self._awaited_complaints += 1
            stream.set_mode("drop" if error and not is_exec else "pass")
            self._follow_transaction(command, () if error else possible)

    def _follow_transaction(self, command: str, errors: Collection[str]) -> None:
        if command in resp.TRANSACTION_ENDS:
            self._exec_errors = None
        elif self._exec_errors is not None:
            self._exec_errors.update(errors)
        elif command == "MULTI":
            self._exec_errors = {"BUSY"}

    def _edit_responses(self, stream: CopiedStream) -> Parser[None]:
        is_aborting = False
        while True:
            stream.set_mode("pass")
            first = yield from stream.peek(1)
            if not (self._awaited_complaints or is_aborting):
                yield from stream.take(len(stream.buffer))
                continue
            if first != b"-":
                yield from stream.take(stream.buffer.find(b"\n-") + 1 or len(stream.buffer))
                continue
            while b"\n" not in stream.buffer:  # this may be within a long value
                yield
            stream.set_mode("hold")
            line = yield from stream.read_line()
            if complaint := _COMPLAINT.match(line):
                self._awaited_complaints -= 1
                is_aborting = complaint[1].lower() == b"aborted"
                stream.set_mode("drop")
                stream.sink.write(_build_reply(complaint[2].decode().upper(), is_exec=is_aborting))
            elif is_aborting:
                is_aborting = False
                stream.set_mode("drop")


def _hold_command(stream: CopiedStream) -> Parser[list[str]]:
    """Consume a command. Return the starts of its first words and of its last, or [] if it is no array."""
    stream.set_mode("hold")
    if (yield from stream.peek(1)) != b"*":
        return []
    words: list[str] = []
    for _ in range(int((yield from stream.read_line())[1:])):
        size = int((yield from stream.read_line())[1:])
        word = yield from stream.read(size + 2, min(size, _WORD_BYTES_MAX))
        words[_WORDS_MAX:] = [word.decode("latin-1")]
    return words


def _build_reply(error: str, *, is_exec: bool) -> bytes:
    text = f"{error} {_TEXTS[error]}"
    if is_exec and error not in _CLUSTER_ERRORS:
        text = f"EXECABORT Transaction discarded because of: {text}"
    return f"-{text}\r\n".encode()
