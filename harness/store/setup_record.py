"""The record of how a run's system was set up: its commands and its configuration, without secrets.

Runs of release 0.3.0 or earlier, simulated runs and runs that were killed have none.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import msgspec

from splitbrain.harness.records import formats
from splitbrain.harness.store import paths
from splitbrain.harness.store.redaction import CONFIG_SUFFIXES

FILE = "setup.json"
SECRET_BYTES_MAX = 1 << 16
_SECRETS_BYTES_MAX = 64 << 20
_QUOTED_FILES = ("history.jsonl", "calls.json", "protocol.jsonl", "adapter.py", "workload.py")


class NodeSetup(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """How one node was started. Commands are lines for a shell."""

    address: str = ""
    image: str = ""
    preparations: list[str] = []
    starts: list[str] = []
    """The first command, and the later ones that differ, as after an upgrade."""
    user: str = ""
    restart: str = ""
    """The restart policy, as a Compose file spells it."""
    ready: list[str] = []
    after_start: list[str] = []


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
    """The text of each script, client program and configuration file, by its name."""
    requests: dict[str, list[str]] = {}
    """The requests or commands behind each of a system file's operations and checks."""
    secrets: list[SecretPosition] = []
    """Only in runs of release 0.4.0. Later ones have `secret_index`."""
    steps: list[tuple[str, str]] = []
    """The node and the text of each command or request that ran once, before the load."""
    client: str = ""
    """The command of the client program."""


def list_quotable_files(directory: Path) -> dict[str, Path]:
    """Return the run's files that may have a secret, and that a report quotes, by their relative path."""
    found = [*sorted(directory.glob("nodes/*/log")), *(directory / name for name in _QUOTED_FILES)]
    found += sorted(one for one in directory.glob("nodes/*/*") if one.suffix in CONFIG_SUFFIXES)
    return {
        path.relative_to(directory).as_posix(): path
        for path in found
        if os.path.isfile(path) and os.access(path, os.R_OK) and paths.may_open_path(path, directory)
    }


def read_secrets(directory: Path, record: SetupRecord) -> list[str]:
    """Return the secrets that the run's files have. Raises OSError."""
    files, secrets, size = list_quotable_files(directory) if record.secrets else {}, [], 0
    for position in record.secrets:
        if position.file in files and (size := size + position.length) <= _SECRETS_BYTES_MAX:
            with files[position.file].open("rb") as file:
                file.seek(position.offset)
                secrets += decode_secret(file.read(position.length))
    return secrets


def decode_secret(data: bytes) -> list[str]:
    """Return a secret as a file has it, and without the escapes of JSON if it has any."""
    texts = [data.decode(errors="replace")]
    with suppress(msgspec.DecodeError, ValueError):
        texts.append(msgspec.json.decode(b'"%s"' % data, type=str))
    return [*dict.fromkeys(texts)]
