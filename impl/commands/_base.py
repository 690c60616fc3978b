"""The types that define a command and its flags, and helpers for its output.

Flags come before the arguments, as in Consul (`impl.formats.flags`).

Exit codes are Consul's: 0 for success, 1 for any failure, and 127 for an unknown command.
"""

from __future__ import annotations

import sys
import textwrap
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from splitbrain.impl.formats.durations import parse_duration
from splitbrain.impl.formats.flags import MissingFlagValue, UnknownFlag, parse_boolean_flag, pop_flags

DONE, NOT_DONE, NO_SUCH_COMMAND = 0, 1, 127

HELP = frozenset(("-h", "-help", "--help"))

WIDTH = 100


class InvalidUsage(Exception):
    """An invalid command line. The message names the wrong argument and what is expected."""


class HelpRequested(Exception):
    """The command line has a help flag."""


class CommandFailed(Exception):
    """A command failed. The message says why."""


@dataclass(frozen=True, slots=True)
class Flag:
    """The definition of one flag. The type of its default determines the type of its value."""

    name: str
    about: str
    default: str | int | bool | tuple[str, ...] | None = ""
    """The default: a bool for a switch, an int for an integer, () for a repeatable flag, and None for a
    string whose absence must be detected."""
    value: str = "value"
    """The placeholder for the value in the help text."""

    def parse(self, text: str) -> str | int | bool:
        """Convert the flag's text to its value. Raises InvalidUsage if it is invalid."""
        if isinstance(self.default, bool):
            try:
                return parse_boolean_flag(text)
            except ValueError as error:
                raise InvalidUsage(f"-{self.name}: {error}") from None
        if isinstance(self.default, int):
            try:
                return int(text, 0)
            except ValueError:
                raise InvalidUsage(f"-{self.name}: {text!r} is not a whole number") from None
        return text


FORMAT = Flag("format", "The output format: pretty or json.", "pretty", "format")


@dataclass(frozen=True, slots=True)
class Arguments:
    """The parsed flags and positional arguments of a command."""

    flags: Mapping[str, Any]
    """The value of every flag of the command, including defaults."""
    words: Sequence[str]
    """The positional arguments."""

    def __getitem__(self, flag: str) -> Any:
        return self.flags[flag]

    def get_duration_seconds(self, flag: str) -> float:
        """Return the value of a duration flag in seconds. Raises InvalidUsage if it is invalid."""
        try:
            return parse_duration(self.flags[flag]) / 1e9
        except ValueError as error:
            raise InvalidUsage(f"-{flag}: {error}") from None

    def is_json_format(self) -> bool:
        """Return whether `-format` selects JSON output. Raises InvalidUsage for an unknown format."""
        if self.flags["format"] not in ("json", "pretty"):
            raise InvalidUsage(f"Unknown format: {self.flags['format']}: it is neither pretty nor json")
        return bool(self.flags["format"] == "json")

    def require_positional_arguments(self, least: int = 0, most: int | None = None) -> Sequence[str]:
        """Return the positional arguments, after checking their number.

        Raises InvalidUsage if there are fewer than `least` or more than `most`, which defaults to `least`.
        """
        most = least if most is None else most
        if len(self.words) < least:
            raise InvalidUsage(f"too few arguments: the command takes {least}, and got {len(self.words)}")
        if len(self.words) > most:
            raise InvalidUsage(f"too many arguments: the command takes {most}, and got {len(self.words)}")
        return self.words


@dataclass(frozen=True, slots=True)
class Command:
    """The definition of one command, or of a group of commands if `run` is None."""

    name: str
    """The full name, such as "kv get"."""
    summary: str
    """The one-line description in the list of commands."""
    run: Callable[[Arguments], int | None] | None = None
    """The implementation. It returns the exit code (None for 0), or raises InvalidUsage or CommandFailed."""
    arguments: str = ""
    """The positional arguments as shown in the usage line."""
    about: str = ""
    """The description in the command's help text. The default is the summary."""
    flags: tuple[Flag, ...] = ()
    typed: bool = False
    """Whether the command parses its own flags, and so gets its arguments unchanged."""

    def format_usage(self) -> str:
        options = " [options]" if self.flags else ""
        lines = [f"Usage: proconsul {self.name}{options} {self.arguments}".rstrip(), ""]
        lines += textwrap.wrap(
            self.about or f"{self.summary}.", WIDTH, initial_indent="  ", subsequent_indent="  "
        )
        for flag in self.flags:
            takes = "" if isinstance(flag.default, bool) else f"=<{flag.value}>"
            lines += ["", f"  -{flag.name}{takes}"]
            lines += textwrap.wrap(flag.about, WIDTH, initial_indent="     ", subsequent_indent="     ")
        return "\n".join(lines)

    def parse_arguments(self, arguments: Iterable[str]) -> Arguments:
        """Parse the arguments that follow the command's name. Raises InvalidUsage or HelpRequested."""
        if self.typed:
            return Arguments({}, list(arguments))
        known = {flag.name: flag for flag in self.flags}
        values: dict[str, Any] = {flag.name: flag.default for flag in self.flags}
        switches = [flag.name for flag in self.flags if isinstance(flag.default, bool)]
        rest = list(arguments)
        try:
            for name, text in pop_flags(rest, names=known, switches=switches):
                value = known[name].parse(text)
                values[name] = (*values[name], value) if isinstance(known[name].default, tuple) else value
        except UnknownFlag as error:
            if error.argument in HELP:
                raise HelpRequested from None
            raise InvalidUsage(f"unknown flag -{error.name}") from None
        except MissingFlagValue as error:
            raise InvalidUsage(f"flag -{error.name} needs a value") from None
        return Arguments(values, rest)


def print_line(text: str | bytes) -> None:
    """Write a line to standard output, and flush it so that a program reading from a pipe sees it at once."""
    encoded = text.encode(errors="surrogateescape") if isinstance(text, str) else text
    sys.stdout.flush()
    sys.stdout.buffer.write(encoded + b"\n")
    sys.stdout.buffer.flush()


def print_error(text: str) -> None:
    sys.stderr.write(f"{text}\n")


def read_data_argument(argument: str) -> bytes:
    """Return an argument's bytes: from a file for `@file`, from standard input for `-`, or else as given.

    Raises CommandFailed if the file cannot be read.
    """
    try:
        if argument == "-":
            return sys.stdin.buffer.read()
        if argument.startswith("@"):
            return Path(argument[1:]).read_bytes()
    except OSError as error:
        raise CommandFailed(f"cannot read the file: {error}") from error
    return argument.encode(errors="surrogateescape")


def parse_key_value_pairs(arguments: Sequence[str], flag: str) -> dict[str, str]:
    """Parse the `key=value` values of a repeatable flag into a dict. Raises InvalidUsage."""
    found = {}
    for one in arguments:
        name, equals, value = one.partition("=")
        if not equals:
            raise InvalidUsage(f"-{flag}: {one!r} is not KEY=VALUE")
        found[name] = value
    return found


def format_table(rows: Sequence[Sequence[str]], gap: int = 2) -> str:
    """Format rows as left-aligned columns."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join(
        (" " * gap).join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in rows
    )
