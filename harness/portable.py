"""Makes the description of a run independent of its checkout, and fits it to another one.

Rules
-----
1. The *project* is the directory of the system file, or else the run's working directory. A file stores the
   relative path to it in its `Origin`, and `checkouts` finds it from there.
2. In a scenario or an image, a path in the project's repository begins with `{project}`. `{python}` and
   `{venv}` stand for splitbrain's interpreter and its virtual environment. Other paths stay as they are.
3. What the system file implied, such as the client, is left out, and is read from today's file.
   Settings that the user gave or a hunt chose keep their recorded values.
4. test.json keeps the values with which the run ran. Its `Origin` says how to translate them.
5. Nothing here runs or imports what a file names. The trust checks see the resolved values.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from splitbrain.harness.records.spec import UNKNOWN_ORIGIN, BaseSpec, Origin
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.spec_paths import (
    AnySpec,
    Role,
    convert_paths,
    get_fields,
    list_module_names,
    list_texts,
    replace_fields,
)
from splitbrain.harness.store import TestRecord, checkouts, read_test_record, redaction, write_test_record
from splitbrain.harness.systems.described import SCRIPT_SUFFIXES

PROJECT, PYTHON, VENV = "{project}", "{python}", "{venv}"

_PROJECT_PATH = re.compile(r"\{project\}((?:/\.\.(?![^/]))*)")
_PLACEHOLDER = re.compile(r"\{(project|python|venv)((?:\|literal)*)\}")
_ABSOLUTE_PATH = re.compile(r"(?:^|(?<=[\s=,'\"]))/[^\s,:'\"]+")
_IMPLIED = ("client", "assertions", "compose", "manifests", "image", "services", "share", "egress", "tls")


# --- Writing ------------------------------------------------------------------------------------------------


def make_portable(spec: AnySpec, directory: Path) -> AnySpec:
    """Return the description as a file in `directory` stores it."""
    writer = _Writer.for_spec(spec)
    chosen = _drop_fields(spec, list_implied_fields(spec))
    stored = convert_paths(chosen, writer.convert)
    modules = [os.path.relpath(path, writer.project) for path in _find_module_directories(spec, writer)]
    if not modules and not any(_has_placeholder(text) for text, _ in list_texts(stored)):
        return replace(spec, origin=None)
    link = os.path.relpath(writer.project, _find_final_place(directory.resolve()))
    return replace(stored, origin=Origin(project=link, modules=modules))


def write_new_record(directory: Path, record: TestRecord) -> None:
    """Write a run's first test.json, with the origin of its paths. Raises StoreError."""
    if record.origin is None or record.origin.is_resolved:
        record = replace(record, origin=build_record_origin(record, directory))
    write_test_record(directory, record)


def build_record_origin(spec: BaseSpec, directory: Path) -> Origin | None:
    """Return the origin for the test.json in `directory`."""
    if (origin := make_portable(spec, directory).origin) is None:
        return None
    writer, implied = _Writer.for_spec(spec), list_implied_fields(spec)
    paths = {}
    for text, role in list_texts(_drop_fields(spec, implied)):
        if text == sys.executable or role == "path" or _is_local_path(text, role):
            paths[text] = writer.convert(text, role)
        # Only directories are noted, because the rest of a value may be secret.
        for known in (sys.prefix, *map(str, writer.directories)):
            if known in text:
                paths[known] = writer.convert(known, "text")
    return replace(origin, implied=implied, paths=paths)


def list_implied_fields(spec: BaseSpec) -> list[str]:
    """Return the fields that have the value which the system file gives them."""
    fields = get_fields(spec)
    implied = _read_implied_fields(spec.system, {})
    chosen = {name: value for name, value in fields.items() if implied.get(name) != value}
    return [
        name for name, value in _read_implied_fields(spec.system, chosen).items() if fields.get(name) == value
    ]


def list_outside_paths(spec: BaseSpec) -> list[str]:
    """Return the existing absolute paths that a stored file keeps, because they are outside the project."""
    texts = list_texts(make_portable(spec, Path.cwd()))
    return sorted(
        {path for text, _ in texts for path in _ABSOLUTE_PATH.findall(text) if os.path.exists(path)}
    )


def get_project(spec: BaseSpec) -> Path:
    """Return the project of a description whose paths are valid in this process."""
    if is_system_file(spec.system):
        return Path(spec.system).parent.resolve()
    return Path(spec.origin.project) if spec.origin and spec.origin.is_resolved else Path.cwd()


def list_module_directories(spec: BaseSpec) -> list[Path]:
    """Return where the user's modules are, for a description that has been resolved."""
    return [*map(Path, spec.origin.modules)] if spec.origin and spec.origin.is_resolved else []


def replace_directory(text: str, directory: Path | str, replacement: str) -> str:
    """Replace an absolute directory wherever it begins a path in the text."""
    pattern = rf"(?<![\w.}}~-]){re.escape(str(directory))}(?![^/\s,:;'\"])"
    return re.sub(pattern, lambda _: replacement, text)


