"""Registers in several datacenters: each datacenter owns some keys, and clients everywhere use all keys.

A datacenter that is cut off keeps serving its own keys, which the others cannot reach meanwhile. The history
must still be linearizable: a forwarded write must not apply twice, and no datacenter may answer for another.
"""

from __future__ import annotations

from splitbrain.harness.generator import Source
from splitbrain.harness.test import Test
from splitbrain.workloads.register import Register, RegisterGenerator, create_initial_keys


class CrossDatacenterWorkload(Register):
    """A register workload in which clients use the keys of all datacenters. It checks that each key is
    linearizable."""

    name = "cross-dc"

    def generator(self, test: Test) -> Source:
        homes = [f"dc{number}/" for number in range(1, test.options.datacenters + 1)]
        return RegisterGenerator(create_initial_keys(homes), len(homes))
