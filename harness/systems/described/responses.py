"""The response to an action of any form, and the values in it.

`value`, `next` and `save` take the same paths, with placeholders. In HTML, a value that a pattern finds has
its references, such as `&amp;`, decoded.
"""

from __future__ import annotations

import base64
import html
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described.actions import Action, Call, Command, Meaning, Request, Rule
from splitbrain.harness.systems.described.credentials import Credentials, hide_possible_tokens
from splitbrain.harness.systems.described.redirects import hide_parameters, remove_return_links
from splitbrain.harness.systems.described.templates import fill_placeholders, format_value
from splitbrain.harness.systems.support.responses import summarize_response

MISSING = object()
"""The value of a response that lacks a path which ends with "?"."""
HEADER, COOKIE = "header:", "cookie:"
"""The prefixes of the paths that do not refer to the body."""
PATTERN = "regex:"
"""The prefix of a path that is a regular expression."""
TEXT_PREFIXES = (HEADER, COOKIE, PATTERN)

_SHOWN_MAX = 200
_OUTPUT_MAX = 600


class UnexpectedResponse(Indeterminate):
    """A response does not fit the system file. If that persists, the file is probably wrong."""


@dataclass(frozen=True, slots=True)
class Response:
    """An HTTP response, the end of a command, or the result of a call."""

    status: int
    body: bytes
    headers: Mapping[str, str] = field(default_factory=dict)
    """The names are in lower case."""
    errors: bytes = b""
    """A command's standard error, or a call's `error`."""
    path: str = ""
    """The path and query of the request, to which a link may be relative."""
    closed_after: float | None = None
    """As in `HttpResponse`."""

    @property
    def target(self) -> str:
        """The `Location` of a redirect, or ""."""
        return self.headers.get("location", "").strip() if 300 <= self.status < 400 else ""

    def has_text(self, text: str) -> bool:
        """Return whether a rule's text matches. It matches a link in a query only if it has a "=" too."""
        parts = [self.body, self.errors, self.target.encode()]
        if self.target and "=" not in text:
            parts = [*map(remove_return_links, parts)]
        return any(text.encode() in part for part in parts)

    def text(self) -> str:
        """Return the body as text, without surrounding whitespace."""
        return self.body.decode(errors="replace").strip()

    def parse_json_or_none(self) -> Any:
        try:
            return msgspec.json.decode(self.body)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            return None


