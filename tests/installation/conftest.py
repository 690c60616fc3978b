"""The sources as users get them: a git repository and a ZIP archive of the working tree."""

import shlex
import shutil
import sys
import zipfile
from pathlib import Path

import pytest

from tests.installation.sources import ROOT, list_files, run


@pytest.fixture(scope="session")
def repository(tmp_path_factory):
    """A repository whose one commit is the working tree, without the tests."""
    directory = tmp_path_factory.mktemp("repository")
    for name in list_files():
        if not name.startswith("tests/"):
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, directory / name, follow_symlinks=False)
    author = ("-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false")
    run("git", "init", "-q", cwd=directory)
    run("git", "add", "--all", "--force", cwd=directory)
    run("git", *author, "commit", "-q", "--no-verify", "-m", "Sources", cwd=directory)
    return directory


@pytest.fixture(scope="session")
def archive(repository, tmp_path_factory):
    path = tmp_path_factory.mktemp("archive") / "splitbrain-main.zip"
    run("git", "archive", "--format=zip", "--prefix=splitbrain-main/", "-o", path, "HEAD", cwd=repository)
    return path


@pytest.fixture
def unpacked(archive, tmp_path):
    """The archive as `zipfile` and pip unpack it: each symlink is a text file."""
    with zipfile.ZipFile(archive) as file:
        file.extractall(tmp_path)
    directory = tmp_path / "splitbrain-main"
    assert (directory / "splitbrain" / "harness").is_file()
    return directory


@pytest.fixture
def clone(repository, tmp_path):
    run("git", "clone", "-q", repository, "clone", cwd=tmp_path)
    return tmp_path / "clone"


@pytest.fixture
def installed(tmp_path):
    """Runs a command line of the installed project, checks its exit code, and returns its output."""

    def run_installed(command, *words, code=0, cwd=tmp_path, scripts=Path(sys.executable).parent):
        program, *arguments = shlex.split(command)
        return run(scripts / program, *arguments, *words, cwd=cwd, code=code, COLUMNS="200")

    return run_installed
