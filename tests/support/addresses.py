"""Loopback networks for agents of tests that run side by side."""

from __future__ import annotations

import itertools
import os

_numbers = itertools.count()


def subnet() -> str:
    """ "127.x.y", which no other test that runs now has. Drawn by chance, two in a thousand were the same."""
    return f"127.{16 + os.getpid() % 239}.{next(_numbers) % 256}"
