"""Formats the command that repeats a stored run, so that it is short and works in another checkout."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import takewhile
from pathlib import Path

from splitbrain.harness.records.run import TestRecord
from splitbrain.harness.store.redaction import HIDDEN, has_named_secret, redact_argument

_READABLE_LENGTH_MAX = 110
_has_absolute_paths = ContextVar("has_absolute_paths", default=False)


@contextmanager
def use_absolute_paths() -> Iterator[None]:
    """Keep paths absolute within a block, because their reader is in another directory than this process."""
    token = _has_absolute_paths.set(True)
    try:
        yield
    finally:
        _has_absolute_paths.reset(token)


def shorten_path(path: Path) -> str:
    """Return the path relative to the current directory if it is inside it, and otherwise absolute."""
    path, here = path.resolve(), Path.cwd()
    if _has_absolute_paths.get():
        return os.fspath(path)
    return os.fspath(path.relative_to(here) if path.is_relative_to(here) else path)


def has_run_options(command: Sequence[str]) -> bool:
    """Return whether the command's options determine its run, unlike those of a replay or a scripted test."""
    return any(word.startswith("--workload=") for word in command)


def format_short_command(command: Sequence[str], directory: Path, flags: Sequence[str] = ()) -> str:
    """Return the `command` of the run in `directory` for a shell, with `--again` and `flags` if it is long.

    Secrets are hidden, so a command with one gets `--again` too. What that does not take from the run stays
    in the command: settings that are named like secrets, and `--limit`.
    """
    command = [*map(redact_argument, command)]
    complete = shlex.join(command)
    needs_run = any(HIDDEN in word and not has_named_secret(word) for word in command)
    if not ((needs_run or len(complete) > _READABLE_LENGTH_MAX) and has_run_options(command)):
        return complete
    short = _format_again_command(command, directory, flags)
    return short if needs_run else min(complete, short, key=len)


def _format_again_command(command: Sequence[str], directory: Path, flags: Sequence[str] = ()) -> str:
    program = takewhile(lambda word: not word.startswith(("--system=", "--workload=")), command)
    secrets = [word for word in command if has_named_secret(word)]
    # One --upgrade-to replaces all stored ones.
    whole = ("--limit=", *{"--upgrade-to=" for word in secrets if word.startswith("--upgrade-to=")})
    kept = [word for word in command if word in secrets or word.startswith(whole)]
    return shlex.join([*program, f"--again={shorten_path(directory)}", *flags, *kept])


def format_published_command(record: TestRecord, directory: Path) -> str:
    """Return a run's command for a page, whose reader may have another checkout."""
    command = make_command_portable(record, directory)
    if has_run_options(command) and any(_has_local_path(word, record) for word in command):
        return _format_again_command([*map(redact_argument, command)], directory)
    return format_short_command(command, directory)


def make_command_portable(record: TestRecord, directory: Path) -> list[str]:
    """Return a run's command without this machine's paths, as far as it can do without them.

    It lacks `--trust`, because the reader of a page may not know who made the run.
    """
    command = [word for word in record.command if word != "--trust"]
    if command[1:3] == ["-m", "splitbrain.harness.cli"]:
        command[:3] = ["splitbrain"]
    elif command and Path(command[0]).name == "splitbrain":
        command[0] = "splitbrain"
    if "replay" in command and os.path.isabs(file := Path(command[-1])):
        own = directory / file.name  # the run may have moved, as from a Dask worker
        command[-1] = shorten_path(own if os.path.exists(own) else file)
    implied = tuple(f"--{name}=" for name in record.origin.implied) if record.origin else ()
    return [word for word in command if not (word.startswith(implied) and os.sep in word)]


def _has_local_path(word: str, record: TestRecord) -> bool:
    known = record.origin.paths if record.origin else {}
    return any(os.path.isabs(path) and path in word for path in known)
