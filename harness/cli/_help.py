"""The layout of `splitbrain --help`, and of each subcommand's help."""

from __future__ import annotations

import argparse
import textwrap
from collections.abc import Mapping
from typing import NamedTuple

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

    example: str
    """The arguments of a typical call."""
    usual_options: str = ""
    """Up to ten flags, separated by spaces. A command with few options needs no selection."""


INTRODUCTIONS = {
    "init": Introduction("command example"),
    "doctor": Introduction(""),
    "hosts": Introduction("inventory.ini:db"),
    "completion": Introduction("bash"),
    "test": Introduction(
        "--system=store.toml --nemesis=partition --time-limit=30",
        "--system --workload --nemesis --nodes --time-limit --rate --setting --seed --again --trust",
    ),
    "hunt": Introduction(
        "--system=store.toml --budget=10min",
        "--system --budget --workload --nemesis --setting --agent --jobs --resume --store --json",
    ),
    "sweep": Introduction(
        "--seeds=0:50 --workload=register",
        "--seeds --budget --system --workload --nemesis --nodes --fail-fast --failures --jobs",
    ),
    "night": Introduction("night.toml --budget=8h", "--budget --list --resume --jobs --store --json"),
    "survey": Introduction("--short etcd"),
    "bugs": Introduction("proconsul"),
    "check": Introduction("--model=cas-register history.edn", "--model --initial --trust --json"),
    "shrink": Introduction("store/latest --trust --out=small.json", "--out --trust --runs"),
    "replay": Introduction("small.json --trust", "--trust --budget --agent --setting --world --bisect"),
    "keep": Introduction(
        'store/latest --trust --reason="See our ticket 412."', "--reason --trust --name --into --key --budget"
    ),
    "export": Introduction("store/latest history.edn"),
    "serve": Introduction("--port=8000"),
    "compare": Introduction("2026-03-04 2026-03-05"),
    "index": Introduction("store"),
    "clean": Introduction("--keep=3"),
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


def introduce_commands(commands: Mapping[str, CommandParser]) -> None:
    """Give each subcommand's parser its entry of `INTRODUCTIONS`."""
    for name, parser in commands.items():
        parser.introduce(INTRODUCTIONS[name])


class GroupedCommandsFormatter(_WholeWordsFormatter):
    """A help formatter that lists subcommands by `COMMAND_GROUPS`, and keeps the line breaks of texts."""

    def _format_action(self, action: argparse.Action) -> str:
        if not isinstance(action, argparse._SubParsersAction):
            return super()._format_action(action)
        summaries = {command.dest: command.help for command in action._get_subactions()}
        column = max(map(len, summaries)) + 6
        lines = []
        for heading, names in COMMAND_GROUPS.items():
            lines.append(f"  {heading}:")
            for name in names:
                lines += textwrap.wrap(
                    summaries.get(name) or "",
                    max(self._width, 2 * column),
                    initial_indent=f"    {name}".ljust(column),
                    subsequent_indent=" " * column,
                )
            lines.append("")
        return "\n".join(lines)
