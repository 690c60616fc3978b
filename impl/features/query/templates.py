"""Prepared query templates, which match every name with a given prefix and interpolate parts of that name.

    ${name.full}, ${name.prefix}, ${name.suffix}    the requested name, the template's name, and the rest
    ${match(1)}                                     the first group that the template's Regexp matched
    ${agent.segment}                                always empty: there are no segments
    $$                                              a dollar sign

Consul accepts a whole expression language (https://github.com/hashicorp/hil); the rest of it is refused here.

Source: Consul, agent/consul/prepared_query/template.go.
"""

from __future__ import annotations

import re
from typing import Any, TypeVar

import msgspec

from splitbrain.impl.formats.regexp import search_groups

Filled = TypeVar("Filled", bound=msgspec.Struct)

NAME_PREFIX_MATCH = "name_prefix_match"

_PART = re.compile(r"\$\$|\$\{\s*(?:(?P<variable>[\w.]+)|match\(\s*(?P<group>\d+)\s*\))\s*\}|(?P<odd>\$\{)")


class Template(msgspec.Struct, frozen=True, rename="pascal"):
    type: str = ""
    """The template's type; empty if the query is not a template."""
    regexp: str = ""
    remove_empty_tags: bool = False


def expand_template(template: Template, prefix: str, name: str, service: Filled) -> Filled:
    """Return `service` with placeholders such as `${name.full}` filled in from the queried `name`.

    `prefix` is the template's own name, which is a prefix of `name`. Raises ValueError if the template is
    invalid. Whether it is valid does not depend on `name`.
    """
    if template.type != NAME_PREFIX_MATCH:
        raise ValueError(f"Bad Template.Type '{template.type}'")
    try:
        found = search_groups(template.regexp, name) if template.regexp else ()
    except ValueError as error:
        raise ValueError(f"Bad Regexp: {error}") from None
    variables = {
        "name.full": name,
        "name.prefix": prefix,
        "name.suffix": name.removeprefix(prefix),
        "agent.segment": "",
    }

    def expand_placeholder(match: re.Match[str]) -> str:
        if match[0] == "$$":
            return "$"
        if match["group"]:
            number = int(match["group"])
            return found[number] if number < len(found) else ""
        if match["odd"] or match["variable"] not in variables:
            raise ValueError(f"only match(N) and {', '.join(variables)} are known in ${{}}")
        return variables[match["variable"]]

    def expand_placeholders_recursively(value: Any, path: str) -> Any:
        match value:
            case str():
                try:
                    return _PART.sub(expand_placeholder, value)
                except ValueError as error:
                    raise ValueError(f"Bad format '{value}' in {path}: {error}") from None
            case dict():
                return {
                    key: expand_placeholders_recursively(one, f"{path}.{key}") for key, one in value.items()
                }
            case list() | tuple():
                return [
                    expand_placeholders_recursively(one, f"{path}[{number}]")
                    for number, one in enumerate(value)
                ]
        return value

    values = expand_placeholders_recursively(msgspec.to_builtins(service), "Service")
    if template.remove_empty_tags:
        values["Tags"] = [tag for tag in values["Tags"] or () if tag]
    return msgspec.convert(values, type(service))
