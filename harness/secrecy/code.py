"""Hides the secrets in a program's source, and leaves it runnable."""

from __future__ import annotations

import re

from splitbrain.harness.secrecy import context
from splitbrain.harness.secrecy.known import Secrets

_LITERAL = re.compile(
    r"""(?P<comment>(?:\#|//\s).*)
    | (?: (?P<login>(?i:auth|login|credentials)\s*=?\s*\(\s*["'][^"'\n]*["'],\s*)
        | \(["'](?P<variable>[A-Z_]++)["'],\s*
        | (?P<mark>["']?)\b(?P<name>\w++)(?P=mark)[ ]*[:=][ ]* )?
      (?P<quote>"{3}|'{3}|["'`]) (?P<text>(?s:\\.|[^\\])*?) (?P=quote)""",
    re.VERBOSE,
)
"""A comment, or a string with what names it: a login, a variable whose default it is, or an assignment."""


def hide_in_code(text: str, secrets: Secrets) -> str:
    """Hide the literal secrets in a program. The rules for scripts would also hide `token = login()`."""

    def hide_literal(match: re.Match[str]) -> str:
        if match["comment"]:
            return secrets.hide_source(match[0])
        name = match["name"] or match["variable"] or ""
        is_secret = (
            match["login"]
            or context.is_password_name(name)
            or (name.isupper() and context.has_secret_name(name))
        )
        content = context.HIDDEN if is_secret and match["text"] else secrets.hide_source(match["text"])
        return f"{match[0][: match.start('text') - match.start()]}{content}{match['quote']}"

    text = Secrets(context.list_quoted_secrets(text)).hide_values(secrets.hide_values(text))
    return _LITERAL.sub(hide_literal, text)
