"""The parts of the build that pyproject.toml cannot express.

The five source directories are at the top of the repository and install as subpackages of `splitbrain`. A
clone reaches them through symlinks in `splitbrain/`. The build never reads those links, because a ZIP archive
or a checkout on Windows turns them into text files.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from typing import ClassVar

from setuptools import Command, setup
from setuptools.command.build import build
from setuptools.errors import FileError

DIRECTORIES = ("checkers", "harness", "impl", "nemesis", "workloads")
STARTUP_FILE = "splitbrain/_compat/splitbrain-compat.pth"


def find_packages() -> list[str]:
    """Return the package name of every source directory, including those that hold only data."""
    packages = []
    for top in ("splitbrain", *DIRECTORIES):
        if not Path(top, "__init__.py").is_file():
            raise SystemExit(f"{top}/__init__.py is missing: build from a complete copy of the sources")
        skipped = {"__pycache__", *(DIRECTORIES if top == "splitbrain" else ())}
        for directory, children, files in os.walk(top):
            children[:] = sorted(name for name in children if name not in skipped and name[0] != ".")
            if files:
                name = ".".join(Path(directory).parts)
                packages.append(name if top == "splitbrain" else f"splitbrain.{name}")
    return packages


def restore_links() -> None:
    """Create the symlinks that an editable install needs and that an archive lost."""
    for name in DIRECTORIES:
        link, target = Path("splitbrain", name), f"../{name}"
        if link.is_symlink():
            continue
        try:
            if link.is_file() and link.read_bytes() == target.encode():
                link.unlink()
            link.symlink_to(target, target_is_directory=True)
        except OSError as error:
            raise FileError(
                f"cannot link {link} to {target} ({error.strerror}): install without -e"
            ) from None


class Prepare(Command):
    """The first step of every wheel. Unlike those of `build_py`, its errors also stop an editable install."""

    editable_mode = False

    def initialize_options(self) -> None: ...

    def finalize_options(self) -> None: ...

    def run(self) -> None:
        if self.editable_mode:
            restore_links()
            wheel_root = Path(self.get_finalized_command("install").install_lib)
        else:
            wheel_root = Path(self.get_finalized_command("build").build_lib)
            # setuptools would pack what an earlier build left there, also modules that have moved since.
            if (earlier := wheel_root / "splitbrain").exists():
                shutil.rmtree(earlier)
        wheel_root.mkdir(parents=True, exist_ok=True)
        shutil.copy(STARTUP_FILE, wheel_root)


class Build(build):
    sub_commands: ClassVar = [("prepare", None), *build.sub_commands]


# pytest takes metadata at the top of a clone for an installed plugin whose packages are `harness` and so on,
# and warns that it cannot rewrite them. So the metadata goes to build/, and an earlier copy is removed.
shutil.rmtree("splitbrain.egg-info", ignore_errors=True)
os.makedirs("build", exist_ok=True)

setup(
    options={"egg_info": {"egg_base": "build"}},
    packages=find_packages(),
    package_dir={f"splitbrain.{name}": name for name in DIRECTORIES},
    package_data={"": ["*"]},
    exclude_package_data={"splitbrain": list(DIRECTORIES)},
    cmdclass={"build": Build, "prepare": Prepare},
)
