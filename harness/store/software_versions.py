"""Finds the versions of the software that a run uses, for its record."""

from __future__ import annotations

import platform
import subprocess
from functools import cache

from splitbrain import __version__

CHECKOUT = "checkout"
"""The key of the current directory's commit among a run's versions."""
_GIT_SECONDS = 2.0


def versions() -> dict[str, str]:
    """Return the versions of splitbrain, Python and the kernel, and the current directory's commit."""
    known = {"splitbrain": __version__, "python": platform.python_version(), "kernel": platform.release()}
    return known | _checkout()


@cache
def _checkout() -> dict[str, str]:
    """Return the checked-out commit, which serves as the version of the user's own system."""
    describe = ["git", "describe", "--always", "--tags", "--dirty"]
    try:
        described = subprocess.run(
            describe,
            capture_output=True,
            text=True,
            timeout=_GIT_SECONDS,
            check=True,
            stdin=subprocess.DEVNULL,
        )
    except (OSError, subprocess.SubprocessError):
        return {}
    return {CHECKOUT: described.stdout.strip()}
