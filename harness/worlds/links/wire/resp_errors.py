"""Answers commands with Redis's transient errors. The texts are from its server.c, cluster.c and multi.c.

Rules
-----
1. The callee gets an unknown command in place of a refused one, and its complaint is replaced with the
   error. So Redis itself keeps the order among replies and published messages, and fails the transaction.
2. A refused EXEC follows such a command, so that Redis discards the transaction. Its reply is dropped.
3. A replica's connection is left alone, and so is one that has turned its replies off.
4. For an error of writes, a script runs as its read-only variant (`resp_scripts`). If it tries to write,
   Redis's complaint is replaced with the error. In a transaction, all writes share that fate.

The errors
----------
    loading       the data is being loaded: reads, writes, scripts and PING
    busy          a slow script: nearly all commands
    masterdown    a replica has lost its primary: reads, writes, EVAL, EVALSHA and PING
    misconf       a failed snapshot: writes and PING
    noreplicas    too few replicas: writes
    readonly      a failover: writes, except in Redis Cluster
    oom           `maxmemory`: writes that may need memory
    unblocked     CLIENT UNBLOCK: blocking commands, also those that already wait
    clusterdown   a slot without a primary: commands with a key, in Redis Cluster
    tryagain      a slot that migrates: commands with a list of keys, in Redis Cluster

Limits
------
- Without the read-only variants, as in Redis 6 or by a user's ACL, every script is refused. Functions, and
  scripts that branch or that the watcher never saw, may get `oom` for any write.
- A script that returns a caught error as a plain value returns the read-only variant's text.
- A proxy for Redis may close the connection at the unknown command.
- Commands that already wait are ended with CLIENT UNBLOCK. If Redis demands a password, they keep waiting,
  and the result says so.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence

from splitbrain.harness.worlds.links.wire import resp
from splitbrain.harness.worlds.links.wire.editor import CopiedStream, Editor
from splitbrain.harness.worlds.links.wire.pending import PendingCalls, Trait
from splitbrain.harness.worlds.links.wire.resp_commands import UNBLOCKED, list_possible_errors
from splitbrain.harness.worlds.links.wire.resp_scripts import (
    SCRIPT_BYTES_MAX,
    SCRIPTS,
    WRITE_ERRORS,
    list_script_errors,
)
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
_SCRIPT_COMPLAINT = re.compile(
    rb"ERR Write commands are not allowed from read-only scripts\."
    rb"|(?<=^-)(?:ERR Can not execute a script with write flag"
    rb"|(?:ERR unknown command |NOPERM [^\r]*).(?i:EVAL|EVALSHA|FCALL)_(?i:RO))[^\r]*"
)
"""A script may pass the first on within its own error. The last is for a server or a user that lacks the
read-only variants."""
_ERROR_LINE = re.compile(rb"\n-(?:E|\Z)")
_WORDS_MAX, _WORD_BYTES_MAX = 16, 64
_LONG_VALUE = re.compile(rb"\$\d{5}")
"""A command is decided before such a value, which then passes as it arrives. No word has under six bytes."""


class RedisEditor(Editor):
    ERRORS = tuple(_TEXTS)
    RARE_ERRORS = (UNBLOCKED, "TRYAGAIN")

    @classmethod
    def list_errors(cls, traits: Collection[Trait]) -> Sequence[str]:
        impossible = _REPLICA_ERRORS if "cluster" in traits else _CLUSTER_ERRORS
        return [] if "sentinel" in traits else [error for error in cls.ERRORS if error not in impossible]

    @classmethod
    def is_left_to_server(cls, request: str, error: str) -> bool:
        return request in SCRIPTS and error in WRITE_ERRORS

    def _begin(self, calls: PendingCalls) -> None:
        self._calls, self._awaited_complaints = calls, 0
        self._script_error = ""
        """The error for the latest script that was made read-only."""
        self._queued_error = ""
        """The same in the open transaction."""
        self._has_queued_write = bool(calls.queued_commands)
        self._exec_errors: set[str] | None = None
        """In a transaction, the errors that its EXEC can get."""
        for command in calls.queued_commands:
            self._follow_transaction(command, list_possible_errors([command], is_queued=True))

    def _edit_requests(self, stream: CopiedStream) -> Parser[None]:
        while True:
            words, unread = yield from _hold_command(stream)
            if not words:
                return
            command = words[0].upper()
            if command in ("PSYNC", "SYNC", "REPLCONF", "MONITOR"):
                return
            if " ".join(words[:2]).upper() == "CLIENT REPLY":
                return
            possible = list_possible_errors(words, is_queued=self._exec_errors is not None)
            is_exec = command == "EXEC"
            error = self._choose_error(words, (self._exec_errors or ()) if is_exec else possible)
            is_unqueued = error == "OOM" and self._exec_errors  # a full server queues no command
            if error and self.is_left_to_server(command, error) and not is_unqueued:
                stream.replace_held(_encode_word(words[0]), _encode_word(f"{command}_RO"))
                self._script_error, self._queued_error = error, error if self._exec_errors else ""
                error = None
            elif error:
                unknown = f"splitbrain-{'aborted' if is_exec else 'refused'}-{error}"
                stream.sink.write(f"*1\r\n{_encode_word(unknown)}".encode())
                self._awaited_complaints += 1
            stream.set_mode("drop" if error and not is_exec else "pass")
            self._follow_transaction(command, () if error else possible)
            for _ in range(unread):
                yield from stream.read(int((yield from stream.read_line())[1:]) + 2, 0)

    def _choose_error(self, words: Sequence[str], possible: Collection[str]) -> str | None:
        command = words[0].upper()
        if command.endswith("_RO") and self._script_error:  # the caller's own complaint stays as it is
            is_awaited = any(call.request in SCRIPTS for call in self._calls.list_pending_calls())
            self._script_error = self._script_error if is_awaited else ""
        if not self._has_queued_write:
            possible = {*possible, *list_script_errors(words)}
        error = self._choose(command, possible) or (self._queued_error in possible and self._queued_error)
        self._has_queued_write |= bool(self._exec_errors) and "READONLY" in possible and not error
        return error or None

    def _follow_transaction(self, command: str, errors: Collection[str]) -> None:
        if command in resp.TRANSACTION_ENDS:
            self._exec_errors, self._queued_error, self._has_queued_write = None, "", False
        elif self._exec_errors is not None:
            self._exec_errors.update(errors)
        elif command == "MULTI":
            self._exec_errors = {"BUSY"}

    def _edit_responses(self, stream: CopiedStream) -> Parser[None]:
        is_aborting = False
        while True:
            stream.set_mode("pass")
            first = yield from stream.peek(1)
            if not (self._awaited_complaints or is_aborting or self._script_error):
                yield from stream.take(len(stream.buffer))
                continue
            if first != b"-":
                found = _ERROR_LINE.search(stream.buffer)
                yield from stream.take(found.start() + 1 if found else len(stream.buffer))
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
            elif self._script_error and _SCRIPT_COMPLAINT.search(line):
                stream.set_mode("drop")
                text = f"{self._script_error} {_TEXTS[self._script_error]}"
                stream.sink.write(_SCRIPT_COMPLAINT.sub(text.encode(), line))


def _hold_command(stream: CopiedStream) -> Parser[tuple[list[str], int]]:
    """Consume a command up to any long value. Return its words, if it is an array, and how many are unread.

    Only the first words and the last are returned, and only their starts, except for the text of a script.
    """
    stream.set_mode("hold")
    if (yield from stream.peek(1)) != b"*":
        return [], 0
    words: list[str] = []
    for unread in range(int((yield from stream.read_line())[1:]), 0, -1):
        if words[1:] and _LONG_VALUE.match((yield from stream.peek(6))):
            return [*words, ""], unread
        size = int((yield from stream.read_line())[1:])
        is_script = len(words) == 1 and words[0].upper() == "EVAL"
        word = yield from stream.read(size + 2, min(size, SCRIPT_BYTES_MAX if is_script else _WORD_BYTES_MAX))
        words[_WORDS_MAX:] = [word.decode("latin-1")]
    return words, 0


def _encode_word(word: str) -> str:
    return f"${len(word)}\r\n{word}\r\n"


def _build_reply(error: str, *, is_exec: bool) -> bytes:
    text = f"{error} {_TEXTS[error]}"
    if is_exec and error not in _CLUSTER_ERRORS:
        text = f"EXECABORT Transaction discarded because of: {text}"
    return b"-%b\r\n" % text.encode()
