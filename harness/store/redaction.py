"""Hides the secrets in settings and configuration files, before a run's record or report shows them.

Reports get attached to public bug reports. Secrets are recognised by their names, because the harness does
not know any system's settings.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

HIDDEN = "(hidden)"

_SECRET = (
    r"[\w-]*(?:pass|passwd|password|passphrase|secret|secret[_-]?id|tokens?|cookie|credentials?|masterauth"
    r"|(?:api|access|private|secret|encrypt)[_-]?key)|encrypt"
)
_NAME = re.compile(rf"(?:^|\.)(?:{_SECRET})(?:\.|$)", re.IGNORECASE)
_LINE = re.compile(
    rf"^([ \t]*(?:[\w-]+\.)*(?:{_SECRET})[ \t]*[=: \t][ \t]*)[^\s{{=:].*$", re.IGNORECASE | re.M
)


def redact_setting(name: str, value: str) -> str:
    """Return the value of a setting, which may be JSON, with its secrets hidden."""
    return HIDDEN if _NAME.search(name) else redact_configuration(value)


def redact_assignment(text: str) -> str:
    """Return `NAME=VALUE` with its secrets hidden. Any other text is returned unchanged."""
    name, equals, value = text.partition("=")
    return f"{name}={redact_setting(name, value)}" if equals else text


def redact_argument(word: str) -> str:
    """Return a command-line argument with its secrets hidden."""
    flag, _, given = word.partition("=")
    return f"{flag}={redact_assignment(given)}" if flag in ("--setting", "--upgrade-to") and given else word


def redact_configuration(text: str) -> str:
    """Return the text of a configuration file with its secrets hidden.

    The file may be JSON, or have one setting per line with the name first.
    """
    try:
        given = json.loads(text)
    except ValueError:
        return _LINE.sub(rf"\1{HIDDEN}", text)
    shown = _redact_json(given, secret=False)
    return text if shown == given else json.dumps(shown, indent=2 if "\n" in text else None)


def _redact_json(value: Any, secret: bool) -> Any:
    if isinstance(value, dict):
        return {name: _redact_json(one, secret or bool(_NAME.search(name))) for name, one in value.items()}
    if isinstance(value, list):
        return [_redact_json(one, secret) for one in value]
    return HIDDEN if secret and not isinstance(value, bool) else value


# --- Free text, such as commands, scripts and logs

CONFIG_SUFFIXES = frozenset(
    ".json .yaml .yml .toml .conf .config .cnf .cfg .ini .properties .hcl .xml".split()  # noqa: SIM905
)

_SURE_WORD = (
    r"(?:(?<!no-)passw(?:or)?d|passphrase|secret(?:[_-]?id)?|masterauth|requirepass|secret_key_base"
    r"|(?:api|access|private|secret|encrypt(?:ion)?|master|signing|license|auth|shared|jwt)[_.-]?keys?)"
    r"(?-i:_(?!FILE|PATH|DIR|NAME|TTL|MIN|MAX)[A-Z\d]+)?"
)
_LIKELY_WORD = (
    r"(?:tokens?|cookie|credentials?|authorization|(?<!proxy_)(?<!by)pass|(?<![a-z])(?:pwd?|encrypt|auth)"
    r"|(?-i:(?<!PARTITION)(?<!DUPLICATE)(?<!PRIMARY)(?<!ROUTING)_KEY))"
)
"""The end of a name that also occurs in sentences, as in "stale fencing token: 41"."""
_WORD = f"(?:{_SURE_WORD}|{_LIKELY_WORD})"
_QUOTED = r"""\\"(.*?)\\"|"{3}((?s:.*?))"{3}|'{3}((?s:.*?))'{3}|"((?:[^"\\\n]|\\.)*)"|'([^'\n]*)'"""
_BARE = r"""(?!\{(?!env:))((?:Bearer |Basic |Token )?(?:(?!&\w+=)[^\s"'\\])*[^\s"',;&\\}\]])"""
_VALUE = rf"\[?+(?:{_QUOTED}|{_BARE})"
_ASSIGNED = r"""\\?["']?[ \t]*+(?:=>?|:)[ \t]*+"""
_NEXT = r"""(?:["']?,\s*+|["']?\n[ \t]*- |[ \t]++)"""
"""What separates two arguments in a shell, in an array, and in a list of YAML."""
_OWN_FLAG = r"(?:[^\n]|\n[ \t]*- ){0,200}?(?<![\w-])-"
_IN_TEXT = (
    r"-----BEGIN [A-Z ]*PRIVATE KEY-----\s*((?s:.*?))\s*(?:-----END|\Z)",
    rf"(?<!\S)'[\w.-]{{0,60}}{_WORD}=((?:[^']|'\"'\"')*)'(?!\S)",  # one quoted word of a command
    rf"{_SURE_WORD}{_ASSIGNED}{_VALUE}",
    rf"{_LIKELY_WORD}(?!: (?!Bearer|Basic|Token)[a-z]{{1,11}}(?![\w-])){_ASSIGNED}(?!\d+(?![\w-])){_VALUE}",
    r"""\bcookie: *([^\s=;]+=[^\n"']+)""",
    rf"""(?<![\w-])--?[\w.-]{{0,60}}{_WORD}{_NEXT}(?!["']?-){_VALUE}""",
    r"://[^\s/:@]{0,200}:([^\s/]{1,500})@",
    r"\w:([^\s/]{1,200})@(?:tcp|unix)\(",  # Go's driver for MySQL
    r"\b(?-i:Bearer|Basic) (?!(?-i:[A-Z]?[a-z]+)\b)([\w.~+/=-]{8,})",
    rf"\b(?:identified(?: with \w+)? by|password) (?:{_QUOTED})",
    r"\b(eyJ[\w-]{8,4000}+\.[\w-]{8,}\.[\w-]*)",  # a JSON web token
)
_REST_OF_LINE = r"""(?![=:"'\[{|>])(\S.*?)(?:[ \t]+#.*)?\r?$"""
_IN_SOURCE = (
    rf"{_LIKELY_WORD}{_ASSIGNED}{_VALUE}",
    rf"^[ \t#-]*+[\w.-]{{0,60}}{_WORD}[ \t]*+[:=][ \t]++{_REST_OF_LINE}",
    rf"^[ \t]*+[\w.-]{{0,60}}{_WORD}[ \t]++(?!(?:text|varchar|char|int|uuid)\b)(?:{_QUOTED}|{_REST_OF_LINE})",
    rf"^[ \t]*#[ \t]*[\w.-]{{0,60}}{_WORD}[ \t]+(\S+)$",
    rf"^[ \t]*[\w.-]{{0,60}}{_WORD}:[ \t]*[|>][+-]?\n[ \t]+((?:\S+\n[ \t]+(?=[^\s:]+$))*.+)",  # YAML's blocks
    rf"{_WORD}[ \t]*=[ \t]*\[([^\]]{{1,500}})\]",
    r"\btokens[ =]*\{\s*(\w+ *=[^}]{1,2000})\}",  # HCL
    rf"{_WORD}(?:>|</name>\s*<value>)([^<>\s][^<>]*)</",
    rf"""(?<![\w-])(?:-u|--user)(?:=|{_NEXT})["']?[a-z][^\s:{{]*:([^\s"']+)""",
    rf"\b(?:mysql|mariadb){_OWN_FLAG}(?-i:p)(?![\"'],){_VALUE}",
    rf"\b(?:(?:redis|valkey)-cli{_OWN_FLAG}a|mongo(?:sh)?\b{_OWN_FLAG}p){_NEXT}{_VALUE}",
    r"\bauth-pass \S+ (\S+)|user \S+ on [^>\n]{0,200}>(\S+)",  # Redis
    r"[?&](?:key|sig|signature|code)=([^\s&\"']+)",
    # A long word of letters and digits is a key more often than not, unless it is an image's digest.
    r"(?<![a-z\d+])(?<!sha256:)(?=(?:[a-z+]*+\d){3})(?=\d*+[a-z])([a-z\d+]{20,}={0,2})",
    *_IN_TEXT,
)
_NO_SECRET = re.compile(
    r"(?:\w+ )?(?:\$?\{(?:env:)?[\w|-]+\}?|\$\w+|\(hidden\))|true|false|yes|no|on|off|null|none|",
    re.IGNORECASE,
)
_IN_SAVE_TABLE = re.compile(r"\bsave(?: *= *\{[^}\n]*|\.\w*)\Z")
"""In a system file, `save = { token = "access_token" }` says where a response has a secret."""
_DISTINCT_LENGTH_MIN = 6


