"""Finds the files through which nodes may have exchanged data, because they share one copy of the machine's.

Nodes on separate machines could not do that, so a system that does not replicate would pass here.

Rules
-----
1. A file counts if it was both changed and read under load. A log is only written, and a program only read.
2. The kernel does not tell which node has used a file. It is a single node's own if its path has that node's
   name or address, or if only that node's commands name it or its directory.
3. A file that several nodes hold open is not a single node's own.
4. Pid files and the caches of the user's tools have no data.
5. A node that lists a directory finds the other nodes' files. There, a node's name in a file's name proves
   nothing, and a new file counts even if it was not read, unless it is a log.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from itertools import islice
from pathlib import Path

from splitbrain.harness.worlds.netns.file_copy import FileCopy
from splitbrain.harness.worlds.netns.private_entries import list_open_files, read_birth_time_ns
from splitbrain.harness.worlds.netns.unreached import find_changes

_PATHS_MAX = 20
_WITHOUT_DATA = re.compile(r"\.pid$|/node_modules/\.cache/")
_LOG = re.compile(r"\.log\b[^/]*$")


def list_exchanged_files(
    files: FileCopy,
    pids: Sequence[int],
    since_ns: int,
    names: Sequence[str],
    named_paths: Mapping[str, Sequence[str]],
) -> list[str]:
    """Return some of the files, for a load that began at a time of the wall clock.

    `pids` are the nodes' inits, and `names` their names and addresses. `named_paths` has the paths in each
    node's commands.
    """
    changes = [*_find_changed_files(files, since_ns)]
    if not changes:
        return []
    held = [list_open_files(f"/proc/{pid}/root") for pid in pids]
    own_paths = _list_own_paths(named_paths)
    node_name = re.compile(rf"(?<![A-Za-z\d])(?:{'|'.join(map(re.escape, names))})(?![A-Za-z\d])")
    common_paths = {path for paths in named_paths.values() for path in paths} - set(own_paths)

    def is_exchanged(path: str, stored_path: str) -> bool:
        directory = os.path.dirname(path)
        was_listed = _may_be_listed(os.path.dirname(stored_path), since_ns) and not _has_modules(directory)
        is_mapped = any(path in mapped for _, mapped in held)
        is_listed_entry = was_listed and _is_new(stored_path, since_ns) and not _LOG.search(path)
        if not (is_mapped or is_listed_entry or _was_read(stored_path, since_ns)):
            return False
        if sum(path in opened or path in mapped for opened, mapped in held) > 1:
            return True
        if node_name.search(_remove_common_directories(directory if was_listed else path, common_paths)):
            return False
        return not any(map(Path(path).is_relative_to, own_paths))

    return sorted(islice((path for path, stored in changes if is_exchanged(path, stored)), _PATHS_MAX))


def _find_changed_files(files: FileCopy, since_ns: int) -> Iterator[tuple[str, str]]:
    """Yield the path of each file in the copy, and the path at which its content is stored."""
    user_cache = os.path.realpath(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"))
    for top, upper in files.list_changed_directories():
        for rest in find_changes(upper, since_ns):
            path = top + rest
            if _WITHOUT_DATA.search(path) or Path(path).is_relative_to(user_cache):
                continue
            if not files.copies.is_unchanged(path):
                yield path, upper + rest


@cache
def _has_modules(directory: str) -> bool:
    """Return whether Python may have listed the directory to import from it."""
    return any(Path(directory).glob("*.py"))


def _is_new(path: str, since_ns: int) -> bool:
    birth_ns = read_birth_time_ns(path)
    return birth_ns is None or birth_ns >= since_ns


def _may_be_listed(directory: str, since_ns: int) -> bool:
    """Return whether a node may have listed the directory since that time.

    With `relatime`, the kernel records only the first listing after a change, so that one hides later ones.
    """
    with suppress(OSError):  # it has vanished
        changed_ns = os.lstat(directory).st_mtime_ns
        return _was_read(directory, min(since_ns, changed_ns))
    return False


def _was_read(path: str, since_ns: int) -> bool:
    with suppress(OSError):  # it has vanished
        found = os.lstat(path)
        if found.st_size == 0 and found.st_atime_ns == found.st_mtime_ns:  # `touch` has set both times
            return False
        # A new file's access time is that of its creation.
        unread_ns = read_birth_time_ns(path) or found.st_mtime_ns
        return found.st_atime_ns > max(unread_ns, since_ns)
    return False


def _list_own_paths(named_paths: Mapping[str, Sequence[str]]) -> list[str]:
    """Return the paths that one node names, and at or below which no other node names any."""
    own = []
    for node, paths in named_paths.items():
        of_others = {Path(path) for other, some in named_paths.items() if other != node for path in some}
        covered = {str(one) for path in of_others for one in (path, *path.parents)}
        own += [path for path in paths if path not in covered]
    return own


def _remove_common_directories(path: str, common_paths: Collection[str]) -> str:
    """Return the rest of `path` after what it has in common with the paths that several nodes name.

    A project in /srv/api does not belong to the node `api`.
    """
    prefixes = (os.path.commonpath([path, other]) for other in common_paths)
    return path.removeprefix(max(prefixes, key=len, default=""))
