"""`--help` lists each command and each option once, under a heading."""

import argparse
import re

import pytest

from splitbrain.harness import cli, options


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
    assert headings["nemesis"] == headings["interval"] != headings["workload"]
