"""Records which statements inside the functions of a simulated program run.

Rules
-----
1. A program that is started as `-m package.module` consists of all files of its top-level package, except the
   files and directories that the package lists in `COVERAGE_OMIT`. A script consists of its file, and of the
   modules and packages beside it that it imports, directly or not.
2. A statement is identified by its first line. Docstrings, `...` and declarations are not statements.
3. The files are compiled with a *probe* before each statement, which sets one element of a list. A probe
   calls nothing, so it cannot change a run. (coverage.py needs a trace function on Python 3.11, which slows
   down the whole simulator.)
4. Functions that exist already get the new code. Probes stay until the Python process ends, but never reach
   `__pycache__`.
"""

from __future__ import annotations

import ast
import builtins
import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType, FunctionType
from typing import NamedTuple

LineCoverage = dict[str, dict[int, bool]]
"""Whether each statement ran, by file and line. File names start at the program's package or script."""

_HITS_NAME = "__splitbrain_hits__"
_hits: list[bool] = []
"""One element for each probe. Probes find the list among the builtins."""
_BLOCKS = ("body", "orelse", "finalbody", "handlers", "cases")


class _InstrumentedFile(NamedTuple):
    code: CodeType
    probes: dict[int, int]
    """The index in `_hits` of each statement, by line."""


class _Measurement:
    def __init__(self) -> None:
        self.programs: set[Path] = set()
        self.files: dict[Path, _InstrumentedFile] = {}
        self.names: dict[Path, str] = {}
        self.functions = _list_functions()
        """Listed before the simulation, whose `gc.freeze` hides them."""


_measurement: _Measurement | None = None


@contextmanager
def measure_coverage() -> Iterator[LineCoverage]:
    """Measure the programs that are simulated during the block. The yielded dict is filled at its end."""
    global _measurement
    setattr(builtins, _HITS_NAME, _hits)
    _hits[:] = [False] * len(_hits)
    get_plain_code = SourceFileLoader.get_code

    def get_code(self: SourceFileLoader, fullname: str) -> CodeType | None:
        return get_instrumented_code(Path(self.path)) or get_plain_code(self, fullname)

    result: LineCoverage = {}
    measurement = _measurement = _Measurement()
    SourceFileLoader.get_code = get_code  # type: ignore[method-assign,assignment]
    try:
        yield result
    finally:
        SourceFileLoader.get_code = get_plain_code  # type: ignore[method-assign]
        _measurement = None
        for path, file in measurement.files.items():
            result[measurement.names[path]] = {line: _hits[probe] for line, probe in file.probes.items()}


def add_program(main: Path, package: str | None) -> None:
    """Instrument the program whose main file is `main`, if coverage is being measured.

    `package` is the name of the imported package that contains the file, if any.
    """
    if _measurement is None or main in _measurement.programs:
        return
    _measurement.programs.add(main)
    base, paths = _list_package_files(main, package) if package else (main.parent, _list_script_files(main))
    for path in paths:
        with suppress(SyntaxError, OSError):  # reported if the program imports the file
            _measurement.files[path] = _instrument_file(path, path.stat().st_mtime_ns)
            _measurement.names[path] = path.relative_to(base).as_posix()
    _instrument_functions(
        [*_measurement.functions, *_list_functions()], [file.code for file in _measurement.files.values()]
    )


def get_instrumented_code(path: Path) -> CodeType | None:
    """Return the code of the file with probes, or None if the file is not being measured."""
    file = None if _measurement is None else _measurement.files.get(path)
    return None if file is None else file.code


def _list_package_files(main: Path, package: str) -> tuple[Path, list[Path]]:
    """Return the directory that contains the top-level package, and the package's files."""
    parts = package.split(".")
    depth = 2 if parts[0] == "splitbrain" and len(parts) > 1 else 1  # it bundles independent programs
    root = main.parents[len(parts) - depth]
    omitted = [root / name for name in getattr(sys.modules[".".join(parts[:depth])], "COVERAGE_OMIT", ())]
    return root.parent, [path for path in root.rglob("*.py") if not any(map(path.is_relative_to, omitted))]


def _list_script_files(main: Path) -> list[Path]:
    paths = [main]
    for path in paths:  # the list grows during the loop
        for name in _list_imported_modules(path):
            stem = main.parent / name.partition(".")[0]
            found = [stem.with_suffix(".py"), *stem.rglob("*.py")]
            paths += [one for one in found if one not in paths and one.is_file()]
    return paths


def _list_imported_modules(path: Path) -> Iterator[str]:
    with suppress(SyntaxError, OSError):
        for node in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.Import):
                yield from (alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
                yield node.module


@cache
def _instrument_file(path: Path, mtime_ns: int) -> _InstrumentedFile:
    tree = ast.parse(path.read_bytes(), path)
    probes: dict[int, int] = {}
    _insert_probes(tree, probes, in_function=False)
    return _InstrumentedFile(compile(tree, path, "exec", dont_inherit=True), probes)


def _insert_probes(node: ast.AST, probes: dict[int, int], *, in_function: bool) -> None:
    in_function |= isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    for name in _BLOCKS:
        block: list[ast.AST] = []
        for child in getattr(node, name, ()):
            if in_function and _is_executable(child) and child.lineno not in probes:
                probes[child.lineno] = len(_hits)
                block.append(_make_probe(len(_hits), child))
                _hits.append(False)
            block.append(child)
            _insert_probes(child, probes, in_function=in_function)
        if block:
            setattr(node, name, block)


def _is_executable(node: ast.AST) -> bool:
    match node:
        case ast.Expr(value=ast.Constant()) | ast.AnnAssign(value=None) | ast.Global() | ast.Nonlocal():
            return False
    return isinstance(node, ast.stmt)


def _make_probe(index: int, statement: ast.stmt) -> ast.stmt:
    element = ast.Subscript(ast.Name(_HITS_NAME, ast.Load()), ast.Constant(index), ast.Store())
    return ast.fix_missing_locations(ast.copy_location(ast.Assign([element], ast.Constant(True)), statement))


def _list_functions() -> list[FunctionType]:
    return [one for one in gc.get_objects() if type(one) is FunctionType]


def _instrument_functions(functions: list[FunctionType], modules: list[CodeType]) -> None:
    """Give the code with probes to the functions that were imported outside a measurement."""

    def identify(code: CodeType) -> tuple[object, ...]:
        return code.co_filename, code.co_firstlineno, code.co_qualname, code.co_freevars

    codes = list(modules)
    for code in codes:  # the list grows during the loop
        codes += [one for one in code.co_consts if isinstance(one, CodeType)]
    probed = {identify(code): code for code in codes if _HITS_NAME in code.co_names}
    for function in functions:
        old = function.__code__
        if _HITS_NAME not in old.co_names and (new := probed.get(identify(old))) is not None:
            function.__code__ = new.replace(co_flags=old.co_flags)  # `types.coroutine` adds a flag
