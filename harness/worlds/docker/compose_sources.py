"""Finds the files of a Compose project as `docker compose` does."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.limits import LimitExceeded
from splitbrain.harness.support.text_files import UnsupportedEncoding, read_text
from splitbrain.harness.worlds import SetupError

# Both are in Compose's order of preference.
_MAIN_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
_OVERRIDE_FILES = tuple(
    f"{name}.override.{suffix}" for name in ("compose", "docker-compose") for suffix in ("yml", "yaml")
)
_EXPANDED_CHARACTERS_MAX = 8 << 20


class Sources(NamedTuple):
    """The files of a project, in the order in which they are merged."""

    files: tuple[Path, ...]
    found_in: Path | None = None
    """The directory in which Compose finds them by itself. None if they must be named with `--file`."""


def find_sources(named: str) -> Sources:
    """Return the files for the value of `--compose`. Raises SetupError.

    A list means exactly its files. A directory means those that a plain `docker compose` reads there, and
    so does the first of those files.
    """
    path = Path(os.path.abspath(named))
    if os.path.isdir(path):
        sources = Sources(list_default_files(path), path)
    elif os.path.isfile(path):
        defaults = (Sources(list_default_files(one), one) for one in (Path.cwd(), path.parent))
        sources = next((one for one in defaults if one.files[:1] == (path,)), Sources((path,)))
    else:
        sources = Sources(tuple(Path(os.path.abspath(one.strip())) for one in named.split(",") if one))
    if not sources.files:
        raise SetupError(f"--compose={named}: there is no compose.yaml there, and COMPOSE_FILE is not set")
    for file in sources.files:
        if not os.path.isfile(file):
            raise SetupError(f"--compose={named}: there is no such file" + f" as {file}" * (file != path))
    return sources


def list_default_files(directory: Path) -> tuple[Path, ...]:
    """Return the files that a plain `docker compose` reads in the directory."""
    if listed := read_variable(directory, "COMPOSE_FILE"):
        separator = read_variable(directory, "COMPOSE_PATH_SEPARATOR") or os.pathsep
        return tuple(Path(os.path.abspath(directory / one)) for one in listed.split(separator))
    for place in (directory, *directory.parents):
        main, overrides = (
            [place / name for name in names if os.path.exists(place / name)]
            for names in (_MAIN_FILES, _OVERRIDE_FILES)
        )
        if main:
            return main[0], *overrides[:1]
    return ()


def read_variable(directory: Path, name: str) -> str | None:
    """Return a variable of the environment, or else of Compose's `.env` file."""
    values = dict(os.environ)
    expanded = 0

    def expand(match: re.Match[str]) -> str:
        nonlocal expanded
        braced, colon, operator, word, bare = match.groups()
        value = values.get(braced or bare)
        if (expanded := expanded + len(value or "")) > _EXPANDED_CHARACTERS_MAX:
            raise SetupError(
                f"{directory / file} expands to more than {_EXPANDED_CHARACTERS_MAX >> 20} MiB: look for "
                "variables that repeat each other"
            )
        is_set = bool(value) if colon else value is not None
        if operator == "+":
            return word if is_set else ""
        return word if operator == "-" and not is_set else value or ""

    is_disabled = os.environ.get("COMPOSE_DISABLE_ENV_FILE", "").lower() in ("1", "t", "true")
    for file in (os.environ.get("COMPOSE_ENV_FILES") or (os.devnull if is_disabled else ".env")).split(","):
        with suppress(OSError, UnsupportedEncoding, LimitExceeded):  # Compose reports a bad file
            text = read_text(directory / file)
            for key, quote, value in re.findall(
                r"""(?m)^(?:export )? *(\w+) *[=:] *(["']?)(.*?)\2(?: +#.*| *)$""", text
            ):
                if key not in os.environ and quote == "'":
                    values[key] = value
                elif key not in os.environ:
                    values[key] = re.sub(r"\$\{(\w+)(?:(:?)([-+?])([^}]*))?\}|\$(\w+)", expand, value)
    return values.get(name)
