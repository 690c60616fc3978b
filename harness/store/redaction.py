"""Hides secrets in a run's options and records, and keeps the options that `--again` needs apart from them.

A setting that is named like a secret is stored nowhere. Any other option with a secret, such as a URL with a
password, is kept as it is among the nodes' files, which are private.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.records import formats
from splitbrain.harness.records.options import Options
from splitbrain.harness.records.run import FAILED, KEPT, ProblemRecord, Results, TestRecord
from splitbrain.harness.records.spec import BaseSpec
from splitbrain.harness.store import paths
from splitbrain.harness.store.upgrade import upgrade
from splitbrain.harness.support.secrecy import Secrets, context
from splitbrain.harness.support.secrecy.context import HIDDEN as HIDDEN
from splitbrain.harness.support.secrecy.context import list_secrets, redact_source
from splitbrain.harness.support.secrecy.context import redact_configuration as redact_configuration

CONFIG_SUFFIXES = frozenset(
    ".json .yaml .yml .toml .conf .config .cnf .cfg .ini .properties .hcl .xml".split()  # noqa: SIM905
)

PRIVATE_OPTIONS = "nodes/options.json"

_ASSIGNING_FLAGS, _COMMAND_FLAGS = ("--setting", "--upgrade-to"), ("--agent", "--client")

_Spec = TypeVar("_Spec", bound=BaseSpec)


class _FreeOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of a run that can hold any text."""

    format: int = formats.PRIVATE_OPTIONS
    extra: dict[str, str] = {}
    upgrade_to: list[str] = []
    agent: list[str] | None = None
    client: list[str] | None = None


def list_option_secrets(options: BaseSpec | Options) -> list[str]:
    """Return the secrets in a run's settings and commands."""
    changes = [one.partition("=")[::2] for one in options.upgrade_to]
    commands = [shlex.join(map(str, one)) for one in (options.agent, options.client) if one]
    found = context.list_assigned_secrets([*(options.extra or {}).items(), *changes])
    return found + [one for text in (*commands, *options.upgrade_to) for one in _list_secrets_of_option(text)]


def list_option_build_ids(options: BaseSpec | Options) -> set[str]:
    """Return `context.list_build_ids` of a run's settings and commands."""
    texts = (
        *(options.extra or {}).values(),
        *options.upgrade_to,
        *(options.agent or ()),
        *(options.client or ()),
    )
    return {word for text in texts for word in context.list_build_ids(str(text))}


def _list_secrets_of_option(text: str) -> list[str]:
    return list_secrets(text, context.list_build_ids(text))


def _redact_option(text: str) -> str:
    return redact_source(text, context.list_build_ids(text))


def list_argument_secrets(words: Iterable[str]) -> list[str]:
    """Return the secrets in a run's command line."""
    found = []
    for flag, _, given in (word.partition("=") for word in words):
        if flag in _ASSIGNING_FLAGS:
            found += context.list_assigned_secrets([given.partition("=")[::2]])
        elif flag in _COMMAND_FLAGS:
            found += _list_secrets_of_option(given)
    return found


def drop_named_secrets(name: str, value: str) -> str:
    """Return the value of a setting without what is named like a secret. No record of a run has that."""
    return HIDDEN if context.has_secret_name(name) else redact_configuration(value)


def has_named_secret(word: str) -> bool:
    """Return whether a command-line argument is a setting of which no record has the whole value."""
    flag, _, given = word.partition("=")
    return flag in _ASSIGNING_FLAGS and HIDDEN in _drop_named_from_assignment(given.replace(HIDDEN, "x"))


def _drop_named_from_assignment(text: str) -> str:
    name, equals, value = text.partition("=")
    return f"{name}={drop_named_secrets(name, value)}" if equals else text


@lru_cache(maxsize=4096)
def redact_setting(name: str, value: str) -> str:
    """Return the value of a setting, which may be JSON, with its secrets hidden."""
    value = HIDDEN if context.is_password_name(name) else _redact_option(drop_named_secrets(name, value))
    return Secrets(context.list_assigned_secrets([(name, value)])).hide_values(value)


def redact_assignment(text: str) -> str:
    """Return `NAME=VALUE`, or else a command, with its secrets hidden."""
    name, equals, value = text.partition("=")
    return f"{name}={redact_setting(name, value)}" if equals and " " not in name else _redact_option(text)


def redact_argument(word: str) -> str:
    """Return a command-line argument with its secrets hidden."""
    flag, _, given = word.partition("=")
    if flag in _ASSIGNING_FLAGS and given:
        return f"{flag}={redact_assignment(given)}"
    return f"{flag}={_redact_option(given)}" if flag in _COMMAND_FLAGS and given else word


def hide_parameters(test: str, hide: Callable[[str], str]) -> str:
    """Apply `hide` to the parameters in a test's ID, which may come from the environment."""
    name, bracket, parameters = test.partition("[")
    return f"{name}{bracket}{hide(parameters)}"


def _redact_command(words: Sequence[str] | None, secrets: Secrets) -> list[str] | None:
    if words is None:
        return None
    line = shlex.join(words)
    if (hidden := _redact_option(secrets.hide_values(line))) == line:
        return [*words]
    with suppress(ValueError):  # a secret may have taken a quote with it
        return shlex.split(hidden)
    return hidden.split()


