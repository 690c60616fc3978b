"""Says beside a page's command that it may be refused without `--trust`."""

from __future__ import annotations

import shlex
from contextlib import suppress
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.records.system_files import is_system_file

TRUST_ADVICE = " (if you made this run or trust its commands and settings, add --trust)"
"""The store may be a stranger's, so the command that is copied does not have the option."""


def advise_on_trust(command: str, folder: Path) -> str:
    """Return the advice for a command on the run in `folder`, or "" if it needs none.

    This is a guess: an exact answer would require importing the run's adapter.
    """
    words = shlex.split(command)
    if not any(word in ("replay", "shrink", "keep") or word.startswith("--again=") for word in words):
        return ""
    is_custom = any(folder.glob("*.image"))
    with suppress(store.StoreError, FileNotFoundError):
        test = store.read_test_record(folder)
        is_custom |= bool(test.agent or test.upgrade_to or test.extra or test.client)
        is_custom |= is_system_file(test.system) or "--trust" in test.command
    return TRUST_ADVICE if is_custom else ""
