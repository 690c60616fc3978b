"""Prints the services of a system file as TOML, for `splitbrain doctor --system`."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

from splitbrain.harness.cli._output import CommandError, print_line, print_lines
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.described.reading import InvalidSystemFile
from splitbrain.harness.systems.described.service import ServiceKeys
from splitbrain.harness.systems.described.system import create_system_from_file


def print_services(file: str, document: dict[str, Any]) -> None:
    """Print the keys of a file's services, and add them to the `--json` document. Raises CommandError."""
    try:
        system = create_system_from_file(file)
    except InvalidSystemFile as error:
        raise CommandError(str(error)) from error
    content = system.description.content
    top = {key: one for key, one in content.items() if key in ServiceKeys.__struct_fields__}
    options = Options((), servers=0, adopted="compose" in content or "manifests" in content)
    tables, lack = content.get("service", {}), system.find_deployment_error(options)
    if lack is not None and not content:  # any other file may be meant for --agent or --containers
        raise CommandError(lack)
    problem = lack or system.find_setup_problem(options)
    document.update(top_level=top, services=tables, problem=problem)
    parts = [f"[service.{format_key(name)}]\n{_format_table(table)}" for name, table in tables.items()]
    print_lines("\n\n".join(filter(None, [_format_table(top), *parts])))
    if problem is not None:
        print_line(f"# missing: {problem}")


def format_key(name: str) -> str:
    """Return a name as a key of TOML."""
    return name if re.fullmatch(r"[\w-]+", name, re.ASCII) else json.dumps(name, ensure_ascii=False)


def _format_table(table: Mapping[str, Any]) -> str:
    lines = []
    for key, value in table.items():
        if isinstance(value, list):
            lines += [f"{key} = [", *(f"  {_format_value(one)}," for one in value), "]"]
        elif key == "env":
            lines += [f"env.{format_key(name)} = {_format_value(one)}" for name, one in value.items()]
        else:
            lines.append(f"{key} = {_format_value(value)}")
    return "\n".join(lines)


def _format_value(value: object) -> str:
    if isinstance(value, dict):
        items = (f"{format_key(key)} = {_format_value(one)}" for key, one in value.items())
        return f"{{ {', '.join(items)} }}"
    if isinstance(value, list):
        return f"[{', '.join(map(_format_value, value))}]"
    if isinstance(value, str) and re.search(r'["\n]', value) and not re.search(r"^\n|'''", value):
        return f"'''{value}'''"  # a command keeps its lines and its quotes
    return json.dumps(value, ensure_ascii=False)
