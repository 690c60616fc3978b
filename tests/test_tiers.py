"""The quick tier has a test of every package."""

from splitbrain import ROOT
from tests.support import imports, tiers

TESTS = [path.relative_to(ROOT / "tests").as_posix() for path in (ROOT / "tests").rglob("test_*.py")]

USED_WITHOUT_IMPORT = {
    "harness/scripted": "harness/scripted/test_cluster.py",
    "impl/simulation/shell": "impl/simulation/test_shell_invariants.py",
    "impl/watches": "impl/commands/test_watches.py",
}
"""The packages that their tests reach through a fixture or an agent."""


def test_each_package_is_used_by_a_file_of_the_quick_tier():
    sources = {path.relative_to(ROOT).as_posix() for path in imports.sources().values()}
    quick = [name for name in TESTS if tiers.is_in_tier(name, "quick")]
    imported = {found.target for name in quick for found in imports.find_imports(f"tests/{name}", sources)}
    used = {name.rpartition("/")[0] for name in imported}
    used |= {package for package, name in USED_WITHOUT_IMPORT.items() if name in quick}
    packages = {name.removesuffix("/__init__.py") for name in sources if name.endswith("/__init__.py")}
    assert not packages - used, "add a short test file of each to tests/support/tiers.py"
