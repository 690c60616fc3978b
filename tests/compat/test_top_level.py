"""The old top-level names `harness`, `checkers`, ... They need the project installed by pip."""

import pytest

from splitbrain import ROOT
from splitbrain._compat.moved import TOP_LEVEL

SAME_MODULES = (
    "import impl.durations, nemesis, splitbrain.impl.formats.durations, splitbrain.nemesis\n"
    "assert impl.durations is splitbrain.impl.formats.durations and nemesis is splitbrain.nemesis\n"
    "assert nemesis.__spec__.name == 'splitbrain.nemesis'"
)


@pytest.mark.parametrize("in_clone", [False, True])
def test_an_old_name_is_the_same_module_and_warns_at_the_importing_line(in_clone, run, tmp_path):
    output = run("python -c", SAME_MODULES, cwd=ROOT if in_clone else tmp_path)
    assert "<string>:1: DeprecationWarning: impl.durations has moved to splitbrain.impl.formats." in output


LATE_FINDER = """
import importlib.machinery, sys
class Late:
    def find_spec(name, path=None, target=None):
        return importlib.machinery.PathFinder.find_spec(name, ["elsewhere"]) if name == "nemesis" else None
sys.meta_path.append(Late)
"""


@pytest.mark.parametrize("first", ["pass", "import splitbrain"])
def test_the_users_modules_come_first(first, run, tmp_path):
    files = ("harness/__init__.py", "harness/own.py", "checkers/own.py", "impl.py", "elsewhere/nemesis.py")
    for name in files:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("OWN = True\n")
    code = (
        f"{first}{LATE_FINDER}"
        "from importlib import import_module, util\n"
        "assert all(import_module(name).OWN for name in ('harness.own', 'checkers.own', 'impl', 'nemesis'))\n"
        "assert not util.find_spec('harness.history') and not util.find_spec('checkers.models')\n"
    )
    assert run("python -W error -c", code) == ""


def test_a_users_module_named_splitbrain_does_not_break_their_other_imports(run, tmp_path):
    (tmp_path / "splitbrain.py").touch()
    (tmp_path / "workloads.py").write_text("print('own')")
    assert run("python -c", "import workloads") == "own\n"


def test_a_missing_submodule_is_reported_by_the_name_that_was_asked_for(run):
    assert "No module named 'impl.nonsense'" in run("python -c", "import impl.nonsense", code=1)


def test_the_startup_file_imports_nothing_and_knows_every_name(run):
    text = (ROOT / "splitbrain/_compat/splitbrain-compat.pth").read_text()
    assert repr(TOP_LEVEL) in text
    code = f"import sys; before = set(sys.modules); exec({text!r}); print(set(sys.modules) - before)"
    assert run("python -S -c", code) == "set()\n"
