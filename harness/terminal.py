"""Makes text from files and systems safe to print. This module imports nothing from splitbrain."""

from __future__ import annotations

import re

_UNSAFE = re.compile(
    "["
    "\x00-\x1f\x7f-\x9f"  # control characters: escape sequences, carriage returns, line feeds
    "\u2028\u2029"  # line and paragraph separators
    "\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069"  # these reorder the text around them
    "\ud800-\udfff"  # undecodable bytes of file names, which no stream can encode
    "]"
)


def make_printable(text: str) -> str:
    r"""Return the text as one line that cannot control a terminal. Unsafe characters become `\x1b`, `\n`, ...

    Apply it to each line of a message, not to the joined lines.
    """
    return _UNSAFE.sub(lambda match: match[0].encode("unicode_escape").decode(), text)
