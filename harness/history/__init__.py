"""Histories: the operations of clients and of the nemesis, in the order in which the harness saw them.

Rules
-----
1. A history is a sequence of events. An `invoke` opens an operation, and one `ok`, `fail` or `info` of the
   same process completes it. An `ok` operation took effect, and a `fail` operation did not. An `info`
   operation is indeterminate: it may take effect at any later time, or never.
2. A client process runs one operation at a time, and none after an `info`. Its worker continues under a new
   process number (process + concurrency), as in Jepsen, and is a new client. In a file or a script, the same
   client may continue: its new process has a `first_process`, and `History.client` stays the same.
3. The nemesis is the process "nemesis". Both events of its operations are `info`, and have the same
   `fault_id`.
4. The order of the indices is the real-time order. One thread records an `invoke` before the request is sent,
   and a completion after the response arrives. An imported history may be ordered only by its timestamps
   (`History.by_time`).

On disk
-------
`history.jsonl` has one event per line, written as it happens (`encode`). A killed run may leave an incomplete
last line, which is dropped with a note in `History.warnings`. Any other damage, and any violation of the
rules above, raises `BrokenHistory` with the file and line, so a checker never sees a partial history.
`history.columns` is a cache that loads faster (`harness.history.sidecar`).

In memory
---------
Checkers read numpy columns, with one entry per event (`History.time`, `type`, `process`, `f`, `key`, ...) or
per client operation (`History.operations`). Functions, keys and nodes are stored as indices into
`History.fs`, `keys` and `nodes`. `History.ops` has the events as `Op` objects, decoded on demand.
"""

from splitbrain.harness.history.columns import NOTHING, OTHER, PAIR, PLAIN, Values
from splitbrain.harness.history.history import History, Operations
from splitbrain.harness.history.op import (
    COMPARE,
    FAIL,
    INFO,
    INVOKE,
    NEMESIS,
    OK,
    OPEN,
    UNSUPPORTED,
    BrokenHistory,
    Op,
    OpType,
    VersionedValue,
    encode,
)

__all__ = [
    "COMPARE",
    "FAIL",
    "INFO",
    "INVOKE",
    "NEMESIS",
    "NOTHING",
    "OK",
    "OPEN",
    "OTHER",
    "PAIR",
    "PLAIN",
    "UNSUPPORTED",
    "BrokenHistory",
    "History",
    "Op",
    "OpType",
    "Operations",
    "Values",
    "VersionedValue",
    "encode",
]
