"""Derives codes from the messages of releases that recorded none.

This is the only module that decides anything by the words of splitbrain's own messages. The words here are
those of the old releases, so they stay as they are when a message is reworded.
"""

from __future__ import annotations

from splitbrain.harness.errors import ErrorCode

_ERROR_PREFIXES = {
    "not sent": ErrorCode.NOT_SENT,
    "the value was not": ErrorCode.MISMATCH,
    "the system has no such operation": ErrorCode.UNSUPPORTED,
    "no answer within": ErrorCode.TIMEOUT,
    "bug in the client": ErrorCode.CLIENT_BUG,
}


def derive_error_code(message: str) -> str | None:
    """Return the code of an operation's error message, or None if no release gave the message a meaning."""
    if "no client" in message or "nothing listens on port" in message:
        return ErrorCode.NO_CONNECTION
    return next((code for prefix, code in _ERROR_PREFIXES.items() if message.startswith(prefix)), None)
