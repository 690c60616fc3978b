"""Tells the files that splitbrain made from foreign ones. Only its own may be replaced or deleted.

Rules
-----
1. A file is splitbrain's if both its name and its content are. No list of files is kept, because stores of
   earlier releases have none, and because stores are copied, merged and restored in part.
2. A symbolic link is splitbrain's only if it is named `latest` and points to a run or a night.
3. A directory is a run or a night if it is named after a time and has a file that rule 1 recognises. Inside
   it, the names in `RUN_FILES` or `NIGHT_FILES` are splitbrain's, and all others are foreign. In `nodes`,
   test.json names the directories. One with Python's default name for a temporary one counts by its content.
4. Any other directory is deleted only once it is empty.
"""

from __future__ import annotations

import os
import re
import shutil
import stat
from collections.abc import Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path

import msgspec

from splitbrain.harness.store import paths

MARKER = "splitbrain-store.txt"
SIGNATURE = "Written by splitbrain."
LATEST = "latest"
ACTIVATE = "bin/activate"
NIGHTS, PLACES, PROOFS = "nights", "places", "kept"
PUBLIC_NIGHT = "night.public.json"
PAGES = ("index.html", "summary.md", "junit.xml")
RUN_SUMMARIES = ("runs.jsonl", "splitbrain-runs.jsonl")
"""The index's data. The second name is used if a foreign file has the first."""

_RANDOM = "[a-z0-9_]" * 8
_UNNAMED_SCRATCH = f"tmp{_RANDOM}"
RUN_SCRATCH = (
    f"images-{_RANDOM}",
    "images-[0-9]",
    f"shrinking-{_RANDOM}",
    f".image-{_RANDOM}",
    _UNNAMED_SCRATCH,
)
"""The temporary directories in a run's directory."""
RUN_FILES = (
    *("test.json", "verdicts.json", "setup.json", "calls.json", "repeats.json", "variants.json"),
    *("history.jsonl", "history.columns", "protocol.jsonl", "redactions.jsonl", "sightings.json"),
    *("report.html", "issue.md", "adapter.py", "workload.py", "crash.image", "unconfirmed.image"),
    *("script.json", "script.small.json", "scenario.json", "scenario.small.json", "scenario.small.txt"),
    *(paths.LOGS, "samples.json", "violation.json", "pyvenv.cfg", "__pycache__", ".pytest_cache"),
    *("lock", "unfinished", "restored", "nodes", "first-try", paths.PYTEST_LOG),
    *RUN_SCRATCH,
)
"""The patterns of all that commands write into a run's directory, except issues, tests and `portability`."""
_NIGHT_RECORDS = ("night.json", PUBLIC_NIGHT)
NIGHT_FILES = (*_NIGHT_RECORDS, "lock")
"""The files of a night, besides its pages, its hunts and its workers' output."""

_WORLD_FILES = (
    *("clients.log", "compose.log", "docker.log", "netns.log", "ssh.log"),
    *("hosts", "hosts-*", "isolation.txt", "options.json", ".splitbrain-changes-*"),
)
"""The files in a run's `nodes`, besides the nodes' directories. A node may write any name in its own.

The `client-files` of release 0.8.0 are the user's: they are the only copy of what a client program wrote.
"""

_HEAD_BYTES = 256 << 10
_STAMP = re.compile(r"[0-9]{8}T[0-9]{6}(-[0-9]+)?")
_LINK_TARGET = re.compile(rf"((?!\.\./)[^/]+/)?{_STAMP.pattern}")
_FORMER_TEMPORARY = re.compile(r"\.(.+)\.[0-9]+")
_PAGE_SIGNATURE = f"\n<!-- {SIGNATURE} -->\n".encode()


def _match_keys(*keys: str) -> str:
    """Return a pattern for JSON that has all these keys, even if it is truncated."""
    return r"\A\s*[\[{]" + "".join(rf'(?=.*?"{key}":)' for key in keys)


