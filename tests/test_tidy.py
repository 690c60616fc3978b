"""What is law in the layout: who may import whom, and what the cores and the shell may not touch."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from splitbrain.harness.support.kernels.sources import SOURCES, find_transitive_imports

ROOT = Path(__file__).parents[1]

OURS = ("impl", "harness", "nemesis", "checkers", "workloads", "tests", "benchmarks")

BESIDE = ("simulation", "bugs")
"""What watches agents in simulators, and known bugs that can be put into them."""
IMPL = tuple(
    f"impl.{path.stem}" for path in (ROOT / "impl").iterdir() if path.stem not in ("__init__", *BESIDE)
)
"""All of the agent."""

MAY_IMPORT: dict[str, tuple[str, ...]] = {
    "impl": IMPL,
    "impl/simulation": ("impl",),
    "impl/bugs": ("impl",),
    "impl/program.py": ("impl",),  # names the simulator's watch, which it does not load itself
    "harness/history": (
        "harness.history",
        "harness.support.kernels",
        "harness.limits",
        "harness.support.text_files",
        "harness.errors",
    ),
    "harness/errors.py": (),
    "harness/limits.py": (),
    "harness/support/terminal.py": (),
    "harness/verdict.py": (),
    "harness/support/import_path.py": ("ROOT",),
    "harness/support/kernels": ("harness.support.kernels", "harness.support.import_path"),
    "harness/support/kernels/sources.py": (),
    "harness/faults/kinds": (
        "harness.faults.kinds",
        "harness.faults.requests",
        "harness.faults.wording",
        "harness.faults.shape",
        "harness.faults.file_calls",
    ),
    "harness/faults/operations.py": ("harness.history", "harness.faults.kinds"),
    "harness/faults/timeline.py": (
        *("harness.history", "harness.faults.kinds"),
        *("harness.faults.operations", "harness.faults.requests"),
    ),
    "harness/faults/members.py": ("harness.history", "harness.faults.operations", "harness.faults.timeline"),
    "harness/faults/replayed.py": ("harness.faults.kinds", "harness.faults.timeline"),
    "checkers": (
        *("checkers", "harness.support.kernels", "harness.history", "harness.verdict"),
        *("harness.limits", "harness.support.terminal", "harness.errors", "harness.support.import_path"),
        *("harness.faults.timeline", "harness.faults.kinds", "harness.faults.operations"),
        *("harness.faults.replayed", "harness.faults.members"),
        *("harness.records.availability", "harness.records.losable_nodes", "harness.records.options"),
        "harness.records.checker",
    ),
    "nemesis": ("nemesis", "harness"),
    "workloads": ("workloads", "checkers", "harness"),
    "harness/assembly.py": OURS,
    "harness/checker_assembly.py": OURS,
    "harness/run_metadata.py": ("harness", "workloads"),
    "harness/recheck.py": ("harness", "workloads"),
    "harness/stored_test.py": ("harness", "nemesis"),
    "harness/run/evidence.py": ("harness", "checkers.evidence", "checkers.deadlines"),
    "harness/run/requirements.py": ("harness", "checkers.evidence"),
    "harness/run/control.py": ("harness", "checkers.evidence"),
    "harness/reading/harms": ("harness", "checkers.service_account"),
    "harness/test.py": ("harness", "checkers.evidence.requirement"),
    "harness/cli/check.py": OURS,
    "harness/run/absences.py": (
        "harness",
        "checkers.promised_service",
        "checkers.outage_bounds",
        "checkers._common.absences",
    ),
    "harness/run/takeover.py": ("harness", "checkers.promised_service"),
    "harness/run/live_service.py": (
        "harness",
        "checkers.evidence.operations",
        "checkers._common.outages",
        "checkers.service_account",
    ),
    "harness/run/starvation.py": ("harness", "checkers.service_account"),
    "harness/plugin.py": OURS,
    "harness/campaigns/night/plan.py": OURS,
    "harness/cli/doctor.py": ("harness", "nemesis"),
    "harness/reading/report": (
        "harness",
        "checkers.service_account",
        "checkers.service_record",
        "checkers._invariant",
        "checkers.script",
    ),
    "harness/scripted": (
        *("harness", "nemesis", "workloads"),
        *("checkers.script", "checkers.catalogue", "checkers.linearizability"),
        *("checkers.versions.stale_reads", "checkers._common.values", "checkers._common.decimals"),
        *("checkers.counter", "checkers.deadlines", "checkers.delivery"),
    ),
    "harness/campaigns/hunt": ("harness", "nemesis", "workloads"),
    "harness/campaigns/shrinking": ("harness", "nemesis"),
    "harness/crash_images/aimed_crashes.py": ("harness", "nemesis.tracks"),
    "harness/scenarios/recorded_faults.py": ("harness", "nemesis.tracks"),
    "harness/scenarios/fault_script.py": ("harness", "nemesis.values"),
    "harness/scenarios/validation.py": ("harness", "nemesis.values"),
    "harness/simulation/seeds.py": ("harness", "nemesis"),
    "harness/simulation/quick.py": ("harness", "nemesis"),
    "harness/suite": ("harness", "workloads"),
    "harness/cli/simulation.py": OURS,
    "harness": ("harness",),
}
"""By longest matching path. `harness/test_*.py` see everything; tests and benchmarks are not held to it."""

CORES = ("impl/raft/", "impl/gossip/", "impl/simulation/raft/", "impl/simulation/gossip/")
CORE_BANS = {
    "asyncio",
    "datetime",
    "logging",
    "os",
    "secrets",
    "select",
    "socket",
    "threading",
    "time",
    "uuid",
}
"""Modules that would let I/O, time or chance into a core."""

SHELL_BANS = {
    "time.time": "ports.Clock",
    "time.monotonic": "ports.Clock",
    "time.time_ns": "ports.Clock",
    "time.monotonic_ns": "ports.Clock",
    "datetime.now": "ports.Clock",
    "asyncio.to_thread": "ports.Disk",
    "asyncio.open_connection": "ports.Network",
    "asyncio.start_server": "ports.Network",
    "threading.Thread": "ports",
    "os.urandom": "ports.random",
    "uuid.uuid4": "ports.random",
    "open": "ports.Disk",
}
"""What only the real ports, and the command line that makes them, may call: and what to call instead."""
SHELL = ("impl/server/", "impl/http/", "impl/state/", "impl/storage/")
DIRECTORIES = [
    "benchmarks",
    "checkers",
    "docs",
    "harness",
    "impl",
    "nemesis",
    "splitbrain",
    "tests",
    "workloads",
]


def python_files(folder: str = "") -> list[Path]:
    # A ZIP of the sources has no git index. The symbolic links in splitbrain/ are not followed.
    files = [*ROOT.glob("*.py"), *(path for name in DIRECTORIES for path in (ROOT / name).rglob("*.py"))]
    return sorted(path for path in files if name_of(path).startswith(folder))


def name_of(path: Path) -> str:
    return path.relative_to(ROOT).as_posix()


def imports_of(path: Path) -> Iterator[tuple[int, str]]:
    """Line and name; of our own packages without the one that they are all in."""
    package = name_of(path).removesuffix(".py").removesuffix("/__init__").split("/")
    if path.name != "__init__.py":
        package = package[:-1]
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            for alias in node.names:
                yield node.lineno, alias.name.removeprefix("splitbrain.")
        elif isinstance(node, ast.ImportFrom):
            base = package[: len(package) - node.level + 1] if node.level else []
            module = ".".join([*base, *([node.module] if node.module else [])])
            for alias in node.names:
                yield node.lineno, f"{module}.{alias.name}".removeprefix("splitbrain.")


def rule_for(name: str) -> tuple[str, ...] | None:
    if name.startswith("harness/test_"):
        return None
    matching = [path for path in MAY_IMPORT if name == path or name.startswith(path + "/")]
    return MAY_IMPORT[max(matching, key=len)] if matching else None


def within(module: str, allowed: tuple[str, ...]) -> bool:
    return any(module == other or module.startswith(other + ".") for other in allowed)


def test_nobody_imports_upwards() -> None:
    wrong = []
    for path in python_files():
        allowed = rule_for(name_of(path))
        if allowed is None:
            continue
        for line, module in imports_of(path):
            if module.split(".")[0] in OURS and not within(module, allowed):
                wrong.append(f"{name_of(path)}:{line} imports {module}")
    assert not wrong, "\n".join(wrong)


def test_our_packages_are_imported_by_the_one_name() -> None:
    """Found by two names, a module would be there twice."""
    imports = re.compile(r"^ *(?:from|import) (?:impl|harness|nemesis|checkers|workloads)\b", re.MULTILINE)
    own = {"tests/test_installed.py"}  # has a project with packages of these names
    names = [name_of(path) for path in python_files() if imports.search(path.read_text())]
    assert set(names) == own


def test_kernels_are_kept_by_all_sources_that_they_may_import() -> None:
    """Or one that was compiled with another constant would be used."""
    paths = {module.replace(".", "/") for module in MAY_IMPORT["checkers"]}
    assert paths == {source.removesuffix(".py") for source in SOURCES}


def test_what_kernels_are_compiled_from_is_found_as_python_finds_it() -> None:
    """By a pattern, since each process looks that has kernels."""
    texts = {name_of(path): path.read_text() for path in python_files() if name_of(path).startswith(SOURCES)}
    found = find_transitive_imports(texts)
    assert found and len(found) < len(texts)
    for name in found:
        for _, module in imports_of(ROOT / name):
            path = module.replace(".", "/")
            assert {f"{path}.py", f"{path}/__init__.py"} & texts.keys() <= found, f"{name} imports {module}"


def test_the_cores_see_no_input_output_time_or_chance() -> None:
    wrong = []
    for path in python_files():
        if not name_of(path).startswith(CORES):
            continue
        for line, module in imports_of(path):
            if module.split(".")[0] in CORE_BANS:
                wrong.append(f"{name_of(path)}:{line} imports {module}")
        tree = ast.parse(path.read_text())
        wrong += [f"{name_of(path)}:{line} calls the module random" for line in random_calls(tree)]
        for node in ast.walk(tree):
            if isinstance(node, ast.Await | ast.AsyncFunctionDef | ast.AsyncFor | ast.AsyncWith):
                wrong.append(f"{name_of(path)}:{node.lineno} awaits")
            if isinstance(node, ast.For | ast.comprehension) and is_a_set(node.iter):
                wrong.append(f"{name_of(path)}:{node.iter.lineno} iterates over a set")
    assert not wrong, "\n".join(wrong)


def random_calls(tree: ast.AST) -> Iterator[int]:
    """Lines where functions of the module `random` are called (and not of a variable of that name)."""
    for node in ast.iter_child_nodes(tree):
        if isinstance(node, ast.FunctionDef) and "random" in variables_of(node):
            continue
        called = ast.unparse(node.func) if isinstance(node, ast.Call) else ""
        if called.startswith("random.") and called != "random.Random":
            yield getattr(node, "lineno", 0)
        yield from random_calls(node)


def variables_of(function: ast.FunctionDef) -> set[str]:
    """Its parameters, and the names that it assigns to."""
    named = {argument.arg for argument in function.args.args}
    names = (node for node in ast.walk(function) if isinstance(node, ast.Name))
    return named | {name.id for name in names if isinstance(name.ctx, ast.Store)}


def is_a_set(node: ast.expr) -> bool:
    if isinstance(node, ast.Call):
        return ast.unparse(node.func) in ("set", "frozenset")
    return isinstance(node, ast.Set | ast.SetComp)


def test_the_shell_reaches_the_world_only_through_the_ports() -> None:
    wrong = []
    for path in python_files():
        if not name_of(path).startswith(SHELL):
            continue
        calls = [node for node in ast.walk(ast.parse(path.read_text())) if isinstance(node, ast.Call)]
        wrong += [
            f"{name_of(path)}:{call.lineno} calls {called}: use {SHELL_BANS[called]}"
            for call in calls
            if (called := ast.unparse(call.func)) in SHELL_BANS
        ]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("word", ["TODO", "FIXME", "XXX", "HACK"])
def test_nothing_is_left_for_later(word: str) -> None:
    found = [
        f"{name_of(path)}:{number}"
        for path in python_files()
        if path != Path(__file__)
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if word in line
    ]
    assert not found, "\n".join(found)


def test_the_rules_have_teeth() -> None:
    assert not within("harness.run.loop", MAY_IMPORT["checkers"])
    assert within("harness.history.Op", MAY_IMPORT["checkers"])
    assert rule_for("harness/run/loop.py") == ("harness",)
    assert rule_for("harness/plugin.py") == OURS
    assert rule_for("harness/test_promises.py") is None
    assert is_a_set(ast.parse("set(x)", mode="eval").body)
    assert list(random_calls(ast.parse("def f():\n    return random.choice(x)"))) == [2]
    assert not list(random_calls(ast.parse("def f(random):\n    return random.choice(x)")))
    assert not list(random_calls(ast.parse("def f():\n    random = Random(1)\n    return random.choice(x)")))
