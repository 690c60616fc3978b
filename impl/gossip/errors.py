"""The exceptions of the gossip core, for invalid input from peers and from the caller."""

from __future__ import annotations


class MalformedMessage(Exception):
    """A peer sent bytes that are not a message; the text says why. Close the stream or drop the packet."""


class PayloadTooLarge(ValueError):
    """An agent's tags, a user event or a query exceed the protocol's size limit. Shorten them."""


class InvalidName(ValueError):
    """A node name is empty, longer than 128 bytes, or not printable. Choose another."""