@dataclass(frozen=True)
class _Writer:
    project: Path
    directories: list[Path]
    """The project, and those of its parents that are copied with it."""

    @classmethod
    def for_spec(cls, spec: BaseSpec) -> _Writer:
        project = get_project(spec)
        root = checkouts.find_root(project)
        if root.is_relative_to(Path.cwd()) and not os.path.lexists(root / ".git"):
            root = Path.cwd()
        inside = (path for path in (project, *project.parents) if path.is_relative_to(root))
        return cls(project, [path for path in inside if not checkouts.is_common_directory(path)])

    def convert(self, text: str, role: Role) -> str:
        text = _escape(text)
        is_relative = not os.path.isabs(text) and _is_local_path(text, role)
        if is_relative or role == "path":
            text = str(Path(text).parent.resolve() / Path(text).name)
        if text == sys.executable:
            return PYTHON
        if sys.prefix != sys.base_prefix and not self.project.is_relative_to(sys.prefix):
            text = replace_directory(text, sys.prefix, VENV)
        if os.path.isabs(text) and (is_relative or (role == "path" and Path(text).parent == self.project)):
            return self._format(Path(text))
        for directory in self.directories:
            text = replace_directory(text, directory, self._format(directory))
        return text

    def _format(self, path: Path) -> str:
        return f"{PROJECT}/{os.path.relpath(path, self.project)}".removesuffix("/.")


def _find_final_place(directory: Path) -> Path:
    """Return the run whose scratch space has `directory`, if any. What is kept of it moves to that depth."""
    for parent in reversed(directory.parents):
        if os.path.isfile(parent / "test.json") and os.path.isfile(parent / "history.jsonl"):
            return parent
    return directory


def _is_local_path(text: str, role: Role) -> bool:
    if role == "program":
        return os.sep in text and os.path.exists(text)
    if role == "argument":
        return text.endswith(SCRIPT_SUFFIXES) and os.path.isfile(text)
    if role == "name":  # a plain word may be a module or an image, although a directory has its name
        return os.path.isfile(text) or (os.path.isdir(text) and (os.sep in text or text == os.curdir))
    return role == "path"


def _escape(text: str) -> str:
    return _PLACEHOLDER.sub(r"{\1\2|literal}", text)


def _has_placeholder(text: str) -> bool:
    return any(not escape for _, escape in _PLACEHOLDER.findall(text))


def _find_module_directories(spec: BaseSpec, writer: _Writer) -> list[Path]:
    """Return the directories of the user's own modules. Installed ones need none."""
    found, searched = [], [*map(Path, sys.path), Path.cwd(), *list_module_directories(spec)]
    for name in list_module_names(spec):
        for directory in map(Path.resolve, searched):
            if _has_module(directory, name):
                is_own = directory in searched[len(sys.path) :] or any(
                    map(directory.is_relative_to, writer.directories)
                )
                if is_own and directory.name != "site-packages":
                    found.append(directory)
                break
    return [*dict.fromkeys(found)]


def _has_module(directory: Path, name: str) -> bool:
    stem = directory / name.replace(".", os.sep)
    return os.path.isfile(f"{stem}.py") or os.path.isfile(stem / "__init__.py")


# --- Reading ------------------------------------------------------------------------------------------------


def read_runnable_record(directory: Path) -> TestRecord:
    """Read test.json with its hidden options and this checkout's paths, to repeat it. Raises StoreError."""
    return resolve(redaction.restore_options(read_test_record(directory), directory), directory)


def resolve(spec: AnySpec, directory: Path) -> AnySpec:
    """Return the description from a file in `directory` with this checkout's paths and today's client."""
    origin, directory = spec.origin, directory.resolve()
    if origin == UNKNOWN_ORIGIN and not is_system_file(spec.system):
        spec = replace(spec, origin=None)
        return _apply_move(spec, *move) if (move := next(_guess_moves(spec, directory), None)) else spec
    if origin is None or origin == UNKNOWN_ORIGIN:
        return _resolve_without_origin(replace(spec, origin=None), directory)
    if origin.is_resolved:
        return spec
    stored = _drop_fields(spec, origin.implied)
    if origin.paths:
        stored = convert_paths(stored, lambda text, role: _translate(text, role, origin.paths))
    project = checkouts.find_project(directory, origin.project, lambda path: _is_project(path, stored))
    found = convert_paths(stored, lambda text, role: _expand(text, role, project))
    if is_system_file(spec.system) and os.path.abspath(spec.system) == os.path.abspath(found.system):
        found = replace_fields(found, {"system": spec.system})  # the index knows the system by this name
    modules = [os.path.normpath(project / path) for path in origin.modules]
    return _add_implied_fields(replace(found, origin=Origin(project=str(project), modules=modules)))


def _translate(text: str, role: Role, paths: dict[str, str]) -> str:
    if text in paths and (role != "text" or os.path.isabs(text)):
        return paths[text]
    text = _escape(text)
    for directory in sorted(filter(os.path.isabs, paths), key=len, reverse=True):
        if paths[directory] == VENV or _PROJECT_PATH.fullmatch(paths[directory]):
            text = replace_directory(text, directory, paths[directory])
    return text


