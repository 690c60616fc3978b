"""The same faults at system calls on hosts as on this machine's own nodes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from splitbrain.harness.faults.file_calls import SYSCALL_CAPABILITIES
from splitbrain.harness.worlds import conformance
from tests.harness.worlds.lent import Lent
from tests.harness.worlds.ssh.conftest import Run, world
from tests.harness.worlds.ssh.lab import Lab
from tests.support.privileges import require_syscall_faults


@pytest.fixture(scope="module")
def watched(lab: Lab, lent: Lent, run: Run) -> Iterator[Lent]:
    require_syscall_faults()
    run(lent.end())  # a host has one run at a time
    there = world(lab.config)

    async def probe_from_the_hosts_network() -> None:
        assert there.detect_extra_capabilities() >= SYSCALL_CAPABILITIES

    run(probe_from_the_hosts_network())
    there.needed = SYSCALL_CAPABILITIES
    made = Lent(there)
    yield made
    run(made.end())


@pytest.mark.nightly  # the init's code is that of the netns world
@pytest.mark.parametrize(
    "check", [one for one in conformance.CHECKS if one.needs & SYSCALL_CAPABILITIES], ids=str
)
def test_it_conforms(check: conformance.ConformanceCheck, watched: Lent, run: Run, tmp_path: Path) -> None:
    run(check(watched, tmp_path))
