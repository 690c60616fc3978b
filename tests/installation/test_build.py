"""A build has every file of the packages, or it fails. These tests need no network."""

import shutil
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

from splitbrain import __version__
from tests.installation.sources import DIRECTORIES, list_files, run

pytestmark = pytest.mark.xdist_group("build")


def build(kind, directory, code=0):
    hook = f"from setuptools import build_meta; build_meta.build_{kind}('dist')"
    return run(sys.executable, "-P", "-c", hook, cwd=directory, code=code)


def read_wheel(directory):
    (path,) = directory.glob(f"dist/splitbrain-{__version__}-*.whl")
    with zipfile.ZipFile(path) as wheel:
        return {name for name in wheel.namelist() if ".dist-info/" not in name}


def create(path, text=""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


@pytest.fixture(scope="module")
def sources(repository):
    tops = tuple(f"{name}/" for name in ("splitbrain", *DIRECTORIES))
    return {
        name for name in list_files(repository) if name.startswith(tops) and (repository / name).is_file()
    }


def test_a_wheel_from_a_zip_has_exactly_the_sources(unpacked, sources):
    create(unpacked / "build/lib/splitbrain/harness/of_an_earlier_build.py")
    create(unpacked / "harness/__pycache__/test.cpython-311.pyc")
    create(unpacked / "harness/new/only_data/table.txt")
    build("wheel", unpacked)
    expected = {"splitbrain/" + name.removeprefix("splitbrain/") for name in sources}
    assert read_wheel(unpacked) == expected | {"splitbrain/harness/new/only_data/table.txt"}
    assert "splitbrain/py.typed" in expected, "without it, type checkers ignore an installed copy"


def test_a_source_distribution_has_each_source_once(clone, sources):
    # A build of 0.1.0 left a list of files that follows the symlinks.
    create(clone / "splitbrain.egg-info/SOURCES.txt", "splitbrain/harness/plugin.py\n")
    build("sdist", clone)
    with tarfile.open(clone / f"dist/splitbrain-{__version__}.tar.gz") as sdist:
        names = {member.name.partition("/")[2] for member in sdist if not member.isdir()}
    assert sources | {"setup.py", "requirements.lock"} <= names
    assert {name for name in names if name.startswith("splitbrain/")} <= sources


def test_an_editable_install_restores_the_links_of_a_zip(unpacked):
    (unpacked / "splitbrain/impl").unlink()  # a source distribution has no links at all
    create(unpacked / "splitbrain.egg-info/PKG-INFO")
    build("editable", unpacked)
    assert not list(unpacked.glob("*.egg-info")), "pytest would take the clone for a plugin"
    assert (unpacked / ".editable/splitbrain").samefile(unpacked / "splitbrain")
    assert all((unpacked / "splitbrain" / name).samefile(unpacked / name) for name in DIRECTORIES)


def test_an_editable_install_is_a_plain_path_with_only_our_package(clone):
    """Editors and type checkers read the paths in a .pth file, and cannot follow an import hook."""
    build("editable", clone)
    (name,) = read_wheel(clone)
    with zipfile.ZipFile(next(clone.glob("dist/*.whl"))) as wheel:
        directory = Path(wheel.read(name).decode().strip())
    assert name.endswith(".pth") and [one.name for one in directory.iterdir()] == ["splitbrain"]
    assert (directory / "splitbrain/harness/test.py").samefile(clone / "harness/test.py")


def test_an_editable_install_keeps_a_file_that_is_no_link(unpacked):
    create(unpacked / "splitbrain/impl", "notes")
    assert "cannot link splitbrain/impl" in build("editable", unpacked, code=1)
    assert (unpacked / "splitbrain/impl").read_text() == "notes"


def test_a_build_without_a_source_directory_fails(unpacked):
    shutil.rmtree(unpacked / "nemesis")
    assert "nemesis/__init__.py is missing" in build("wheel", unpacked, code=1)
