"""Hides the secrets in a program's source, and leaves it runnable."""

from __future__ import annotations

import re

from splitbrain.harness.support.secrecy import context
from splitbrain.harness.support.secrecy.known import Secrets

_LITERAL = re.compile(
    r"""(?P<comment>(?:\#|//\s).* | /\*(?s:.*?)\*/)
    | (?:\b[br])? (?P<quote>"{3}|'{3}|["'`]) (?P<text>(?s:\\.|[^\\])*?) (?P=quote)""",
    re.VERBOSE,
)
_NAMINGS = (
    r"""\b(\w++)["']?[\])]?[ ]*(?::=|=>?|:|\|\||\?\?|\bor)[ ]*\Z""",  # an assignment or a fallback
    r"\b(\w++):?[ ]+(?i:str|string|bytes)[ ]*=[ ]*\Z",  # a declaration with a type
    r"""(?:\(["']|["']--)([\w.-]++)["'],\s*(?:default=)?\Z""",  # a variable's default, or a flag's value
    r"\b((?i:set|with)\w++)\(\s*\Z",
)
"""The code before a string that gives it a name."""
_LOGIN = re.compile(
    r"""(?: (?i:auth|login|credentials)\s*=?\s*\([^(),\n]+, | \.(?i:auth)\( | ["']AUTH["'],(?:[^(),\n]+,)?
        | getConnection\((?:[^(),]+,){2} | (?:redis|valkey)-cli["'][^\]]*["']-a["'], ) \s*\Z""",
    re.VERBOSE,
)
"""The code before a password that has only a position."""
_CONTEXT_LENGTH = 200


def hide_in_code(text: str, secrets: Secrets) -> str:
    """Hide the literal secrets in a program. The rules for scripts would also hide `token = login()`."""

    def hide_literal(match: re.Match[str]) -> str:
        if match["comment"]:
            return secrets.hide_source(match[0])
        is_secret = _announces_secret(match.string[max(0, match.start() - _CONTEXT_LENGTH) : match.start()])
        content = context.HIDDEN if is_secret and match["text"] else secrets.hide_source(match["text"])
        return f"{match[0][: match.start('text') - match.start()]}{content}{match['quote']}"

    text = Secrets(context.list_quoted_secrets(text)).hide_values(secrets.hide_values(text))
    return _LITERAL.sub(hide_literal, text)


def _announces_secret(code: str) -> bool:
    names = (name for pattern in _NAMINGS for name in re.findall(pattern, code))
    return _LOGIN.search(code) is not None or any(
        context.is_password_name(name) or (name.isupper() and context.has_secret_name(name)) for name in names
    )