@dataclass(frozen=True, slots=True)
class Reply:
    """A response, with the action that got it and the meaning that the file gives it."""

    action: Action
    node: str
    """The node or service that responded."""
    response: Response
    rule: Rule | None
    """None if the file does not list the response."""
    values: dict[str, object] = field(default_factory=dict)
    """The values of the action's placeholders, and those that it has saved."""

    @property
    def credentials(self) -> Credentials:
        return self.action.credentials

    @property
    def meaning(self) -> Meaning | None:
        return self.rule.meaning if self.rule else None

    def hide_secrets(self) -> str:
        """Return a redirect's target and the start of the body or error output, without known secrets."""
        text = self.response.text() or self.response.errors.decode(errors="replace").strip()
        if target := self.response.target:
            text = hide_parameters(self.credentials.hide(f"{target} {text}"))
        text = self.credentials.hide(text, _OUTPUT_MAX)
        is_success = self.response.status < (400 if isinstance(self.action, Request) else 1)
        # A wrong `save` has not found the token.
        may_be_login = any(one.is_secret is not False for one in self.action.save.values())
        return hide_possible_tokens(text) if may_be_login and is_success else text

    def describe(self) -> str:
        """Return the status and the start of the body, on one line and without secrets."""
        response = self.response
        if isinstance(self.action, Command) and response.status:
            output = (response.errors.strip() or response.body).decode(errors="replace")
            shown = " ".join(self.credentials.hide(output).split())
            if len(shown) > _OUTPUT_MAX:  # the reason ends a traceback, but precedes a usage text
                shown = f"{shown[:_SHOWN_MAX]} ... {shown[_SHOWN_MAX - _OUTPUT_MAX :]}"
            return f"exit status {response.status}: {msgspec.json.encode(shown).decode()}"
        return summarize_response(response.status, self.hide_secrets())

    def describe_value(self, value: object) -> str:
        return format_json(value, self.credentials)

    def doubt(self, why: str) -> UnexpectedResponse:
        """Return the error for a response that does not fit the action."""
        return UnexpectedResponse(f"{self.action.place}: {why}")

    def refuse(self) -> Refused:
        """Return the error for a response that means that the action had no effect."""
        return Refused(self.describe(), status=self.response.status)

    def fill(self, text: str, encode: Callable[[str], str] = str) -> str:
        """Return the text with its placeholders filled. If one has no value, the braces are plain text."""
        try:
            return fill_placeholders(text, self.values, encode)
        except KeyError:
            return text

    def list_steps(self, path: str | None) -> list[str]:
        """Return the steps of a path into JSON. A placeholder's value is one step, even if it has dots."""
        return [*map(self.fill, split_path(path))]

    def is_expected(self, value: object) -> bool:
        """Return whether a result is the action's `equals`, or has the same text."""
        text = self.fill(format_value(self.action.equals))
        return value is not MISSING and (value == self.action.equals or format_value(value) == text)

    def extract_value(self) -> Any:
        """Return the value that the action's `value` selects, or `MISSING`. Raises UnexpectedResponse."""
        response = self.response
        if isinstance(self.action, Command) and not response.text() and not (self.rule and self.rule.text):
            if errors := response.errors.decode(errors="replace").strip():
                # A pipeline has only the status of its last program.
                why = self.describe_value(self.credentials.hide(errors))
                raise self.doubt(f"it printed only an error: {why}; silence that if it is harmless")
            if not self.action.value or self.action.value.endswith("?"):
                return MISSING
        path = self.action.value or ""
        if not path.startswith(TEXT_PREFIXES):
            return self._decode_result(self._select(path))
        found = self.find_texts(path)
        if not found and (path.startswith(PATTERN) or not path.endswith("?")):
            raise self._describe_absence(path, "`value`")
        return self._decode_result(self.unescape(found[0])) if found and found[0] else MISSING

    def _decode_result(self, value: Any) -> Any:
        try:
            return _decode(value, self.action.decode)
        except (ValueError, msgspec.DecodeError):
            raise self.doubt(f"cannot decode {self.describe_value(value)}") from None

    def extract_rows(self) -> Any:
        """Like `extract_value`, but a pattern takes all its matches, and "*." also takes JSON lines."""
        path = self.action.value or ""
        if path.startswith(PATTERN) and self.response.text():
            return self._decode_result([self.unescape(one) for one in self.find_texts(path) if one])
        try:
            return self.extract_value()
        except UnexpectedResponse:
            lines = [line.strip() for line in self.response.body.splitlines() if line.strip()]
            if not path.startswith("*.") or (not lines and isinstance(self.action, Command)):
                raise
            if not lines and not path.endswith("?"):
                raise self.doubt(f'the response is empty; if that means no rows, write "{path}?"') from None
            listed = replace(self.response, body=b"[%s]" % b",".join(lines))
            if listed.parse_json_or_none() is None or not all(line.startswith(b"{") for line in lines):
                raise
        return replace(self, response=listed).extract_value()

    def extract_saved_value(self, name: str) -> Any:
        """Return the value that the action saves under a name. Raises UnexpectedResponse."""
        path, is_secret = self.action.save[name].path, self.action.save[name].is_secret
        if path.startswith(TEXT_PREFIXES):
            if not (found := next(iter(self.find_texts(path)), "")):
                raise self._describe_absence(path, f"{{{name}}}")
            self.credentials.add(found, is_secret=is_secret)  # later pages escape it in the same way
            return self.unescape(found) if path.startswith(PATTERN) else found
        value = self._select(path, "correct the path") if split_path(path) else self.read_whole_body()
        if value is None or value == "":
            raise self.doubt(f"there is nothing to save as {{{name}}} in {self.describe()}")
        return value

    def find_texts(self, path: str) -> list[str]:
        """Return the header or cookie at a path, or each match of its pattern, or that match's group."""
        if path.startswith(PATTERN):
            pattern = self.fill(path.removeprefix(PATTERN), re.escape)
            matches = re.finditer(pattern, self.read_whole_body().replace("\r\n", "\n"), re.MULTILINE)
            return [match[match.re.groups] or "" for match in matches]
        name = self.fill(path.partition(":")[2].removesuffix("?").strip())
        found = self._list_fields(path).get(name.lower() if path.startswith(HEADER) else name)
        return [found] if found else []

    def _list_fields(self, path: str) -> Mapping[str, str]:
        """Return the headers or the cookies, whichever the path refers to."""
        headers = self.response.headers
        if path.startswith(HEADER):
            return headers
        # The client joins repeated headers with commas, which a cookie's value cannot have.
        return dict(re.findall(r"(?:^|, )([^\s=;,]+)=([^;,]*)", headers.get("set-cookie", "")))

    def _describe_absence(self, path: str, owner: str) -> UnexpectedResponse:
        if path.startswith(PATTERN):
            return self.doubt(f"the pattern of {owner} finds nothing in {self.describe()}")
        return self.doubt(f"the response has no `{path}`, but {', '.join(self._list_fields(path)) or 'none'}")

    def unescape(self, text: str) -> str:
        """Decode the character references in a part of the body, if that is HTML or XML."""
        if not re.search("html|xml", self.response.headers.get("content-type", "").lower()):
            return text
        # Without a semicolon, "&copy=1" is a parameter of a link.
        return re.sub(r"&#?\w+;", lambda reference: html.unescape(reference[0]), text)

    def read_whole_body(self) -> str:
        """Return the body as text, without the quotes of a JSON string. A call without a `value` has none."""
        body = self.response.parse_json_or_none()
        if body is None and isinstance(self.action, Call):
            return ""
        return body if isinstance(body, str) else self.response.text()

    def _select(self, path: str, remedy: str = "") -> Any:
        try:
            body = msgspec.json.decode(self.response.body)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            if path:
                advice = f"take a part of a text with '{PATTERN}PATTERN'"
                raise self.doubt(f"not JSON: {self.describe()}; {advice}") from None
            body = self.response.text()
        try:
            return follow_path(body, self.list_steps(path))
        except UnexpectedResponse as error:
            why = self.credentials.hide(str(error))
            raise self.doubt(f"{why} in {self.describe()}; correct the path `{path}`") from error
        except (LookupError, TypeError, ValueError):
            if path.endswith("?") and not remedy:
                return MISSING
            remedy = remedy or f'correct the path, or write "{path}?" if it may be absent'
            raise self.doubt(f"no `{path}` in {self.describe()}; {remedy}") from None


