"""Finds the versions of the software that a run uses, for its record."""

from __future__ import annotations

import os
import platform
import re
import subprocess
from functools import cache

from splitbrain import __version__

CHECKOUT = "checkout"
"""The key of the current directory's commit among a run's versions."""
_GIT_SECONDS = 2.0


def collect_versions() -> dict[str, str]:
    """Return the versions of splitbrain, Python and the kernel, and the current directory's commit."""
    known = {"splitbrain": __version__, "python": platform.python_version(), "kernel": platform.release()}
    return known | _describe_checkout()


@cache
def _describe_checkout() -> dict[str, str]:
    """Return `{"checkout": commit}` for the Git repository in the current directory, or `{}` if there is
    none.

    The commit serves as the version of the user's own system.
    """
    commit = _run_git("describe", "--always", "--tags")
    if commit is None:
        return {}
    # Comparing the work tree runs the repository's filters, so `describe --dirty` is not safe.
    settings = _run_git("config", "--show-scope", "--name-only", "--list") or ""
    if re.search(r"^(local|worktree)\s+filter\.", settings, re.MULTILINE):
        return {CHECKOUT: commit}
    # `git diff` would lock the index to refresh it, and leave that lock behind after a timeout.
    changed = _run_git("--no-optional-locks", "status", "--porcelain", "-uno", "--ignore-submodules=dirty")
    return {CHECKOUT: f"{commit}-dirty" if changed else commit}


def _run_git(*arguments: str) -> str | None:
    """Run git with these arguments, and return its output, or None if it fails.

    Hooks and access to remotes are turned off, because the repository may be untrusted. For example, it may
    have come in the same archive as a scenario.
    """
    try:
        done = subprocess.run(
            ["git", "-c", "core.hooksPath=/dev/null", "-c", "core.fsmonitor=", *arguments],
            env=os.environ | {"GIT_ALLOW_PROTOCOL": ""},
            capture_output=True,
            text=True,
            errors="replace",
            timeout=_GIT_SECONDS,
            check=True,
            stdin=subprocess.DEVNULL,
        )
    except (OSError, subprocess.SubprocessError):
        return None
    return done.stdout.strip()
