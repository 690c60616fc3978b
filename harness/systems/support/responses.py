"""Carries the status and the start of a response from a client to the history.

A client notes each response. The recorder takes the last one when the operation completes. Both happen in the
task that performs the operation, so no workload has to pass the response on.
"""

from __future__ import annotations

import re
from contextvars import ContextVar

LENGTH_MAX = 200
"""How many characters of a body are kept."""

_SCANNED_MAX = 20 * LENGTH_MAX
_SECRET_FIELD = re.compile(
    r"""((?:passw(?:or)?d|passphrase|secret(?:[_-]?id)?|token|cookie|credentials?|authorization|jwt"""
    r"""|session(?:[_-]?id)?|(?:api|access|private|secret)[_-]?key)\\?["']? ?[:=] ?)"""
    r"""(?:(\\?["'])(?:(?!\2)(?:\\.|.))*|(?:Bearer |Basic )?[^\s"'&,;{}\[\]]{8,})""",
    re.IGNORECASE,
)
_SECRET_WORD = re.compile(r"\beyJ[\w-]{8,}\.[\w.-]*|(?<=Bearer )[\w.~+/=-]{8,}|(?<=://)[^\s/@]+(?=@)")
"""A JSON web token, a bearer token, and the login in a URL."""

_LAST: ContextVar[str | None] = ContextVar("response", default=None)
_SERVER: ContextVar[str | None] = ContextVar("server", default=None)


def summarize_response(status: int, text: str) -> str:
    """Return the status and the start of the body as one line, such as "200 done".

    The values of fields such as `access_token` are hidden. The caller must hide the secrets that it knows.
    """
    line = " ".join(text[:_SCANNED_MAX].split()).encode(errors="replace").decode()
    line = _SECRET_WORD.sub("(hidden)", _SECRET_FIELD.sub(r"\1\2(hidden)", line))
    return f"{status} {line[:LENGTH_MAX]}".rstrip()


def note_response(status: int, text: str) -> None:
    """Keep a response for the current operation's completion. A command's status is its exit status."""
    _LAST.set(summarize_response(status, text))


def take_response() -> str | None:
    """Return and forget the last response. Call it before each request too, which may never get its own."""
    if (response := _LAST.get()) is not None:
        _LAST.set(None)
        _SERVER.set(None)
    return response


def note_server(node: str) -> None:
    """Note that the last response came from another node than the client's own."""
    _SERVER.set(node)


def get_server() -> str | None:
    """Return that node, until the response is taken."""
    return _SERVER.get()
