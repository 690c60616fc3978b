"""Reads an adapter's optional attributes. An older adapter may use the same names for data of its own.

A value of another type is therefore taken for such data, and the attribute counts as not declared.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from splitbrain.harness.worlds import DEFAULT_PACKAGES


def get_ports(system: object) -> tuple[int, ...]:
    """Return the ports that the adapter's clients use, the main one first."""
    return _get_items(system, "ports", int, ())


def get_packages(system: object) -> tuple[str, ...]:
    """Return the Python packages that the system's nodes need."""
    return _get_items(system, "packages", str, DEFAULT_PACKAGES)


def get_choices(system: object, setting: str) -> Collection[object]:
    """Return the values that the adapter offers for a setting."""
    choices = getattr(system, "choices", None)
    values = choices.get(setting) if isinstance(choices, Mapping) else None
    return values if isinstance(values, Collection) and not isinstance(values, str | bytes) else ()


def _get_items(system: object, name: str, kind: type, default: tuple[Any, ...]) -> tuple[Any, ...]:
    value = getattr(system, name, None)
    if isinstance(value, list | tuple | set | frozenset | range) and all(
        isinstance(one, kind) for one in value
    ):
        return tuple(value)
    return default
