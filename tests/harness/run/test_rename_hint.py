"""A rename that only the nodes' file systems refuse gets a hint."""

import sys
from functools import partial
from types import SimpleNamespace

import pytest

from splitbrain.harness.run.rename_hint import explain_refused_rename
from splitbrain.harness.run.share_hint import _advise_sharing
from tests.support.commands import get_only_run, run_test

PYTHON = "OSError: [Errno 18] Invalid cross-device link: '{0}' -> '{0}.old'"
NODE = "Error: EXDEV: cross-device link not permitted, rename '{0}' -> '{0}.old'"
GO = "rename {0} {0}.old: invalid cross-device link"


@pytest.mark.parametrize("error", [PYTHON, NODE, GO])
@pytest.mark.parametrize(
    ("directory", "shared"), [("project/var/index", "project/var"), ("project/index", ""), ("home/index", "")]
)
def test_only_a_parent_below_the_project_or_the_home_is_shared(
    tmp_path, monkeypatch, error, directory, shared
):
    for one in ("project/.git", directory):
        (tmp_path / one).mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    advise = partial(_advise_sharing, SimpleNamespace(system="s.toml", share=None))
    hint = explain_refused_rename(error.format(tmp_path / directory), advise)
    assert f"cannot rename the existing directory {tmp_path / directory}." in hint
    assert hint.partition("--share=")[2] == (shared and str(tmp_path / shared))


def test_another_error_gets_none():
    assert explain_refused_rename("mv: cannot move '/a' to '/b': Permission denied", str) == ""


def test_a_rename_from_tmp_gets_a_hint_that_helps(real_processes, tmp_path):
    (tmp_path / "app.py").write_text("""
import os, socket, tempfile, time
server = socket.create_server(("", 8080))
time.sleep(1)
os.rename(tempfile.mkstemp()[1], "state")
time.sleep(600)
""")
    system = f"""
command = "{sys.executable} -IS {{here}}/app.py"
nodes = 1
port = 8080
rate = 5
recovery = "1s"
operations.look = {{ command = "true" }}
checks.within = "1s"
checks.nothing = {{ command = "true" }}
"""
    options = ("--system=s.toml", "--nemesis=none", "--time-limit=2")
    (tmp_path / "s.toml").write_text(system + 'env.TMPDIR = "/tmp"')
    failed = get_only_run(run_test(tmp_path, *options))
    assert "set TMPDIR to {data}" in failed["hint"], failed["summary"]
    (tmp_path / "s.toml").write_text(system + 'env.TMPDIR = "{data}"')
    repaired = get_only_run(run_test(tmp_path, *options))
    assert (failed["outcome"], repaired["outcome"] == "crashed") == ("crashed", False)
