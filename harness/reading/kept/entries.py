"""Finds and reads the entries of `kept-failures/`. docs/reference/kept-failures.md has their format."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from difflib import get_close_matches
from pathlib import Path
from typing import Any, Literal, NoReturn

import msgspec

from splitbrain.harness import limits
from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.faults.plan import PlannedFault
from splitbrain.harness.reading.kept import DIRECTORY, FILE
from splitbrain.harness.reading.kept.needs import drop_wider_needs, label_planned_fault, split_label
from splitbrain.harness.records import formats
from splitbrain.harness.records.failure_kinds import CRASH, NOT_RECOVERED, get_kind, is_key
from splitbrain.harness.records.options import Roles
from splitbrain.harness.records.standings import Extent, Needs
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.store.errors import NewerFormat, StoreError
from splitbrain.harness.store.run_directory import CRASH_IMAGE
from splitbrain.harness.store.upgrade import reject_newer_format, silent_kills
from splitbrain.harness.support.durations import convert_to_seconds
from splitbrain.harness.support.text_files import InvalidToml, UnsupportedEncoding, parse_toml, read_text

SCRIPT = "script.json"

RUNS_MAX = 10_000
_ROUTE_KEYS = (
    "keys",
    "consequences",
    "needs",
    "lost_before",
    "lost_after",
    "lost_while_down",
    "repeats",
    "file",
)
_TOP_KEYS = ("format", "status", "reason", "system", *_ROUTE_KEYS, "routes")
_EXAMPLES = {
    "format": f"format = {formats.KEPT_FAILURE}",
    "status": 'status = "open" or status = "fixed"',
    "reason": 'reason = "See our ticket 412."',
    "system": 'system = "etcd" or system = "../../app.toml"',
    "keys": 'keys = ["lost-write"]',
    "needs": 'needs = ["kill", "pause"] for both, [["kill"], ["pause"]] for either, or [] for no fault',
    "consequences": 'consequences = ["not-recovered"]',
    "lost_before": 'lost_before = "1.5s", or remove it to accept a loss of any age',
    "lost_after": 'lost_after = "0.1s", or remove it to accept the loss of any later write',
    "lost_while_down": "lost_while_down = true",
    "repeats": "repeats = [4, 5] for 4 failures in 5 runs",
    "file": f'file = "{SCRIPT}" for a file in the same directory',
    "routes": "[[routes]] above each further way to reproduce it",
}


class InvalidEntry(StoreError):
    """An entry cannot be read. The message names the file, the line and the remedy."""


@dataclass(frozen=True, slots=True)
class Route:
    """One way to cause a kept failure."""

    keys: tuple[str, ...]
    needs: Needs
    repeats: tuple[int, int] = (0, 0)
    """How many runs of `file` failed, and how many had a verdict."""
    file: Path | None = None
    """The script, scenario or crash image. An entry that was written by hand may have none."""
    consequences: tuple[str, ...] = ()
    """Those of `keys` that are accepted only beside one of the others."""
    lost_before: float | None = None
    lost_after: float | None = None
    lost_while_down: bool = False

    @property
    def extent(self) -> Extent:
        return Extent(self.needs, self.lost_before, self.lost_after, self.keys, self.lost_while_down)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeptFailure:
    """One problem that a project knows. `keys` and `needs` are those of all its routes together."""

    name: str
    directory: Path
    status: Literal["open", "fixed"]
    reason: str
    system: str
    """The result of `identify_system`."""
    keys: tuple[str, ...]
    needs: Needs
    repeats: tuple[int, int] = (0, 0)
    """The failures and the runs of the first route."""
    routes: tuple[Route, ...] = ()

    @property
    def is_open(self) -> bool:
        return self.status == "open"

    @property
    def consequences(self) -> tuple[str, ...]:
        """Those of `keys` that no route accepts alone."""
        causes = {key for route in self.routes for key in route.keys if key not in route.consequences}
        return tuple(key for key in self.keys if self.routes and key not in causes)

    @property
    def extents(self) -> tuple[Extent, ...]:
        """The extent of each route, unless none has a bound."""
        extents = tuple(route.extent for route in self.routes)
        return extents if any(extent.is_bounded for extent in extents) else ()


def is_orphan(entry: KeptFailure) -> bool:
    """Return whether the entry's system file is gone."""
    return is_system_file(entry.system) and not os.path.isfile(entry.system)


def identify_system(name: str, base: Path = Path()) -> str:
    """Return an adapter's name as it is, and the real path of a system file that is relative to `base`."""
    return os.path.realpath(base / name) if is_system_file(name) else name


def select_entries(entries: Iterable[KeptFailure], system: str) -> list[KeptFailure]:
    """Return the entries of one system. `system` is the value of `--system`."""
    identity = identify_system(system)
    return [entry for entry in entries if entry.system == identity]


def find_directory(system: str = "", start: Path | None = None) -> Path | None:
    """Return the nearest `kept-failures/` from `start`, or else from the system file.

    `start` defaults to the working directory.
    """
    return next(_find_directories(system, start), None)


