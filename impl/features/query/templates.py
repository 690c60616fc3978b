"""Templates: one query for all names that begin alike, with parts of the name in it.

${name.full}, ${name.prefix}, ${name.suffix}    what was asked for, the template's own name, and the rest
${match(1)}                                     what the first group of the template's Regexp has found
${agent.segment}                                always empty: there are no segments
$$                                              a dollar

Consul knows the rest of a whole language besides (https://github.com/hashicorp/hil), which is refused here.

Source: Consul, agent/consul/prepared_query/template.go.
"""

from __future__ import annotations

import re
from typing import Any, TypeVar

import msgspec

from splitbrain.impl.formats.regexp import groups

Filled = TypeVar("Filled", bound=msgspec.Struct)

NAME_PREFIX_MATCH = "name_prefix_match"

_PART = re.compile(r"\$\$|\$\{\s*(?:(?P<variable>[\w.]+)|match\(\s*(?P<group>\d+)\s*\))\s*\}|(?P<odd>\$\{)")


class Template(msgspec.Struct, frozen=True, rename="pascal"):
    type: str = ""
    """Empty: the query is no template."""
    regexp: str = ""
    remove_empty_tags: bool = False


def fill(template: Template, prefix: str, name: str, service: Filled) -> Filled:
    """What the service's texts are for that name. Raises ValueError, for any name if for one."""
    if template.type != NAME_PREFIX_MATCH:
        raise ValueError(f"Bad Template.Type '{template.type}'")
    try:
        found = groups(template.regexp, name) if template.regexp else ()
    except ValueError as error:
        raise ValueError(f"Bad Regexp: {error}") from None
    variables = {
        "name.full": name,
        "name.prefix": prefix,
        "name.suffix": name.removeprefix(prefix),
        "agent.segment": "",
    }

    def part(match: re.Match[str]) -> str:
        if match[0] == "$$":
            return "$"
        if match["group"]:
            number = int(match["group"])
            return found[number] if number < len(found) else ""
        if match["odd"] or match["variable"] not in variables:
            raise ValueError(f"only match(N) and {', '.join(variables)} are known in ${{}}")
        return variables[match["variable"]]

    def filled(value: Any, path: str) -> Any:
        match value:
            case str():
                try:
                    return _PART.sub(part, value)
                except ValueError as error:
                    raise ValueError(f"Bad format '{value}' in {path}: {error}") from None
            case dict():
                return {key: filled(one, f"{path}.{key}") for key, one in value.items()}
            case list() | tuple():
                return [filled(one, f"{path}[{number}]") for number, one in enumerate(value)]
        return value

    values = filled(msgspec.to_builtins(service), "Service")
    if template.remove_empty_tags:
        values["Tags"] = [tag for tag in values["Tags"] or () if tag]
    return msgspec.convert(values, type(service))
