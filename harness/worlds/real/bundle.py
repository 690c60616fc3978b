"""Collects the files of this machine that nodes need: Python, splitbrain, a shell and basic tools.

An image built from local files needs no registry or network, and contains exactly the code under development.
Every file keeps its path, so a command line that works here also works there. Programs come with their shared
libraries and the dynamic loader. Installed under `PREFIX`, they therefore run in any image, whichever C
library it has, if any.
"""

from __future__ import annotations

import ctypes
import hashlib
import importlib.metadata
import importlib.util
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tarfile
from collections.abc import Iterable, Iterator, Sequence
from functools import cache, partial
from pathlib import Path

from splitbrain import ROOT
from splitbrain.harness.support import remedies

PREFIX = "/splitbrain"
"""The directory under which the bundle is installed in a third-party image."""

TOP_LEVEL = ("__init__.py", "_pipes.py", "_pytest_setup.py")
"""The files of `splitbrain` that all its packages share."""
_PACKAGES = (*TOP_LEVEL, "harness", "impl")
HUB_PACKAGES = ("hpack",)
"""The libraries that the watcher of calls imports. Each is pure Python, and has no dependencies."""

_PROGRAMS = (
    *("sh", "bash", "env", "true", "false", "id", "sleep", "timeout", "date", "ps", "kill", "nproc"),
    *("ls", "cat", "cp", "mv", "rm", "ln", "mkdir", "touch", "stat", "chmod", "chown", "find", "df", "du"),
    *("grep", "sed", "awk", "head", "tail", "wc", "sort", "tar", "ip", "ss", "tc"),
)
"""The tools that are bundled for commands and interactive shells, if this machine has them."""

_ETC = ("/etc/passwd", "/etc/group", "/etc/nsswitch.conf", "/etc/ld.so.cache")
_UNUSED = re.compile(
    r".*/(test|idlelib|lib2to3|tkinter|turtledemo|ensurepip|site-packages|config-[^/]*"
    r"|lib-dynload/(_test|_tkinter|_ctypes_test|xx)[^/]*|[^/]*\.opt-[12]\.pyc)"
)
"""The parts of the standard library that are left out, because no node uses them or they need a display."""


class MissingFileError(Exception):
    """An error raised when this machine lacks a file that must be copied to the nodes.

    The message includes the remedy.
    """


def find_python_executable() -> str:
    """Return the real path of the Python interpreter, resolving symlinks such as those of a venv."""
    return os.path.realpath(sys.executable)


def list_splitbrain_source_files(*packages: str) -> list[str]:
    """Return the source files of the given splitbrain packages. The default is every package that nodes
    need."""
    return sorted(
        file for package in packages or _PACKAGES for file in _list_files(str(ROOT / "splitbrain" / package))
    )


def find_hub_packages() -> list[str]:
    """Return the directory of each of `HUB_PACKAGES`. Raises MissingFileError."""
    directories = []
    for name in HUB_PACKAGES:
        if (spec := importlib.util.find_spec(name)) is None or spec.origin is None:
            raise MissingFileError(
                f"{name} is not installed. Install it: {remedies.suggest_python_install(name)}"
            )
        directories.append(os.path.dirname(spec.origin))
    return directories


@cache
def list_runtime_files() -> tuple[str, ...]:
    """Return the paths of the files to copy to nodes: Python, its standard library, a shell and basic tools.

    The shared libraries that they need are not included.
    """
    search_path = os.pathsep.join([*os.get_exec_path(), "/usr/sbin", "/sbin"])
    found = [path for name in _PROGRAMS if (path := shutil.which(name, path=search_path))]
    if shutil.which("sh") is None:
        raise MissingFileError("there is no sh on this machine")
    files = {
        sys.executable,
        find_python_executable(),
        *found,
        *(path for path in _ETC if os.path.exists(path)),
        find_libnftables(),
    }
    if (configuration := Path(sys.prefix, "pyvenv.cfg")).exists():
        files.add(str(configuration))
    stdlib = sysconfig.get_path("stdlib")
    files.update(file for file in _list_files(stdlib) if not _UNUSED.match(file))
    files.update(file for directory in find_hub_packages() for file in _list_files(directory))
    # The installed splitbrain, not the metadata of a clone that happens to be the current directory.
    for distribution in importlib.metadata.distributions(
        name="splitbrain", path=[sysconfig.get_path("purelib")]
    ):
        located = (str(distribution.locate_file(file)) for file in distribution.files or ())
        files.update(os.path.normpath(path) for path in located if os.path.isfile(path))
    if (linked := ROOT / ".editable" / "splitbrain" / "__init__.py").exists():
        files.add(str(linked))  # an editable install finds the package through this link
    return tuple(sorted(files))


