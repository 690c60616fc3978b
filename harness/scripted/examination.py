"""Keeps a failed test's cluster up with its faults, under `--pdb` and `--stop-on-violation`."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from splitbrain import _pytest_setup
from splitbrain.harness.execution import TestSupervisor
from splitbrain.harness.execution.inspection import pause_for_cluster_inspection
from splitbrain.harness.runner import Run, Watchers
from splitbrain.harness.support.secrecy import hide_recent_secrets
from splitbrain.harness.support.terminal import make_lines_printable
from splitbrain.harness.worlds import Cluster


def will_open_debugger() -> bool:
    """Return whether pytest opens its debugger if the test fails now, and tears it down only afterwards."""
    test, phase = _pytest_setup.running_test, os.environ.get("PYTEST_CURRENT_TEST", "(teardown)")
    return test is not None and test.item.config.getoption("usepdb", False) and "(teardown)" not in phase


async def await_inspection(why: str, cluster: Cluster) -> None:
    """Print how to enter the nodes, and wait for the user. pytest's capture is off meanwhile."""

    def print_line(line: str) -> None:
        with suppress(OSError):
            sys.stdout.write(f"{make_lines_printable(hide_recent_secrets(line))}\n")
            sys.stdout.flush()

    test = _pytest_setup.running_test
    capture: Any = test and test.item.config.pluginmanager.getplugin("capturemanager")
    with capture.global_and_fixture_disabled() if capture else nullcontext():
        if capture:
            capture.suspend_global_capture(in_=True)
        print_line("")
        await pause_for_cluster_inspection(why, cluster, print_line, terminal=0)


class ScriptSupervisor(TestSupervisor):
    """The supervisor of a scripted test, which also stops at a violation by its background load."""

    @contextmanager
    def watch_run(self, run: Run, directory: Path) -> Iterator[Watchers]:
        with super().watch_run(run, directory) as watchers:
            can_enter = self.stop_on_violation and not run.test.is_simulated
            yield replace(watchers, inspect=await_inspection) if can_enter else watchers