def load_entries(system: str, start: Path | None = None) -> list[KeptFailure]:
    """Return a system's entries, from each place that `find_directory` tries. Raises InvalidEntry."""
    return select_entries(load_nearby_entries(system, start), system)


def load_nearby_entries(system: str, start: Path | None = None) -> list[KeptFailure]:
    """Like `load_entries`, with the entries of other systems in those places."""
    directories = dict.fromkeys(_find_directories(system, start))
    return [entry for found in directories for entry in read_entries(found)]


def list_project_directories(start: Path) -> list[Path]:
    """Return `start` and its parents up to the project's root, or only `start` if it is in no project."""
    chain = [start, *start.parents]
    for markers in (
        (".git", ".hg", ".jj", ".svn"),
        ("pyproject.toml", "go.mod", "Cargo.toml", "package.json"),
    ):
        for depth, directory in enumerate(chain):
            if any(os.path.exists(directory / marker) for marker in markers):
                return chain[: depth + 1]
    return [start]


def _find_directories(system: str, start: Path | None) -> Iterator[Path]:
    origins = [(start or Path()).resolve()]
    if is_system_file(system):
        origins.append(Path(identify_system(system, origins[0])).parent)
    for origin in origins:
        yield from filter(os.path.isdir, (parent / DIRECTORY for parent in list_project_directories(origin)))


def read_entries(directory: Path | None) -> list[KeptFailure]:
    """Return the entries of all systems in a `kept-failures/`, by name. Raises InvalidEntry."""
    if directory is None:
        return []
    try:
        return [read_entry(path) for path in sorted(directory.iterdir()) if _is_entry(path)]
    except OSError as error:
        raise InvalidEntry(f"{error.filename}: {error.strerror}") from error


def _is_entry(path: Path) -> bool:
    if path.name.startswith(".") or not path.is_dir():
        return False
    return not {FILE, SCRIPT, CRASH_IMAGE}.isdisjoint(os.listdir(path))


def read_entry(directory: Path) -> KeptFailure:
    """Read the entry in a directory. Raises InvalidEntry."""
    return parse_entry(read_entry_text(directory), directory)


class _ScriptHeader(msgspec.Struct):
    workload: str = ""


def read_workload(entry: KeptFailure) -> str:
    """Return the workload of the entry's scripts, or "" unless they all have the same one."""
    workloads = set[str]()
    for file in (route.file for route in entry.routes if route.file and route.file.suffix == ".json"):
        with suppress(OSError, ValueError, msgspec.MsgspecError, RecursionError):  # its own test reports that
            workloads.add(msgspec.json.decode(file.read_bytes(), type=_ScriptHeader).workload)
    return workloads.pop() if len(workloads) == 1 else ""


def read_entry_text(directory: Path) -> str:
    path = directory / FILE
    try:
        return read_text(path, replace(limits.PLAN_SIZE, subject="the kept failure"))
    except OSError as error:
        raise InvalidEntry(f"{path}: {error.strerror}; restore the file, or delete its directory") from error
    except (UnsupportedEncoding, limits.LimitExceeded, limits.InvalidSetting) as error:
        raise InvalidEntry(str(error)) from error


def parse_entry(text: str, directory: Path) -> KeptFailure:
    """Parse the text of the failure.toml in a directory. Raises InvalidEntry."""
    path, directory = directory / FILE, directory.resolve()
    try:
        top = _Table(path, text, parse_toml(text, str(path), "a kept failure is TOML"))
    except (InvalidToml, limits.LimitExceeded) as error:
        raise InvalidEntry(str(error)) from error
    try:
        reject_newer_format(FILE, top.get("format", int, 1), path)
    except NewerFormat:
        top.fail("format", f"this release reads only format {formats.KEPT_FAILURE}", "upgrade splitbrain")
    top.check_keys(_TOP_KEYS)
    if (status := top.get_text("status").lower()) not in ("open", "fixed"):
        top.fail("status", f"there is no status {status!r}")
    reason, system = top.get_text("reason"), top.get_text("system").replace("\\", "/")
    default = next((name for name in (SCRIPT, CRASH_IMAGE) if os.path.exists(directory / name)), "")
    routes = [_read_route(top, directory, default)]
    for number, content in enumerate(top.get("routes", list, []), 1):
        if not isinstance(content, dict):
            top.fail("routes", "it must consist of tables")
        inherited = {name: top.content.get(name, []) for name in ("keys", "consequences")}
        table = _Table(path, text, content if "keys" in content else inherited | content, number)
        table.check_keys(_ROUTE_KEYS)
        routes.append(_read_route(table, directory, ""))
    return KeptFailure(
        name=directory.name,
        directory=directory,
        status="open" if status == "open" else "fixed",
        reason=reason,
        system=identify_system(system, directory),
        keys=tuple(dict.fromkeys(key for route in routes for key in route.keys)),
        needs=drop_wider_needs(needs for route in routes for needs in route.needs),
        repeats=routes[0].repeats,
        routes=tuple(routes),
    )


