"""The flags of `proconsul agent`: their help text, and their values as settings."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from splitbrain.impl.formats.durations import parse_duration
from splitbrain.impl.formats.flags import MissingFlagValue, UnknownFlag, parse_boolean_flag, pop_flags
from splitbrain.impl.settings.files import Settings, merge_settings
from splitbrain.impl.settings.keys import KEYS, KeyDefinition, ValueType


class UsageError(Exception):
    """The command line is wrong: the message names the flag and what it takes."""


_FLAGS: Mapping[str, tuple[str, KeyDefinition]] = {
    key.flag: (name, key) for name, key in KEYS.items() if key.flag
}
"""The flags that set a key of the configuration files: the name and definition of that key, by flag."""
_OTHER_FLAGS: Mapping[str, KeyDefinition] = {
    "dev": KeyDefinition(
        ValueType.SWITCH, "Development mode: a single server on loopback that stores nothing"
    ),
    "config-file": KeyDefinition(ValueType.TEXTS, "Read this file, or all files of this directory"),
    "config-dir": KeyDefinition(ValueType.TEXTS, "The same as -config-file"),
    "config-format": KeyDefinition(ValueType.TEXT, "json or hcl; overrides the files' extensions"),
    "hcl": KeyDefinition(ValueType.TEXTS, "A fragment of HCL that overrides the configuration files"),
}
_ALL_FLAGS: Mapping[str, KeyDefinition] = {**_OTHER_FLAGS, **{flag: key for flag, (_, key) in _FLAGS.items()}}
_SWITCHES = frozenset(flag for flag, key in _ALL_FLAGS.items() if key.kind is ValueType.SWITCH)
_PLACEHOLDERS = {ValueType.NUMBER: "number", ValueType.DURATION: "duration", ValueType.NAMED: "name:value"}


def format_usage() -> str:
    """Return the text that `proconsul agent -help` prints."""
    lines = ["Usage: proconsul agent [flags]", "", "Run an agent until it is stopped.", ""]
    for flag, key in sorted(_ALL_FLAGS.items()):
        value = "" if key.kind is ValueType.SWITCH else f"=<{_PLACEHOLDERS.get(key.kind, 'value')}>"
        about = f"Without effect: {key.about}" if key.without else key.about
        lines.append(f"  -{flag}{value}")
        lines += textwrap.wrap(f"{about}.", 92, initial_indent="      ", subsequent_indent="      ")
    return "\n".join(lines)


@dataclass(frozen=True, slots=True)
class CommandLine:
    """The parsed flags of an agent."""

    settings: Settings
    dev: bool = False
    paths: Sequence[Path] = ()
    """Configuration files and directories, in the order given."""
    form: str = ""
    """The value of `-config-format`."""
    pieces: Sequence[str] = ()
    """The values of `-hcl`."""


def parse_flags(arguments: Sequence[str]) -> CommandLine:
    """Parse the arguments after `agent`. Raises UsageError."""
    settings: Settings = {}
    paths: list[Path] = []
    pieces: list[str] = []
    dev, form = False, None
    for flag, text in _split_flags(arguments):
        try:
            value = _parse_value(_ALL_FLAGS[flag].kind, text)
        except ValueError as error:
            raise UsageError(f"flag -{flag}: {error}") from None
        match flag:
            case "config-file" | "config-dir":
                paths.append(Path(text))
            case "config-format":
                form = text
            case "dev":
                dev = value
            case "hcl":
                pieces.append(text)
            case _:
                settings = merge_settings(settings, {_FLAGS[flag][0]: value})
    if form not in (None, "json", "hcl"):
        raise UsageError(f"flag -config-format: {form!r} is neither json nor hcl")
    return CommandLine(settings, dev, paths, form or "", pieces)


def _split_flags(arguments: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield (name, value text) for each flag in an agent's command line.

    Raises UsageError for an unknown flag, a missing value, or an argument that is not a flag.
    """
    rest = list(arguments)
    try:
        yield from pop_flags(rest, names=_ALL_FLAGS, switches=_SWITCHES)
    except UnknownFlag as error:
        raise _make_unknown_flag_error(error.argument) from None
    except MissingFlagValue as error:
        raise UsageError(f"flag -{error.name} needs a value") from None
    if rest:
        raise _make_unknown_flag_error(rest[0])


def _make_unknown_flag_error(argument: str) -> UsageError:
    return UsageError(f"unknown flag {argument!r}: `proconsul agent -help` lists all flags")


def _parse_value(kind: ValueType, text: str) -> Any:
    """Convert a flag's text to the value that a configuration file would have. Raises ValueError."""
    match kind:
        case ValueType.SWITCH:
            return parse_boolean_flag(text)
        case ValueType.NUMBER:
            if not re.fullmatch(r"-?\d{1,18}", text):
                raise ValueError(f"{text[:60]!r} is not a whole number of up to 18 digits")
            return int(text)
        case ValueType.DURATION:
            parse_duration(text)
        case ValueType.TEXTS:
            return [text]
        case ValueType.NAMED:
            name, colon, value = text.partition(":")
            if not name or not colon:
                raise ValueError(f"{text!r} is not KEY:VALUE")
            return {name: value}
    return text
