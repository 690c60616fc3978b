"""General code decides by a world's traits, and never by its name."""

import ast
import sys
from types import SimpleNamespace

import pytest

from splitbrain.harness.options import WrongOption, parse_run_options
from splitbrain.harness.options.validate import validate_options
from splitbrain.harness.worlds import WorldTraits
from splitbrain.harness.worlds.catalogue import WORLDS, get_world_traits
from splitbrain.harness.worlds.memory import Memory
from tests.support.imports import sources

CONSTANTS = {"SIMULATED_WORLD", "REAL_WORLD", "IN_MEMORY"}
CONSTANTS |= {f"{path.partition(':')[2]}.name" for path in WORLDS.values()}


def list_name_comparisons(text):
    """Return the lines that compare something with the name of a built-in world."""
    lines = []
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Compare):
            operands = [node.left, *node.comparators]
        elif isinstance(node, ast.Match):
            operands = [node.subject, *(case.pattern for case in node.cases)]
        else:
            continue
        parts = [part for operand in operands for part in ast.walk(operand)]
        words = {part.value for part in parts if isinstance(part, ast.Constant)}
        names = {ast.unparse(part) for part in parts if isinstance(part, ast.Name | ast.Attribute)}
        names |= {part.attr for part in parts if isinstance(part, ast.Attribute)}
        if not any("world" in name.lower() for name in names):
            words -= {"memory"}  # also a fault and a system
        if words & WORLDS.keys() or names & CONSTANTS:
            lines.append(node.lineno)
    return lines


def test_no_code_outside_the_worlds_compares_their_names():
    found = [
        f"{file}:{line}"
        for module, file in sources().items()
        if not module.startswith(("harness.worlds", "impl"))
        if any(word in file.read_text() for word in (*CONSTANTS, *(f'"{name}"' for name in WORLDS)))
        for line in list_name_comparisons(file.read_text())
    ]
    assert not found, "use get_world_traits(name):\n" + "\n".join(found)


@pytest.mark.parametrize(
    ("text", "is_found"),
    [
        ('record.world == "sim"', True),
        ('name not in ("ssh", "kubernetes")', True),
        ('"memory" != options.world', True),
        ("name == options.SIMULATED_WORLD", True),
        ("name != Sim.name", True),
        ('match name:\n    case "docker": pass', True),
        ('kind == "memory"', False),
        ("world == scenario.world", False),
        ('create_world("sim")', False),
    ],
)
def test_each_form_of_a_comparison_is_found(text, is_found):
    assert bool(list_name_comparisons(text)) == is_found


@pytest.fixture
def define_world(monkeypatch):
    def define(**attributes):
        monkeypatch.setitem(sys.modules, "my_worlds", SimpleNamespace(Own=type("Own", (Memory,), attributes)))
        return "my_worlds:Own"

    return define


@pytest.mark.parametrize("attributes", [{}, {"traits": ["the user's own data"]}])
def test_a_world_that_declares_nothing_has_the_defaults(define_world, attributes):
    assert get_world_traits(define_world(**attributes)) == WorldTraits()


def test_options_are_checked_against_the_traits_of_a_users_world(define_world):
    options = parse_run_options(["--system=memory", "--world=my_worlds:Own", "--speed=2"])
    define_world()
    validate_options(options)
    define_world(traits=WorldTraits(has_processes=False))
    with pytest.raises(WrongOption, match="the my_worlds:Own world has none"):
        validate_options(options)


def test_a_users_world_is_never_replaced_by_the_simulator(define_world):
    expected = WorldTraits(has_processes=False, has_spare_nodes=True)
    assert get_world_traits(define_world(traits=get_world_traits("sim"))) == expected


def test_the_name_in_a_stored_record_imports_nothing(tmp_path, monkeypatch):
    (tmp_path / "their_worlds.py").write_text("raise SystemExit")
    monkeypatch.syspath_prepend(tmp_path)
    assert get_world_traits("their_worlds:Own") == get_world_traits("gone") == WorldTraits()
