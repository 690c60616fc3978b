"""Lists the project's files, and runs commands outside the tests' own environment."""

import os
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]
DIRECTORIES = ("checkers", "harness", "impl", "nemesis", "workloads")


def run(*command, cwd, code=0, **variables):
    """Return the command's output. The command cannot import from the checkout."""
    inherited = {
        name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "PYTEST"))
    }
    done = subprocess.run(
        command,
        cwd=cwd,
        env=inherited | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=1800,
        check=False,
    )
    assert done.returncode == code, done.stdout
    return done.stdout


def list_files(root=ROOT):
    """Return the names of the files and symlinks that git tracks or would add."""
    names = run("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", cwd=root)
    return [name for name in names.split("\0") if name and os.path.lexists(root / name)]
