"""The import graph of the source, read from its syntax trees, with imports inside functions."""

import ast
from collections import defaultdict
from functools import cache
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[2]
SOURCE = ("impl", "harness", "nemesis", "checkers", "workloads")


class Import(NamedTuple):
    source: str
    line: int
    target: str
    is_type_only: bool

    def __str__(self):
        return f"{self.source}:{self.line} imports {self.target}{' for types' * self.is_type_only}"


@cache
def all_imports():
    """Return every import of a source file by another. Both are paths below the root."""
    files = {path.relative_to(ROOT).as_posix() for top in SOURCE for path in (ROOT / top).rglob("*.py")}
    return [found for name in sorted(files) for found in find_imports(name, files)]


def find_imports(name, files):
    tree = ast.parse((ROOT / name).read_text())
    statements = list(_walk_statements(tree))
    type_only = {
        inner
        for node in statements
        if isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING"
        for statement in node.body
        for inner in _walk_statements(statement)
    }
    for node in statements:
        if isinstance(node, ast.Import):
            modules = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            base = ["splitbrain", *name.split("/")[: -node.level]] if node.level else []
            modules = [".".join(filter(None, [*base, node.module, alias.name])) for alias in node.names]
        else:
            continue
        for target in sorted({_file_of(module, files) for module in modules} - {None, name}):
            yield Import(name, node.lineno, target, node in type_only)


def _walk_statements(node):
    """Do as `ast.walk`, without the expressions, which have no imports and are most of the nodes."""
    yield node
    for field in ("body", "handlers", "cases", "orelse", "finalbody"):
        for child in getattr(node, field, ()):
            yield from _walk_statements(child)


def _file_of(module, files):
    """Return the file that defines a module, or a name in one."""
    top, *parts = module.split(".")
    for path in ("/".join(parts), "/".join(parts[:-1])):
        for name in (f"{path}.py", f"{path}/__init__.py"):
            if top == "splitbrain" and name in files:
                return name
    return None


def siblings(found):
    """Return the two entries of one directory that an import connects: each a file or a whole directory.

    The entries of harness/ count as top-level ones, because the checkers and nemeses lie between its layers.
    """
    source, target = _entries(found.source), _entries(found.target)
    return next((one, other) for one, other in zip(source, target, strict=False) if one != other)


def _entries(name):
    parts = name.split("/")
    return ["/".join(parts[: depth + 1]) for depth in range(parts[0] == "harness", len(parts))]


def find_cycles(imports):
    """Return cycles among the entries of any directory, each as a list of the imports behind each step.

    A cycle of files is also one among the entries of their common directory, so this finds both kinds.
    """
    graph = defaultdict(lambda: defaultdict(list))
    for found in imports:
        source, target = siblings(found)
        graph[source][target].append(found)
    cycles = []
    while True:
        try:
            TopologicalSorter(graph).prepare()
            return cycles
        except CycleError as error:
            path = error.args[1][::-1]
        steps = sorted(pairwise(path), key=lambda step: len(graph[step[0]][step[1]]))
        cycles.append([graph[source][target] for source, target in steps])
        del graph[steps[0][0]][steps[0][1]]


def sources():
    """Return the file of each present module."""
    files = (file for top in SOURCE for file in (ROOT / top).rglob("*.py"))
    return {
        ".".join(file.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__"): file
        for file in files
    }
