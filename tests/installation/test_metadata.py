"""The version, the requirements, and the commands that tell users how to install."""

import re
import tomllib

import pytest
from packaging.requirements import Requirement

from splitbrain import __version__
from splitbrain.harness.cli import main
from tests.installation.sources import ROOT, list_files

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
EXTRAS = PROJECT["optional-dependencies"]
REQUIREMENTS = [Requirement(line) for lines in (PROJECT["dependencies"], *EXTRAS.values()) for line in lines]

BY_NAME = re.compile(
    r"(?:(?:pip3?|pipx|uv tool) (?:install|download|run)|uvx|(?:uv|poetry|pdm) add)"
    r"""(?: +[^\s`;&|#]+)*? +["']?splitbrain(?![\w./\[-]| *@)"""
    r"|(?<![\w./-])splitbrain\[[a-z, ]+\](?! *@)"
)
"""A requirement that an installer would look up on PyPI, where the name may be a stranger's."""


def test_the_command_prints_the_version(capsys):
    with pytest.raises(SystemExit) as ended:
        main(["--version"])
    assert (ended.value.code, capsys.readouterr().out) == (0, f"splitbrain {__version__}\n")


def test_no_file_says_to_install_from_pypi():
    paths = (ROOT / name for name in list_files() if not name.startswith("tests/"))
    found = [
        f"{path}: {match[0]}"
        for path in paths
        if path.is_file()
        for match in BY_NAME.finditer(path.read_text(errors="replace"))
    ]
    assert found == []


@pytest.mark.parametrize(
    ("command", "is_by_name"),
    [
        ("pip install splitbrain", True),
        ("pip install -q redis 'splitbrain>=0.2'", True),
        ("uv tool install splitbrain", True),
        ('test = ["splitbrain[docker,ssh]"]', True),
        ("pip install './splitbrain[ssh]'", False),
        ("pip install splitbrain-0.2.0-py3-none-any.whl", False),
        ("pip install 'splitbrain[ssh] @ git+file:///src/splitbrain'", False),
        ("pip install . && splitbrain test", False),
    ],
)
def test_a_bare_name_is_told_from_a_path_or_url(command, is_by_name):
    assert bool(BY_NAME.search(command)) == is_by_name


def test_the_test_extra_repeats_every_other_extra():
    assert {line for lines in EXTRAS.values() for line in lines} == set(EXTRAS["test"])


def test_the_lock_file_pins_every_requirement_within_its_bounds():
    pins = re.findall(r"^([\w-]+)==(\S+)", (ROOT / "requirements.lock").read_text(), re.MULTILINE)
    for requirement in REQUIREMENTS:
        versions = [version for name, version in pins if name == requirement.name.lower()]
        assert versions and all(version in requirement.specifier for version in versions), requirement


def test_libraries_whose_internals_are_used_have_upper_bounds():
    bounded = {one.name for one in REQUIREMENTS if any(bound.operator == "<" for bound in one.specifier)}
    assert {"bokeh", "numba"} <= bounded
