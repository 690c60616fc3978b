"""Writes docs/reference/cli.md from the parsers: `python -m tests.docs.generate_cli`.

It reads the parsers' actions, because their help output depends on the terminal and on Python's version.
"""

import argparse
from pathlib import Path

from splitbrain.checkers.elle import cli as elle
from splitbrain.harness import cli
from splitbrain.impl import commands as proconsul
from splitbrain.impl.settings import flags as agent_flags

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "cli.md"
HEAD = """# Commands and options

`python -m tests.docs.generate_cli` writes this page. [Outcomes](results.md) has the exit codes."""


def escape(text):
    """Return the text on one line, with Markdown's special characters escaped outside code spans."""
    parts = " ".join(text.split()).split("`")
    parts[::2] = [part.replace("<", "&lt;").replace("*", r"\*") for part in parts[::2]]
    return "`".join(parts)


def format_table(rows):
    lines = [" | ".join(escape(cell).replace("|", r"\|") for cell in row) for row in rows]
    return "\n".join(["| argument | meaning |", "|---|---|", *(f"| {line} |" for line in lines)]) * bool(rows)


def format_sentence(text):
    return escape(text[:1].upper() + text[1:].removesuffix(".") + ".")


def describe_action(action):
    value = action.metavar or "|".join(action.choices or [action.dest.upper()])
    if not action.option_strings:
        name = {"?": f"[{value}]", "*": f"[{value}...]", "+": f"{value}..."}.get(action.nargs, value)
    else:
        name = ", ".join(action.option_strings) + ("" if action.nargs == 0 else f" {value}")
    return f"`{name}`", (action.help or "") % vars(action)


def describe_actions(actions):
    return [
        describe_action(action)
        for action in actions
        if action.dest != "help" and action.help != argparse.SUPPRESS
    ]


def describe_parser(parser):
    return describe_actions(action for group in parser._action_groups for action in group._group_actions)


def describe_splitbrain():
    parser = cli.dispatch._build_parser()
    (commands,) = (one for one in parser._actions if isinstance(one, argparse._SubParsersAction))
    run_options = describe_parser(commands.choices["test"])
    yield "## Options of a run"
    yield "`splitbrain test` and the [pytest plugin](../how-to/pytest.md) take these options."
    for group in commands.choices["test"]._action_groups:
        if rows := describe_actions(group._group_actions):
            yield f"### {group.title[0].upper()}{group.title[1:]}"
            yield format_table(rows)
    yield "## splitbrain"
    yield f"{escape(parser.description)} `splitbrain --version` prints the version."
    for summary in commands._choices_actions:
        command = commands.choices[summary.dest]
        rows = describe_parser(command)
        shared = [row for row in rows if row in run_options]
        yield f"### splitbrain {summary.dest}"
        yield f"```sh\n{command.example}\n```"
        yield " ".join(
            map(format_sentence, filter(None, [command.description or summary.help, command.epilog]))
        )
        yield format_table([row for row in rows if row not in shared])
        if shared:
            names = ", ".join(f"{name.split()[0].rstrip('`')}`" for name, _ in shared)
            yield f"It takes these [options of a run](#options-of-a-run): {names}."


def describe_elle():
    parser = elle._build_parser()
    yield "## elle-py"
    yield f"`{parser.usage}`"
    yield escape(parser.description)
    yield format_table(describe_parser(parser))


def describe_flag(flag):
    return f"`-{flag.name}{'' if isinstance(flag.default, bool) else f'=<{flag.value}>'}`", flag.about


def describe_proconsul():
    commands = [command for command in proconsul.load_commands().values() if command.run is not None]
    every_flag = [describe_flag(flag) for command in commands for flag in command.flags]
    common = [row for row in dict.fromkeys(every_flag) if every_flag.count(row) > len(commands) / 3]
    yield "## proconsul"
    yield "Flags come before arguments. The commands that talk to an agent share these flags:"
    yield format_table(common)
    for command in commands:
        rows = list(map(describe_flag, command.flags))
        yield f"### proconsul {command.name}"
        if command.name == "agent":
            yield f"```text\n{agent_flags.format_usage()}\n```"
            continue
        yield f"`proconsul {command.name} {command.arguments}`" * bool(command.arguments)
        yield escape(command.about or f"{command.summary}.")
        yield format_table([row for row in rows if row not in common])
        if shared := [f"`-{flag.name}`" for flag in command.flags if describe_flag(flag) in common]:
            names = "" if len(shared) == len(common) else f" {', '.join(shared)}"
            yield f"It takes the [shared flags](#proconsul){names}."


def render():
    blocks = [HEAD, *describe_splitbrain(), *describe_elle(), *describe_proconsul()]
    return "\n\n".join(filter(None, blocks)) + "\n"


if __name__ == "__main__":
    PAGE.write_text(render())
