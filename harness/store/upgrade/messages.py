"""Derives from the messages in old files what today's files have as codes and fields.

The words here are those of the old releases, so they stay as they are when a message is reworded.
"""

from __future__ import annotations

import re
from typing import Any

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
_STALE_UPDATE = re.compile(r"Stale read(?: on key (?:(?!: process ).)*)?: process \S+(?: on \S+)? replaced ")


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
    return {}


def complete_entry(entry: dict[str, Any]) -> None:
    """Give an entry of a night the codes of its `reason` and its `because`."""
    codes = (code for prefix, code in _REASON_PREFIXES.items() if entry.get("reason", "").startswith(prefix))
    entry["reason_code"] = next(codes, "")
    entry["priority"] = _PRIORITIES.get(entry.get("because", ""), "")


def complete_evidence(evidence: dict[str, Any]) -> None:
    """Add the details that a piece of evidence has only in its summary."""
    summary, details = evidence["summary"], evidence.setdefault("details", {})
    if _STALE_UPDATE.match(summary):
        details.setdefault("function", "cas")
    if evidence.get("kind") is None and isinstance(operations := details.get("operations"), list):
        # The first release names the operation that it blames before the others.
        named = [one for one in operations if str(one) in summary]
        if named and details.get("stuck") not in operations:
            details["stuck"] = min(named, key=lambda one: summary.find(str(one)))
