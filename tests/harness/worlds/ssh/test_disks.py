"""The same power cuts and harmed disks on hosts as on this machine's own nodes: SSH goes on meanwhile."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from splitbrain.harness.worlds import conformance
from splitbrain.harness.worlds.real.disk_faults import DISK_CAPABILITIES
from splitbrain.harness.worlds.ssh.cluster import CAPABILITIES
from tests.harness.worlds.lent import Lent
from tests.harness.worlds.ssh.conftest import Run, world
from tests.harness.worlds.ssh.lab import Lab


@pytest.fixture(scope="module")
def with_disks(lab: Lab, lent: Lent, run: Run) -> Iterator[Lent]:
    run(lent.end())  # a host has one run at a time
    there = world(lab.config)
    there.needed = DISK_CAPABILITIES
    made = Lent(there)
    yield made
    run(made.end())


CHECKS = [
    one
    for one in conformance.CHECKS
    if one.needs <= CAPABILITIES | DISK_CAPABILITIES and one.needs & DISK_CAPABILITIES
]


@pytest.mark.nightly  # CI has a power cut on a host that has only iptables (test_lacking.py)
@pytest.mark.parametrize("check", CHECKS, ids=str)
def test_it_conforms(check: conformance.ConformanceCheck, with_disks: Lent, run: Run, tmp_path: Path) -> None:
    run(check(with_disks, tmp_path))
