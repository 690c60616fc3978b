"""The `netns` world: each node is a set of Linux namespaces, created without root."""

from typing import TYPE_CHECKING

from splitbrain._compat.finder import forward_names

if not TYPE_CHECKING:
    __getattr__ = forward_names(__name__)