_PAGE_HEAD = (
    r'\A<!doctype html>\s<html lang="en">\s<head>\s<meta charset="utf-8">\s'
    r'<meta http-equiv="Content-Security-Policy" content="default-src &#39;none&#39;; script-src &#39;sha256-'
)
_CONTENTS = {
    "test.json": _match_keys("workload", "nemesis", "world"),
    "verdicts.json": _match_keys("outcome", "summary", "verdicts"),
    "history.jsonl": r'\A\{"index":0,"time":-?\d+,"type":"',
    "report.html": _PAGE_HEAD,
    **dict.fromkeys(_NIGHT_RECORDS, _match_keys("started", "plan", "budget_seconds")),
    "test_*.py": r"(?m)^from (splitbrain\.)?harness\..*^    scenario = Scenario\(",
    "survey.json": _match_keys("system", "known"),
    "survey.md": r"\A\| system \| known result \|[^\n]*\n(\|[^\n]*\n?)*\Z",
    "*-????????.json": _match_keys("format", "places"),
    **dict.fromkeys(RUN_SUMMARIES, r'(?m)^\{("format": ?\d+, ?)?"run": ?"[^"\n]*\d{8}T\d{6}[^\n]*"night":'),
    **dict.fromkeys((MARKER, ".gitignore", "activate"), rf"\A# {SIGNATURE}"),
    # Releases up to 0.5.0 did not sign their pages.
    "index.html": _PAGE_HEAD,
    "junit.xml": r'\A<\?xml [^>]*>\s<testsuites>\s+<testsuite name="splitbrain" ',
    "summary.md": (
        r"\A### (✅ (All runs kept their promises|All promises were kept|No failure so far|No new failure)"
        r"|❔ Nothing (was|failed|new failed)"
        r"|❌ [\d,]+ ((new|known|unresolved) (bug|failure)|failures? |back again))"
    ),
}
"""For each pattern of names, a regular expression that the beginning of splitbrain's file matches."""


# --- Files -------------------------------------------------------------------------------------------------


def is_own_file(path: Path) -> bool:
    """Return whether splitbrain made this file or link (rules 1 and 2)."""
    name = _get_final_name(path)
    if name.endswith(paths.TEMPORARY_SUFFIX):
        return True
    if fnmatchcase(name, f".image-{_RANDOM}"):  # where releases up to 0.5.0 unpacked an image
        return is_own_file(path / "image" / "history.jsonl")
    if name == LATEST:
        return _is_own_link(path)
    for pattern, content in _CONTENTS.items():
        if fnmatchcase(name, pattern):
            head, tail = _read_ends(path)
            return tail == _PAGE_SIGNATURE or re.search(content.encode(), head, re.DOTALL) is not None
    return False


def is_temporary(path: Path) -> bool:
    """Return whether the name is that of a file or directory which only a killed command leaves."""
    name = path.name
    return (
        name.endswith(paths.TEMPORARY_SUFFIX) or name.startswith(".image-") or _get_final_name(path) != name
    )


def may_write(path: Path) -> bool:
    """Return whether the path is free, or has a file that splitbrain made.

    A power cut may empty a file, so an empty one counts as splitbrain's where the directory is.
    """
    if not os.path.lexists(path) or is_own_file(path):
        return True
    directory = path.parent
    return _is_empty(path) and (is_marked(directory) or is_night(directory) or not is_shared(directory))


def write_file(path: Path, data: bytes) -> bool:
    """Replace a file atomically, and return True, unless it is foreign. Raises OSError."""
    if not may_write(path):
        return False
    paths.write_atomically(path, data)
    return True


def write_page(path: Path, text: str) -> bool:
    """Write one of `PAGES` as `write_file` does, with a last comment by which it is recognised."""
    return write_file(path, text.encode() + _PAGE_SIGNATURE)