@dataclass(frozen=True, slots=True)
class _Table:
    """The top of a failure.toml, or its `[[routes]]` with this number."""

    path: Path
    text: str
    content: Mapping[str, Any]
    number: int = 0

    def fail(self, key: str, why: str, remedy: str = "") -> NoReturn:
        remedy = remedy or f"write {_EXAMPLES[key]}"
        name = key if key.isprintable() else repr(key)
        raise InvalidEntry(f"{self.path}:{self._find_line(key)}: {name}: {why}; {remedy}")

    def _find_line(self, key: str) -> int:
        table, first = 0, 1
        for number, line in enumerate(self.text.split("\n"), 1):
            if re.match(r"\s*\[\[\s*routes\s*\]\]", line):
                table += 1
                first = number if table == self.number else first
            elif table == self.number and re.match(rf"""[\s\["']*{re.escape(key)}["']?\s*[=.\]]""", line):
                return number
        return first

    def check_keys(self, known: Collection[str]) -> None:
        for key in (key for key in self.content if key not in known):
            if key in _TOP_KEYS:
                self.fail(key, "it belongs to the whole entry", "move it above the first [[routes]]")
            near = get_close_matches(key.lower(), known, 1)
            self.fail(key, "unknown key", f"did you mean {near[0]}?" if near else f"use {', '.join(known)}")

    def get(self, key: str, expected: type, default: Any = None) -> Any:
        value = self.content.get(key, default)
        if type(value) is not expected:
            self.fail(key, "it is missing" if value is None else "its value has the wrong type")
        return value

    def get_text(self, key: str) -> str:
        return self.read_texts(key, [self.get(key, str)])[0]

    def read_texts(self, key: str, items: Iterable[Any]) -> tuple[str, ...]:
        for item in items:
            if not isinstance(item, str) or not item.strip() or "\0" in item:
                self.fail(key, f"it cannot have the value {item!r}")
        return tuple(dict.fromkeys(item.strip() for item in items))


def _read_route(table: _Table, directory: Path, default_file: str) -> Route:
    keys = _read_keys(table, "keys")
    if not keys:
        table.fail("keys", "it is empty")
    consequences = _read_keys(table, "consequences", [])
    if any(get_kind(key) == CRASH and key not in consequences for key in keys):
        consequences += tuple(
            key for key in keys if get_kind(key) == NOT_RECOVERED and key not in consequences
        )
    if {*keys} <= {*consequences}:
        table.fail("consequences", "it has all of `keys`", "remove their cause from it")
    repeats = table.get("repeats", list, [0, 0])
    if [*map(type, repeats)] != [int, int] or not 0 <= repeats[0] <= repeats[1] <= RUNS_MAX:
        table.fail("repeats", f"{repeats} is no count of failures and runs")
    name = table.get_text("file") if "file" in table.content else default_file
    if len(Path(name).parts) > 1 or name in ("..", ".", "/"):
        table.fail("file", f"{name!r} is no file of the entry")
    needs = _read_needs(table)
    if name.endswith(".json"):
        needs = silent_kills.rename_needs(needs, directory / name)
    return Route(
        tuple(dict.fromkeys(keys + consequences)),
        needs,
        (repeats[0], repeats[1]),
        directory / name if name else None,
        consequences,
        _read_bound(table, "lost_before", needs),
        _read_bound(table, "lost_after", needs),
        table.get("lost_while_down", bool, False),
    )


def _read_keys(table: _Table, name: str, default: list[str] | None = None) -> tuple[str, ...]:
    keys = table.read_texts(name, table.get(name, list, default))
    for key in keys:
        if not is_key(key):
            table.fail(name, f"{key!r} is no key of a failure")
    return keys


def _read_bound(table: _Table, name: str, needs: Needs) -> float | None:
    if name not in table.content:
        return None
    if (seconds := convert_to_seconds(table.content[name])) is None:
        table.fail(name, f"{table.content[name]!r} is no duration above 0")
    if not all(needs):
        table.fail(name, "it counts from a fault, but `needs` has none", "remove it")
    return seconds


def _read_needs(table: _Table) -> Needs:
    given = table.get("needs", list)
    alternatives = given if given and all(isinstance(item, list) for item in given) else [given]
    needs = tuple(table.read_texts("needs", labels) for labels in alternatives)
    for label in (label for labels in needs for label in labels):
        if remedy := _suggest_label(label):
            table.fail("needs", f"no fault has the label {label!r}", remedy)
    return needs


def _suggest_label(label: str) -> str:
    """Return a remedy if the label is a mistake. A name far from the built-in ones may be a user's fault."""
    effect, operation, _ = split_label(label)
    if effect == "none" or not effect or "," in effect or " " in effect:
        return f"write {_EXAMPLES['needs']}"
    if effect in KINDS:
        effects = sorted(label_planned_fault(PlannedFault(effect), Roles()))
        is_valid = effect in effects and (KINDS[effect].operator_action or not operation)
        advice = f"write {' or '.join(effects)}, followed by @SERVICE if the fault must hit that service"
        return "" if is_valid else advice
    near = get_close_matches(effect.lower(), KINDS, 1, cutoff=0.85)
    return f"did you mean {near[0]}?" if near else ""
