"""Fills in the services that have a `preset`.

Each TOML file in presets/ has the keys of one service, and a table `[installation]` that says where its
programs come from.

A service's own keys replace the preset's, and its `env` does so variable by variable. `arguments` takes the
server's own options: `-c max_connections=500` for PostgreSQL, `--max-connections=500` for MariaDB,
`--appendfsync everysec` for Redis, and `-rabbit heartbeat 5` for RabbitMQ. The user `app` has all rights.
"""

from __future__ import annotations

import glob
import os
import re
import shutil
import tomllib
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.support import remedies
from splitbrain.harness.systems.described.actions import Command
from splitbrain.harness.systems.described.reading import Reader
from splitbrain.harness.systems.described.service import Service
from splitbrain.harness.systems.described.templates import fill_placeholders

_DIRECTORY = Path(__file__).with_name("presets")
_INHERITED_PATH = "{env:PATH:-/usr/bin:/bin}"
_SYSTEM_DIRECTORIES = ("/usr/bin", "/usr/sbin", "/bin", "/sbin")


class _Installation(msgspec.Struct, forbid_unknown_fields=True):
    programs: list[str]
    """The server comes first."""
    debian: list[str]
    debian_directory: str = ""
    """A pattern for the directory of Debian's server, if PATH may lack it."""
    conda: str = ""
    image_variables: str = ""
    """A pattern for the variables with which the server's Docker image creates users and databases."""


def expand_presets(reader: Reader) -> Mapping[str, Any]:
    """Return the file's content with the keys of its presets. Raises InvalidSystemFile."""
    content = reader.content
    if content.keys() & {"compose", "manifests"}:  # the readers of services reject the key
        return content
    if isinstance(tables := content.get("service"), dict):
        expanded = {name: _expand(reader, table, f"service.{name}.") for name, table in tables.items()}
        return {**content, "service": expanded}
    return dict(_expand(reader, content, ""))


def describe_missing_program(service: Service, directory: str) -> str | None:
    """Return how to install a missing program of the service's preset, or None.

    `directory` has the system file. A program that the service's own keys have replaced is not needed.
    """
    installation = _load(service.preset)[1]
    path = _fill_path(service.env.get("PATH", _INHERITED_PATH), directory)
    actions = [one.words for one in (*service.prepare, *service.ready) if isinstance(one, Command)]
    used = {part for words in (service.command, *actions) for word in words for part in word.split()}
    for program in installation.programs if path is not None else ():
        if program in used and shutil.which(program, path=path) is None:
            conda = f"; or conda install -c conda-forge {installation.conda}" * bool(installation.conda)
            debian = remedies.suggest_package_install(*installation.debian)
            return f"{program} is not installed: {debian}{conda}"
    return None


def explain_own_prepare(service: Service, content: Mapping[str, Any]) -> str:
    """Return a clause for the error of a `prepare` that has replaced the preset's, or ""."""
    if service.preset is None:
        return ""
    table = content["service"][service.name] if service.name else content
    if table.get("prepare") == _load(service.preset)[0]["prepare"]:
        return ""
    return (
        "; this replaces the preset's `prepare` and runs before the server starts, so create tables in a job"
    )


@cache
def _load(preset: str) -> tuple[Mapping[str, Any], _Installation]:
    keys = tomllib.loads((_DIRECTORY / f"{preset}.toml").read_text(encoding="utf-8"))
    return keys, msgspec.convert(keys.pop("installation"), _Installation)


def _expand(reader: Reader, table: Any, prefix: str) -> Any:
    """Return a service's keys on top of its preset's. `env` is overridden by variable."""
    if not isinstance(table, dict) or "preset" not in table:
        return table
    known = sorted(path.stem for path in _DIRECTORY.glob("*.toml"))
    if table["preset"] not in known:
        why = f"no preset {table['preset']!r}; there are {', '.join(known)}"
        raise reader.fail(f"{prefix}preset", f"{why}; any other program needs a `command`")
    keys, installation = _load(table["preset"])
    merged = {"third_party": True, **keys, **table}
    if "setup" in table and prefix and "prepare" not in table:  # the key's earlier name
        del merged["prepare"]
    own, shared = table.get("env", {}), reader.content.get("env", {})
    if isinstance(own, dict) and isinstance(shared, dict):
        if not table.keys() & {"command", "prepare", "setup"}:  # the user's own scripts may read them
            for name in (one for one in own if re.fullmatch(installation.image_variables, one)):
                why = "only the Docker image reads it; use the user and database `app`, or add yours in a job"
                reader.warn(f"{prefix}env.{name}", why)
        path = str((shared | own).get("PATH", _INHERITED_PATH))
        longer = "image" not in reader.content and _extend_path(path, installation, reader.directory)
        if env := {**keys.get("env", {}), **own, **({"PATH": longer} if longer else {})}:
            merged["env"] = env
    return merged


def _extend_path(path: str, installation: _Installation, directory: str) -> str | None:
    """Return PATH with the directory of Debian's newest server, or None if the user has chosen another."""
    server, filled = installation.programs[0], _fill_path(path, directory)
    found = glob.glob(f"{installation.debian_directory}/{server}") if installation.debian_directory else []
    chosen = filled and shutil.which(server, path=filled)
    if not found or (chosen and os.path.dirname(chosen) not in _SYSTEM_DIRECTORIES):
        return None
    newest = os.path.dirname(max(found, key=lambda one: [*map(int, re.findall(r"\d+", one))]))
    return f"{path}:{newest}" if filled is None else f"{newest}:{path}"


def _fill_path(path: str, directory: str) -> str | None:
    """Return the value of PATH, or None if it depends on the run."""
    try:
        return fill_placeholders(path, {"here": os.path.abspath(directory)})
    except KeyError:
        return None
