"""The quick tier has a test of every package."""

import re
from types import SimpleNamespace

import pytest

from splitbrain import ROOT
from tests.support import imports, tiers

USED_WITHOUT_IMPORT = {
    "harness/campaigns": "harness/campaigns/night/test_scheduler.py",
    "checkers/_invariant": "checkers/test_invariant.py",
    "harness/scripted": "harness/scripted/test_cluster.py",
    "impl/simulation/shell": "impl/simulation/test_shell_invariants.py",
    "impl/watches": "impl/commands/test_watches.py",
}
"""The packages that their tests reach through a fixture, an agent or a public module."""


def test_each_package_is_used_by_a_file_of_the_quick_tier():
    sources = {path.relative_to(ROOT).as_posix() for path in imports.sources().values()}
    quick = tiers.read_quick_tier()
    imported = {found.target for name in quick for found in imports.find_imports(f"tests/{name}", sources)}
    used = {name.rpartition("/")[0] for name in imported}
    used |= {package for package, name in USED_WITHOUT_IMPORT.items() if name in quick}
    packages = {name.removesuffix("/__init__.py") for name in sources if name.endswith("/__init__.py")}
    assert not packages - used, "add a short test file of each to tests/quick.txt"


def test_the_main_job_is_in_the_quick_tier():
    name, test = "end_to_end/test_promises_kept.py", "test_proconsul_keeps_its_promises_under"
    assert f"def {test}(" in (ROOT / "tests" / name).read_text()
    assert tiers.has_test(name, test)


def test_the_list_names_only_what_exists():
    """Otherwise a slow test would return to the quick tier when it is renamed."""
    for name, slow_tests in tiers.read_quick_tier().items():
        defined = re.findall(r"^(?:async def |def |class )?(\w+)", (ROOT / "tests" / name).read_text(), re.M)
        assert slow_tests.keys() <= set(defined), name


@pytest.fixture
def use_list(tmp_path, monkeypatch):
    monkeypatch.setattr(tiers, "LIST", tmp_path / "quick.txt")
    monkeypatch.setattr(tiers, "read_quick_tier", tiers.read_quick_tier.__wrapped__)
    return tiers.LIST.write_text


def test_the_tier_has_the_listed_files_without_their_slow_tests(use_list):
    use_list("test_a.py\ntest_b.py\n    except Slow\n    first 1 of test_cases\n")
    is_quick = {
        "tests/test_a.py::test_it": True,
        "tests/test_b.py::test_it": True,
        "tests/test_b.py::Slow::test_it": False,
        "tests/test_b.py::test_cases[a::b]": True,
        "tests/test_b.py::test_cases[c]": False,
        "tests/test_new.py::test_it": False,
    }
    selected = {item.nodeid for item in tiers.select([SimpleNamespace(nodeid=test) for test in is_quick])}
    assert {test: test in selected for test in is_quick} == is_quick


def test_a_wrong_line_is_refused_with_its_number(use_list):
    use_list("test_a.py\n    without test_it\n")
    with pytest.raises(ValueError, match=r"quick\.txt:2: expected"):
        tiers.read_quick_tier()


def test_a_tier_over_its_budget_names_its_slowest_functions():
    durations = {"a.py::test_one@a.py": 30, "a.py::test_cases[1]": 20, "a.py::test_cases[2]": 20}
    reports = [SimpleNamespace(nodeid=test, duration=seconds) for test, seconds in durations.items()]
    assert tiers.describe_overrun(tiers.BUDGET_SECONDS, reports) is None
    lines = tiers.describe_overrun(tiers.BUDGET_SECONDS + 1, reports).splitlines()
    assert [line.split() for line in lines[1:]] == [
        ["40.0", "s", "a.py::test_cases"],
        ["30.0", "s", "a.py::test_one"],
    ]
