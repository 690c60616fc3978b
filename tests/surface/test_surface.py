"""Programs, scripts and plans that follow the manual of the last release keep working.

`surface.py` explains the frozen files. Remove a line from them only for a change that the changelog lists
with its upgrade step.
"""

import argparse
import json
import sys
from pathlib import Path
from types import ModuleType

import pytest

from splitbrain.checkers.elle.cli import main as elle
from splitbrain.harness.cli import main as splitbrain
from splitbrain.harness.store import EXIT_CODES
from splitbrain.impl import program
from splitbrain.impl.__main__ import main as proconsul
from tests.surface import surface

RELEASE = Path(__file__).with_name("2e1fb4ce")


def test_public_names_keep_their_signatures():
    assert surface.broken_names((RELEASE / "names.txt").read_text()) == []


def test_commands_keep_their_options_and_the_agent_its_routes():
    assert surface.broken_interfaces((RELEASE / "interfaces.txt").read_text(), surface.interfaces()) == []


def exit_code(main, *words):
    try:
        return main(list(words))
    except SystemExit as error:
        return error.code


def test_a_night_plan_keeps_its_keys(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert exit_code(splitbrain, "night", "--list", str(RELEASE / "night.toml")) == 0, capsys.readouterr().err


def test_outcomes_keep_their_exit_codes():
    frozen = {"valid": 0, "allowed": 0, "invalid": 1, "unknown": 2, "no liveness": 3, "crashed": 4}
    assert (frozen | {"injection failed": 5, "setup failed": 5}).items() <= EXIT_CODES.items()
    assert (program.BUG, program.MACHINE_ERROR) == (70, 71)


@pytest.mark.parametrize(
    ("main", "words", "code"),
    [
        (splitbrain, "check --model=counter-bounds valid.json", 0),
        (splitbrain, "check --model=counter-bounds invalid.json", 1),
        (splitbrain, "check --model=counter-bounds broken.json", 65),
        (splitbrain, "check missing.json", 64),
        (splitbrain, "check --nonsense", 64),
        (splitbrain, "nonsense", 64),
        (elle, "-m counter valid.json", 0),
        (elle, "-m counter invalid.json", 1),
        (elle, "-m counter --nonsense valid.json", 1),
        (elle, "-m counter broken.json", 255),
        (elle, "-m counter missing.json", 255),
        (proconsul, "version", 0),
        (proconsul, "kv get -nonsense", 1),
        (proconsul, "nonsense", 127),
        (proconsul, "agent -nonsense", 64),
        (proconsul, "agent -config-file=broken.json", 65),
    ],
)
def test_commands_keep_their_exit_codes(main, words, code, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])  # `check --model` adds the current directory
    for name, total in (("valid", 1), ("invalid", 7)):
        events = [("invoke", "add", 1), ("ok", "add", 1), ("invoke", "read", None), ("ok", "read", total)]
        history = [{"process": 0, "type": kind, "f": f, "value": value} for kind, f, value in events]
        Path(f"{name}.json").write_text(json.dumps(history))
    Path("broken.json").write_text("[{")
    assert exit_code(main, *words.split()) == code


# --- Negative controls -------------------------------------------------------------------------------------

LIBRARY = """
from typing import Protocol, runtime_checkable
LIMIT = 1
def check(history, model=None, *, strict=False): ...
@runtime_checkable
class Store(Protocol):
    name: str
    async def read(self, key): ...
"""


def library(source):
    module = ModuleType("library")
    exec(source, vars(module))
    return module


@pytest.mark.parametrize(
    ("old", "new", "is_compatible"),
    [
        ("LIMIT = 1", "LIMIT = MORE = 2", True),
        ("model=None,", "model=None, jobs=1,", True),
        ("*, strict", "strict", True),
        ("history,", "history=(),", True),
        ("LIMIT", "BOUND", False),
        ("history", "events", False),
        ("history, model=None", "model=None, history=None", False),
        ("model=None", "model", False),
        ("model=None, *", "*, model=None", False),
        (", *, strict=False", "", False),
        ("strict=False", "strict=False, jobs", False),
        ("async def", "def", False),
        ("self, key", "self", False),
        ("name: str", "", False),
        ("name: str", "def name(self): ...", False),
        ("name: str", "name: str; size: int", False),
        ("class Store", "class Shop", False),
    ],
)
def test_only_an_incompatible_change_of_a_module_is_reported(old, new, is_compatible):
    frozen = surface.describe_module(library(LIBRARY), ["LIMIT", "check", "Store"])
    broken = surface.broken_names(frozen, lambda _: library(LIBRARY.replace(old, new)))
    assert (broken == []) == is_compatible, broken


@pytest.mark.parametrize(("member", "is_compatible"), [("size: int = 0", True), ("size: int", False)])
def test_a_protocol_that_adapters_inherit_may_gain_a_member_with_a_default(member, is_compatible):
    old = "from typing import Protocol\nclass System(Protocol):\n    name: str\n"
    frozen = surface.describe_module(library(old), ["System"])
    assert (surface.broken_names(frozen, lambda _: library(f"{old}    {member}")) == []) == is_compatible


def test_a_removed_module_is_reported():
    assert surface.broken_names("[splitbrain.gone]\nname\n") == [
        "splitbrain.gone: No module named 'splitbrain.gone'"
    ]


def command(arguments):
    parser = argparse.ArgumentParser()
    for name, settings in arguments.items():
        if settings is not None:
            parser.add_argument(name, **settings)
    return surface.options_of("command", parser)


@pytest.mark.parametrize(
    ("change", "is_compatible"),
    [
        ({"--jobs": {}}, True),
        ({"--reads": {"choices": "abc"}}, True),
        ({"--reads": {}}, True),
        ({"store": {"nargs": "*"}}, True),
        ({"--list": None}, False),
        ({"--list": {}}, False),
        ({"--reads": {"choices": "a"}}, False),
        ({"--jobs": {"required": True}}, False),
        ({"store": {}}, False),
        ({"store": None}, False),
    ],
)
def test_only_an_incompatible_change_of_a_command_is_reported(change, is_compatible):
    old = {"--reads": {"choices": "ab"}, "--list": {"action": "store_true"}, "store": {"nargs": "?"}}
    broken = surface.broken_interfaces(surface.describe_interfaces(command(old)), command(old | change))
    assert (broken == []) == is_compatible, broken


def test_a_removed_route_or_method_is_reported():
    frozen = "route /v1/kv/: GET PUT\nroute /v1/txn: PUT\n"
    assert surface.broken_interfaces(frozen, {"route /v1/kv/": ["GET", "POST"]}) == [
        "route /v1/kv/: PUT removed",
        "route /v1/txn: removed",
    ]
