"""Hides a system file's credentials in what a system echoes, before the history or a message has it.

The checkers see the result, so this is a part of the run. `harness.support.secrecy` cleans what is derived
from it.
"""

from __future__ import annotations

import base64
import html
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from urllib.parse import quote

from splitbrain.harness.systems.described.templates import (
    PLACEHOLDER,
    fill_placeholders,
    format_value,
    list_placeholders,
)

_LENGTH_MIN = 4
"""A shorter value would match all over a message."""
_PUBLIC_HEADER = re.compile(r"accept.*|content-.*|host|user-agent|connection|cache-control", re.IGNORECASE)
_SECRET_WORD = (
    r"token|secret|passw|session|cookie|credential|auth(?!or(?!i))|bearer|jwt|csrf|api.?key|access.?key|unseal|"
    r"(?<![a-z])(?:sid|otp|pin)(?![a-z])"
)
_ID_NAME = re.compile(r"(?:^|[^a-zA-Z])(?i:id|uuid)$|[a-z]I[Dd]$")
_NUMBER = re.compile(r"-?[0-9]{1,20}(\.[0-9]+)?")
_JSON_STRING = re.compile(r'"((?:[^"\\]|\\.)*)(?:"(\s*:)?|\\?$)')
_TOKEN = re.compile(r"[\w.~+/=-]{8,}")
_HIDDEN = "(hidden)"


class Credentials:
    """The texts that may be secret. Actions add the values that they save."""

    def __init__(self, texts: Iterable[str] = ()) -> None:
        self.values: list[str] = []
        """The secrets without their encodings, in the order of their arrival."""
        self._texts: set[str] = set()
        # Each operation may save a new text, so hiding must not take a pass for each.
        self._lengths_by_start: dict[str, list[int]] = {}
        for text in texts:
            self._add_text(text)

    @property
    def texts(self) -> tuple[str, ...]:
        """The texts, longest first."""
        return tuple(sorted(self._texts, key=lambda text: (-len(text), text)))

    def add(self, value: object, *, is_secret: bool | None) -> None:
        """Hide a saved value from now on, if it is secret. If that is unknown, hide all but numbers."""
        if isinstance(value, list | dict):
            for one in value.values() if isinstance(value, dict) else value:
                self.add(one, is_secret=is_secret)
        elif not isinstance(value, bool | None):
            text = format_value(value)
            if is_secret or (is_secret is None and not _NUMBER.fullmatch(text)):
                # A server may echo only the token of "Bearer TOKEN" or "sid=TOKEN; Path=/".
                for part in {text, *re.findall(r"(?:^\w+ |=)([^\s;,&]{8,})", text)}:
                    self.add_value(part)

    def add_value(self, value: str) -> None:
        """Hide exactly this text, in each of its encodings."""
        if len(value) >= _LENGTH_MIN and value not in self._texts:
            self.values.append(value)
            for encoded in _list_encodings(value):
                self._add_text(encoded)

    def _add_text(self, text: str) -> None:
        self._texts.add(text)
        lengths = self._lengths_by_start.setdefault(text[:_LENGTH_MIN], [])
        lengths[:] = sorted({*lengths, len(text)}, reverse=True)

    def hide(self, text: str, limit: int | None = None) -> str:
        """Return the text without secrets, and then shortened to `limit` characters.

        Shortening it first could leave a part of one.
        """
        if not self._texts:
            return text[:limit]
        parts, size, hidden_until = [], 0, 0
        for start, character in enumerate(text):
            if limit is not None and size >= limit:
                break
            is_visible = start >= hidden_until
            for length in self._lengths_by_start.get(text[start : start + _LENGTH_MIN], ()):
                if text[start : start + length] in self._texts:
                    hidden_until, character = max(hidden_until, start + length), _HIDDEN
                    break
            if is_visible:
                parts.append(character)
                size += len(character)
        return "".join(parts)[:limit]


def is_saved_secret(name: str, path: str, file_text: str) -> bool | None:
    """Return whether a file treats a saved value as a secret or as an ID, or None if it shows neither."""
    use = rf"(?:{_SECRET_WORD})[^{{}}/]{{0,20}}\{{{re.escape(name)}[|}}]"
    if re.search(_SECRET_WORD, f"{name} {path}", re.IGNORECASE) or re.search(use, file_text, re.IGNORECASE):
        return True
    return False if _ID_NAME.search(name) or _ID_NAME.search(path) else None


def hide_possible_tokens(text: str) -> str:
    """Return a response to a login without the values that could be a token. Names and sentences stay."""

    def hide_string(match: re.Match[str]) -> str:
        if match[2] or " " in match[1]:
            return match[0] if match[2] else _TOKEN.sub(hide_word, match[0])
        return f'"{_HIDDEN}"' if len(match[1]) >= _LENGTH_MIN else match[0]

    def hide_word(match: re.Match[str]) -> str:
        return match[0] if match[0].rstrip(".").isalpha() and match[0][1:].islower() else _HIDDEN

    is_json = text.startswith(("{", "[", '"'))
    return _JSON_STRING.sub(hide_string, text) if is_json else _TOKEN.sub(hide_word, text)


def collect_credentials(
    content: Mapping[str, object], variables: Mapping[str, str] | None = None
) -> Credentials:
    """Return the values of the headers and `{env:NAME}` in a file's TOML, which need not be valid yet."""
    found = Credentials()
    for value in _iter_values(content, variables or {}):
        for part in _iter_parts(value):
            found.add_value(part)
    return found


def _iter_values(item: object, variables: Mapping[str, str]) -> Iterator[str]:
    if isinstance(item, dict):
        headers = item.get("headers")
        for name, text in headers.items() if isinstance(headers, dict) else ():
            if not _PUBLIC_HEADER.fullmatch(name) and not PLACEHOLDER.search(str(text)):
                yield str(text)
        item = [*item.values()]
    if isinstance(item, list):
        for inner in item:
            yield from _iter_values(inner, variables)
    elif isinstance(item, str):
        for match in list_placeholders(item):
            with suppress(KeyError):  # another placeholder, or a variable that is not set
                yield fill_placeholders(match[0].replace(match[3] or "", ""), variables)


def _iter_parts(value: str) -> Iterator[str]:
    """Yield a value, and what a server extracts from it: a token, a cookie's value, or a password."""
    yield value
    yield (token := value.strip().rpartition(" ")[2])
    yield from re.findall(r'="?([^;,&"\s]+)', value)
    with suppress(ValueError):  # Basic authentication
        value += " " + base64.b64decode(token, validate=True).decode()
    yield from re.findall(r":(?!//)([^@\s]+)", value)


def _list_encodings(text: str) -> list[str]:
    data, in_json = text.encode(errors="surrogateescape"), json.dumps(text)[1:-1]
    escaped = [in_json, in_json.replace("/", r"\/"), html.escape(text), quote(data, safe="")]
    return [text, *escaped, base64.b64encode(data).decode()]
