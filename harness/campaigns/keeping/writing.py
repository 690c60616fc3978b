"""Writes a new kept failure, or adds a route to one. A reader sees all of the change or nothing."""

from __future__ import annotations

import itertools
import json
import os
import re
import shutil
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from splitbrain.harness.campaigns.keeping.experiments import Experiment
from splitbrain.harness.reading.kept import DIRECTORY, FILE, entries
from splitbrain.harness.reading.kept.entries import KeptFailure, Route
from splitbrain.harness.records import formats
from splitbrain.harness.records.failure_kinds import slugify
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.store import paths
from splitbrain.harness.support.terminal import make_printable
from splitbrain.harness.workers.interrupts import defer_ctrl_c

_NAME_PART_MAX = 40


def choose_directory(system: str, run: Path) -> Path:
    """Return the `kept-failures/` that later runs of a system will find. It may not exist yet."""
    if (found := entries.find_directory(system)) is not None:
        return found
    file, project = Path(entries.identify_system(system)), entries.list_project_directories(Path.cwd())[-1]
    is_elsewhere = is_system_file(system) and not any(path.is_relative_to(project) for path in (file, run))
    return (file.parent if is_elsewhere else Path.cwd()) / DIRECTORY


def choose_name(parent: Path, route: Route) -> str:
    """Return an unused name such as "lost-write-after-partition"."""
    key, faults = (
        slugify(text)[:_NAME_PART_MAX].strip("-") for text in (route.keys[0], " ".join(route.needs[0]))
    )
    return _find_unused_path(parent / (f"{key}-after-{faults}" if faults else key)).name


def write_entry(
    directory: Path, reason: str, system: str, route: Route, experiment: Experiment | None
) -> KeptFailure:
    """Create the directory of an open failure. Raises OSError and StoreError."""
    if is_system_file(system):
        system = os.path.relpath(entries.identify_system(system), directory.resolve())
    text = (
        f"format = {formats.KEPT_FAILURE}\n"
        f'status = "open"  # once it is "fixed", `pytest {DIRECTORY}/` proves that\n'
        f"reason = {_format_value(reason)}\n"
        f"system = {_format_value(system)}\n{_format_route(route)}"
    )
    entries.parse_entry(text, directory)
    staging = directory.with_name(f".new-{os.getpid()}")  # at the same depth, for the relative paths
    with defer_ctrl_c():
        try:
            staging.mkdir(parents=True)
            if experiment is not None:
                experiment.write(staging / experiment.file_name, route.repeats)
            (staging / FILE).write_bytes(text.encode(errors="replace"))
            staging.rename(directory)
        finally:
            shutil.rmtree(staging, ignore_errors=True)
    return entries.read_entry(directory)


def add_route(directory: Path, comment: str, route: Route, experiment: Experiment | None) -> KeptFailure:
    """Append a route to an entry's text, which keeps its comments. Raises OSError and StoreError."""
    with _lock(directory), defer_ctrl_c():
        text = entries.read_entry_text(directory).rstrip("\n") + "\n\n"
        if route.consequences or route.extent.is_bounded:
            text = re.sub(r"(?m)^(\s*format\s*=\s*)1\b", rf"\g<1>{formats.KEPT_FAILURE}", text, count=1)
        text += "".join(f"# {make_printable(line)}\n" for line in textwrap.wrap(comment, 100))
        text += f"[[routes]]\n{_format_route(route)}"
        # The plain name belongs to the first route, even if that has no file.
        file = _find_unused_path(directory / experiment.file_name, first=2) if experiment else None
        if file is not None:
            text += f"file = {_format_value(file.name)}\n"
        entry = entries.parse_entry(text, directory)
        if b"\r\n" in (directory / FILE).read_bytes():
            text = text.replace("\n", "\r\n")
        try:
            if experiment is not None and file is not None:
                experiment.write(file, route.repeats)
            paths.write_atomically(directory / FILE, text.encode(errors="replace"))
        except BaseException:
            if file is not None:
                file.unlink(missing_ok=True)
            raise
    return entry


@contextmanager
def _lock(directory: Path) -> Iterator[None]:
    import fcntl

    descriptor = os.open(directory, os.O_RDONLY)
    try:
        with suppress(OSError):  # some network file systems cannot lock a directory
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def _find_unused_path(path: Path, first: int = 1) -> Path:
    numbered = (path.with_stem(f"{path.stem}-{n}") if n > 1 else path for n in itertools.count(first))
    return next(itertools.filterfalse(os.path.lexists, numbered))


def _format_route(route: Route) -> str:
    needs = (
        _format_value(route.needs[0]) if len(route.needs) == 1 else f"{_format_value(route.needs)}  # any one"
    )
    lines = [f"keys = {_format_value([key for key in route.keys if key not in route.consequences])}"]
    if route.consequences:
        lines.append(f"consequences = {_format_value(route.consequences)}  # accepted only beside a key")
    lines.append(f"needs = {needs}")
    if route.lost_before is not None:
        lines.append(
            f'lost_before = "{route.lost_before:g}s"  # the age of the lost writes; a far older loss is new'
        )
    if route.lost_after is not None:
        lines.append(f'lost_after = "{route.lost_after:g}s"  # a loss long after the fault is new')
    if route.lost_while_down:
        lines.append("lost_while_down = true  # also the writes from while the affected nodes were dead")
    lines.append(f"repeats = {_format_value(route.repeats)}  # failures, runs")
    return "".join(f"{line}\n" for line in lines)


def _format_value(value: object) -> str:
    """Format text, numbers and lists as TOML, which differs from JSON only in forbidding DEL."""
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
