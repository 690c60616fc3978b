"""Converts between command lines, argparse's namespaces and `RunOptions`."""

from __future__ import annotations

import argparse
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, NoReturn, TypeAlias

from splitbrain.harness.limits import OPTION_HELP, override_limits
from splitbrain.harness.options.table import (
    TABLE,
    Command,
    Option,
    RunOptions,
    WrongOption,
    list_command_options,
)

Options: TypeAlias = argparse.Namespace
"""Options as argparse or pytest parsed them. `read_options` gives them their types."""

TYPED = "splitbrain_typed"
"""The attribute of pytest's options that holds `RunOptions.command_prefix`."""
_PLAN_FILE = "splitbrain_plan_file"
_FALLBACK = "splitbrain_fallback"
_EXPLICIT = "splitbrain_explicit"
_LIMIT = "splitbrain_limit"
_BY_ATTRIBUTE = {option.attribute: option for option in TABLE}
_GROUP_TITLES = {
    "system": "the system under test",
    "workload": "workload and clients",
    "faults": "faults",
    "world": "where the nodes run",
    "containers": "Docker and Kubernetes",
    "run": "running and results",
}


class _StoreExplicitValue(argparse.Action):
    """An action that stores a value, and notes that the option was given."""

    def __call__(self, parser: object, namespace: Options, values: Any, option_string: object = None) -> None:
        setattr(namespace, self.dest, values)
        setattr(namespace, _EXPLICIT, (*getattr(namespace, _EXPLICIT, ()), self.dest))


def add_options(
    add: Callable[..., Any], command: Command = "test", *, store: type[argparse.Action] | None = None
) -> None:
    """Declare the options of `command` by calling `add` for each one.

    `add` is pytest's `addoption` or argparse's `add_argument`. If `store` is given, it is the argparse action
    for the options that take a single value.
    """
    for option in list_command_options(command):
        _add_option(add, option, command, store)
    add_limit_option(add)


def add_option_groups(parser: argparse.ArgumentParser, command: Command, *, title_suffix: str = "") -> None:
    """Declare the options of `command` as `add_options` does, in one section of `--help` for each subject."""
    groups = {name: parser.add_argument_group(title + title_suffix) for name, title in _GROUP_TITLES.items()}
    for option in list_command_options(command):
        _add_option(groups[option.group].add_argument, option, command, None)
    add_limit_option(parser.add_argument)


def _add_option(
    add: Callable[..., Any], option: Option, command: Command, store: type[argparse.Action] | None
) -> None:
    default = option.get_default(command)
    settings: dict[str, Any] = {
        "dest": option.destination,
        "default": default,
        "help": option.help.format(default=option.default_text if default is None else default),
        "action": {"flag": "store_true", "repeated": "append"}.get(option.kind, store or _StoreExplicitValue),
    }
    if option.choices is not None:
        settings["choices"] = option.choices
    elif option.kind != "flag":
        settings |= {"type": option.parse, "metavar": option.metavar or option.name.upper()}
    add(f"--{option.name}", **settings)


def add_limit_option(add: Callable[..., Any]) -> None:
    """Declare the `--limit` option. It is separate from `TABLE` because it configures the process, not a
    run."""
    add("--limit", dest=_LIMIT, action="append", default=[], metavar="NAME=VALUE", help=OPTION_HELP)


def apply_limit_option(options: Options) -> AbstractContextManager[None]:
    """Return a context manager that applies the input limits given with `--limit`.

    Entering it raises InvalidSetting if a limit is malformed.
    """
    settings = getattr(options, _LIMIT, None)
    return override_limits(settings) if settings else nullcontext()


class _RaisingParser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        raise WrongOption(message.removeprefix("argument "))


def build_parser(command: Command = "test") -> argparse.ArgumentParser:
    """Return an argument parser for the run options that `command` accepts.

    On invalid arguments, the parser raises WrongOption instead of exiting.
    """
    made = _RaisingParser(add_help=False, allow_abbrev=False)
    add_options(made.add_argument, command)
    return made


def parse_options(words: Sequence[str], command: Command = "test") -> Options:
    """Parse `words` as options of `command`. Raises WrongOption."""
    return build_parser(command).parse_args(words)


def parse_run_options(words: Sequence[str], command: Command = "test") -> RunOptions:
    """Parse `words` as options of `command`, with their types. Raises WrongOption."""
    return read_options(parse_options(words, command))


def read_options(parsed: RunOptions | Options) -> RunOptions:
    """Return the options of a run that argparse or pytest has parsed. `RunOptions` are returned unchanged."""
    if isinstance(parsed, RunOptions):
        return parsed
    values: dict[str, Any] = {}
    given = set()
    for option in TABLE:
        if (value := getattr(parsed, option.destination, None)) is not None:
            values[option.attribute] = tuple(value) if option.kind == "repeated" else value
        if option.destination in getattr(parsed, _EXPLICIT, ()) or (value and option.kind != "value"):
            given.add(option.attribute)
    return RunOptions(
        **values,
        given=frozenset(given),
        command_prefix=getattr(parsed, TYPED, None),
        plan_file=getattr(parsed, _PLAN_FILE, None),
        fallback=getattr(parsed, _FALLBACK, ""),
    )


def add_default_arguments(parsed: Options, words: Sequence[str]) -> None:
    """Give `parsed` the options in `words`, unless the user has given them. Raises WrongOption."""
    further, given = parse_options(words), read_options(parsed).given
    added = read_options(further).given - given
    for option in TABLE:
        if option.attribute in added:
            setattr(parsed, option.destination, getattr(further, option.destination))
            setattr(parsed, _EXPLICIT, (*getattr(parsed, _EXPLICIT, ()), option.destination))


def write_options(options: RunOptions, parsed: Options) -> None:
    """Change `parsed` to have the values of `options`, so that pytest's `getoption` and workers see them."""
    before = read_options(parsed)
    if options.plan_file:
        setattr(parsed, _PLAN_FILE, options.plan_file)
    if options.fallback:
        setattr(parsed, _FALLBACK, options.fallback)
    for option in TABLE:
        if (value := getattr(options, option.attribute)) != getattr(before, option.attribute):
            setattr(parsed, option.destination, list(value) if option.kind == "repeated" else value)


def get_option_value(options: RunOptions | Options, name: str) -> Any:
    """Return the value of the option `name`, such as "time-limit". It is None if a namespace lacks it."""
    option = _BY_ATTRIBUTE[name.replace("-", "_")]
    value = getattr(
        options, option.attribute if isinstance(options, RunOptions) else option.destination, None
    )
    return list(value) if isinstance(value, tuple) else value


def list_non_default_arguments(options: RunOptions | Options, command: Command = "test") -> list[str]:
    """Return the options of `command` that differ from their defaults, as command-line words."""
    options = read_options(options)
    return [
        word
        for option in list_command_options(command)
        if (value := getattr(options, option.attribute)) != option.get_default(command)
        if value != option.default or option.attribute in options.given
        for word in option.format_arguments(value)
    ]
