"""The files that earlier releases wrote, with the programs that they name."""

import re
import shutil
from pathlib import Path

RELEASES = Path(__file__).parents[1] / "harness/store/releases"
"""One directory per release, named after its commit. `report.html` is cut down to the embedded run."""

_REMOVED_KEY = re.compile(r"^must_survive = .*\n", re.M)
"""The changelog's upgrade step for a system file."""


def unpack_programs(release, directory):
    """Write the programs of `release` to `directory`. Their archive hides them from linters."""
    parts = re.split(r"^-- (\S+) --\n", (RELEASES / release / "programs.txt").read_text(), flags=re.M)
    for name, text in zip(parts[1::2], parts[2::2], strict=True):
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(_REMOVED_KEY.sub("", text))


def copy_release(release, directory):
    """Copy the samples of `release` to `directory`, and return the project that they name."""
    shutil.copytree(RELEASES / release, directory, dirs_exist_ok=True)
    unpack_programs(release, directory / "programs")
    return directory / "programs"
