"""The main job, which is `pytest harness/ --nemesis=FAULT` on proconsul without `--workload`.

It tests at three depths: real clusters, seeds of whole simulated agents, and seeds of the bare Raft and
gossip cores. This module describes the clusters' runs, and `harness.suite.seeds` the others.

The seed draws each run's settings, and the run's command names them. An option that the user gives wins.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import Any

from msgspec import structs

from splitbrain import workloads
from splitbrain.harness import assembly
from splitbrain.harness.options import TABLE, RunOptions, resolve
from splitbrain.harness.records.spec import GOSSIP_CORE, RAFT_CORE
from splitbrain.harness.store import TestRecord
from splitbrain.harness.systems.proconsul.search import draw_quick_settings
from splitbrain.harness.worlds.catalogue import get_world_traits

WORKLOADS = ("register", "set", "append", "session", "gossip")
"""The workloads of partitions.

Other faults get the usual default ones.
"""
AGENTS = "agents"
SIMULATED_DEPTHS = (AGENTS, RAFT_CORE, GOSSIP_CORE)
"""The tests of the seeds. They stand in for a workload in a test's ID."""

_HAMMERED = "register"
"""The workload that gets a high load. Its operations cost the least."""
_FULL_LOAD = {"rate": 1000.0, "concurrency": 200}
"""It takes about half of a core. A higher rate would find no more, and leave no time for the seeds."""
_WITH_WEAK_READS = "session"
"""The workload whose promise is about default reads."""
_NODES = 3
"""The cheapest cluster that survives a fault. The simulated seeds have other sizes too."""
_TIME_LIMIT = 12.0
"""Each named cut is performed even if it does not fit, so this only limits further ones."""
_PASSIVE_TIME_LIMIT = 8.0
"""This has no room for gossip's bounds, so what the agents show ends each wait."""
_FIRST_CUT = "succession"
"""It replaces two leaders. The second cut begins while the first one's victim has yet to catch up."""
_FURTHER_CUTS = ("leader-one-way", "leader-partial", "one", "one-way", "bridge")


def is_main_job(options: RunOptions) -> bool:
    has_own_choice = options.workload or options.containers or options.pods or options.project
    is_plain = options.datacenters == 1 and not has_own_choice
    return is_plain and options.system == "proconsul" and options.nemesis != "none"


def tests_this_checkout(options: RunOptions) -> bool:
    """Return whether the main job has the agent that the simulator runs, and no program of the user's."""
    return is_main_job(options) and options.given.isdisjoint({"agent", "client", "upgrade_to"})


def has_only_partitions(options: RunOptions) -> bool:
    return is_main_job(options) and options.nemesis == "partition"


def has_seeds(options: RunOptions) -> bool:
    """Return whether the job simulates seeds too. A user who names a world gets only that one."""
    chosen = {option.attribute for option in TABLE if option.world} | {"world", "again", "stop_on_violation"}
    return tests_this_checkout(options) and options.given.isdisjoint(chosen)


def list_tests(options: RunOptions) -> list[str]:
    """Return the job's depths of seeds and its workloads, or [] if the options select no main job.

    The seeds come first, because their failures are the better evidence.
    """
    if not is_main_job(options):
        return []
    depths = SIMULATED_DEPTHS if has_seeds(options) else ()
    return [*depths, *(WORKLOADS if has_only_partitions(options) else workloads.DEFAULT)]


def has_full_load(options: RunOptions) -> bool:
    """Return whether the main job fills this machine. A user's program, rate or timing keeps it light."""
    is_open = options.given.isdisjoint(
        {"rate", "peak_rate", "servers", "speed", "interval", "fault_duration"}
    )
    return tests_this_checkout(options) and is_open and get_world_traits(options.world).is_local


def build_test_record(options: RunOptions, workload: str, nemesis: str) -> TestRecord:
    """Like `resolve.build_test_record`, with the main job's own options if these select it."""
    if not is_main_job(options) or nemesis != options.nemesis:
        return resolve.build_test_record(options, workload, nemesis)
    random = Random(f"{options.seed}/main job/{workload}")
    is_hammered = workload == _HAMMERED and has_full_load(options) and has_only_partitions(options)
    has_tiny_sizes = has_full_load(options) and not is_hammered
    drawn = draw_quick_settings(random, has_tiny_sizes=has_tiny_sizes) if tests_this_checkout(options) else {}
    settings = [f"{name}={value}" for name, value in drawn.items()]
    own = _choose_options(options, workload) | (_FULL_LOAD if is_hammered else {})
    own = {name: value for name, value in own.items() if name not in options.given}
    chosen = replace(options, **own, setting=(*settings, *options.setting))  # a later setting wins
    record = resolve.build_test_record(chosen, workload, nemesis)
    if has_only_partitions(options) and has_full_load(options) and len(record.nodes) >= _NODES:
        cuts = _draw_cuts(workload, random)
        record = structs.replace(resolve.build_test_record(chosen, workload, cuts), name=record.name)
    return record


def _choose_options(options: RunOptions, workload: str) -> dict[str, Any]:
    chosen: dict[str, Any] = {}
    if workload == _WITH_WEAK_READS:
        chosen["reads"] = "default"
    if not has_only_partitions(options):
        return chosen
    if assembly.find_workload(workload).is_passive:
        if get_world_traits(options.world).has_processes:
            chosen["time_limit"] = _PASSIVE_TIME_LIMIT
    elif has_full_load(options):
        chosen["nodes"] = _NODES
        chosen["time_limit"] = _TIME_LIMIT
    return chosen


def _draw_cuts(workload: str, random: Random) -> str:
    """Return the value of `--nemesis` that names a run's cuts, each of which the run then owes."""
    # Gossip takes several seconds to notice a cut, and to agree again after it.
    count = 2 if assembly.find_workload(workload).is_passive else len(_FURTHER_CUTS)
    cuts = [_FIRST_CUT, *random.sample(_FURTHER_CUTS, count)]
    return ",".join(f"partition:{cut}" for cut in cuts)