def find_libraries(files: Iterable[str]) -> tuple[str, set[str]]:
    """Return the dynamic loader, and all shared libraries that `files` need."""
    binaries = [file for file in files if _is_elf_file(file)]
    listed = subprocess.run(["ldd", *binaries], capture_output=True, text=True, check=False).stdout
    found = set(re.findall(r"^\t(?:\S+ => )?(/\S+) \(0x", listed, re.MULTILINE))
    loader = next((path for path in found if re.match(r"ld[-.]", os.path.basename(path))), None)
    if loader is None:
        raise MissingFileError(f"ldd does not report the dynamic loader of {find_python_executable()}")
    return loader, found


def compute_fingerprint(files: Iterable[str]) -> str:
    """Return a short hash of the files' paths, sizes, modification times and modes.

    Bytecode files are ignored, because Python creates them on demand.
    """
    digest = hashlib.sha256()
    for file in files:
        if "/__pycache__/" in file:
            continue
        status = os.stat(file)
        digest.update(f"{file}\0{status.st_size}\0{status.st_mtime_ns}\0{status.st_mode}\n".encode())
    return digest.hexdigest()[:12]


def add_files_to_tar(tar: tarfile.TarFile, directory: str, files: Iterable[str]) -> None:
    """Add the files to the archive under `directory`, with all directories and symlinks that lead to them."""
    added: set[str] = set()
    for file in files:
        for path in _list_path_components(file):
            if path not in added:
                added.add(path)
                tar.add(path, directory + path, recursive=False, filter=partial(_make_link_relative, path))


def _make_link_relative(path: str, member: tarfile.TarInfo) -> tarfile.TarInfo:
    """Make an absolute symlink relative, so that it stays inside the bundle wherever that is unpacked."""
    if member.issym() and os.path.isabs(member.linkname):
        member.linkname = os.path.relpath(member.linkname, os.path.dirname(path))
    return member


def _list_path_components(path: str) -> Iterator[str]:
    """Yield the directories and symlinks that are needed to resolve `path`, and finally the file itself."""
    parts, at = Path(path).parts[1:], "/"
    for i, part in enumerate(parts):
        at = os.path.normpath(os.path.join(at, part))
        yield at
        if os.path.islink(at):
            target = os.path.join(os.path.dirname(at), os.readlink(at))
            yield from _list_path_components(os.path.join(os.path.normpath(target), *parts[i + 1 :]))
            return


def _list_files(path: str) -> Iterator[str]:
    if os.path.isfile(path):
        yield path
    for directory, _, names in os.walk(path):
        yield from (os.path.join(directory, name) for name in names)


def _is_elf_file(path: str) -> bool:
    with open(path, "rb") as file:
        return file.read(4) == b"\x7fELF"


def find_libnftables() -> str:
    """Return the path of libnftables. Raises MissingFileError if it is not installed."""
    try:
        ctypes.CDLL("libnftables.so.1")
    except OSError as error:
        remedy = remedies.suggest_package_install("libnftables1")
        raise MissingFileError(f"libnftables is not installed ({error}): {remedy}") from error
    maps = Path("/proc/self/maps").read_text()
    file = next(line.split()[-1] for line in maps.splitlines() if "libnftables.so.1" in line)
    return os.path.join(os.path.dirname(file), "libnftables.so.1")  # the soname, a symlink to the mapped file


def list_command_files(command: Sequence[str]) -> list[str]:
    """Return the files and directories that a command probably needs, as absolute paths.

    These are the installation of its program, and the directories of the files that its arguments name.
    """
    names = (part for argument in command[1:] for part in argument.split(os.pathsep))
    paths = [Path(name).resolve().parent for name in names if os.path.isfile(name)]
    if command and (program := shutil.which(command[0])) is not None:
        directories = (Path(program).absolute().parent, Path(program).resolve().parent)
        paths += [one.parent if one.name == "bin" else one for one in directories]
    # These would hide the container's own files.
    return sorted({str(path) for path in paths} - {"/", "/etc", "/dev", "/run"})


def list_library_directories() -> list[str]:
    """Return the directories that hold this process's Python modules and shared libraries, such as /usr.

    A directory is left out if it lies inside another one of them.
    """
    directories = {"/usr", "/lib", "/lib64", "/opt", sys.prefix, sys.base_prefix, str(ROOT), os.getcwd()}
    directories.update(os.path.abspath(path) for path in sys.path)
    there = {
        directory for directory in directories if os.path.isdir(directory) and not os.path.islink(directory)
    }
    return sorted(one for one in there if not any(one.startswith(f"{other}/") for other in there))
