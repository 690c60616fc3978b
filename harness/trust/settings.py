"""Recognises the settings that cannot make a system run a command, open a file or contact a host."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from random import Random

import msgspec

from splitbrain.harness.systems import System

_NAME = re.compile(r"[A-Za-z][\w.-]{0,99}", re.ASCII)
_WORD = re.compile(r"\w[\w-]{0,99}", re.ASCII)
_QUANTITY = re.compile(r"true|false|-?\d{1,20}(\.\d{1,20})?([nuµm]?s|m|h|[KMG]i?B)?", re.ASCII)
_RISKY = re.compile(r"script|exec|command|handler|plugin|join|addr|host|url|file|dir|path", re.IGNORECASE)
"""Names whose settings do harm even as a boolean or a number: `enable_script_checks`, a numeric address."""

_SEEDS = 200
"""How many seeds' knobs are compared with a setting."""


def is_harmless_setting(system: System, name: str, value: str) -> bool:
    """Return whether an untrusted file may give the system this setting.

    - If the adapter lists its settings, the name must be listed. The value must be one word or a quantity (a
      number, a boolean, or a value such as "5s" or "64MB").
    - If the adapter accepts any name, the value must be a quantity or a JSON object of them.
      The name must not suggest a command, a file or an address.
    - Values that the adapter itself offers in `draw_random_settings`, `search_space` or `choices` are always
      allowed.
    """
    drawn = system.search_space.settings
    if value in system.choices.get(name, ()) or any(
        name in (one.name, *one.aliases) and value in one.values for one in drawn
    ):
        return True
    if system.settings is None:
        is_plain = all(
            _NAME.fullmatch(key) and not _RISKY.search(key) and _QUANTITY.fullmatch(text)
            for key, text in _flatten_json_setting(name, value)
        )
    else:
        is_plain = name in system.settings and bool(_WORD.fullmatch(value) or _QUANTITY.fullmatch(value))
    return is_plain or any(
        system.draw_random_settings(Random(seed)).get(name) == value for seed in range(_SEEDS)
    )


def _flatten_json_setting(name: str, value: str) -> Iterator[tuple[str, str]]:
    """Split a setting whose value is a JSON object into one (name, value) pair for each key.

    For example, `a={"b": 1}` yields `("a.b", "1")`. If the value is not a flat, non-empty JSON object, the
    setting is yielded unchanged. If the object repeats a key, the unchanged setting is yielded as well as its
    pairs.
    """
    try:
        members = msgspec.json.decode(value, type=dict[str, str | int | float | bool])
    except (msgspec.MsgspecError, UnicodeError):
        members = {}
    # Decoding hides all but the last value of a repeated key, but the system gets the whole text.
    if not members or len(members) < len(json.loads(value, object_pairs_hook=list)):
        yield name, value
    for key, member in members.items():
        yield f"{name}.{key}", member if isinstance(member, str) else msgspec.json.encode(member).decode()
