"""Builds a Dockerfile with BuildKit. That takes the `docker` command: the SDK knows only the old builder."""

from __future__ import annotations

import re
import shutil
import subprocess
from collections import deque
from collections.abc import Callable
from pathlib import Path

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker.engine import IMAGE, Engine

_LINES_SHOWN = 20
_UNAVAILABLE = {
    "buildx component is missing": "the docker command has no buildx plugin",
    "buildkit not supported by daemon": "the engine does not support it",
}
"""What the command prints if it cannot use BuildKit, and the reason for the user."""


class BuildKitUnavailable(Exception):
    """BuildKit cannot be used on this machine. The message says why."""


def build(engine: Engine, name: str, dockerfile: Path, report: Callable[[str], None]) -> None:
    """Build the image `name` from `dockerfile` with BuildKit, and pass each line of output to `report`.

    The Dockerfile's directory is the build context. Raises BuildKitUnavailable if BuildKit cannot be used,
    and SetupError if the build fails.
    """
    if (docker := shutil.which("docker")) is None:
        raise BuildKitUnavailable("there is no docker command")
    environment = {**engine.environment, "DOCKER_BUILDKIT": "1"}
    environment.pop("BUILDX_BUILDER", None)  # another builder would not leave the image in this engine
    if engine.url.startswith("unix://"):
        environment.pop("DOCKER_CONTEXT", None)
        environment["DOCKER_HOST"] = engine.url
    dockerfile = dockerfile.absolute()
    options = ["--progress=plain", f"--tag={name}", f"--label={IMAGE}=", f"--file={dockerfile}"]
    last: deque[str] = deque(maxlen=_LINES_SHOWN)
    with subprocess.Popen(
        [docker, "build", *options, dockerfile.parent],
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
    ) as process:
        for line in filter(None, map(str.strip, process.stdout or ())):
            last.append(line)
            report(line)
    if process.returncode == 0:
        return
    output = "\n".join(last)
    has_begun = re.search(r"^#\d+ ", output, re.MULTILINE)
    for sign, reason in _UNAVAILABLE.items():
        if sign in output and not has_begun:
            raise BuildKitUnavailable(reason)
    if "no space left on device" in output:
        raise SetupError(engine.format_engine_error(f"build the image {name}", output))
    raise SetupError(f"{dockerfile} cannot be built:\n{output}")
