"""Checks a scenario's values and limits, and whether it may run without `--trust`."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness import limits, registry, trust
from splitbrain.harness.faults.kinds import KINDS, STARTUP_KINDS, get_fault_kind
from splitbrain.harness.faults.operations import is_fault_operation, is_fault_start, parse_fault_name
from splitbrain.harness.faults.plan_text import list_own_kinds
from splitbrain.harness.options import limits as run_limits
from splitbrain.harness.records.spec import PLACEMENT_FIELDS, PROJECT_FIELDS
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.scenarios.fault_script import (
    FaultScript,
    ScriptStep,
    find_schedule_errors,
    find_step_field_errors,
)
from splitbrain.harness.scenarios.functions import list_functions
from splitbrain.harness.scenarios.model import (
    BrokenScenario,
    Fault,
    Scenario,
)
from splitbrain.harness.spares import name_spares
from splitbrain.harness.store.paths import is_file_name
from splitbrain.harness.systems import Maintainable
from splitbrain.harness.worlds.catalogue import get_world_traits
from splitbrain.nemesis import values as fault_values

_PLACE = re.compile(r"(\S+)>(\S+) (?:datagram|stream)|(\S+) sync")
"""The syntax of a departure's place. See `harness.worlds.sim.departures`."""


def validate(scenario: Scenario, path: Path) -> None:
    """Raise BrokenScenario if the scenario from `path` exceeds a limit or has an invalid value."""
    try:
        _check_limits(path, scenario)
    except (limits.LimitExceeded, limits.InvalidSetting) as error:
        raise BrokenScenario(str(error)) from error
    for wrong in _iter_value_errors(scenario):
        raise BrokenScenario(f"{path}: {wrong}")


def _check_limits(path: Path, scenario: Scenario) -> None:
    """Raise LimitExceeded if the scenario exceeds an input limit.

    The limits cover the numbers of nodes and clients, all times, and the length of the fault schedule.
    """
    run_limits.check_node_count(scenario.nodes, scenario.world, f"{path}: nodes")
    limits.CLIENTS.check(scenario.concurrency, f"{path}: concurrency")
    seconds = {
        name: abs(getattr(scenario, name))
        for name in ("time_limit", "operation_timeout", "recovered", "healed", "rejoined")
    }
    for name in ("startup", "operations", "lookups"):
        seconds[name] = max((one.at for one in getattr(scenario, name)), default=0)
    seconds["faults"] = max((one.at + one.wait for one in scenario.faults), default=0)
    seconds["departures"] = max((one.delay_ms for one in scenario.departures), default=0) / 1000
    steps = scenario.script.all_steps if scenario.script else ()
    seconds["script"] = max((max(step.after, step.delay, step.jitter) for step in steps), default=0)
    seconds["wan_latency"] = abs(scenario.wan_latency) / 1000
    for name, time in seconds.items():
        limits.SCENARIO_TIME.check(math.ceil(time), f"{path}: {name}")
    if scenario.nemesis != "none":
        run_limits.check_fault_count(scenario.time_limit, None, f"{path}: time_limit")


def _iter_value_errors(scenario: Scenario) -> Iterator[str]:
    """Yield a message for each value that has the right type but is invalid."""
    for name, least in (("nodes", 1), ("servers", 1), ("concurrency", 1)):
        if getattr(scenario, name) < least:
            yield f"{name} is {getattr(scenario, name)}; at least {least} is needed"
    if scenario.datacenters < 1 or scenario.nodes % scenario.datacenters:
        yield f"{scenario.nodes} nodes cannot be divided evenly among {scenario.datacenters} datacenters"
    elif scenario.servers * scenario.datacenters > scenario.nodes:
        yield f"servers is {scenario.servers}; there are only {scenario.nodes} nodes"
    for name in ("rate", "time_limit", "operation_timeout"):
        if not getattr(scenario, name) > 0:
            yield f"{name} is {getattr(scenario, name):g}; it must be more than 0"
    for name in scenario.placement.keys() - set(PLACEMENT_FIELDS):
        yield f"placement: no {name[:80]!r}; there are {', '.join(PLACEMENT_FIELDS)}"
    has_services = scenario.placement.keys() & PROJECT_FIELDS or is_system_file(scenario.system)
    if scenario.names and (not has_services or len({*scenario.names}) != scenario.nodes):
        yield f"names: must be the {scenario.nodes} nodes of the Compose file in `placement`, or of `system`"
    for name in (name for name in scenario.names if not is_file_name(name)):
        yield f"names: {name[:80]!r} cannot be the name of a node's directory"
    if scenario.placement.keys() - {"share"} and scenario.script is None:
        yield "placement: only a scenario with `script` can have more in it than `share`"
    nodes = scenario.node_names
    if scenario.is_resizing:
        nodes = [*nodes, *name_spares(scenario.nodes)]
    functions = list_functions(scenario.workload)
    for number, invocation in enumerate(scenario.operations):
        if functions is not None and invocation.f not in functions:
            known = f"the workload {scenario.workload} has {', '.join(functions)}"
            yield f"operation {number}: no {invocation.f[:80]!r}; {known}"
        if not 0 <= invocation.thread < scenario.concurrency:
            yield f"operation {number}: thread {invocation.thread} of {scenario.concurrency}"
    for name in scenario.own_kinds:
        if list_own_kinds(name) != [name]:
            yield f"own_kinds: {name[:80]!r} must have the form module:Class"
    for number, fault in enumerate(scenario.faults):
        yield from _iter_fault_errors(f"fault {number}", fault.f, fault.value, nodes, scenario.own_kinds)
        if fault.wait and not is_fault_start(fault.f):
            yield f"fault {number}, {fault.f}: only a start can wait; add the time to its `at`"
    yield from _iter_startup_errors(scenario.startup, nodes)
    if scenario.script is not None:
        yield from _iter_script_errors(scenario, scenario.script, nodes)
    for number, departed in enumerate(scenario.departures):
        place = _PLACE.fullmatch(departed.place)
        if place is None or not {name for name in place.groups() if name} <= {*nodes}:
            yield (
                f"departures {number}: no location {departed.place!r}; there are 'n1>n2 datagram', "
                f"'n1>n2 stream' and 'n1 sync', of n1 to {nodes[-1]}"
            )
    for number, lookup in enumerate(scenario.lookups):
        if lookup.node not in nodes:
            yield f"lookup {number}: there is no node {lookup.node}"
    for name in scenario.left_out:
        if name not in nodes:
            yield f"left_out: there is no node {name}"


