"""A worker imports what the scheduler can, and the programs that it starts get the user's PYTHONPATH."""

import subprocess
import sys

import pytest

from splitbrain.harness.support.import_path import build_worker_environment

WORKER = """
import os, only_in_the_scheduler
from splitbrain.harness.support.import_path import restore_user_pythonpath
restore_user_pythonpath()
print(os.environ.get("PYTHONPATH"))
"""


@pytest.mark.parametrize("users", [None, "/the/users/own"])
def test_a_worker_does_not_pass_the_schedulers_path_on(users, tmp_path, monkeypatch):
    (tmp_path / "only_in_the_scheduler.py").touch()
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delenv("PYTHONPATH", raising=False)
    if users:
        monkeypatch.setenv("PYTHONPATH", users)
    output = subprocess.check_output([sys.executable, "-P", "-c", WORKER], env=build_worker_environment())
    assert output.decode() == f"{users}\n"