def redact_text(text: str) -> str:
    """Return a message or a log without the values that their context shows to be secret."""
    return _redact(text, _IN_TEXT)


def redact_source(text: str) -> str:
    """Return a command, a script or a configuration file without its secrets. Placeholders stay."""
    with suppress(ValueError, RecursionError):
        json.loads(text)
        text = redact_configuration(text)
    return _redact(text, _IN_SOURCE)


def list_secrets(source: str) -> list[str]:
    """Return those values that `redact_source` hides which are long enough to be recognised elsewhere."""
    found = [source[begin:end] for one in _IN_SOURCE for begin, end in _find_spans(source, one)]
    with suppress(ValueError, RecursionError):
        found += _list_json_secrets(json.loads(source), is_secret=False)
    found += [inner for one in found for inner in re.findall(r'(?<=:-)[^{}]+|(?<=")[^\s",]+(?=")', one)]
    # Hiding a word such as "password" everywhere would remove the context of other secrets.
    return [one for one in found if len(one) >= _DISTINCT_LENGTH_MIN and not re.fullmatch(_WORD, one, re.I)]


def shorten_paths(text: str, directories: Iterable[Path]) -> str:
    """Make the paths below `directories` relative, and replace the home directory, which names the user."""
    for directory, short in [*((str(one), ".") for one in directories), (os.path.expanduser("~"), "~")]:
        if directory.count("/") > 1:  # "/app" may also begin the path of a request
            text = re.sub(rf"(?<![\w.-]){re.escape(directory)}(?![\w.-])", short, text)
    return text


def _list_json_secrets(value: Any, *, is_secret: bool) -> Iterator[str]:
    if isinstance(value, dict | list):
        for name, one in value.items() if isinstance(value, dict) else (("", one) for one in value):
            yield from _list_json_secrets(one, is_secret=is_secret or bool(_NAME.search(name)))
    elif is_secret and isinstance(value, str):
        yield value


def _find_spans(text: str, pattern: str) -> Iterator[tuple[int, int]]:
    for match in re.finditer(pattern, text, re.IGNORECASE | re.MULTILINE):
        is_saved_path = _IN_SAVE_TABLE.search(text, max(match.start() - 200, 0), match.start())
        if match.lastindex and not is_saved_path and not _NO_SECRET.fullmatch(match[match.lastindex]):
            yield match.span(match.lastindex)


def _redact(text: str, patterns: Iterable[str]) -> str:
    parts, position = [], 0
    for begin, end in sorted(span for one in patterns for span in _find_spans(text, one)):
        if begin >= position:
            parts += [text[position:begin], HIDDEN]
        position = max(position, end)
    return "".join(parts) + text[position:]
