"""A test that lacks a capability skips without a guard, and nothing else becomes a skip."""

import importlib
import os
import subprocess
import sys
from xml.etree import ElementTree

import pytest

from splitbrain import ROOT
from tests.support import capabilities, privileges
from tests.support.startup import sitecustomize

HEAD = """
import asyncio, os, subprocess, sys, time, pytest
from splitbrain import ROOT
from splitbrain.harness.worlds import SetupError, Skew
from splitbrain.harness.worlds.netns import cluster as netns

def use_cluster(directory, skew=Skew()):
    async def main():
        cluster = await netns.Netns().open(["n1"], directory)
        try:
            await cluster.set_clock("n1", skew)
            date = await cluster.run("n1", ["date", "+%s"], timeout=60)
            assert abs(int(date.stdout) - time.time() - skew.offset) < 600
        finally:
            await cluster.close()
    asyncio.run(main())

def run_splitbrain(directory, *options):
    command = [sys.executable, "-m", "splitbrain.harness.cli", "test", "--world=netns", "--nodes=1", *options]
    return subprocess.run(command, cwd=directory, env={**os.environ, "PYTHONPATH": str(ROOT)}).returncode
"""

WITHOUT_NAMESPACES = """
def test_in_process(tmp_path):
    use_cluster(tmp_path)

def test_program():
    subprocess.run(["unshare", "--user", "true"], check=True)

def test_refusal(tmp_path):
    with pytest.raises(SetupError):
        use_cluster(tmp_path)

@pytest.fixture(scope="module")
def exit_code(tmp_path_factory):
    return run_splitbrain(tmp_path_factory.mktemp("run"))

def test_subprocess(exit_code):
    assert exit_code == 0

def test_same_words():
    raise SetupError("the netns world cannot be made on this machine")

def test_cached_fixture(exit_code):
    assert exit_code == 0

@pytest.fixture
def started(request, tmp_path):
    request.addfinalizer(lambda: 1 / 0)
    use_cluster(tmp_path)

def test_set_up_and_teardown(started): ...
"""

WITHOUT_X86 = """
def test_clock(tmp_path):
    use_cluster(tmp_path, Skew(3600.0))

def test_clock_option(tmp_path):
    assert run_splitbrain(tmp_path, "--nemesis=clock") == 0

def test_bug_with_a_cluster(tmp_path):
    use_cluster(tmp_path)
    assert False

def test_bug_with_a_patched_probe(monkeypatch):
    netns.Netns().find_setup_problem()
    monkeypatch.setattr(netns.Netns, "find_setup_problem", lambda self: "no libnftables")
    assert False
"""

WITHOUT_FUSE = """
from tests.support import capabilities, privileges

privileges.is_root = lambda: False
capabilities._probe_in_new_process = lambda _: {"power": "no fuse", "disk full": "no fuse", "speed": "no x86"}

def refuse(name):
    from splitbrain.nemesis.composition import describe_missing_capabilities
    pytest.fail(describe_missing_capabilities(frozenset({name}), {name: "why"}))

def test_disk(): refuse("disk full")

def test_speed(): refuse("speed")

def test_guard():
    netns.Netns.find_setup_problem = lambda self: "no libnftables"
    privileges.require_real_processes()
"""

linux_only = pytest.mark.skipif(sys.platform != "linux", reason="the restrictions are Linux's")


def run_tests(directory, text, restriction=None, **variables):
    """Return the outcomes of the tests in `text`, with the reason for a skip."""
    (directory / "test_some.py").write_text(HEAD + text)
    prefix = [sys.executable, "-m", "tests.support.restricted", restriction] if restriction else []
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("SPLITBRAIN_")}
    settings = [f"{name}={value}" for name, value in variables.items()]
    done = subprocess.run(
        [*prefix, "env", *settings, sys.executable, "-m", "pytest", "-ptests.conftest", "--junitxml=out.xml"],
        cwd=directory,
        env={**inherited, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (directory / "out.xml").exists(), done.stdout + done.stderr
    return {
        case.get("name"): " ".join(one.get("message") if one.tag == "skipped" else one.tag for one in case)
        for case in ElementTree.parse(directory / "out.xml").iter("testcase")
    }


@linux_only
@pytest.mark.skipif(os.uname().machine not in ("x86_64", "aarch64"), reason="the filter needs call numbers")
def test_without_namespaces_the_tests_that_use_them_skip(tmp_path):
    outcomes = run_tests(tmp_path, WITHOUT_NAMESPACES, "container")
    assert outcomes.pop("test_refusal") == ""
    assert outcomes.pop("test_same_words") == "failure"
    assert len(outcomes) == 5
    (reason,) = set(outcomes.values())
    assert reason.startswith("needs real processes: ")


@linux_only
@pytest.mark.skipif(os.uname().machine != "x86_64", reason="other machines may have no 32-bit mode")
@pytest.mark.usefixtures("real_processes")
def test_on_another_architecture_only_the_tests_of_clocks_skip_and_are_listed(tmp_path):
    outcomes = run_tests(tmp_path, WITHOUT_X86, "architecture", **{capabilities.LISTS: tmp_path})
    assert "i686" in outcomes["test_clock"]
    assert "i686" in outcomes["test_clock_option"]
    assert outcomes["test_bug_with_a_cluster"] == outcomes["test_bug_with_a_patched_probe"] == "failure"
    assert (tmp_path / "namespaces").read_text().split() == [f"test_some.py::{name}" for name in outcomes]
    assert (tmp_path / "architecture").read_text().split() == [
        "test_some.py::test_clock",
        "test_some.py::test_clock_option",
    ]


def test_a_machine_that_claims_to_be_capable_skips_only_what_root_runs(tmp_path):
    outcomes = run_tests(tmp_path, WITHOUT_FUSE, **{privileges.CAPABLE: 1, privileges.LIST: "listed"})
    assert outcomes == {"test_disk": "needs root: no fuse", "test_speed": "failure", "test_guard": "failure"}
    assert (tmp_path / "listed").read_text() == "test_some.py::test_disk\n"


@linux_only
def test_each_watched_function_exists_and_is_wrapped():
    for module, paths in sitecustomize.WATCHED.items():
        for path in paths:
            function = getattr(*sitecustomize.find_owner(importlib.import_module(module), path))
            assert function.__code__.co_filename == sitecustomize.__file__, f"{module}: {path}"
