"""Finds the user's files that a run's commands need, so that a bug report can include them.

Rules
-----
1. A file counts only if a command, a variable or another such file names it, by its path or as a module.
2. It is a small script, source or configuration file within the project, also after following links.
3. A program's source leads only to other code. The other files that it names may be the user's data.
"""

from __future__ import annotations

import ast
import os
import re
import warnings
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.store.redaction import CONFIG_SUFFIXES
from splitbrain.harness.worlds.real.launches import FILE_BYTES_MAX

SHELL_SUFFIXES = frozenset({".sh", ".bash"})
SETUP_SUFFIXES = CONFIG_SUFFIXES | SHELL_SUFFIXES | {".sql", ".cql"}
SOURCE_SUFFIXES = frozenset(
    {".py", ".js", ".mjs", ".cjs", ".ts", ".rb", ".php", ".pl", ".exs", ".java", ".go", ".lua", ".clj", ".c"}
)

_FILES_MAX = 20
_DEPTH_MAX = 2
_SKIPPED_DIRECTORIES = frozenset({"nodes", "node_modules", "site-packages", "secrets", "credentials"})
_PATH = re.compile(r"[\w./+-]+")
_DIRECTORY_VARIABLE = re.compile(r"""(?:[)}]|\$\w+)["']?/""")
"""The end of `{here}/`, `$DIR/` or `$(dirname "$0")/`."""
_MEMBER = re.compile(r"(?<![\w./-])([A-Za-z_][\w.]*)[.:]([A-Za-z_]\w*)(?![\w./-])")
_MODULE = re.compile(r"(?:\s-[mA]\s|--app[\s=]|_(?:APP|MODULE)=|\bimport\s|\bfrom\s)([A-Za-z_][\w.]*)")
_COMMENT = re.compile(r"(?:^|\s)(?:#|//).*", re.MULTILINE)


def collect_named_files(project: Path, commands: Iterable[str]) -> dict[str, str]:
    """Return the text of each file by its path within `project`, those of the first commands first."""
    commands = [command.replace(str(project), ".") for command in commands]
    project = project.resolve()
    variables = (value for command in commands for value in re.findall(r"PYTHONPATH=(\S+)", command))
    roots = [*dict.fromkeys([project, *(project / path for value in variables for path in value.split(":"))])]
    waiting = deque((path, 0) for command in commands for path in _list_references(command, roots))
    found: dict[str, str] = {}
    while waiting and len(found) < _FILES_MAX:
        path, depth = waiting.popleft()
        name = os.path.relpath(path, project)
        if name in found or not _is_own_file(path, project) or not (text := _read_text(path)):
            continue
        if path.suffix in SETUP_SUFFIXES | SOURCE_SUFFIXES or text.startswith("#!"):
            found[name] = text
            if depth < _DEPTH_MAX:
                waiting.extend((other, depth + 1) for other in _follow(path, text, [path.parent, *roots]))
    return found


def list_named_paths(source: str | Path, project: Path) -> list[Path]:
    """Return the paths that a command, or the file at a path, may name directly. They need not exist."""
    if isinstance(source, str):
        return [*_list_references(source, [project])]
    return [*_follow(source, _read_text(source), [source.parent, project])]


def _follow(path: Path, text: str, roots: list[Path]) -> Iterator[Path]:
    text = "\n".join(_list_python_names(text)) if path.suffix == ".py" else _COMMENT.sub("", text)
    for other in _list_references(text, roots, path.suffix):
        if path.suffix not in SOURCE_SUFFIXES or other.suffix not in CONFIG_SUFFIXES:
            yield other


def _list_python_names(source: str) -> Iterator[str]:
    """Yield the imports, and the strings of one word, such as "tasks.record"."""
    with suppress(SyntaxError, ValueError, RecursionError):
        with warnings.catch_warnings(action="ignore"):
            tree = ast.parse(source)
        for node in ast.walk(tree):
            if isinstance(node, ast.Import):
                yield from (f"import {alias.name}" for alias in node.names)
            elif isinstance(node, ast.ImportFrom):
                package = f"{node.module}." if node.module else ""
                yield f"import {package[:-1]}"
                yield from (f"import {package}{alias.name}" for alias in node.names)
            elif isinstance(node, ast.Constant) and isinstance(node.value, str) and " " not in node.value:
                yield node.value


def _list_references(text: str, roots: list[Path], implied_suffix: str = "") -> Iterator[Path]:
    text = _DIRECTORY_VARIABLE.sub(" ./", text)
    for root in roots:
        for word in dict.fromkeys(_PATH.findall(text)):
            if "." in word or "/" in word:
                yield root / word
            if implied_suffix and word.startswith("./"):  # as in require("./helper")
                yield root / f"{word}{implied_suffix}"
        for module in _MODULE.findall(text):
            yield from _list_module_files(root, module)
        for module, member in dict.fromkeys(_MEMBER.findall(text)):
            definition = re.compile(rf"\b(?:def|class|import|as) {member}\b|^{member}\s*[:=]", re.MULTILINE)
            yield from (
                path for path in _list_module_files(root, module) if definition.search(_read_text(path))
            )


def _list_module_files(root: Path, module: str) -> list[Path]:
    stem = module.replace(".", "/")
    return [root / f"{stem}.py", root / stem / "__init__.py"]


def _is_own_file(path: Path, project: Path) -> bool:
    if not (os.path.isfile(path) and path.resolve().is_relative_to(project)):
        return False
    parts = path.resolve().relative_to(project).parts
    return not any(part.startswith(".") or part in _SKIPPED_DIRECTORIES for part in parts)


def _read_text(path: Path) -> str:
    with suppress(OSError, UnicodeDecodeError):
        if (
            path.is_file()
            and path.stat().st_size <= FILE_BYTES_MAX
            and b"\0" not in (data := path.read_bytes())
        ):
            return data.decode()
    return ""
