"""The built-in nemeses by name. Register a new nemesis here, unless its kind is a simple one."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from splitbrain.harness.faults.kinds import KILL, KINDS, POWER, FaultKind
from splitbrain.nemesis.clock import build_clock_offer
from splitbrain.nemesis.crash_point import build_crash_point_offer
from splitbrain.nemesis.disk import build_broken_disk_offer, build_slow_disk_offer
from splitbrain.nemesis.factory import Factory
from splitbrain.nemesis.goroutine import build_goroutine_offer
from splitbrain.nemesis.maintenance import build_maintenance_offer
from splitbrain.nemesis.membership import build_membership_offer
from splitbrain.nemesis.network import build_network_offer
from splitbrain.nemesis.node_faults import find_action
from splitbrain.nemesis.partition import build_partition_offer
from splitbrain.nemesis.pause import build_pause_offer
from splitbrain.nemesis.request import build_request_offer
from splitbrain.nemesis.resources import descriptors, memory, processor
from splitbrain.nemesis.simple import build_simple_offer
from splitbrain.nemesis.syscall import build_syscall_error_offer, build_syscall_offer
from splitbrain.nemesis.upgrade import build_upgrade_offer


def list_nemesis_factories() -> Mapping[str, Factory]:
    """Return the factory of each nemesis by name, in the order in which the faults are healed."""
    return {
        **_list_simple_factories(
            lambda kind: kind.drawn == "always" and kind not in (POWER, KILL) and not kind.safety_only
        ),
        "partition": build_partition_offer,
        "network": build_network_offer,
        "clock": build_clock_offer,
        "disk": build_slow_disk_offer,
        "processor": processor,
        "pause": build_pause_offer,
        "syscall": build_syscall_offer,
        "crash-point": build_crash_point_offer,
        "power": partial(build_simple_offer, POWER),
        "kill": partial(build_simple_offer, KILL),
        "membership": build_membership_offer,
        "maintenance": build_maintenance_offer,
        "upgrade": build_upgrade_offer,
    }


def list_unsurvivable_fault_factories() -> Mapping[str, Factory]:
    """Return, by name, the factories of the faults that no system promises to recover from. Runs with these
    faults check only safety.

    `--nemesis=all` does not include them.
    """
    return {
        "broken-disk": build_broken_disk_offer,
        "memory": memory,
        "descriptors": descriptors,
        "syscall-error": build_syscall_error_offer,
        **_list_simple_factories(lambda kind: kind.safety_only),
    }


def list_opt_in_fault_factories() -> Mapping[str, Factory]:
    """Return, by name, the factories of the faults that a system must survive, but that no mixture draws."""
    return {
        "goroutine": build_goroutine_offer,
        "request": build_request_offer,
        **_list_simple_factories(lambda kind: kind.drawn != "always" and not kind.safety_only),
    }


def list_all_factories() -> Mapping[str, Factory]:
    """Return the factory of every built-in fault by name, in the order in which the faults are healed."""
    return {
        **list_opt_in_fault_factories(),
        **list_nemesis_factories(),
        **list_unsurvivable_fault_factories(),
    }


def _list_simple_factories(is_wanted: Callable[[FaultKind], bool]) -> dict[str, Factory]:
    simple = (kind for kind in KINDS.values() if find_action(kind))
    return {kind.name: partial(build_simple_offer, kind) for kind in simple if is_wanted(kind)}