def split_path(path: str | None) -> list[str]:
    """Return the steps of a path into JSON. A pattern, a header or a cookie has none."""
    if not path or path.startswith(TEXT_PREFIXES):
        return []
    return [step for step in path.removesuffix("?").split(".") if step]


def follow_path(value: Any, steps: Sequence[str]) -> Any:
    """Return the part of a JSON value at a path. Raises LookupError, TypeError or ValueError."""
    for number, step in enumerate(steps):
        if step == "*" and isinstance(value, list | dict):
            items = value.values() if isinstance(value, dict) else value
            try:
                return [follow_path(item, steps[number + 1 :]) for item in items]
            except (LookupError, TypeError, ValueError) as error:  # "?" must not make this an empty result
                raise UnexpectedResponse(f"an item has no `{'.'.join(steps[number + 1 :])}`") from error
        value = value[int(step) if isinstance(value, list) else step]
    return value


def _decode(value: Any, steps: Sequence[str]) -> Any:
    """Apply the decoding steps to a text, or to each text in a list or an object."""
    if isinstance(value, list):
        return [_decode(one, steps) for one in value]
    if isinstance(value, dict):
        return {key: _decode(one, steps) for key, one in value.items()}
    for step in steps:
        if isinstance(value, str):
            value = (
                base64.b64decode(value, validate=True).decode()
                if step == "base64"
                else msgspec.json.decode(value)
            )
    return value


def split_rows(value: object) -> list[str]:
    """Return the items of a list as texts, or else the lines that are not blank."""
    if isinstance(value, list):
        return [*map(format_value, value)]
    return [line for line in format_value(value).split("\n") if line.strip()]


def format_json(value: object, credentials: Credentials | None = None) -> str:
    """Format a value as JSON for a message, and shorten it if it is long."""
    return (credentials or Credentials()).hide(msgspec.json.encode(value).decode(), _SHOWN_MAX)
