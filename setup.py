"""The parts of the build that pyproject.toml cannot express.

The five source directories are at the top of the repository and install as subpackages of `splitbrain`. A
clone reaches them through symlinks in `splitbrain/`. The build never reads those links, because a ZIP archive
or a checkout on Windows turns them into text files.

An editable install puts `.editable/` on `sys.path`, which holds only a link to `splitbrain/`. The clone
itself would also make `harness` and `tests` importable, and editors cannot follow the import hook that
setuptools would install instead.
"""

from __future__ import annotations

import compileall
import os
import shutil
from pathlib import Path

from setuptools import setup
from setuptools.command.build import build
from setuptools.command.editable_wheel import editable_wheel
from setuptools.errors import FileError

DIRECTORIES = ("checkers", "harness", "impl", "nemesis", "workloads")
EDITABLE_ROOT = ".editable"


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
    for link in (Path(EDITABLE_ROOT, "splitbrain"), *(Path("splitbrain", name) for name in DIRECTORIES)):
        target = f"../{link.name}"
        if link.is_symlink():
            continue
        try:
            link.parent.mkdir(exist_ok=True)
            if link.is_file() and link.read_bytes() == target.encode():
                link.unlink()
            link.symlink_to(target, target_is_directory=True)
        except OSError as error:
            raise FileError(
                f"cannot link {link} to {target} ({error.strerror}): install without -e"
            ) from None


class EditableWheel(editable_wheel):
    def finalize_options(self) -> None:
        restore_links()
        self.distribution.package_dir = {"": EDITABLE_ROOT}  # for this layout, setuptools writes a plain path
        super().finalize_options()

    def run(self) -> None:
        super().run()
        # pip does this for other installs. With PYTHONDONTWRITEBYTECODE, which container images often set,
        # every process would otherwise compile its imports again.
        for name in DIRECTORIES:
            compileall.compile_dir(name, quiet=2, workers=0)


class Build(build):
    def run(self) -> None:
        # setuptools would pack what an earlier build left there, also modules that have moved since.
        if (earlier := Path(self.build_lib, "splitbrain")).exists():
            shutil.rmtree(earlier)
        super().run()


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
    cmdclass={"build": Build, "editable_wheel": EditableWheel},
)
