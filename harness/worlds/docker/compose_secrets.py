"""Notes the secrets of a Compose project, so that all outputs hide them."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from splitbrain.harness.support.secrecy import note_public, note_secrets, note_variables
from splitbrain.harness.support.secrecy.context import list_secrets
from splitbrain.harness.worlds.docker.compose_sources import read_variable

_FILE_BYTES_MAX = 1 << 16


def note_env_file(directory: Path) -> None:
    """Note the secrets in a project's `.env`. Compose quotes that file in its errors."""
    note_secrets(list_secrets(_read_start(directory / ".env")))


def note_model(text: str, directory: Path, environment: Mapping[str, str]) -> None:
    """Note the secrets in the output of `docker compose config --format=json`, for all services."""
    model = json.loads(text.replace("$$", "$"))  # Compose escapes the output for another reading
    services: Mapping[str, Any] = model.get("services") or {}
    note_public([*services, *(one.get("image", "") for one in services.values())])
    for service in services.values():
        note_variables(service.get("environment") or {})
        note_variables((service.get("build") or {}).get("args") or {})
        probe = (service.get("healthcheck") or {}).get("test")
        for words in filter(None, (service.get("command"), service.get("entrypoint"), probe)):
            note_secrets(list_secrets(words if isinstance(words, str) else shlex.join(words)))
    for config in (model.get("configs") or {}).values():
        note_secrets(list_secrets(_read_content(config, directory, environment)))
    for secret in (model.get("secrets") or {}).values():
        content = _read_content(secret, directory, environment)
        note_secrets([content, *list_secrets(content)])


def _read_content(source: Mapping[str, Any], directory: Path, environment: Mapping[str, str]) -> str:
    if name := source.get("environment"):
        return environment.get(name) or read_variable(directory, name) or ""
    return _read_start(Path(source["file"])) if source.get("file") else str(source.get("content", ""))


def _read_start(path: Path) -> str:
    with suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                return file.read(_FILE_BYTES_MAX).decode(errors="replace")
    return ""