def hide_in_options(spec: _Spec, secrets: Secrets | None = None) -> _Spec:
    """Return a run's description with the secrets in its settings and commands hidden."""
    secrets = secrets or Secrets()
    return replace(
        spec,
        extra={name: secrets.hide_values(redact_setting(name, one)) for name, one in spec.extra.items()},
        upgrade_to=[secrets.hide_values(redact_assignment(one)) for one in spec.upgrade_to],
        agent=_redact_command(spec.agent, secrets),
        client=_redact_command(spec.client, secrets),
    )


def hide_in_record(record: TestRecord, secrets: Secrets) -> TestRecord:
    """Return the record as it may be published."""

    def hide_argument(word: str) -> str:
        flag, equals, given = redact_argument(word).partition("=")
        name = given[: given.find("=") + 1] if flag in _ASSIGNING_FLAGS else ""
        is_free = flag in (*_ASSIGNING_FLAGS, *_COMMAND_FLAGS)
        return f"{flag}{equals}{name}{secrets.hide_values(given[len(name) :])}" if is_free else word

    return replace(
        hide_in_options(record, secrets),
        command=[*map(hide_argument, record.command)],
        promise=secrets.hide_values(record.promise),
        **{name: secrets.hide_in(getattr(record, name)) for name in ("requests", "versions", "skipped")},
    )


def withhold_log_lines(results: Results) -> Results:
    """Return the results with only the name and the place of each logged error that no failure cites.

    No rule finds every secret in a program's own words. A name has none of their values.
    """
    titles: dict[str, str] = {}

    def withhold(error: LoggedError) -> LoggedError:
        titles[error.title] = error.name
        return replace(error, message=error.name, excerpt="", last_entries="")

    def withhold_in(problems: list[ProblemRecord]) -> list[ProblemRecord]:
        return [
            replace(one, error=withhold(one.error)) if one.error and one.error.line else one
            for one in problems
        ]

    def name_errors(text: str) -> str:
        for title in sorted(titles.keys() - cited, key=len, reverse=True):
            text = text.replace(f": {title}", f": {titles[title]}").replace(
                f"| {title}", f"| {titles[title]}"
            )
        return text

    results = replace(results, tolerated=withhold_in(results.tolerated))
    if results.outcome not in FAILED:
        results.log_findings = [*map(withhold, results.log_findings)]
    if results.outcome in KEPT:
        results.problems = withhold_in(results.problems)
    cited = {one.error.title for one in results.problems if one.error}
    return Secrets().hide_in(results, name_errors) if titles else results


def keep_private_options(directory: Path, options: Options, secrets: Secrets) -> None:
    """Store a run's options among the nodes' files, if test.json hides a part of them. Raises OSError."""
    kept = BaseSpec(
        extra={name: drop_named_secrets(name, str(one)) for name, one in (options.extra or {}).items()},
        upgrade_to=[*map(_drop_named_from_assignment, options.upgrade_to)],
        agent=None if options.agent is None else [*map(str, options.agent)],
        client=None if options.client is None else [*map(str, options.client)],
    )
    if hide_in_options(kept, secrets) != kept:
        free = msgspec.convert(kept, _FreeOptions, from_attributes=True)
        with open(directory / PRIVATE_OPTIONS, "wb", opener=paths.open_privately) as file:
            file.write(msgspec.json.encode(free) + b"\n")


def restore_options(record: TestRecord, directory: Path) -> TestRecord:
    """Return a stored record with those hidden options that its run has kept. Raises StoreError."""
    path = directory / PRIVATE_OPTIONS
    if paths.may_open_path(path, directory):
        with suppress(OSError, msgspec.MsgspecError, ValueError):
            data = paths.require_safe_path(path).read_bytes()
            kept = msgspec.structs.asdict(
                msgspec.json.decode(upgrade(path.name, data, path), type=_FreeOptions)
            )
            hidden = (name for name in kept if name != "format" and HIDDEN in str(getattr(record, name)))
            return replace(record, **{name: kept[name] for name in hidden})
    return record


def name_hidden_option(options: BaseSpec) -> str | None:
    """Return an option that lacks its secret, as in "--setting=password=VALUE", or None."""
    assignments = {
        "--setting": [f"{name}={value}" for name, value in options.extra.items()],
        "--upgrade-to": options.upgrade_to,
    }
    for flag, texts in assignments.items():
        for text in (one for one in texts if HIDDEN in one):
            return f"{flag}={text.partition('=')[0]}=VALUE"
    commands = {"--agent": options.agent, "--client": options.client}
    return next((f"{flag}=COMMAND" for flag, words in commands.items() if HIDDEN in str(words)), None)


def shorten_paths(text: str, directories: Iterable[Path]) -> str:
    """Make the paths below `directories` relative, and replace the home directory, which names the user."""
    for directory, short in [*((str(one), ".") for one in directories), (os.path.expanduser("~"), "~")]:
        if directory.count("/") > 1:  # "/app" may also begin the path of a request
            text = re.sub(rf"(?<![\w.-]){re.escape(directory)}(?![\w.-])", short, text)
    return text
