"""What of this machine goes into an image: a Python, the agent, and a shell.

An image that is made of this machine's own files needs no registry and no network, and is the very code that
is being worked on. Every file has the path that it has here, so that a command line that works here works
there. Programs bring their libraries, and these the program that loads them: under another root, `PREFIX`,
the same files run in any image, whatever C library it has, or none.
"""

from __future__ import annotations

import ctypes
import hashlib
import importlib.metadata
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tarfile
from collections.abc import Iterable, Iterator
from functools import cache, partial
from pathlib import Path

from splitbrain import ROOT

PREFIX = "/splitbrain"
"""Where these files are in an image that is not made of them."""

TOP_LEVEL = ("__init__.py", "_compat")
"""The files of `splitbrain` that every import of it loads."""
_PACKAGES = (*TOP_LEVEL, "harness", "impl")

_PROGRAMS = (
    *("sh", "bash", "env", "true", "false", "id", "sleep", "timeout", "date", "ps", "kill", "nproc"),
    *("ls", "cat", "cp", "mv", "rm", "ln", "mkdir", "touch", "stat", "chmod", "chown", "find", "df", "du"),
    *("grep", "sed", "awk", "head", "tail", "wc", "sort", "tar", "ip", "ss", "tc"),
)
"""What a command or a person on a node may ask for, as far as this machine has it."""

_ETC = ("/etc/passwd", "/etc/group", "/etc/nsswitch.conf", "/etc/ld.so.cache")
_UNUSED = re.compile(
    r".*/(test|idlelib|lib2to3|tkinter|turtledemo|ensurepip|site-packages|config-[^/]*"
    r"|lib-dynload/(_test|_tkinter|_ctypes_test|xx)[^/]*|[^/]*\.opt-[12]\.pyc)"
)
"""Of the standard library: what no node asks for, and what needs a display."""


class Lacking(Exception):
    """This machine lacks something that the image needs. The message says what to do."""


def python() -> str:
    """The Python that this one is made of, if this is one of a virtual environment."""
    return os.path.realpath(sys.executable)


def sources(*packages: str) -> list[str]:
    """The files that change as somebody works on them; of all that nodes need, if no package is named."""
    return sorted(
        file for package in packages or _PACKAGES for file in _files(str(ROOT / "splitbrain" / package))
    )


@cache
def programs() -> tuple[str, ...]:
    """All other files, but for the libraries that they need."""
    found = [path for name in _PROGRAMS if (path := shutil.which(name))]
    if shutil.which("sh") is None:
        raise Lacking("there is no sh on this machine")
    files = {sys.executable, python(), *found, *(path for path in _ETC if os.path.exists(path)), _nftables()}
    if (configuration := Path(sys.prefix, "pyvenv.cfg")).exists():
        files.add(str(configuration))
    stdlib = sysconfig.get_path("stdlib")
    files.update(file for file in _files(stdlib) if not _UNUSED.match(file))
    # The installed splitbrain, not the metadata of a clone that happens to be the current directory.
    for distribution in importlib.metadata.distributions(
        name="splitbrain", path=[sysconfig.get_path("purelib")]
    ):
        located = (str(distribution.locate_file(file)) for file in distribution.files or ())
        files.update(os.path.normpath(path) for path in located if os.path.isfile(path))
    return tuple(sorted(files))


def libraries(files: Iterable[str]) -> tuple[str, set[str]]:
    """The program that loads libraries, and all the libraries that these files need."""
    binaries = [file for file in files if _is_binary(file)]
    listed = subprocess.run(["ldd", *binaries], capture_output=True, text=True, check=False).stdout
    found = set(re.findall(r"^\t(?:\S+ => )?(/\S+) \(0x", listed, re.MULTILINE))
    loader = next((path for path in found if re.match(r"ld[-.]", os.path.basename(path))), None)
    if loader is None:
        raise Lacking(f"ldd does not say what loads the libraries of {python()}")
    return loader, found


def fingerprint(files: Iterable[str]) -> str:
    """Changes with any of the files, but for compiled ones, which are there once they were needed."""
    digest = hashlib.sha256()
    for file in files:
        if "/__pycache__/" in file:
            continue
        status = os.stat(file)
        digest.update(f"{file}\0{status.st_size}\0{status.st_mtime_ns}\0{status.st_mode}\n".encode())
    return digest.hexdigest()[:12]


def pack(tar: tarfile.TarFile, folder: str, files: Iterable[str]) -> None:
    """Add the files, and every link on the way to them, under the folder."""
    added: set[str] = set()
    for file in files:
        for path in _way(file):
            if path not in added:
                added.add(path)
                tar.add(path, folder + path, recursive=False, filter=partial(_inside, path))


def _inside(path: str, member: tarfile.TarInfo) -> tarfile.TarInfo:
    """Wherever the folder is, its links lead to its own files."""
    if member.issym() and os.path.isabs(member.linkname):
        member.linkname = os.path.relpath(member.linkname, os.path.dirname(path))
    return member


def _way(path: str) -> Iterator[str]:
    """All that must be there for the path to lead to its file: folders, links, and in the end the file."""
    parts, at = Path(path).parts[1:], "/"
    for i, part in enumerate(parts):
        at = os.path.join(at, part)
        yield at
        if os.path.islink(at):
            target = os.path.join(os.path.dirname(at), os.readlink(at))
            yield from _way(os.path.join(os.path.normpath(target), *parts[i + 1 :]))
            return


def _files(path: str) -> Iterator[str]:
    if os.path.isfile(path):
        yield path
    for folder, _, names in os.walk(path):
        yield from (os.path.join(folder, name) for name in names)


def _is_binary(path: str) -> bool:
    with open(path, "rb") as file:
        return file.read(4) == b"\x7fELF"


def _nftables() -> str:
    """The file of the library that cuts links."""
    try:
        ctypes.CDLL("libnftables.so.1")
    except OSError as error:
        raise Lacking(
            f"libnftables is not installed ({error}). Install it: sudo apt-get install libnftables1"
        ) from error
    maps = Path("/proc/self/maps").read_text()
    file = next(line.split()[-1] for line in maps.splitlines() if "libnftables.so.1" in line)
    return os.path.join(os.path.dirname(file), "libnftables.so.1")  # its name, which leads there


def folders_of_libraries() -> list[str]:
    """The folders from which this process, and a library that it loads, may take something."""
    folders = {"/usr", "/lib", "/lib64", "/opt", sys.prefix, sys.base_prefix, str(ROOT), os.getcwd()}
    folders.update(os.path.abspath(path) for path in sys.path)
    there = {folder for folder in folders if os.path.isdir(folder) and not os.path.islink(folder)}
    return sorted(one for one in there if not any(one.startswith(f"{other}/") for other in there))
