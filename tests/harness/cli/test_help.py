"""`--help` lists each command and each option once, under a heading."""

import argparse
import re
import shlex

import pytest

from splitbrain.harness import cli, options
from splitbrain.harness.cli._help import COMMAND_GROUPS


def read_help(capsys, *command):
    with pytest.raises(SystemExit):
        cli.main([*command, "--help"])
    return capsys.readouterr().out


@pytest.mark.parametrize("columns", [10, 80, 200])
def test_every_command_is_in_one_group(columns, capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", str(columns))
    actions = cli.dispatch._build_parser()._actions
    (commands,) = (action for action in actions if isinstance(action, argparse._SubParsersAction))
    listed = re.findall(r"^    (\w+)  ", read_help(capsys), re.M)
    assert sorted(listed) == sorted(commands.choices)


@pytest.mark.parametrize("command", ["test", "hunt", "night", "sweep", "shrink"])
def test_the_options_of_a_run_are_grouped_by_subject(command, capsys):
    rows = [
        (name, section.splitlines()[0])
        for section in read_help(capsys, command).split("\n\n")
        for name in re.findall(r"^  --([\w-]+)", section, re.M)
    ]
    headings = dict(rows)
    assert len(headings) == len(rows)
    assert all(headings[name] != headings["limit"] for name in options.list_option_names(command))
    assert headings["moment"] == headings["interval"] != headings["concurrency"]


@pytest.mark.parametrize("command", [name for names in COMMAND_GROUPS.values() for name in names])
def test_a_help_begins_with_an_example_and_few_options_and_omits_none(command, capsys):
    usage, example, *sections = read_help(capsys, command).split("\n\n")
    assert len(usage.splitlines()) == 1
    words = shlex.split(example)
    assert words[:3] == ["example:", "splitbrain", command]
    parser = cli.dispatch._build_parser()
    parser.parse_args(words[2:])  # exits if the example is wrong

    groups = [flags for section in sections if (flags := re.findall(r"^  (-[\w-]+)", section, re.M))]
    assert len(groups[0]) <= 10
    (commands,) = parser._get_positional_actions()
    declared = [action.option_strings[0] for action in commands.choices[command]._get_optional_actions()]
    assert sorted(flag for flags in groups for flag in flags) == sorted(declared)


def test_the_usual_options_come_first(capsys):
    assert re.search(r"^(.*):\n  (-\S+)", read_help(capsys, "hunt"), re.M).groups() == (
        "usual options",
        "--system",
    )


@pytest.mark.parametrize(
    ("word", "end"), [("--checklist-only", "; did you mean --checklist?"), ("--zzz", "arguments: --zzz")]
)
def test_an_unknown_option_gets_the_nearest_one_of_its_command(word, end, capsys):
    with pytest.raises(SystemExit):
        cli.main(["hunt", word])
    assert capsys.readouterr().err.endswith(f"{end}\n")
