"""Turns a `Spec` back into the command line that repeats the run."""

from __future__ import annotations

import os
import re
import shutil
import sys
import sysconfig
from collections.abc import Sequence
from pathlib import Path

from splitbrain.harness import limits
from splitbrain.harness.assembly import find_default_time_limit, find_workload
from splitbrain.harness.options import TABLE, build_parser, get_default_node_count, get_default_server_count
from splitbrain.harness.options.parsing import TYPED as TYPED
from splitbrain.harness.records.spec import Spec
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.registry import get_default_nodes

GIVEN = "splitbrain_given"
"""The attribute that holds the run options as words, before a world or a system file's options were added."""

_KEYWORD_OPTION = re.compile(r"-(?P<flags>[lqsvx]*)k(?P<expression>.*)", re.DOTALL)
_PROMISE_TEST_ID = re.compile(r"(?<=test_promises\.py)::test_promise\[.*\]$")


def build_rerun_command(spec: Spec, prefix: Sequence[str] | None = None) -> list[str]:
    """Return the argv that repeats the run. It starts with `prefix`, by default `splitbrain test`."""
    adjusted = os.environ.get(limits.VARIABLE)
    return [
        *(prefix or build_splitbrain_test_argv()),
        *spec_to_arguments(spec),
        *([f"--limit={adjusted}"] if adjusted else []),
    ]


def spec_to_arguments(spec: Spec) -> list[str]:
    """Return the command-line options that reproduce the run: `--workload`, `--nemesis`, and all non-default
    values."""

    nodes, defaults = len(spec.nodes) // spec.datacenters, find_workload(spec.workload)
    # With --hosts or --containers, the default is one node for each of them.
    placed = any(getattr(spec, option.field) for option in TABLE if option.world and option.field)
    placed |= is_system_file(spec.system) or get_default_nodes(spec.system) is not None
    implied = {
        "nodes": nodes if spec.project else None if placed else get_default_node_count(spec.datacenters),
        "servers": get_default_server_count(nodes),
        # Without --rate, the run of a system file would measure its capacity again.
        "rate": None if is_system_file(spec.system) and not spec.measures_capacity else defaults.rate,
        "time_limit": find_default_time_limit(spec),
    }
    if spec.concurrency < len(spec.nodes) and defaults.is_passive:
        implied["concurrency"] = None  # the default would be raised
    found = [f"--workload={spec.workload}", f"--nemesis={spec.nemesis}"]
    for option in TABLE:
        if option.field is None or option.field in ("workload", "nemesis"):
            continue
        given = nodes if option.field == "nodes" else option.from_field(getattr(spec, option.field))
        if given != implied.get(option.field, option.get_default("test")):
            found += option.format_arguments(given)
    return found


def build_isolated_pytest_arguments() -> list[str]:
    """Return pytest arguments that run splitbrain's test_promises.py in isolation.

    With them, pytest ignores the configuration and conftest.py files of the current directory's project.
    """
    harness = Path(__file__).parents[1]
    return [
        str(harness / "test_promises.py"),
        f"--config-file={os.devnull}",
        f"--rootdir={harness.parent}",
        f"--confcutdir={harness}",
        "--no-header",  # it would show that file as a long relative path
        "-pno:cacheprovider",
        # If installed, these plugins import their libraries at exit, which takes half a second.
        "-pno:hypothesispytest",
        "-pno:anyio",
    ]


def reconstruct_pytest_command(arguments: Sequence[str], *, load_plugin: bool) -> list[str]:
    """Reconstruct the pytest command line from pytest's `arguments`, leaving out splitbrain's own options.

    With `load_plugin`, add `-p splitbrain.harness.plugin`, so that the caller can append splitbrain options
    to the result.
    """
    arguments = _remove_selection_by_name(arguments)
    ours = build_isolated_pytest_arguments()
    if list(arguments[: len(ours)]) == ours:
        return [*build_splitbrain_test_argv(), *build_parser().parse_known_args(arguments[len(ours) :])[1]]
    plugin = ["-p", "splitbrain.harness.plugin"] if load_plugin else []
    return [
        *_find_console_script_command("pytest", "pytest"),
        *plugin,
        *build_parser().parse_known_args(arguments)[1],
    ]


def _remove_selection_by_name(arguments: Sequence[str]) -> list[str]:
    """Remove `-k`, and the ID of a test of the suite. A run's own options give its test another name."""
    kept = []
    words = iter(arguments)
    for word in words:
        option = _KEYWORD_OPTION.fullmatch(word)
        if option is None:
            kept.append(_PROMISE_TEST_ID.sub("", word))
            continue
        if option["flags"]:
            kept.append(f"-{option['flags']}")
        if not option["expression"]:
            next(words, None)
    return kept


def build_pytest_argv() -> list[str]:
    """Return the argv prefix that runs `pytest harness/`, without any selection of tests."""
    harness = Path(__file__).resolve().parents[1]
    if not (harness.parent / "pyproject.toml").exists():  # an installed package
        return build_splitbrain_test_argv()
    return [*_find_console_script_command("pytest", "pytest"), f"{os.path.relpath(harness)}/"]


def build_splitbrain_test_argv() -> list[str]:
    """Return the argv prefix that invokes `splitbrain test` from the current directory."""
    return [*_find_console_script_command("splitbrain", "splitbrain.harness.cli"), "test"]


def _find_console_script_command(name: str, module: str) -> list[str]:
    """Return the shortest command that starts the console script `name` of this Python installation.

    If the script is not installed, the command is `python -m module`.
    """
    script = shutil.which(name, path=sysconfig.get_path("scripts"))
    if script is None:
        return [sys.executable, "-m", module]
    if shutil.which(name) == script:
        return [name]
    here = Path.cwd()
    return [str(Path(script).relative_to(here)) if Path(script).is_relative_to(here) else script]