def _iter_fault_errors(
    place: str, f: str, value: Any, nodes: Sequence[str], own_kinds: Sequence[str] = ()
) -> Iterator[str]:
    if own_kinds and is_fault_operation(f) and parse_fault_name(f) not in KINDS:
        if why := fault_values.find_order_error(f, value, nodes):
            yield f"{place}, {f}: {why}"
    elif f not in fault_values.FAULTS:
        yield f"{place}: no {f!r}; there are {', '.join(sorted(fault_values.FAULTS))}"
    elif why := fault_values.validate_fault_value(f, value, nodes):
        yield f"{place}, {f}: {why}"


def _iter_startup_errors(faults: Sequence[Fault], nodes: Sequence[str]) -> Iterator[str]:
    kinds = [kind.name for kind in STARTUP_KINDS]
    for number, fault in enumerate(faults):
        place = f"startup {number}"
        yield from _iter_fault_errors(place, fault.f, fault.value, nodes)
        if fault.wait:
            yield f"{place}: a fault during start-up cannot wait; add the time to its `at`"
        if fault.kind not in kinds:
            yield f"{place}: {fault.f} needs a working cluster; use {', '.join(kinds)}"
        elif is_fault_start(fault.f) and not isinstance(fault.value, dict):
            yield f"{place}: {fault_values.describe_explicit_value(fault.f)}"


def _iter_script_errors(scenario: Scenario, script: FaultScript, nodes: Sequence[str]) -> Iterator[str]:
    for name in ("startup", "operations", "faults", "departures", "lookups", "left_out", "moment"):
        if getattr(scenario, name):
            yield f"{name}: a scenario with `script` cannot have it; remove one of the two"
    if get_world_traits(scenario.world).is_simulated:
        yield "world: `script` is for real processes, such as those of netns"
    if script.steps and not any(step.after for step in script.steps):
        yield "script: its steps repeat, so one of them must have an `after` of more than 0"
    for label, step in script.steps_by_label.items():
        yield from _iter_fault_errors(label, step.f, step.value, nodes, scenario.own_kinds)
        yield from (f"{label}, {step.f}: {why}" for why in find_step_field_errors(step, nodes))
    yield from find_schedule_errors(script, scenario.time_limit)


def check_trust(scenario: Scenario, path: Path, world: str | None = None) -> None:
    """Raise `trust.TrustRequired` if the scenario, read from `path`, may run only with `--trust`.

    `world` is the world that the user chose, or None to use the one that the scenario names. Also raises
    `registry.UnknownName`.
    """
    trust.check_run_is_allowed(path, scenario, scenario.workload, None if world else scenario.world)
    for name in scenario.own_kinds:
        trust.check_nemeses_are_allowed(path, name)
    for name, value in scenario.placement.items():
        raise trust.TrustRequired(path, name, value, "chooses the nodes' software")
    system = registry.create_system(scenario.system)
    operations = system.operations if isinstance(system, Maintainable) else ()
    faults: list[Fault | ScriptStep] = [
        *scenario.faults,
        *(scenario.script.all_steps if scenario.script else ()),
    ]
    for fault in faults:
        if (
            operations
            and is_fault_start(fault.f)
            and get_fault_kind(parse_fault_name(fault.f)).has_adapter_variants
        ):
            # The adapter gets this text, and may put it into a command.
            named = fault.value.get("condition") if isinstance(fault.value, dict) else fault.value
            named = named[-1] if isinstance(named, list) and named else named
            if named not in tuple(operations):
                raise trust.TrustRequired(
                    path, "maintenance", str(named), "is not an operation of the system"
                )
