"""Says beside a page's command that it may be refused without `--trust`."""

from __future__ import annotations

import shlex
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.store import StoreError
from splitbrain.harness.store.run_directory import CRASH_IMAGE

TRUST_ADVICE = " (if you made this run or trust its commands and settings, add --trust)"
"""The store may be a stranger's, so the command that is copied does not have the option."""


def advise_on_trust(command: str, folder: Path) -> str:
    """Return the advice for a command that repeats the run in `folder`, or "" if it needs none."""
    words = shlex.split(command)
    reads_store = any(word == "replay" or word.startswith("--again=") for word in words)
    return TRUST_ADVICE if reads_store and "--trust" not in words and may_need_trust_flag(folder) else ""


def may_need_trust_flag(folder: Path) -> bool:
    """Return whether commands on this stored run may need `--trust`, because it has a custom program or
    settings.

    This is a guess: an exact answer would require importing the run's adapter.
    """
    if (folder / CRASH_IMAGE).exists():
        return True
    try:
        test = store.read_test_record(folder)
    except (StoreError, FileNotFoundError):
        return False
    return bool(test.agent or test.upgrade_to or test.extra or test.client or is_system_file(test.system))
