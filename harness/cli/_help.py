"""The layout of `splitbrain --help`, and of each subcommand's help."""

from __future__ import annotations

import argparse
import textwrap
from collections.abc import Mapping
from typing import Any, NamedTuple

COMMAND_GROUPS = {
    "set up": ("init", "doctor", "hosts", "completion"),
    "run a system under faults": ("test", "hunt", "sweep", "night", "survey", "bugs"),
    "examine a history or a failure": ("check", "shrink", "replay", "keep", "export"),
    "manage stored results": ("serve", "compare", "index", "clean"),
}
"""Every subcommand, under its heading."""

FIRST_STEPS = """\
Try it on the included system:
  splitbrain test --workload=register --nemesis=partition

Then describe your own program (docs/tutorials/own-program.md), and run:
  splitbrain test --system=store.toml --nemesis=none
  splitbrain hunt --system=store.toml --budget=10min

`splitbrain COMMAND --help` has an example and the options of each command."""


class Introduction(NamedTuple):
    """The beginning of a subcommand's help."""

    summary: str
    """Its line in the list of commands."""
    example: str
    """The arguments of a typical call."""
    usual_options: str = ""
    """Up to ten flags, separated by spaces. A command with few options needs no selection."""


INTRODUCTIONS = {
    "init": Introduction(
        "write a system file for your Compose project, or a working example", "command example"
    ),
    "doctor": Introduction("list the worlds, faults and systems that this machine supports", ""),
    "hosts": Introduction("list the machines that a value of --hosts selects", "inventory.ini:db"),
    "completion": Introduction("print a shell's completion script", "bash"),
    "test": Introduction(
        "run workloads against a system under faults, and check the results",
        "--system=store.toml --nemesis=partition --time-limit=30",
        "--system --workload --nemesis --nodes --time-limit --rate --setting --seed --again --trust",
    ),
    "hunt": Introduction(
        "search for bugs with short trials that have random workloads, faults and settings",
        "--system=store.toml --budget=10min",
        "--system --budget --workload --nemesis --setting --agent --jobs --resume --store --json",
    ),
    "sweep": Introduction(
        "run many seeds in the simulator, and save every failure",
        "--seeds=0:50 --workload=register",
        "--seeds --budget --system --workload --nemesis --nodes --fail-fast --failures --jobs",
    ),
    "night": Introduction(
        "do the runs and hunts of a night file within a time budget, as in CI",
        "night.toml --budget=8h",
        "--budget --list --resume --jobs --store --json",
    ),
    "survey": Introduction("reproduce the known results of real systems, as a table", "--short etcd"),
    "bugs": Introduction("list the known bugs that --bug=NAME can inject", "proconsul"),
    "check": Introduction(
        "check stored runs or external histories",
        "--model=cas-register history.edn",
        "--model --initial --trust --json",
    ),
    "shrink": Introduction(
        "shrink a failed run or scenario, and print it as a test",
        "store/latest --trust --out=small.json",
        "--out --trust --runs",
    ),
    "replay": Introduction(
        "run a scenario again, and write its report",
        "small.json --trust",
        "--trust --budget --agent --setting --world --bisect",
    ),
    "keep": Introduction(
        "accept a failure as known, and keep it to prove its fix",
        'store/latest --trust --reason="See our ticket 412."',
        "--reason --trust --name --into --key --budget",
    ),
    "export": Introduction("write a history as Jepsen's EDN or elle-cli's JSON", "store/latest history.edn"),
    "serve": Introduction("serve a store's pages to a browser", "--port=8000"),
    "compare": Introduction("compare two runs, nights or versions", "2026-03-04 2026-03-05"),
    "index": Introduction("rebuild the index pages of a store", "store"),
    "clean": Introduction("delete old runs from a store", "--keep=3"),
}


class _WholeWordsFormatter(argparse.HelpFormatter):
    """A help formatter that never breaks a line inside a name such as `crash-point`."""

    def _split_lines(self, text: str, width: int) -> list[str]:
        return textwrap.wrap(text, width, break_on_hyphens=False, break_long_words=False)

    def _fill_text(self, text: str, width: int, indent: str) -> str:
        return "\n".join("\n".join(self._split_lines(line, width)) for line in text.splitlines())


class CommandParser(argparse.ArgumentParser):
    """A parser whose help can begin with an example and the usual options."""

    example = ""

    def introduce(self, introduction: Introduction) -> None:
        """Arrange the help. Call this once, after all options have been added."""
        self.example = f"{self.prog} {introduction.example}".rstrip()
        self.formatter_class = _WholeWordsFormatter
        self.usage = self.usage or self._format_short_usage()
        usual_actions = [self._option_string_actions[flag] for flag in introduction.usual_options.split()]
        if not usual_actions:
            return
        # argparse has no public way to move an option or a group.
        positionals, ungrouped, *subjects = self._action_groups
        for group in self._action_groups:
            group._group_actions = [action for action in group._group_actions if action not in usual_actions]
        usual = self.add_argument_group("usual options")
        usual._group_actions = usual_actions
        ungrouped.title = "other options"
        self._action_groups = [positionals, usual, *subjects, ungrouped]

    def _format_short_usage(self) -> str:
        """Return a usage that names only the positional arguments."""
        formatter = self._get_formatter()
        arguments = [formatter._format_args(action, action.dest) for action in self._get_positional_actions()]
        return " ".join(["%(prog)s [options]", *arguments])

    def format_help(self) -> str:
        text = super().format_help()
        return text.replace("\n\n", f"\n\nexample:\n  {self.example}\n\n", 1) if self.example else text


class Commands(argparse._SubParsersAction):  # type: ignore[type-arg]
    """The subcommands. Each gets its summary from `INTRODUCTIONS`, for the shells' completion."""

    def add_parser(self, name: str, **options: Any) -> Any:
        return super().add_parser(name, help=INTRODUCTIONS[name].summary, **options)


def introduce_commands(commands: Mapping[str, CommandParser]) -> None:
    """Give each subcommand's parser its entry of `INTRODUCTIONS`."""
    for name, parser in commands.items():
        parser.introduce(INTRODUCTIONS[name])


class GroupedCommandsFormatter(_WholeWordsFormatter):
    """A help formatter that lists subcommands by `COMMAND_GROUPS`, and keeps the line breaks of texts."""

    def _format_action(self, action: argparse.Action) -> str:
        if not isinstance(action, argparse._SubParsersAction):
            return super()._format_action(action)
        column = max(map(len, INTRODUCTIONS)) + 6
        lines = []
        for heading, names in COMMAND_GROUPS.items():
            lines.append(f"  {heading}:")
            for name in names:
                lines += textwrap.wrap(
                    INTRODUCTIONS[name].summary,
                    max(self._width, 2 * column),
                    initial_indent=f"    {name}".ljust(column),
                    subsequent_indent=" " * column,
                )
            lines.append("")
        return "\n".join(lines)
