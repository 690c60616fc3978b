"""The harness's own child processes import nothing from the current directory, which may be a stranger's."""

import re
import subprocess
import sys

from splitbrain import ROOT
from splitbrain.checkers.transactions import Transactions

NOT_CHILDREN = {"harness/support/remedies.py", "harness/options/rerun.py"}
"""A command for the user to type, and one that the simulator interprets."""


def test_the_transaction_checker_ignores_the_current_directory(tmp_path):
    (tmp_path / "argparse.py").write_text("open('RAN', 'w').close()")
    command = [*Transactions()._build_command(), "--help"]
    assert command[0] == sys.executable
    subprocess.run(command, cwd=tmp_path, capture_output=True, check=True)
    assert not (tmp_path / "RAN").exists()


def test_every_child_module_is_started_with_a_safe_path():
    package = ROOT / "splitbrain"
    sources = [path for part in ("harness", "checkers") for path in (package / part).rglob("*.py")]
    assert sources
    unsafe = {
        path.relative_to(package).as_posix()
        for path in sources
        if re.search(r'sys\.executable,\s*"-m"', path.read_text())
    }
    assert unsafe <= NOT_CHILDREN
