"""Command-line flags in the syntax of Go's `flag` package, which Consul uses.

A flag is `-name=value` or `-name value`, with one dash or two. A switch is `-name` or `-name=false`. Flags
end at the first argument that is not a flag, or after `--`.
"""

from __future__ import annotations

from collections.abc import Container, Iterator

_SWITCH_VALUES = {"true": True, "t": True, "1": True, "false": False, "f": False, "0": False}


class UnknownFlag(Exception):
    """An error for a flag that the command does not have.

    `name` is the flag's name, and `argument` is the whole argument as it was typed, such as `--foo=1`.
    """

    def __init__(self, name: str, argument: str) -> None:
        super().__init__(argument)
        self.name = name
        self.argument = argument


class MissingFlagValue(Exception):
    """An error for a flag that needs a value but is the last argument. `name` is the flag's name."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.name = name


def pop_flags(
    arguments: list[str], *, names: Container[str], switches: Container[str]
) -> Iterator[tuple[str, str]]:
    """Remove the leading flags from `arguments`, and yield (name, value text) for each.

    `names` lists all valid flags. `switches` lists the boolean flags, whose value defaults to "true". Raises
    UnknownFlag or MissingFlagValue.
    """
    while arguments and arguments[0].startswith("-") and arguments[0] != "-":
        argument = arguments.pop(0)
        if argument == "--":
            return
        name, equals, text = argument[1:].removeprefix("-").partition("=")
        if name not in names:
            raise UnknownFlag(name, argument)
        if equals:
            yield name, text
        elif name in switches:
            yield name, "true"
        elif arguments:
            yield name, arguments.pop(0)
        else:
            raise MissingFlagValue(name)


def parse_boolean_flag(text: str) -> bool:
    """Parse the text of a boolean flag. Raises ValueError if it is not a boolean."""
    if text.lower() not in _SWITCH_VALUES:
        raise ValueError(f"{text!r} is neither true nor false")
    return _SWITCH_VALUES[text.lower()]
