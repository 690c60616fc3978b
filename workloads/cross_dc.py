"""Registers in several datacenters: each datacenter owns some keys, and clients everywhere use all keys.

A datacenter that is cut off keeps serving its own keys, which the others cannot reach meanwhile. The history
must still be linearizable: a forwarded write must not apply twice, and no datacenter may answer for another.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.evidence.visibility import WritesAreSeen
from splitbrain.harness.generator import Source
from splitbrain.harness.history import Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.test import Test
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.workloads.register import Register, RegisterGenerator, create_initial_keys


class CrossDatacenterWorkload(Register):
    """A register workload in which clients use the keys of all datacenters. It checks that each key is
    linearizable."""

    name = "cross-dc"
    detects = ()
    profile = WorkloadProfile(
        follows_members=False,
        functions=("read", "write", "cas"),
        activity="write and read keys of their own datacenter and of the others",
    )

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        writes = [f"write in dc{number}" for number in range(1, test.options.datacenters + 1)]
        return OperationsRecover(writes, _classify_by_datacenter), WritesAreSeen()

    def generator(self, test: Test) -> Source:
        homes = [f"dc{number}/" for number in range(1, test.options.datacenters + 1)]
        return RegisterGenerator(create_initial_keys(homes), len(homes))


def _classify_by_datacenter(op: Op) -> str:
    datacenter, slash, _ = str(op.key).partition("/")
    return f"write in {datacenter}" if slash and op.f == "write" else op.f
