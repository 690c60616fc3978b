"""The stable paths work from an installed wheel, outside the clone."""

import shutil
import site
import sys
import sysconfig
from pathlib import Path

import pytest

from tests.installation.sources import ROOT, list_files

pytestmark = pytest.mark.nightly

STABLE = """
import importlib, pkgutil, sys, splitbrain.checkers

assert splitbrain.__file__.startswith(sys.prefix)
assert all(hasattr(splitbrain, name) for name in splitbrain.__all__)
checkers = [one.name for one in pkgutil.walk_packages(splitbrain.checkers.__path__, "splitbrain.checkers.")]
assert "splitbrain.checkers.counter" in checkers
for name in (name for name in checkers if "._" not in name):
    importlib.import_module(name)
for name in (
    "harness.plugin", "harness.simulation.strategies", "harness.scenarios.scenario",
    "harness.scenarios.script", "harness.systems", "harness.worlds.conformance",
    "impl.simulation.gossip.pool",
):
    importlib.import_module("splitbrain." + name)
assert not importlib.util.find_spec("harness")
for name in ("harness.cli", "checkers.elle.cli", "impl.__main__"):
    assert callable(pkgutil.resolve_name(f"splitbrain.{name}:main"))
"""


@pytest.fixture
def scripts(installed, tmp_path_factory):
    """The `bin` of a new environment with the wheel. It borrows the tests' libraries, but no .pth file."""
    directory = tmp_path_factory.mktemp("wheel")
    for name in list_files():
        if not name.startswith("tests/"):
            (directory / "sources" / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, directory / "sources" / name, follow_symlinks=False)
    build = "from setuptools import build_meta; build_meta.build_wheel('dist')"
    installed("python -P -c", build, cwd=directory / "sources")
    (wheel,) = directory.glob("sources/dist/*.whl")
    environment = directory / "venv"
    installed("python -m venv --without-pip", environment)
    installed("python -m pip --python", environment, "install", "--no-deps", "--no-index", wheel)
    packages = sysconfig.get_path("purelib", "venv", {"base": environment})
    Path(packages, "libraries.pth").write_text("\n".join(site.getsitepackages([sys.prefix])))
    return environment / "bin"


def test_stable_paths_work(scripts, installed):
    installed("python -c", STABLE, scripts=scripts)
    for command, expected in (
        ("splitbrain --version", "splitbrain "),
        ("elle-py --help", "--consistency-models"),
        ("proconsul version", "proconsul v"),
        ("python -m splitbrain.harness.cli --version", "splitbrain "),
        ("python -m splitbrain.impl version", "proconsul v"),
        ("python -m pytest --collect-only --pyargs splitbrain.harness --workload=set", "[set-none]"),
    ):
        assert expected in installed(command, scripts=scripts)
    in_clone = "python -m pytest --collect-only -p no:cacheprovider harness/ --world=sim --workload=set"
    assert "[set-none]" in installed(in_clone, scripts=scripts, cwd=ROOT)
