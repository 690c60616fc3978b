"""Masks the parts of a response that differ between requests, so that like responses compare equal."""

from __future__ import annotations

import re

_VARIABLE = re.compile(
    r"(?<![\w+-])(?:[\w+-]*[0-9][\w+-]*|[a-fA-F-]{8,}|(?=[\w+-]*[a-z][A-Z]{2})[\w+-]{8,})(?![\w+-])"
)
"""A number, or a word that looks like an ID."""
_JOINED_VARIABLES = re.compile(r"#(?:[.:/]#)+")
_REPEATED_VARIABLES = re.compile(r'"?#"?(?:[,:] ?"?#"?)+(?:[,:] ?"?$)?')


def mask_variables(text: str) -> str:
    """Return the text with "#" in place of each number, time or ID, and of each list of them."""
    return _REPEATED_VARIABLES.sub("#,#", _JOINED_VARIABLES.sub("#", _VARIABLE.sub("#", text)))
