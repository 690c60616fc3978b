"""Derives codes from the messages of old stores, and of programs that state no code.

This is the only module that decides anything by the words of splitbrain's own messages. The words here are
those of the old releases, so they stay as they are when a message is reworded.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from splitbrain.harness.errors import ErrorCode

_ERROR_PREFIXES = {
    "not sent": ErrorCode.NOT_SENT,
    "the value was not": ErrorCode.MISMATCH,
    "the system has no such operation": ErrorCode.UNSUPPORTED,
    "no answer within": ErrorCode.TIMEOUT,
    "bug in the client": ErrorCode.CLIENT_BUG,
}
_REASON_PREFIXES = {"stopped by Ctrl-C": "stopped", "the night's time budget ran out": "out-of-time"}
_PRIORITIES = {
    "not valid when it was last done": "failed-before",
    "failed on real processes": "failed-for-real",
}

STALE_UPDATE = re.compile(
    r"Stale read(?=(?: on key (?:(?!: process ).)*)?: process \S+(?: on \S+)? replaced )"
)
"""The start of evidence whose kind is "stale-read", but whose operation is a compare-and-set."""

UNCLASSIFIED = "unclassified"
"""The code of a problem of which only the text is known, such as an exception in an adapter."""


def derive_error_code(message: str) -> str | None:
    """Return the code of an operation's error message, or None if no release gave the message a meaning."""
    if "no client" in message or "nothing listens on port" in message:
        return ErrorCode.NO_CONNECTION
    return next((code for prefix, code in _ERROR_PREFIXES.items() if message.startswith(prefix)), None)


def derive_problem_fields(kind: str, message: str) -> dict[str, str | None]:
    """Return the `code` of a problem and, where the message has them, its `node`, `status` and `detail`."""
    if kind == "crash":
        how = re.sub(r"^\S+ ended on its own(?: \d+ times)?: ", "", message)
        status, _, log = how.partition(" (log: ")
        last_line = log.partition("|")[2].strip()
        return {"code": "exited", "node": message.partition(" ")[0], "status": status, "detail": last_line}
    if kind == "violation":
        if online := re.match(r"event \d+: (.*?)(?: o[nf] key |, |:|$)", message):
            return {"code": "anomaly", "detail": online[1]}
        seen = re.search(r" \(seen on (\S+)\)", message)
        node = [*re.findall(r"\bn\d+\b", message), seen[1]][0] if seen else None
        return {"code": "invariant", "node": node, "detail": message.partition(":")[0]}
    if kind == "setup" and "did not become ready within" in message:
        return {"code": "slow-start"}
    return {"code": UNCLASSIFIED, "detail": message.strip().partition("\n")[0]}


def derive_reason_code(reason: str) -> str:
    """Return the code of the reason why a night's entry has no outcome, or ""."""
    return next((code for prefix, code in _REASON_PREFIXES.items() if reason.startswith(prefix)), "")


def derive_priority(because: str) -> str:
    """Return the code of the reason why a night's entry was moved forward, or ""."""
    return _PRIORITIES.get(because, "")


def find_accused_position(summary: str, descriptions: Sequence[object]) -> int | None:
    """Return the position of the operation that the first release's evidence blames: it is named first."""
    found = [(summary.find(str(text)), position) for position, text in enumerate(descriptions)]
    return min((one for one in found if one[0] >= 0), default=(0, None))[1]


def is_promise_of_stale_reads(promise: str) -> bool:
    """Return whether a promise of the first release allows stale reads."""
    return promise.startswith("Nothing about freshness")
