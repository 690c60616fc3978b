"""What a command is: its name, its flags, and what it does. `impl.commands` has them all.

Flags come before the arguments, as in Consul (`impl.formats.flags`).

Exit codes are Consul's: 0 if it is done, 1 if it is not, for whatever reason, and 127 if there is no such
command.
"""

from __future__ import annotations

import sys
import textwrap
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from splitbrain.impl.formats.durations import parse_duration
from splitbrain.impl.formats.flags import MissingValue, UnknownFlag, parse_switch, pop_flags

DONE, NOT_DONE, NO_SUCH_COMMAND = 0, 1, 127

HELP = frozenset(("-h", "-help", "--help"))

WIDTH = 100


class WrongCommand(Exception):
    """The command line makes no sense: the text says which word of it, and what is expected."""


class HelpWanted(Exception):
    """One of the flags asks for the usage."""


class Refused(Exception):
    """The command cannot be done: the text says why."""


@dataclass(frozen=True, slots=True)
class Flag:
    """One flag. Its default says what it takes."""

    name: str
    about: str
    default: str | int | bool | tuple[str, ...] | None = ""
    """False: a switch. An int: a whole number. (): may be given several times. None: a text, or not given."""
    value: str = "value"
    """What it takes, for people."""

    def read(self, text: str) -> str | int | bool:
        """Raises WrongCommand."""
        if isinstance(self.default, bool):
            try:
                return parse_switch(text)
            except ValueError as error:
                raise WrongCommand(f"-{self.name}: {error}") from None
        if isinstance(self.default, int):
            try:
                return int(text, 0)
            except ValueError:
                raise WrongCommand(f"-{self.name}: {text!r} is not a whole number") from None
        return text


FORMAT = Flag("format", "pretty, for people, or json, for programs.", "pretty", "format")


@dataclass(frozen=True, slots=True)
class Given:
    """What somebody has typed behind a command's name."""

    flags: Mapping[str, Any]
    """All that the command has: as given, or by default."""
    words: Sequence[str]
    """The arguments."""

    def __getitem__(self, flag: str) -> Any:
        return self.flags[flag]

    def seconds(self, flag: str) -> float:
        """Of a flag that takes a duration. Raises WrongCommand."""
        try:
            return parse_duration(self.flags[flag]) / 1e9
        except ValueError as error:
            raise WrongCommand(f"-{flag}: {error}") from None

    def json(self) -> bool:
        """Whether a program will read the answer: of commands with FORMAT. Raises WrongCommand."""
        if self.flags["format"] not in ("json", "pretty"):
            raise WrongCommand(f"Unknown format: {self.flags['format']}: it is neither pretty nor json")
        return bool(self.flags["format"] == "json")

    def only(self, least: int = 0, most: int | None = None) -> Sequence[str]:
        """The arguments, if there are so many. Raises WrongCommand."""
        most = least if most is None else most
        if len(self.words) < least:
            raise WrongCommand(f"Missing arguments: expected {least}, got {len(self.words)}")
        if len(self.words) > most:
            raise WrongCommand(f"Too many arguments (expected {most}, got {len(self.words)})")
        return self.words


@dataclass(frozen=True, slots=True)
class Command:
    """One command, or a group of them if it has nothing to run."""

    name: str
    """All words of it: "kv get"."""
    summary: str
    """One line, for the list of commands."""
    run: Callable[[Given], int | None] | None = None
    """Returns the exit code, or None for 0. Raises WrongCommand or Refused."""
    arguments: str = ""
    """What it takes besides flags, for people."""
    about: str = ""
    """More than the summary says."""
    flags: tuple[Flag, ...] = ()
    typed: bool = False
    """Whether it reads its flags itself: it is given all words as they were typed."""

    def usage(self) -> str:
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

    def given(self, arguments: Iterable[str]) -> Given:
        """What the words behind the command's name say. Raises WrongCommand or HelpWanted."""
        if self.typed:
            return Given({}, list(arguments))
        known = {flag.name: flag for flag in self.flags}
        values: dict[str, Any] = {flag.name: flag.default for flag in self.flags}
        switches = [flag.name for flag in self.flags if isinstance(flag.default, bool)]
        rest = list(arguments)
        try:
            for name, text in pop_flags(rest, names=known, switches=switches):
                value = known[name].read(text)
                values[name] = (*values[name], value) if isinstance(known[name].default, tuple) else value
        except UnknownFlag as error:
            if error.argument in HELP:
                raise HelpWanted from None
            raise WrongCommand(f"flag provided but not defined: -{error.name}") from None
        except MissingValue as error:
            raise WrongCommand(f"flag needs an argument: -{error.name}") from None
        return Given(values, rest)


def say(text: str | bytes) -> None:
    """To standard output, at once: somebody may be reading along."""
    encoded = text.encode(errors="surrogateescape") if isinstance(text, str) else text
    sys.stdout.flush()
    sys.stdout.buffer.write(encoded + b"\n")
    sys.stdout.buffer.flush()


def complain(text: str) -> None:
    sys.stderr.write(f"{text}\n")


def content(argument: str) -> bytes:
    """What an argument means that may be `@file`, or `-` for standard input. Raises Refused."""
    try:
        if argument == "-":
            return sys.stdin.buffer.read()
        if argument.startswith("@"):
            return Path(argument[1:]).read_bytes()
    except OSError as error:
        raise Refused(f"Error! Failed to read file: {error}") from error
    return argument.encode(errors="surrogateescape")


def pairs(given: Sequence[str], flag: str) -> dict[str, str]:
    """`key=value`, several times. Raises WrongCommand."""
    found = {}
    for one in given:
        name, equals, value = one.partition("=")
        if not equals:
            raise WrongCommand(f"-{flag}: {one!r} is not KEY=VALUE")
        found[name] = value
    return found


def table(rows: Sequence[Sequence[str]], gap: int = 2) -> str:
    """In columns."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join(
        (" " * gap).join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in rows
    )