def _is_project(directory: Path, stored: BaseSpec) -> bool:
    if is_system_file(stored.system):
        return os.path.isfile(directory / _expand(stored.system, "text", directory))
    if stored.origin and stored.origin.modules:
        names = list_module_names(stored)
        return any(_has_module(directory / path, name) for path in stored.origin.modules for name in names)
    paths = [text.rpartition(PROJECT)[2] for text, _ in list_texts(stored) if f"{PROJECT}/" in text]
    return any(os.path.exists(f"{directory}{path}") for path in paths)


def _expand(text: str, role: Role, project: Path) -> str:
    text = _PROJECT_PATH.sub(lambda match: os.path.normpath(f"{project}{match[1]}"), text)
    text = text.replace(PYTHON, sys.executable).replace(VENV, sys.prefix)
    text = _PLACEHOLDER.sub(lambda match: match[0].replace("|literal", "", 1), text)
    return os.path.relpath(text) if role == "path" and Path(text).is_relative_to(Path.cwd()) else text


def _drop_fields(spec: AnySpec, names: list[str]) -> AnySpec:
    defaults = BaseSpec()
    return replace_fields(spec, {name: getattr(defaults, name, None) for name in names if name in _IMPLIED})


def _add_implied_fields(spec: AnySpec) -> AnySpec:
    return replace_fields(spec, _read_implied_fields(spec.system, get_fields(spec)))


def _read_implied_fields(system: str, chosen: dict[str, Any]) -> dict[str, Any]:
    if not (is_system_file(system) and os.path.isfile(system)):
        return {}
    from splitbrain.harness.systems.described.file import read_description
    from splitbrain.harness.systems.described.reading import InvalidSystemFile

    try:
        options = read_description(system).select_options(chosen)
    except InvalidSystemFile:  # building the run reports it
        return {}
    if "client" in options:
        options["client"] = shlex.split(options["client"])
    return {name: options[name] for name in _IMPLIED if name in options}


# --- Files of release 0.4.0 and earlier, and those written by hand ------------------------------------------


def _resolve_without_origin(spec: AnySpec, directory: Path) -> AnySpec:
    """Look for the system file around the file, and replace the directory in which the run found it."""
    if not is_system_file(spec.system):
        return spec
    system = Path(spec.system)
    if system.is_absolute():
        link = str(system.parent)
        project = checkouts.find_project(directory, link, lambda path: os.path.isfile(path / system.name))
        former: Path | None = system.parent
    else:
        starts = (Path.cwd(), *checkouts.iter_enclosing(directory), *checkouts.iter_enclosing(Path.cwd()))
        if (start := next((path for path in starts if os.path.isfile(path / system)), None)) is None:
            return spec
        project = Path(os.path.abspath(start / system)).parent
        former = next(_guess_former_projects(spec, project), None)
        if start != Path.cwd():
            spec = convert_paths(spec, lambda text, role: _join_if_present(start, text, role))
    if former is None or former == project:
        return spec
    if "client" in list_implied_fields(replace(spec, system=str(former / system.name))):
        spec = replace(spec, client=_read_implied_fields(str(project / system.name), {}).get("client"))
    return _apply_move(spec, former, project)


def _apply_move(spec: AnySpec, former: Path, project: Path) -> AnySpec:
    checkouts.report_project(project)
    if project.is_relative_to(former):
        spec = convert_paths(spec, lambda text, _: replace_directory(text, project, str(former)))
    return convert_paths(spec, lambda text, _: replace_directory(text, former, str(project)))


def _guess_former_projects(spec: BaseSpec, project: Path) -> Iterator[Path]:
    """Yield the directories in the description that have its system file too, or that seem to have moved."""
    for path in (Path(text) for text, _ in list_texts(spec) if os.path.isabs(text)):
        if path.is_relative_to(project):
            continue
        for parent in path.parents:
            has_moved = not os.path.exists(parent) and os.path.exists(project / path.relative_to(parent))
            if has_moved or os.path.isfile(parent / Path(spec.system).name):
                yield parent


def _guess_moves(spec: BaseSpec, directory: Path) -> Iterator[tuple[Path, Path]]:
    """Yield (former, project) if a program exists around the file, and its directory is gone or a twin."""
    paths = [Path(text) for text, role in list_texts(spec) if role != "text" and os.path.isabs(text)]
    for project, path in product(checkouts.iter_enclosing(directory), paths):
        if path.is_relative_to(project):
            continue
        for former in path.parents:
            is_twin = project != directory and os.path.isdir(former / directory.relative_to(project))
            if os.path.isfile(project / path.relative_to(former)) and (is_twin or not os.path.exists(former)):
                yield former, project


def _join_if_present(start: Path, text: str, role: Role) -> str:
    is_file = (role == "name" or (role == "program" and os.sep in text)) and os.path.isfile(start / text)
    return os.path.normpath(start / text) if role == "path" or is_file else text
