"""Runs `docker compose config` with limits on its time, its memory and its output.

A few hundred bytes of nested aliases expand to gigabytes, and so can `include`, `extends` and variables. Only
Compose knows all the files that it reads, so the limits are on its process.
"""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker import compose_secrets
from splitbrain.harness.worlds.guarded import start_guarded

_SECONDS_MAX = 60.0
_MEMORY_BYTES_MAX = 384 << 20
"""Ten times what Compose needs for a usual project."""
_OUTPUT_BYTES_MAX = 8 << 20
_POLL_SECONDS = 0.1
_CAUSE = "look for YAML aliases, `include`, `extends` or variables that repeat each other"


def run_with_limits(
    file: str, command: Sequence[str], directory: Path | None, environment: Mapping[str, str]
) -> str:
    """Return the output of a Compose command that reads `file`. Raises SetupError."""
    named = (Path(word.removeprefix("--file=")).parent for word in command if word.startswith("--file="))
    compose_secrets.note_env_file(home := directory or next(named, Path()))
    # The output may hold secrets, so its file has no name.
    with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
        with start_guarded(
            command, cwd=directory, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=errors
        ) as compose:
            _wait_within_limits(file, compose)
        if compose.returncode:
            errors.seek(0)
            lines = errors.read(_OUTPUT_BYTES_MAX).decode(errors="replace").splitlines()
            why = " ".join(line.strip() for line in lines if "level=warn" not in line).strip()
            raise SetupError(f"{file}: Compose rejects it: {why[:2000]}")
        if output.tell() > _OUTPUT_BYTES_MAX:
            raise SetupError(f"{file} expands to more than {_OUTPUT_BYTES_MAX >> 20} MiB: {_CAUSE}")
        output.seek(0)
        text = output.read().decode()
    if "--format=json" in command:
        compose_secrets.note_model(text, home, environment)
    return text


def _wait_within_limits(file: str, compose: subprocess.Popen[bytes]) -> None:
    for _ in Polls(_SECONDS_MAX, 0):
        with suppress(subprocess.TimeoutExpired):
            compose.wait(_POLL_SECONDS)
            return
        if _measure_group_memory(compose.pid) > _MEMORY_BYTES_MAX:
            raise SetupError(
                f"{file} expands to more than {_MEMORY_BYTES_MAX >> 20} MiB in Compose's memory: {_CAUSE}"
            )
    raise SetupError(
        f"{file}: Compose has not read it within {_SECONDS_MAX:g} s: check its remote includes, and {_CAUSE}"
    )


def _measure_group_memory(group: int) -> int:
    """Return the resident bytes of a process group. The `docker` command runs Compose as its child."""
    pages = 0
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if os.getpgid(int(path.name)) == group:
                pages += int((path / "statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")
