"""The commands of docs/tutorials/every-night.md do what the page says."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

DOCS = Path(__file__).parents[2] / "docs"


def run(commands, directory, exit_code=0):
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(
        ["sh", "-ec", commands],
        cwd=directory,
        env={**os.environ, "PATH": path},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == exit_code, done.stdout + done.stderr
    return done.stdout


@pytest.mark.nightly
@pytest.mark.timeout(1200)
@pytest.mark.skipif(not all(map(shutil.which, ["redis-server", "git"])), reason="it needs Redis and git")
@pytest.mark.usefixtures("real_processes")
def test_a_kept_failure_leaves_the_night_green_until_its_fix_is_proved(tmp_path):
    page = (DOCS / "tutorials" / "every-night.md").read_text()
    hunt, keep, commit, night, fix = re.findall(r"^```sh\n(.*?)^```", page, re.M | re.S)
    project, clone = tmp_path / "project", tmp_path / "clone"
    shutil.copytree(DOCS / "examples" / "every-night", project)
    run("git init -q; git config user.name test; git config user.email test@localhost", project)

    failed_run = re.search(r"keep: +splitbrain keep (\S+)", run(hunt, project, 1))[1]
    assert "needs:   kill\n" in run(keep.replace("RUN", failed_run), project)
    run(f"{commit}git clone -q . ../clone", project)
    shutil.rmtree(project)

    assert "OPEN: lost-orders" in run(night, clone)
    without_the_fix = fix.partition("\n")[2]
    assert "The failure returned" in run(without_the_fix, clone, 1)
    assert "chance is unlikely to explain that" in run(fix, clone)