def point_latest_link(directory: Path, target: str) -> None:
    """Point `directory/latest` at the target, atomically, unless it is foreign. Raises OSError."""
    remove_copied_link(directory)
    link = directory / LATEST
    if not os.path.lexists(link) or is_own_file(link):
        temporary = paths.choose_temporary_path(link)
        temporary.symlink_to(target)
        temporary.replace(link)


def read_link_target(link: Path) -> Path | None:
    """Return the dated directory that a link names. git and zip may turn a link into a file with its text."""
    try:
        text = os.readlink(link)
    except OSError:
        text = _read_ends(link)[0].decode(errors="replace")
    return link.parent / text if _LINK_TARGET.fullmatch(text) else None


def remove_copied_link(directory: Path) -> None:
    """Delete `directory/latest` if a tool has replaced the link by a copy of its target."""
    if _is_copied_link(copy := directory / LATEST):
        with suppress(OSError):  # a parallel run may be deleting it too
            remove(list_night_files(copy) if directory.name == NIGHTS else list_run_files(copy), directory)


def remove_file(path: Path) -> None:
    """Delete a file or link, unless it is foreign. Raises OSError."""
    if is_own_file(path):
        path.unlink(missing_ok=True)


def find_run_summaries(root: Path) -> Path:
    """Return the path of the index's data, which need not exist. Opening it fails if it is a directory."""
    usual, other = (root / name for name in RUN_SUMMARIES)
    is_free = not os.path.lexists(usual) or _is_empty(usual)  # it is empty until the first run has ended
    is_usable = is_free or _is_directory(usual) or is_own_file(Path(os.path.realpath(usual)))
    return usual if is_usable and not is_own_file(other) else other


def _get_final_name(path: Path) -> str:
    match = _FORMER_TEMPORARY.fullmatch(path.name)
    return match[1] if match else path.name


def _is_own_link(path: Path) -> bool:
    if (target := read_link_target(path)) is None:
        return False
    if not os.path.lexists(target) or _is_empty(target / "lock") or is_marked(target.parent.parent):
        return True
    return is_run(target) or is_night(target)


def _is_copied_link(path: Path) -> bool:
    """Return whether `latest` is a copy of a run or a night in the store, as after an artifact's upload."""
    if path.name != LATEST or not _is_directory(path):
        return False
    for name in ("test.json", "night.json", "report.html", "index.html"):
        if is_own_file(path / name):
            content = _read_ends(path / name)
            originals = [*path.parent.glob(f"[0-9]*/{name}"), *path.parent.glob(f"*/[0-9]*/{name}")]
            return any(_read_ends(original) == content for original in originals)
    return False


def _get_regular_size(path: Path) -> int | None:
    try:
        status = path.lstat()
    except OSError:
        return None
    return status.st_size if stat.S_ISREG(status.st_mode) else None


def _is_empty(path: Path) -> bool:
    return _get_regular_size(path) == 0


def _read_ends(path: Path) -> tuple[bytes, bytes]:
    """Return the beginning and the end of a regular file. Both are empty for anything else."""
    if _get_regular_size(path):
        with suppress(OSError), path.open("rb") as file:
            head = file.read(_HEAD_BYTES)
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - len(_PAGE_SIGNATURE)))
            return head, file.read()
    return b"", b""


# --- Runs and nights ---------------------------------------------------------------------------------------


def is_run(directory: Path) -> bool:
    """Return whether splitbrain made the directory for a run, which may be damaged or not yet begun."""
    return _is_own_directory(directory, ("test.json", "verdicts.json", "history.jsonl", "report.html"))


def is_night(directory: Path) -> bool:
    """Return whether splitbrain made the directory for a night, which may have only pages."""
    return directory.parent.name == NIGHTS and _is_own_directory(directory, (*_NIGHT_RECORDS, *PAGES))


