"""The errors of a store."""

from __future__ import annotations

import errno
from pathlib import Path


class StoreError(Exception):
    """The store cannot be written or read; the message names the path and says what to do."""


class NewerFormat(StoreError):
    """An error for a file that a newer release of splitbrain wrote. Such a file must not be interpreted or
    changed.
    """

    def __init__(self, place: object, found: int, known: int) -> None:
        super().__init__(
            f"{place}: format {found} is newer than {known}, which this splitbrain reads: upgrade, or use "
            "the newer version that wrote it"
        )


class UnwritableStore(StoreError):
    """The store cannot be written. The message suggests choosing another directory with `--store`."""

    in_place = ""
    """The message for a command that must write into this very store."""


def make_unwritable_error(path: Path, error: OSError) -> StoreError:
    """Return the error for a store that cannot be written."""
    full = error.errno in (errno.ENOSPC, errno.EDQUOT)
    cause = f"cannot write the store at {path}: {error.strerror or error}"
    made = UnwritableStore(
        f"{cause}; {'free some space, or ' * full}choose another directory with --store=DIR"
    )
    made.in_place = f"{cause}; {'free some space' if full else 'make it writable'}, or work on a copy"
    return made


def format_error_without_store_hint(error: BaseException) -> str:
    """Return the error's message without the advice to choose another directory with `--store`.

    Use it in commands that work on existing results, where that advice would not help.
    """
    return error.in_place if isinstance(error, UnwritableStore) else str(error)
