"""The layout of `splitbrain --help`."""

from __future__ import annotations

import argparse
import textwrap

COMMAND_GROUPS = {
    "set up": ("init", "doctor", "hosts", "completion"),
    "run a system under faults": ("test", "hunt", "sweep", "night", "survey", "bugs"),
    "examine a history or a failure": ("check", "shrink", "replay", "keep", "export"),
    "manage stored results": ("serve", "compare", "index", "clean"),
}
"""Every subcommand, under its heading."""

FIRST_STEPS = """\
Start with:
  splitbrain test --workload=register --nemesis=partition

`splitbrain COMMAND --help` lists a command's options. In the sources, docs/how-to/choose.md says when to \
use test, hunt, sweep, night and survey."""


class GroupedCommandsFormatter(argparse.HelpFormatter):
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

    def _fill_text(self, text: str, width: int, indent: str) -> str:
        return "\n".join(
            textwrap.fill(line, width, break_on_hyphens=False, break_long_words=False)
            for line in text.splitlines()
        )
