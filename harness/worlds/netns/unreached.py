"""Lists the files that a node has written outside its disk, where a power cut does not reach them.

Rules
-----
1. The node's home, its temporary directories, the nodes' copy of the machine's files and the paths of
   `--share` are searched for files that have changed.
2. The last two do not tell which node has changed a file. It counts, unless only other nodes hold it open.
3. No program keeps its data in the node's output, in bytecode, in a JVM's counters, or in shared memory.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from itertools import islice

from splitbrain.harness.records import node_files
from splitbrain.harness.worlds.netns.file_copy import FileCopy
from splitbrain.harness.worlds.netns.imports import IMPORTS, remove_imports
from splitbrain.harness.worlds.netns.private_entries import list_open_files
from splitbrain.harness.worlds.netns.temporary import JVM_COUNTERS, MACHINE, list_temporary_directories

_PATHS_MAX = 20
_HARNESS_ENTRIES = ("data", "log", "assertions", "places.jsonl", node_files.MARKER, node_files.JOURNAL)
"""The entries of a home that are the disk, or that the harness writes."""
_STORE_MARKER = "splitbrain-store.txt"


def list_unreached_files(
    files: FileCopy, shared: Sequence[str], home: str, pid: int, other_pids: Sequence[int], since_ns: int
) -> list[str]:
    """Return some of the paths that the node whose init is `pid` has changed since a time of the wall clock.

    `shared` has the paths of `--share`. Those in the home are relative to the node's disk.
    """
    root = f"/proc/{pid}/root"
    opened, mapped = list_open_files(root)
    own = [f"..{path}" for path in find_changes(home, since_ns, _HARNESS_ENTRIES)]
    unattributed = []
    for directory in list_temporary_directories():
        if os.path.isdir(f"{root}{directory}/{MACHINE}"):
            changes = [*find_changes(root + directory, since_ns, [IMPORTS])]
            own += [directory + path for path in remove_imports(root + directory, changes)]
    own = [path for path in own if not (path.startswith("/dev/shm/") and path in mapped)]
    for top, upper in files.list_changed_directories():
        paths = (top + path for path in find_changes(upper, since_ns))
        unattributed += [path for path in paths if not files.copies.is_unchanged(path)]
    for top in shared:
        unattributed += [top + path for path in find_changes(top, since_ns)]
    if unattributed:
        of_others = {path for other in other_pids for path in list_open_files(f"/proc/{other}/root")[0]}
        own += [path for path in unattributed if path in opened or path not in of_others]
    return sorted(islice(dict.fromkeys(own), _PATHS_MAX))


def find_changes(top: str, since_ns: int, skipped: Collection[str] = ()) -> Iterator[str]:
    """Yield the changed files on the file system of `top`, each as the rest of its path after `top`."""
    with suppress(OSError):
        found = os.stat(top)
        if os.path.isfile(top):
            yield from [""] * (found.st_ctime_ns >= since_ns)
        else:
            yield from (one.removeprefix(top) for one in _walk(top, found.st_dev, since_ns, skipped))


def _walk(directory: str, device: int, since_ns: int, skipped: Collection[str] = ()) -> Iterator[str]:
    names = _list_names(directory)
    if _STORE_MARKER in names:
        return
    for name in names:
        if name in (*skipped, MACHINE, "__pycache__") or name.startswith(JVM_COUNTERS):
            continue
        path = os.path.join(directory, name)
        with suppress(OSError):  # it has vanished
            found = os.lstat(path)
            if stat.S_ISDIR(found.st_mode) and found.st_dev == device:
                yield from _walk(path, device, since_ns)
            elif stat.S_ISREG(found.st_mode) and found.st_ctime_ns >= since_ns:
                yield path


def _list_names(directory: str) -> list[str]:
    """List a directory without changing its access time, which shows whether a node has listed it."""
    try:
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOATIME)
    except PermissionError:  # only the owner may use that flag
        return os.listdir(directory)
    try:
        return os.listdir(descriptor)
    finally:
        os.close(descriptor)
