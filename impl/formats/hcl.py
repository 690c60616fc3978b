"""A parser for HCL 1, HashiCorp's configuration language, as used by Consul's configuration and policies.

    server = true                     # {"server": True,
    retry_join = ["10.0.0.1"]         #  "retry_join": ["10.0.0.1"],
    service "web" { port = 80 }       #  "service": RepeatedBlocks([{"web": RepeatedBlocks([{"port": 80}])}])}

A key may be repeated, so its objects are always returned as a `RepeatedBlocks` list. `unwrap_blocks`
unwraps single objects, for callers that know which keys can repeat.

Rules
-----
1. Text that begins with "{" is JSON. It is returned in the same form, and its repeated keys are merged too.
2. A repeated key extends a list and replaces a scalar. Mixing the two is an error.
3. In a string, the text inside "${...}" is kept verbatim, including quotes and newlines.
4. A "<<-" heredoc loses the indentation of its end marker, if all of its lines have that indentation.

Grammar
-------
    body  = { item [","] }
    item  = label "=" value | label { label } "{" body "}"
    label = name | string
    value = string | literal | "{" body "}" | "[" [value] { "," [value] } "]"

A literal is a number, `true`, `false` or a heredoc.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any, NamedTuple, NoReturn

DEPTH_MAX = 64
"""The maximum nesting depth of objects and lists."""
TOO_DEEP = f"a value is nested more than {DEPTH_MAX} levels deep"


class HclError(ValueError):
    """A syntax error in HCL or JSON. `line` and `column` count from 1."""

    def __init__(self, line: int, column: int, why: str) -> None:
        super().__init__(f"At {line}:{column}: {why}")
        self.line = line
        self.column = column
        self.why = why


class RepeatedBlocks(list[dict[str, Any]]):
    """The HCL blocks that share a key, such as several `service { ... }`, in source order."""


def parse(text: str) -> dict[str, Any]:
    """Parse HCL or JSON into a dictionary. Raises HclError."""
    if text.lstrip().startswith("{"):
        return _parse_json(text)
    return _Parser(text).parse_body()


def unwrap_blocks(value: Any) -> Any:
    """Return the parsed HCL `value` with every `RepeatedBlocks` in it replaced by plain data.

    A single block becomes that block's dict. Several blocks become a list of dicts.
    """
    if isinstance(value, dict):
        return {key: unwrap_blocks(one) for key, one in value.items()}
    if isinstance(value, list):
        values = [unwrap_blocks(one) for one in value]
        return values[0] if isinstance(value, RepeatedBlocks) and len(values) == 1 else values
    return value


def exceeds_max_nesting(value: Any) -> bool:
    """Return whether objects and lists are nested more than DEPTH_MAX deep in a parsed document."""
    level = [value]
    for _ in range(DEPTH_MAX + 1):
        inner = (one for outer in level for one in (outer.values() if isinstance(outer, dict) else outer))
        blocks = (part for one in inner for part in (one if isinstance(one, RepeatedBlocks) else [one]))
        if not (level := [one for one in blocks if isinstance(one, dict | list)]):
            return False
    return True


def _set_or_extend_key(into: dict[str, Any], key: str, value: Any) -> None:
    """Set `into[key]` to `value`. If the key already holds a list and `value` is a list, extend the existing
    list instead.

    Raises ValueError if the key exists and only one of the two values is a list.
    """
    old = into.setdefault(key, value)
    if old is value:
        return
    if isinstance(old, list) is not isinstance(value, list):
        raise ValueError(f"{key!r} is repeated with a different type")
    if isinstance(old, list):
        old.extend(value)
    else:
        into[key] = value


# --- Scanner


class _Token(NamedTuple):
    kind: str
    """One of "name", "string", "literal" and "end", or the punctuation mark itself."""
    text: str
    start: int
    value: Any = None


_SPACE = re.compile(r"(?:[ \t\r\n]+|#[^\n]*|//[^\n]*|/\*.*?\*/)*", re.DOTALL)
_NAME = re.compile(r"[^\W\d][\w.-]*")
_NUMBER = re.compile(r"-?(?:0[xX][0-9a-fA-F]+|(?=\.?\d)\d*(?P<fraction>\.\d*)?(?P<exponent>[eE][+-]?\d+)?)")
_HEREDOC = re.compile(r"<<(?P<indented>-?)(?P<mark>\w+)\r?\n")
_PUNCTUATION = "[]{},="
_PART = re.compile(
    r"""(?P<plain>[^"\\$\n]+|\$(?!\{))
    |\\(?:(?P<letter>[abfnrtv\\"])|(?P<octal>[0-3][0-7]{2})|x(?P<byte>[0-9a-fA-F]{2})
        |u(?P<short>[0-9a-fA-F]{4})|U(?P<long>[0-9a-fA-F]{8}))""",
    re.VERBOSE,
)
_LETTERS = dict(zip('abfnrtv\\"', '\a\b\f\n\r\t\v\\"', strict=True))


class _Scanner:
    def __init__(self, text: str) -> None:
        self._text = text

    def make_error(self, position: int, why: str) -> HclError:
        line_start = self._text.rfind("\n", 0, position) + 1
        return HclError(self._text.count("\n", 0, position) + 1, position - line_start + 1, why)

    def iter_tokens(self) -> Iterator[_Token]:
        text, position = self._text, 0
        while True:
            space = _SPACE.match(text, position)
            assert space is not None
            position = space.end()
            if position == len(text):
                break
            token, position = self._scan_token(position)
            yield token
        while True:
            yield _Token("end", "", len(text))

    def _scan_token(self, start: int) -> tuple[_Token, int]:
        text = self._text
        name = _NAME.match(text, start)
        if name is not None:
            word = name[0]
            if word in ("true", "false"):
                return _Token("literal", word, start, word == "true"), name.end()
            return _Token("name", word, start, word), name.end()
        number = _NUMBER.match(text, start)
        if number is not None:
            return self._scan_number(number), number.end()
        match text[start]:
            case '"':
                value, end = self._scan_string(start)
                return _Token("string", text[start:end], start, value), end
            case "<":
                value, end = self._scan_heredoc(start)
                return _Token("literal", text[start:end], start, value), end
            case "/" if text.startswith("/*", start):
                raise self.make_error(start, "the comment has no closing */")
            case one if one in _PUNCTUATION:
                return _Token(one, one, start), start + 1
        raise self.make_error(start, f"unexpected character {text[start]!r}")

    def _scan_number(self, found: re.Match[str]) -> _Token:
        text = found[0]
        if found["fraction"] or found["exponent"]:
            return _Token("literal", text, found.start(), float(text))
        digits = text.removeprefix("-")
        if len(digits) > 64:
            raise self.make_error(
                found.start(), f"a number of {len(digits)} digits does not fit into 64 bits"
            )
        base = 16 if digits[:2] in ("0x", "0X") else 8 if digits[:1] == "0" else 10
        try:
            value = int(text, base)
        except ValueError:
            raise self.make_error(found.start(), "a leading 0 allows only octal digits") from None
        if not -(2**63) <= value < 2**63:
            raise self.make_error(found.start(), f"{text} does not fit into 64 bits")
        return _Token("literal", text, found.start(), value)

    def _scan_string(self, start: int) -> tuple[str, int]:
        text, position = self._text, start + 1
        parts: list[bytes] = []  # Bytes, because several \x escapes can form one character.
        while text[position : position + 1] != '"':
            if text.startswith("${", position):
                end = self._skip_interpolation(start, position)
                parts.append(text[position:end].encode(errors="replace"))
                position = end
                continue
            part = _PART.match(text, position)
            if part is None:
                escape = text[position : position + 1] == "\\"
                raise self.make_error(
                    position, "unknown escape sequence" if escape else "the string has no closing quote"
                )
            parts.append(self._unescape(part))
            position = part.end()
        return b"".join(parts).decode(errors="replace"), position + 1

    def _skip_interpolation(self, start: int, position: int) -> int:
        depth = 0
        for found in re.compile(r"\\.|[{}]", re.DOTALL).finditer(self._text, position):
            depth += {"{": 1, "}": -1}.get(found[0], 0)
            if not depth:
                return found.end()
        raise self.make_error(start, "a ${ in the string has no closing }")

    def _unescape(self, part: re.Match[str]) -> bytes:
        kind = part.lastgroup
        assert kind is not None
        given = part[kind]
        match kind:
            case "plain":
                return given.encode(errors="replace")
            case "letter":
                return _LETTERS[given].encode()
            case "octal" | "byte":
                return bytes((int(given, 8 if kind == "octal" else 16),))
        code = int(given, 16)
        if code > 0x10FFFF:
            raise self.make_error(part.start(), "the escape is beyond Unicode")
        return chr(code).encode(errors="replace")

    def _scan_heredoc(self, start: int) -> tuple[str, int]:
        begun = _HEREDOC.match(self._text, start)
        if begun is None:
            raise self.make_error(start, "a heredoc starts with <<MARK and a line break")
        end = re.compile(rf"^(?P<indentation>[^\S\n]*){begun['mark']}\r*\n", re.MULTILINE).search(
            self._text, begun.end()
        )
        if end is None:
            raise self.make_error(start, f"the heredoc has no closing line {begun['mark']}")
        body, indentation = self._text[begun.end() : end.start()], end["indentation"]
        if not begun["indented"]:
            return body + indentation, end.end()
        lines = body.split("\n")[:-1]
        if all(line.startswith(indentation) for line in lines):
            body = "".join(f"{line.removeprefix(indentation)}\n" for line in lines)
        return body, end.end()


# --- Parser


class _Parser:
    """A recursive descent over the module's grammar. `depth` counts the enclosing objects and lists."""

    def __init__(self, text: str) -> None:
        self._scanner = _Scanner(text)
        self._tokens = self._scanner.iter_tokens()
        self._token = next(self._tokens)

    def parse_body(self, closer: str = "end", depth: int = 0) -> dict[str, Any]:
        body: dict[str, Any] = {}
        while not self._accept(closer):
            key = self._expect("a key" if closer == "end" else "a key or }", "name", "string")
            value = self._parse_value(depth) if self._accept("=") else self._parse_block(depth, "= or {")
            try:
                _set_or_extend_key(body, key.value, value)
            except ValueError as error:
                raise self._scanner.make_error(key.start, str(error)) from None
            self._accept(",")
        return body

    def _parse_block(self, depth: int, wanted: str = "{") -> RepeatedBlocks:
        """Parse any labels and a body in braces. Each label becomes an object of its own."""
        self._check_depth(depth)
        if label := self._accept("name", "string"):
            return RepeatedBlocks([{label.value: self._parse_block(depth + 1)}])
        self._expect(wanted, "{")
        return RepeatedBlocks([self.parse_body("}", depth + 1)])

    def _parse_value(self, depth: int) -> Any:
        if self._token.kind == "{":
            return self._parse_block(depth)
        if self._token.kind == "[":
            return self._parse_list(depth)
        return self._expect("a value", "string", "literal").value

    def _parse_list(self, depth: int) -> list[Any]:
        self._check_depth(depth)
        values: list[Any] = []
        separator = self._expect("[", "[")
        while separator.kind != "]":
            if self._token.kind not in (",", "]"):
                value = self._parse_value(depth + 1)
                values.append(value[0] if isinstance(value, RepeatedBlocks) else value)
            separator = self._expect("a comma or ]", ",", "]")
        return values

    def _check_depth(self, depth: int) -> None:
        if depth >= DEPTH_MAX:
            raise self._scanner.make_error(self._token.start, TOO_DEEP)

    def _accept(self, *kinds: str) -> _Token | None:
        """Consume and return the next token if it has one of these kinds."""
        if self._token.kind not in kinds:
            return None
        token, self._token = self._token, next(self._tokens)
        return token

    def _expect(self, wanted: str, *kinds: str) -> _Token:
        if token := self._accept(*kinds):
            return token
        # A string may be a secret, and stays out of the message.
        names = {"end": "the end of the text", "string": "a string", "literal": "a value"}
        found = names.get(self._token.kind, repr(self._token.text))
        raise self._scanner.make_error(self._token.start, f"expected {wanted}, found {found}")


# --- JSON


def _parse_json(text: str) -> dict[str, Any]:
    try:
        document: dict[str, Any] = json.loads(
            text,
            object_pairs_hook=_build_json_object,
            parse_constant=_reject_nan_or_infinity,
            parse_int=_parse_integer,
        )
    except json.JSONDecodeError as error:
        raise HclError(error.lineno, error.colno, error.msg) from None
    except RecursionError:
        raise HclError(1, 1, TOO_DEEP) from None
    except ValueError as error:
        raise HclError(1, 1, str(error)) from None
    if exceeds_max_nesting(document):
        raise HclError(1, 1, TOO_DEEP)
    return document


def _parse_integer(digits: str) -> int:
    if len(digits) > 64:
        raise ValueError(f"a number of {len(digits)} digits does not fit into 64 bits")
    return int(digits)


def _reject_nan_or_infinity(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is not JSON")


def _build_json_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    joined: dict[str, Any] = {}
    for key, value in pairs:
        _set_or_extend_key(
            joined,
            key,
            RepeatedBlocks([value]) if isinstance(value, dict) else "" if value is None else value,
        )
    return joined
