"""Gives a worker its parent's import path, without passing it on to the system under test.

A node that runs another Python would otherwise import the harness's libraries instead of its own.
"""

from __future__ import annotations

import os
import site
import sys
from functools import cache
from pathlib import Path

from splitbrain import ROOT

_SAVED = "SPLITBRAIN_USER_PYTHONPATH"


def build_worker_environment() -> dict[str, str]:
    """Return the environment variables for a worker process, so that it can import the same modules as this
    process.
    """
    path = os.pathsep.join([str(ROOT), *filter(None, sys.path)])
    return os.environ | {"PYTHONPATH": path, _SAVED: os.environ.get("PYTHONPATH", "")}


def restore_user_pythonpath() -> None:
    """Put the user's PYTHONPATH back into a worker's environment. The worker's `sys.path` is unchanged."""
    if saved := os.environ.get(_SAVED):
        os.environ["PYTHONPATH"] = saved
    elif saved is not None:
        del os.environ["PYTHONPATH"]
    os.environ.pop(_SAVED, None)


@cache
def is_found_by_environment() -> bool:
    """Return whether Python finds this copy of splitbrain without PYTHONPATH and pytest's `pythonpath`."""
    directories = [Path(one) for one in site.getsitepackages()]
    for listing in [file for directory in directories for file in directory.glob("*splitbrain*.pth")]:
        directories += map(Path, listing.read_text().splitlines())  # an editable install
    return any((directory / "splitbrain").resolve() == ROOT / "splitbrain" for directory in directories)
