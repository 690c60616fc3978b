"""Finds the constant text of each line in a log, so that a fault can wait for another line of its kind.

A template is the line's longest run of plain words. It is literal, so `log:TEXT` takes it as it is.
"""

from __future__ import annotations

import re
from itertools import islice
from pathlib import Path

from splitbrain.harness.support.secrecy import Secrets, process

TEMPLATES_MAX = 500

_BYTES_MAX = 4 << 20
_LINES_MAX = 5000
_LINE_LENGTH_MAX = 1000
_LENGTH_MIN, _LENGTH_MAX = 6, 80

_MESSAGE = re.compile(r'\b(?:msg|message)"?[:=] ?"((?:[^"\\]|\\.)*+)', re.IGNORECASE)
"""The message of a line in JSON or logfmt."""
_VALUE = re.compile(r"""\\?"[^"]*+"|(?<!\w)'[^']*+'|\[[^][]*+\]|\{[^{}]*+\}""")
_WORD = r"[+-]?(?:[A-Z]?[a-z]++|[A-Z]++|[^\W\x00-\x7f]++)(?:[-_'/][a-z]++)*+[:,;.!]*+(?!\S)"
"""A word without digits or inner capitals, which would suggest an identifier."""
_PHRASE = re.compile(rf"(?<!\S){_WORD}(?: (?:[-<>]++ )?{_WORD})*")
_HEADER = re.compile(r"\A(?:(?:GMT|UTC|INFO|WARN|WARNING|ERROR|DEBUG|TRACE|NOTICE|LOG|-):?(?: |\Z))+")
_DATE = re.compile(r"\b(?:[A-Z][a-z]{2},? ++){1,2}(?=0[ ,]++0)")


def read_templates(log: Path, offset: int) -> set[str]:
    """Return the templates of the lines after `offset`. Raises OSError."""
    with log.open("rb") as file:
        file.seek(offset)
        text = file.read(_BYTES_MAX)
    secrets = process.get_run_secrets(log.parent.parent.parent) or Secrets()
    text = secrets.hide_values(text.decode(errors="replace")).encode()  # pages list the templates
    # Most lines differ only in their numbers. A kill may have cut the last one short.
    lines = dict.fromkeys(re.sub(rb"[0-9][0-9a-f]*", b"0", text).split(b"\n")[:-1])
    found = (
        extract_template(secrets.hide_output(one[:_LINE_LENGTH_MAX].decode(errors="replace")))
        for one in lines
    )
    return {*islice(dict.fromkeys(filter(None, islice(found, _LINES_MAX))), TEMPLATES_MAX)}


def extract_template(line: str) -> str:
    """Return the template of a line, or "" if it has too little text or continues another line."""
    if line.startswith(("\t", "  ")):
        return ""
    message = found[1] if (found := _MESSAGE.search(line)) else line
    message = _VALUE.sub("0", _DATE.sub("0", re.sub(r"\x1b\[[0-9a-f;]*m", "\t", message)))
    phrases = (_HEADER.sub("", phrase) for phrase in _PHRASE.findall(message))
    best = max(phrases, key=len, default="")[:_LENGTH_MAX].rstrip(" :,;.!")
    return best if len(best) >= _LENGTH_MIN else ""
