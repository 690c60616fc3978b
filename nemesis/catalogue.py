"""The built-in nemeses by name. Register a new nemesis here."""

from __future__ import annotations

from collections.abc import Mapping

from splitbrain.nemesis.clock import clock
from splitbrain.nemesis.crash_point import crash_point
from splitbrain.nemesis.disk import broken_disk, disk
from splitbrain.nemesis.factory import Factory
from splitbrain.nemesis.kill import kill
from splitbrain.nemesis.maintenance import maintenance
from splitbrain.nemesis.membership import membership
from splitbrain.nemesis.network import network
from splitbrain.nemesis.partition import partition
from splitbrain.nemesis.pause import pause
from splitbrain.nemesis.power import power
from splitbrain.nemesis.resources import descriptors, memory, processor
from splitbrain.nemesis.upgrade import upgrade


def registry() -> Mapping[str, Factory]:
    """Return the factory of each nemesis by name, in the order in which the faults are healed."""
    return {
        "partition": partition,
        "network": network,
        "clock": clock,
        "disk": disk,
        "processor": processor,
        "pause": pause,
        "crash-point": crash_point,
        "power": power,
        "kill": kill,
        "membership": membership,
        "maintenance": maintenance,
        "upgrade": upgrade,
    }


def unsurvivable_faults() -> Mapping[str, Factory]:
    """Return, by name, the factories of the faults that no system promises to recover from. Runs with these
    faults check only safety.

    `--nemesis=all` does not include them.
    """
    return {"broken-disk": broken_disk, "memory": memory, "descriptors": descriptors}
