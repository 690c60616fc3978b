"""Drafts a system file for a Compose project, for `splitbrain init`."""

from __future__ import annotations

import json
import os
import shlex
from collections.abc import Sequence
from pathlib import Path
from string import Template

from splitbrain.harness.cli._choices import Choices
from splitbrain.harness.cli._services import format_key
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker.compose_file import Project

_TEMPLATE = Path(__file__).with_name("examples") / "application.toml"
_DEFAULT_PORT = 8080
_QUERY = "select id from orders"


def draft_system_file(project: Project, directory: Path, named: str | None = None) -> str:
    """Return the text of a system file in `directory`. It has none of the project's passwords.

    `named` is the path of the Compose file, if the user gave one.
    """
    found = project.files[0].name if project.directory == directory.absolute() else "."
    choices = Choices(project)
    return Template(_TEMPLATE.read_text()).substitute(
        compose=_quote(os.path.relpath(named, directory) if named else found),
        guess=" Check both." if choices.port else " Both are guesses: the Compose file names no port.",
        requests_to=f"[{', '.join(map(_quote, choices.requested))}]",
        port=choices.port or _DEFAULT_PORT,
        unfit="".join(f"\n# {name} {why}." for name, why in choices.left_out.items()),
        services=f"[{', '.join(map(_quote, choices.services))}]",
        third_party=_draft_third_party(choices.third_party),
        check=_draft_check(project, choices.database),
    )


def describe_draft(project: Project) -> list[str]:
    """Return a line for each choice that `draft_system_file` makes, and for what would stop its run."""
    choices = Choices(project)
    port = choices.port or f"{_DEFAULT_PORT} (a guess: the Compose file names none)"
    lines = [
        f"requests:  {', '.join(choices.requested)}, port {port}",
        f"faults:    {', '.join(choices.services)}",
        *(f"no faults: {name} {why}" for name, why in choices.left_out.items()),
        *([f"not yours: {', '.join(choices.third_party)} (third_party)"] if choices.third_party else ()),
        f"check:     {f'a query in {choices.database}' if choices.database else 'a request'}",
        "egress:    denied",
        *(f"           {one}" for one in project.list_warnings()),
    ]
    try:
        project.isolate()
    except SetupError as error:
        lines.append(f"refused:   {error}")
    return lines


def _draft_third_party(names: Sequence[str]) -> str:
    """Return the tables that mark these services, after an empty line, or "" if there are none."""
    tables = "".join(f"\n[service.{format_key(name)}]\nthird_party = true" for name in names)
    return tables and f"\n\n# Other projects' programs get faults, but no crash images of their own.{tables}"


def _draft_check(project: Project, database: str | None) -> str:
    """Return the keys of a check: a query if the project has PostgreSQL, and else a request."""
    if database is None:
        return 'request = "GET /orders"\nvalue = "*.id"  # where the JSON response has them'
    variables = project.services[database].get("environment", {})
    user = variables.get("POSTGRES_USER") or "postgres"
    command = ["psql", "-U", user, "-d", variables.get("POSTGRES_DB") or user, "-Atc", _QUERY]
    text = shlex.join(command).replace("$$", "$")  # Compose doubles each `$`
    return f"service = {_quote(database)}\ncommand = {_quote(text)}"


def _quote(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)
