"""Hides the secrets in settings and configuration files, before a run's record or report shows them.

Reports get attached to public bug reports. Secrets are recognised by their names, because the harness does
not know any system's settings.
"""

from __future__ import annotations

import json
import re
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
