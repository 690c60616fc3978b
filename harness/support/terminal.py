"""Makes text from files and systems safe to print. This module imports nothing from splitbrain."""

from __future__ import annotations

import re
import textwrap

_UNSAFE = re.compile(
    "["
    "\x00-\x1f\x7f-\x9f"  # control characters: escape sequences, carriage returns, line feeds
    "\u2028\u2029"  # line and paragraph separators
    "\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069"  # these reorder the text around them
    "\ud800-\udfff"  # undecodable bytes of file names, which no stream can encode
    "]"
)


def make_printable(text: str) -> str:
    r"""Escape the control characters in `text`, so that it is safe to print to a terminal.

    For example, ESC becomes `\x1b`. Newlines are escaped too, so call this on each line of a longer message.
    """
    return _UNSAFE.sub(lambda match: match[0].encode("unicode_escape").decode(), text)


def make_lines_printable(text: str) -> str:
    """Escape the control characters in a text of several lines, apart from its newlines and tabs."""
    return re.sub(r"[^\n\t]+", lambda match: make_printable(match[0]), text)


def inflect(noun: str, number: int) -> str:
    """Return the form of a regular noun that follows `number`."""
    return noun if number == 1 else f"{noun}s"


def pluralize(number: int, thing: str) -> str:
    """Return a number with its noun, such as "1 run" or "2 runs"."""
    return f"{number:,} {inflect(thing, number)}"


def start_sentence(text: str) -> str:
    """Capitalize the first word, unless it is a name such as `n1`, `chaos/store.toml` or `etcdctl:`."""
    is_word = re.match(r"[a-z][a-z'’-]*[,;.]?(?:\s|$)", text)
    return text[0].upper() + text[1:] if is_word else text


def indent_line(line: str, columns: int | None) -> str:
    """Indent a line below its heading. With `columns`, wrap it between words, so that paths stay whole."""
    if columns is None:
        return f"  {line}"
    wrapper = textwrap.TextWrapper(
        columns,
        initial_indent="  ",
        subsequent_indent="      ",
        break_long_words=False,
        break_on_hyphens=False,
    )
    return "\n".join(map(wrapper.fill, line.splitlines()))
