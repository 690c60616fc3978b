"""Remembers the secrets that this process has met, and hides them in what it prints."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TextIO, cast

from splitbrain.harness.support.secrecy import context
from splitbrain.harness.support.secrecy.known import Secrets

_RUNS_MAX = 8

_noted = Secrets()
"""The secrets that belong to no single run, such as those of a Compose project."""
_by_run: dict[Path, Secrets] = {}
_in_force: list[Secrets] = []


def note_secrets(values: Iterable[str]) -> None:
    """Hide these values in all that this process prints, and in the outputs of its runs."""
    _noted.add(values)


def note_variables(variables: Mapping[str, object]) -> None:
    """Call `note_secrets` with the secrets among these variables."""
    note_secrets(context.list_assigned_secrets((name, one) for name, one in variables.items() if one))


def note_public(names: Iterable[str]) -> None:
    """Keep these names and paths readable, even if a noted secret is one of their words."""
    _noted.add_public(names)


def get_noted_secrets() -> Secrets:
    return _noted


def remember_run(directory: Path, secrets: Secrets) -> None:
    """Keep a run's secrets, which this process may still print, until several further runs have begun."""
    _by_run.pop(directory.resolve(), None)
    _by_run[directory.resolve()] = secrets
    for old in [*_by_run][:-_RUNS_MAX]:
        _by_run.pop(old, None)


def get_run_secrets(directory: Path) -> Secrets | None:
    """Return the secrets of a run that this process has done recently."""
    return _by_run.get(directory.resolve())


def hide_recent_secrets(text: str) -> str:
    """Hide the values that were noted, and those of the latest runs."""
    for secrets in (*reversed([*_by_run.values()]), _noted):
        text = secrets.hide_values(text)
    return text


@contextmanager
def keep_out_of_names(secrets: Secrets | None) -> Iterator[None]:
    """Within a block, make `hide_for_name` hide these secrets, or none."""
    before, _in_force[:] = [*_in_force], [] if secrets is None else [secrets]
    try:
        yield
    finally:
        _in_force[:] = before


def hide_for_name(message: str) -> str:
    """Return a logged message from which a name is to be made. The name must not depend on a secret."""
    return _in_force[0].hide_output(message) if _in_force else message


class HidingStream:
    """A text stream that passes what is written through `hide_recent_secrets`."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    @classmethod
    def wrap(cls, stream: TextIO) -> TextIO:
        return stream if stream is None or isinstance(stream, cls) else cast("TextIO", cls(stream))

    def write(self, text: str) -> int:
        self._stream.write(hide_recent_secrets(text) if isinstance(text, str) else text)
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        self.write("".join(lines))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


@contextmanager
def hide_in_streams() -> Iterator[None]:
    """Hide secrets in the standard output and error within a block."""
    before = sys.stdout, sys.stderr
    sys.stdout, sys.stderr = HidingStream.wrap(sys.stdout), HidingStream.wrap(sys.stderr)
    try:
        yield
    finally:
        sys.stdout, sys.stderr = before