def _is_own_directory(directory: Path, records: Sequence[str]) -> bool:
    if not _STAMP.fullmatch(directory.name) or not _is_directory(directory):
        return False
    return _has_no_data(directory, records) or any(is_own_file(directory / name) for name in records)


def _has_no_data(directory: Path, records: Sequence[str]) -> bool:
    """Return whether a directory has only a lock and blank records, as after a kill in its first moment."""
    for path in list_entries(directory):
        if path.name.endswith(paths.TEMPORARY_SUFFIX):
            continue
        if path.name not in (*records, "lock") or _get_regular_size(path) is None:
            return False
        if _read_ends(path)[0].strip(b"{}\0\n"):
            return False
    return True


def iter_runs(root: Path) -> Iterator[Path]:
    """Yield the runs of a store, without those of proofs."""
    for test in list_directories(root):
        if test.name != NIGHTS:
            yield from filter(is_run, list_entries(test))


def list_nights(root: Path) -> list[Path]:
    return [night for night in list_entries(root / NIGHTS, follow=False) if is_night(night)]


def list_inner_stores(root: Path) -> list[Path]:
    """Return the stores in a store: those of each `splitbrain keep`, and then that of proofs."""
    proofs = root / PROOFS
    if not _is_directory(proofs):
        return []
    return [*(inner for inner in list_directories(proofs) if inner.name.startswith("keep-")), proofs]


def list_run_files(run: Path) -> list[Path]:
    """Return the files and whole directories that splitbrain made in a run's directory."""
    found = [path for path in _list_named(run, RUN_FILES) if not is_foreign_scratch(path)] + _list_issues(run)
    found += filter(is_own_file, [*run.glob("test_*.py"), run / ACTIVATE])
    if list_entries(nodes := run / "nodes", follow=False):
        found.remove(nodes)
        found += sorted({*list_node_directories(run), *_list_named(nodes, _WORLD_FILES)})
    if _is_directory(run / "portability"):
        found += list_run_files(run / "portability")
    return found


class _Roles(msgspec.Struct, frozen=True):
    services: dict[str, list[str]] = {}


class _Placement(msgspec.Struct, frozen=True):
    """The fields of any release's test.json that name the directories in `nodes`."""

    nodes: list[str] = []
    roles: _Roles = _Roles()
    compose: str | None = None
    manifests: str | None = None
    pods: str | None = None


def list_node_directories(run: Path) -> list[Path]:
    """Return the directories that splitbrain made in a run's `nodes`.

    test.json may be damaged, and it names neither a pod's containers, nor the other services of a Compose
    project without a system file. Such a run's directories are recognised by their logs and assertions.
    """
    record = _Placement()
    with suppress(OSError, ValueError, RecursionError, msgspec.MsgspecError):
        if is_own_file(file := run / "test.json"):
            record = msgspec.json.decode(file.read_bytes(), type=_Placement)
    services = record.roles.services
    names = set(record.nodes).union(services, *services.values())
    has_others = not record.nodes or record.manifests or record.pods or (record.compose and not services)
    return [
        path
        for path in filter(_is_directory, list_entries(run / "nodes", follow=False))
        if path.name in names
        or re.fullmatch("client-assertions-[0-9]+", path.name)
        or _is_unnamed_scratch(path)
        or (has_others and _list_named(path, ("log", "assertions")))
    ]


def is_foreign_scratch(path: Path) -> bool:
    """Return whether the path has a name in `RUN_SCRATCH` only by chance."""
    return fnmatchcase(_get_final_name(path), _UNNAMED_SCRATCH) and not _is_unnamed_scratch(path)


def _is_unnamed_scratch(path: Path) -> bool:
    """Return whether a temporary directory has an image or its run, or a rebuilt disk's numbered files."""
    if not fnmatchcase(path.name, _UNNAMED_SCRATCH) or not _is_directory(path):
        return False
    if _is_directory(path / "image" / "nodes") or is_own_file(path / "run" / "test.json"):
        return True
    entries = list_entries(path)
    others = [one for one in entries if one.name != "data"]  # where earlier releases saved the disk
    has_disk = bool(others) and all(map(_is_unnamed_scratch, others))
    return has_disk or all(one.name.isdigit() and one.is_file() for one in entries)


