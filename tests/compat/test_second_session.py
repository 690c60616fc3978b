"""A second `pytest.main` in one process imports splitbrain as the first one does."""

import subprocess
import sys

PROGRAM = "import pytest; pytest.main(['--collect-only']); raise SystemExit(pytest.main([]))"


def test_a_module_that_the_second_session_imports_has_its_moved_names(tmp_path):
    test = "def test_it():\n    from splitbrain.harness.index.grid import Cell\n"
    (tmp_path / "test_user.py").write_text(test)
    done = subprocess.run([sys.executable, "-c", PROGRAM], cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout
