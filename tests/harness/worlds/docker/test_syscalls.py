"""The same faults at system calls in containers as on this machine's own nodes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from splitbrain.harness.faults.file_calls import SYSCALL_CAPABILITIES
from splitbrain.harness.worlds import conformance
from splitbrain.harness.worlds.docker.cluster import Docker
from tests.harness.worlds.docker.conftest import OnTheEnginesMachine
from tests.harness.worlds.lent import Lent
from tests.support.privileges import require_syscall_faults


@pytest.fixture(scope="module")
def lent(on_the_engines_machine: OnTheEnginesMachine) -> Iterator[Lent]:
    require_syscall_faults()
    world = Docker()
    assert world.detect_extra_capabilities() >= SYSCALL_CAPABILITIES
    world.needed = SYSCALL_CAPABILITIES
    lent = Lent(world)
    yield lent
    on_the_engines_machine(lent.end())


@pytest.mark.nightly  # the init's code is that of the netns world
@pytest.mark.parametrize(
    "check", [one for one in conformance.CHECKS if one.needs & SYSCALL_CAPABILITIES], ids=str
)
def test_it_conforms(
    check: conformance.ConformanceCheck,
    lent: Lent,
    on_the_engines_machine: OnTheEnginesMachine,
    tmp_path: Path,
) -> None:
    on_the_engines_machine(check(lent, tmp_path))
