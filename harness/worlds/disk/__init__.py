"""A node's disk as a FUSE file system, and its faults."""

from typing import TYPE_CHECKING

from splitbrain._compat.finder import forward_names

if not TYPE_CHECKING:
    __getattr__ = forward_names(__name__)
