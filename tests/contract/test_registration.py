"""Adds faults and a workload to a copy of the package, registers them, and uses them."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

from splitbrain.harness.history import History
from tests.support.commands import PYTEST, ROOT, SPLITBRAIN, replace_in
from tests.support.privileges import require_real_processes

EXTENSIONS = Path(__file__).parent / "extensions"
KIND = """
from splitbrain.harness.faults.kinds.base import FaultKind


async def freeze(context, nodes):
    for node in nodes:
        await context.cluster.pause(node)


async def thaw(context, nodes):
    for node in nodes:
        await context.cluster.resume(node)


KIND = FaultKind("freeze", needs=frozenset({"pause"}), inject=freeze, heal=thaw, noun="deep freeze")
"""
PLAN = """
[[faults]]
kind = "freeze"
target = "n1"
start = "1s"
duration = "4s"

[[faults]]
kind = "freeze"
target = ["n1", "n2"]
start = "2s"
duration = "1s"
"""
SMALL = ("--world=sim", "--workload=register", "--nodes=3", "--rate=10", "--time-limit=6", "--seed=1")


def link_all_but(source, target, path):
    """Mirror `source` with links, and copy only the directory at `path`."""
    target.mkdir()
    for entry in source.iterdir():
        if entry.name != path[0]:
            (target / entry.name).symlink_to(entry)
        elif path[1:]:
            link_all_but(entry, target / entry.name, path[1:])
        else:
            shutil.copytree(entry, target / entry.name)


@pytest.fixture
def run(tmp_path):
    link_all_but(ROOT / "splitbrain", tmp_path / "splitbrain", ["harness", "faults", "kinds"])
    kinds = tmp_path / "splitbrain/harness/faults/kinds"
    (kinds / "freeze.py").write_text(KIND)
    shutil.copy(EXTENSIONS / "reset.py", kinds)
    for name in ("deaf", "reboot"):
        (kinds / f"{name}.py").write_text(
            f"{(EXTENSIONS / 'effects.py').read_text()}\nKIND = {name.upper()}\n"
        )
    (workloads := tmp_path / "splitbrain/workloads").unlink()
    shutil.copytree(ROOT / "workloads", workloads)
    shutil.copy(EXTENSIONS / "once.py", workloads)
    replace_in(workloads / "__init__.py", '"echo":', '"once": "splitbrain.workloads.once:Once", "echo":')
    for name in ("freeze", "reset", "deaf", "reboot"):
        imported = f"from splitbrain.harness.faults.kinds import {name}"
        replace_in(kinds / "catalogue.py", "STARTUP_KINDS =", f"{imported}\nSTARTUP_KINDS =")
        replace_in(kinds / "catalogue.py", "TERMINATE, ", f"TERMINATE, {name}.KIND, ")

    def run(*command):
        environment = {**os.environ, "PYTHONPATH": str(tmp_path)}
        done = subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run


def list_faults(directory):
    operations = History.read(directory / "history.jsonl").nemesis
    return [
        (round(begun.time / 1e9), begun.f, done.value["nodes"])
        for begun, done in operations
        if begun.fault_id
    ]


@pytest.mark.nightly
def test_overlapping_faults_of_a_new_kind_work_from_the_command_line(run, tmp_path):
    (tmp_path / "plan.toml").write_text(PLAN)
    [found] = json.loads(run(*SPLITBRAIN, "test", "--json", "--nemesis=plan.toml", *SMALL))["runs"]
    directory = tmp_path / found["path"]
    assert list_faults(directory) == [
        (1, "start-freeze", ["n1"]),
        (2, "start-freeze", ["n1", "n2"]),
        (3, "stop-freeze", ["n2"]),
        (5, "stop-freeze", ["n1"]),
    ]
    assert "Faults that took effect: freeze (2)" in (directory / "report.html").read_text()
    spans = """
import sys
from splitbrain.harness.history import History
from splitbrain.harness.reading.report.fault_spans import list_fault_spans
print(*(one.text for one in list_fault_spans(History.read(sys.argv[1]), ())), sep=",")
"""
    assert (
        run(sys.executable, "-c", spans, directory / "history.jsonl")
        == "deep freeze of n1,deep freeze of n1 n2\n"
    )
    run(*SPLITBRAIN, "replay", str(directory / "scenario.json"))
    replayed = Path(tmp_path, "store/latest").resolve()
    assert replayed != directory.resolve()
    assert list_faults(replayed) == list_faults(directory)


def test_they_keep_the_contract(run, tmp_path):
    chosen = "(once or reset or freeze or deaf or reboot or without_being_asked) and not extensions"
    contract = Path(__file__).with_name("test_contract.py")
    paths = shlex.join(map(str, [tmp_path, ROOT]))
    output = run(
        *PYTEST, "-v", contract, "-k", chosen, f"-opythonpath={paths}", f"--basetemp={tmp_path / 'runs'}"
    )
    assert "reported[once] PASSED" in output and "reported[reset-plan] PASSED" in output


@pytest.mark.nightly
def test_the_documented_check_of_a_new_fault_skips_nothing(run, tmp_path, monkeypatch):
    require_real_processes()
    monkeypatch.delenv("SPLITBRAIN_NIGHTLY")
    variables, options, path = re.search(
        r"`([^`]*)pytest ([^`]*)(tests/\S+) -k NAME`", (ROOT / "CONTRIBUTING.md").read_text()
    ).groups()
    run(
        *("env", *variables.split(), *PYTEST, *options.split(), ROOT / path),
        *("-k", "freeze and not extensions", "--junitxml=junit.xml", f"--basetemp={tmp_path / 'runs'}"),
        f"-opythonpath={shlex.join(map(str, [tmp_path, ROOT]))}",
    )
    results = ElementTree.parse(tmp_path / "junit.xml")
    assert any("replayed_and_reported[freeze" in case.get("name") for case in results.iter("testcase"))
    assert [skip.get("message") for skip in results.iter("skipped")] == []
