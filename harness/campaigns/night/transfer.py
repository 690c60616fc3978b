"""Moves an entry's runs, and the turns of its crash images, from another machine into the night's store."""

from __future__ import annotations

import io
import os
import re
import shutil
import tarfile
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.reading import report
from splitbrain.harness.store import StoreError, marking, places, public_files, repeats
from splitbrain.harness.store.night import RunRecord
from splitbrain.harness.workers.pool import RejectedResult


class SharedTable(Struct):
    """Rows of a system's table of crash images. No verdict depends on them, so errors are ignored."""

    system: str
    nodes: int
    rows: dict[str, places.PlaceRecord] = {}

    def read_changes(self, root: Path) -> SharedTable:
        """Return what the store's table has added to these rows."""
        changes = {}
        with suppress(StoreError):
            table = places.read_table(places.get_image_table_path(root, self.system, self.nodes))
            for label, row in table.places.items():
                if row != (old := self.rows.get(label, places.PlaceRecord())):
                    tries = {check: count - old.tries.get(check, 0) for check, count in row.tries.items()}
                    changes[label] = places.PlaceRecord(reached=row.reached - old.reached, tries=tries)
        return replace(self, rows=changes)

    def merge_into(self, root: Path) -> None:
        path = places.get_image_table_path(root, self.system, self.nodes)
        with suppress(StoreError, OSError), places.edit_table(path) as table:
            for label, change in self.rows.items():
                row = table.places[label] = table.places.pop(label, places.PlaceRecord())
                row.reached += max(0, change.reached)
                for check, count in change.tries.items():
                    row.tries[check] = max(0, row.tries.get(check, 0) + count)
            table.trim()


def pack_runs(runs: list[RunRecord], root: Path) -> bytes:
    """Return the directories of the runs in the store at `root`, as a compressed tar file."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz", compresslevel=1) as archive:
        for run in runs:
            if run.folder is not None:
                archive.add(root / run.folder, run.folder)
    return packed.getvalue()


def unpack_runs(runs: list[RunRecord], packed: bytes, root: Path) -> None:
    """Extract the result of `pack_runs` into the store at `root`.

    If the store already has a directory with a run's name, a number is appended to the name.
    """
    renamed: dict[str, str] = {}
    with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
        for run in runs:
            if run.folder is None:
                continue
            there, number = _check_path_stays_inside(run.folder), 1
            first = re.sub(r"(T\d{6})-\d+$", r"\1", there)
            if (test := (root / run.folder).parent).parent == root:
                marking.prepare_subdirectory(test)
            while True:
                with suppress(FileExistsError):
                    (root / run.folder).mkdir(0o700, parents=True)
                    break
                number += 1
                run.folder = f"{first}-{number}"
            try:
                _extract_directory(archive, there, root / run.folder)
            except (OSError, RejectedResult):
                shutil.rmtree(root / run.folder, ignore_errors=True)
                raise
            public_files.open_run_directory(root / run.folder)
            renamed[f"../../{there}"] = f"../../{run.folder}"
    for run in runs:
        if run.folder is not None:
            _update_links(root / run.folder, renamed)
            _update_standings(run, root / run.folder, renamed)


def _update_standings(run: RunRecord, directory: Path, renamed: Mapping[str, str]) -> None:
    """Make a run's standings name its cross-checks as this store does."""
    folders = {old.removeprefix("../../"): new.removeprefix("../../") for old, new in renamed.items()}
    standings = [
        replace(found, cross_check_run=folders.get(found.cross_check_run, "")) for found in run.standings
    ]
    if standings != run.standings:
        run.standings = standings
        with suppress(StoreError):
            store.write(
                directory / "verdicts.json", replace(store.read_results(directory), standings=standings)
            )


def _update_links(directory: Path, renamed: Mapping[str, str]) -> None:
    """Make a run's repeats.json and report name the other runs as this store does."""
    with suppress(StoreError):  # the hunt's own record has the same counts
        if (record := repeats.read(directory)) is not None:
            run, original = (renamed.get(link, link) for link in (record.run, record.original))
            if (run, original) != (record.run, record.original):
                repeats.write(directory, replace(record, run=run, original=original))
                report.write(directory)


def _extract_directory(archive: tarfile.TarFile, folder: str, target: Path) -> None:
    """Copy the archive's `folder` into `target`, and write nowhere else.

    tarfile's own `filter="data"` needs Python 3.11.4, and Debian 12 has 3.11.2. Owners and special modes are
    dropped. So are sockets, devices and links that leave the run, which a node's data directory may contain.
    """
    inside = target.resolve()
    links: dict[Path, str] = {}
    for member in archive.getmembers():
        if not member.name.startswith(f"{folder}/"):
            continue
        path = inside / _check_path_stays_inside(member.name.removeprefix(f"{folder}/"))
        (path if member.isdir() else path.parent).mkdir(parents=True, exist_ok=True)
        if member.issym():
            links[path] = member.linkname
        elif (member.isfile() or member.islnk()) and (content := archive.extractfile(member)):
            with content, path.open("wb") as file:
                shutil.copyfileobj(content, file)
            path.chmod(member.mode & 0o755 | 0o600)
            os.utime(path, (member.mtime, member.mtime))
    # Links come last, so that no file is written through one. A link's own directory is never a link.
    for path, destination in links.items():
        with suppress(FileExistsError):
            path.symlink_to(destination)
    for path in [one for one in links if not Path(os.path.realpath(one)).is_relative_to(inside)]:
        path.unlink()


def _check_path_stays_inside(name: str) -> str:
    """Return the path `name` unchanged. Raises RejectedResult if it is absolute or has a ".." component."""
    if os.path.isabs(name) or ".." in Path(name).parts:
        raise RejectedResult(f"the worker sent a path outside its run: {name!r}")
    return name
