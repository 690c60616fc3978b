"""The same power cuts and harmed disks in containers as on this machine's own nodes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from splitbrain.harness.worlds import conformance
from splitbrain.harness.worlds.docker.cluster import Docker
from splitbrain.harness.worlds.real.disk_faults import CORRUPTION_CAPABILITIES, DISK_CAPABILITIES
from tests.harness.worlds.docker.conftest import OnTheEnginesMachine
from tests.harness.worlds.lent import Lent


@pytest.fixture(scope="module")
def lent(on_the_engines_machine: OnTheEnginesMachine) -> Iterator[Lent]:
    world = Docker()
    world.needed = DISK_CAPABILITIES
    lent = Lent(world)
    yield lent
    on_the_engines_machine(lent.end())


CHECKS = [
    one
    for one in conformance.list_applicable_checks(Docker(), DISK_CAPABILITIES | CORRUPTION_CAPABILITIES)
    if one.needs & (DISK_CAPABILITIES | CORRUPTION_CAPABILITIES)
]
IN_CI = "a_power_cut_leaves_what_was_synced_and_loses_some_of_what_was_not"
"""The others are done by the same code as in the netns world."""


@pytest.mark.parametrize(
    "check",
    [pytest.param(one, marks=() if one.name == IN_CI else pytest.mark.nightly) for one in CHECKS],
    ids=[one.name for one in CHECKS],
)
def test_it_conforms(
    check: conformance.ConformanceCheck,
    lent: Lent,
    on_the_engines_machine: OnTheEnginesMachine,
    tmp_path: Path,
) -> None:
    on_the_engines_machine(check(lent, tmp_path))
