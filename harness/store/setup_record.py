"""The record of how a run's system was set up: its commands and its configuration, without secrets.

Runs of release 0.3.0 or earlier, simulated runs and runs that were killed have none.
"""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import msgspec

from splitbrain.harness.store import formats, paths

FILE = "setup.json"
SECRET_BYTES_MAX = 1 << 16


class NodeSetup(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """How one node was started. Commands are lines for a shell."""

    address: str = ""
    image: str = ""
    preparations: list[str] = []
    starts: list[str] = []
    """The first command, and the later ones that differ, as after an upgrade."""


class SecretPosition(msgspec.Struct, frozen=True, array_like=True):
    """One place at which a file of the run has a secret.

    A text that quotes the file reads the secret from there in order to hide it, so no record needs a copy.
    """

    file: str
    offset: Annotated[int, msgspec.Meta(ge=0, le=1 << 48)]
    length: Annotated[int, msgspec.Meta(ge=1, le=SECRET_BYTES_MAX)]


class SetupRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of setup.json."""

    format: int = formats.SETUP
    program: str = ""
    """The system's own name, which `--system` is not for a file or a class."""
    nodes: dict[str, NodeSetup] = {}
    system_file: str = ""
    """The text of the system file."""
    files: dict[str, str] = {}
    """The text of each configuration file, by its name."""
    requests: dict[str, list[str]] = {}
    """The requests or commands behind each of a system file's operations and checks."""
    secrets: list[SecretPosition] = []


def list_quotable_files(directory: Path) -> dict[str, Path]:
    """Return the run's files that may have a secret, and that a report quotes, by their relative path."""
    found = [*sorted(directory.glob("nodes/*/log")), directory / "history.jsonl", directory / "calls.json"]
    return {
        path.relative_to(directory).as_posix(): path
        for path in found
        if path.is_file() and paths.may_open_path(path, directory)
    }


def read_secrets(directory: Path, record: SetupRecord) -> list[str]:
    """Return the secrets that the run's files have. Raises OSError."""
    files, secrets = list_quotable_files(directory), []
    for position in record.secrets:
        if position.file in files:
            with files[position.file].open("rb") as file:
                file.seek(position.offset)
                secrets.append(file.read(position.length).decode(errors="replace"))
    return secrets
