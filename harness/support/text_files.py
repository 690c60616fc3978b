"""Reads users' files, such as histories, plans and inventories, in any form of Unicode."""

from __future__ import annotations

import json
import math
import re
import tomllib
import unicodedata
from pathlib import Path
from typing import Any

from splitbrain.harness import limits
from splitbrain.harness.limits import Limit

_YAML = re.compile(r"---|%YAML|- |[\w-]+:(?:\s|$)")
_BARE_TEXT = re.compile(r"[=,][ \t\[]*([\w./][\w./:+ -]*?)[ \t]*(?=[,#\]}]|$)")
_DEEP_KEY = re.compile(rf"""(?:\.[ \t]*(?:[\w-]+|"[^"\n]*"|'[^'\n]*')[ \t]*){{{limits.NESTING.default}}}""")


class InvalidToml(Exception):
    """A file has a syntax error. The message names the file and the line."""


class UnsupportedEncoding(Exception):
    """The file is in no supported encoding. The message names the file and the remedy."""

    def __init__(self, path: Path, line: int, why: str) -> None:
        super().__init__(path, line, why)
        self.line, self.why = line, f"{why}: save the file as UTF-8"

    def __str__(self) -> str:
        return f"{self.args[0]}:{self.line}: {self.why}"


def decode_text(path: Path, data: bytes) -> str:
    """Decode a file's content from UTF-8, UTF-16 or UTF-32. Raises UnsupportedEncoding.

    A code page is refused: the same bytes are text in many of them, so no library can name it for certain.
    """
    try:
        return data.decode(json.detect_encoding(data))
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise UnsupportedEncoding(path, line, "not UTF-8, UTF-16 or UTF-32 text") from None


def read_text(path: Path, size: Limit = limits.TEXT_FILE) -> str:
    """Return the file's text with LF line ends and no byte-order marks.

    Raises UnsupportedEncoding, LimitExceeded, OSError.
    """
    size.check(path.stat().st_size, path)
    with path.open("rb") as file:
        data = file.read(size.value + 1)
    size.check(len(data), path)  # a pipe has no size until it is read
    text = decode_text(path, data).replace("\r\n", "\n").replace("\r", "\n")
    return text.replace("\n\ufeff", "\n").lstrip("\ufeff")  # joined files have a mark before each part


def parse_toml(text: str, name: str, advice: str) -> dict[str, Any]:
    """Parse the TOML `text` of the file `name`. Raises InvalidToml or LimitExceeded.

    `advice` ends the error message if the text looks like YAML.
    """
    if _DEEP_KEY.search(text):  # tomllib takes quadratic time in the parts of a dotted key
        raise limits.LimitExceeded(name, limits.NESTING)
    try:
        content = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        lines = (line.strip() for line in text.splitlines())
        if _YAML.match(next((line for line in lines if line and not line.startswith("#")), "")):
            raise InvalidToml(f"{name}: this looks like YAML, but {advice}") from error
        raise InvalidToml(f"{name}: {error}{_suggest_remedy(text, error)}") from error
    except RecursionError:
        raise limits.LimitExceeded(name, limits.NESTING) from None
    except ValueError:  # Python's own limit on the digits of an integer
        raise limits.LimitExceeded(name, limits.NUMBER) from None
    _check_toml_value_limits(content, name, depth=1)
    return content


def _suggest_remedy(text: str, error: tomllib.TOMLDecodeError) -> str:
    """Return a hint if a TOML syntax error points at a non-ASCII character or at bare text, and else "".

    A typical cause of the former is a no-break space pasted from a web page.
    """
    place = re.search(r"\(at line (\d+), column (\d+)\)$", str(error))
    if place is None:
        return ""
    line, column = text.split("\n")[int(place[1]) - 1], int(place[2]) - 1
    if line.lstrip().startswith(("```", "~~~")):
        return ": this is a Markdown fence; delete both of its lines"
    if not (character := line[column:][:1]).isascii():
        return f": retype the {unicodedata.name(character, 'character').lower()}"
    for bare in _BARE_TEXT.finditer(line[:1000]):
        if bare.start(1) <= column < bare.end(1):
            if bare[1].lower() in ("true", "false"):
                return f": write {bare[1].lower()}"
            return f': text needs quotes, as in "{bare[1]}"'
    return ""


def _check_toml_value_limits(item: object, name: str, depth: int) -> None:
    """Raise LimitExceeded if the TOML value `item` is nested too deeply or contains too long a number.

    `name` identifies the file in the message, and `depth` is the nesting depth of `item` itself.
    """
    if isinstance(item, dict | list):
        if depth > limits.NESTING.default:
            raise limits.LimitExceeded(name, limits.NESTING)
        for inner in item.values() if isinstance(item, dict) else item:
            _check_toml_value_limits(inner, name, depth + 1)
    elif isinstance(item, int) and item and math.log10(abs(item)) > limits.NUMBER.default:
        raise limits.LimitExceeded(name, limits.NUMBER)