def list_night_files(night: Path) -> list[Path]:
    """Return the files that splitbrain made in a night's directory."""
    found = [*_list_named(night, NIGHT_FILES), *filter(is_own_file, _list_named(night, PAGES))]
    output = night / "output"
    if _is_directory(output):
        found += _list_named(output, ["[0-9]*.txt"]) if list_entries(output) else [output]
    for hunt in list_entries(night / "hunts", follow=False):
        if any(is_own_file(hunt / name) for name in _NIGHT_RECORDS) and _is_directory(hunt):
            found += list_night_files(hunt)
    return found


def remove_issues(run: Path) -> None:
    """Delete the issues of a run's further failures. Raises OSError."""
    remove(_list_issues(run), run)


def _list_issues(run: Path) -> list[Path]:
    directories = list_entries(run / "issues", follow=False)
    return [issue for directory in directories for issue in _list_named(directory, ["issue.md"])]


def _list_named(directory: Path, patterns: Sequence[str]) -> list[Path]:
    return [
        path
        for path in list_entries(directory, follow=False)
        if any(fnmatchcase(_get_final_name(path), name) for name in (*patterns, f"*{paths.TEMPORARY_SUFFIX}"))
        and not path.is_symlink()
    ]


def remove(own: Sequence[Path], root: Path) -> None:
    """Delete what this module has listed, and the directories below `root` that become empty. Raises OSError.

    The records go last, so that a directory is still recognised after an error.
    """
    for path in sorted(own, key=lambda path: path.name in ("test.json", *_NIGHT_RECORDS)):
        if _is_directory(path):
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
        remove_empty_directories(path.parent, root)


def remove_empty_directories(directory: Path, root: Path) -> None:
    """Delete a directory and its parents below `root`, as far as they are empty."""
    with suppress(OSError):
        while root in directory.parents:
            directory.rmdir()
            directory = directory.parent


# --- Stores ------------------------------------------------------------------------------------------------


def is_marked(root: Path) -> bool:
    return is_own_file(root / MARKER)


def has_results(root: Path) -> bool:
    """Return whether any release has left a run, a night or an index in the directory."""
    if any(is_own_file(root / name) for name in RUN_SUMMARIES):
        return True
    if any(is_own_file(run / "test.json") for run in iter_runs(root)):
        return True
    return any(is_own_file(night / "night.json") for night in list_nights(root))


def is_shared(root: Path) -> bool:
    """Return whether a directory has foreign files outside its runs. Hidden files do not count."""
    return any(iter_foreign_files(root))


def iter_foreign_files(root: Path) -> Iterator[Path]:
    """Yield the foreign files of a directory, except hidden ones and those in its runs."""
    for path in list_entries(root):
        if path.name.startswith(".") or path.name == "lost+found":
            continue
        if _is_directory(path):
            if not (is_run(path) or is_night(path) or _is_copied_link(path)):
                yield from iter_foreign_files(path)
        elif not is_own_file(path) and not (path.name in ("lock", RUN_SUMMARIES[0]) and _is_empty(path)):
            yield path


def list_entries(directory: Path, *, follow: bool = True) -> list[Path]:
    """Return a directory's entries, or none if it cannot be read. `follow` permits it to be a link."""
    try:
        return sorted(directory.iterdir()) if follow or _is_directory(directory) else []
    except OSError:
        return []


def list_directories(directory: Path) -> list[Path]:
    return [path for path in list_entries(directory) if _is_directory(path)]


def _is_directory(path: Path) -> bool:
    return os.path.isdir(path) and not os.path.islink(path)
