"""The runs of the main job, which is `pytest harness/ --nemesis=partition` on proconsul without `--workload`.

Each run differs from an ordinary one only by options, so its command repeats it. An option that the user
gives wins. The cuts and the full load are only for this machine's own processes, whose runs all overlap.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from msgspec import structs

from splitbrain.harness.options import RunOptions, resolve
from splitbrain.harness.store import TestRecord
from splitbrain.harness.worlds.catalogue import get_world_traits

WORKLOADS = ("register", "set", "append", "session", "gossip")

_WITH_PROCESSES: Mapping[str, Mapping[str, Any]] = {
    "gossip": {"time_limit": 8.0},  # no room for the bounds, so what the agents show ends its waits
}
_AT_FULL_LOAD: Mapping[str, Mapping[str, Any]] = {
    # Above the rate that a machine serves, each client sends its next request as soon as it has a response.
    "register": {"peak_rate": 100_000.0, "concurrency": 200, "nodes": 3, "time_limit": 18.0},
    "set": {"time_limit": 12.0, "nemesis": "partition:succession,partition:majorities-ring"},
    "append": {
        "peak_rate": 300.0,
        "concurrency": 12,
        "time_limit": 12.0,
        "nodes": 3,
        "nemesis": "partition:leader,partition:one-way",
    },
    # Its elections outlast the promised staleness, so a new leader that answers too early breaks that.
    "session": {
        "peak_rate": 400.0,
        "concurrency": 45,
        "time_limit": 12.0,
        "nodes": 3,
        "setting": ('performance={"raft_multiplier":2}',),
    },
    "gossip": {"nemesis": "partition:succession,partition:bridge"},
}


def is_main_job(options: RunOptions) -> bool:
    has_own_choice = options.workload or options.containers or options.pods or options.project
    is_plain = options.datacenters == 1 and not has_own_choice
    return is_plain and (options.system, options.nemesis) == ("proconsul", "partition")


def has_full_load(options: RunOptions) -> bool:
    """Return whether the main job fills this machine. A user's program, rate or timing keeps it light."""
    own = {"agent", "client", "rate", "peak_rate", "servers", "speed", "interval", "fault_duration"}
    is_open = options.given.isdisjoint(own)
    return is_main_job(options) and is_open and get_world_traits(options.world).is_local


def build_test_record(options: RunOptions, workload: str, nemesis: str) -> TestRecord:
    """Like `resolve.build_test_record`, with the main job's own options if these select it."""
    if not is_main_job(options) or nemesis != options.nemesis:
        return resolve.build_test_record(options, workload, nemesis)
    own: dict[str, Any] = {"reads": "default"} if workload == "session" else {}
    if get_world_traits(options.world).has_processes:
        own |= _WITH_PROCESSES.get(workload, {})
    if has_full_load(options):
        own |= _AT_FULL_LOAD.get(workload, {})
    cuts = own.pop("nemesis", nemesis)
    settings = *own.pop("setting", ()), *options.setting  # a later one wins
    own = {name: value for name, value in own.items() if name not in options.given} | {"setting": settings}
    record = resolve.build_test_record(replace(options, **own), workload, cuts)
    return structs.replace(record, name=f"{workload}-{nemesis}")
