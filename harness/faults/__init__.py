"""Fault kinds, their values, and their timeline in a history."""

from typing import TYPE_CHECKING

from splitbrain._compat.finder import forward_names

if not TYPE_CHECKING:
    __getattr__ = forward_names(__name__)
