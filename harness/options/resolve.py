"""Turns parsed options into a `Spec`: chooses the world, names the nodes and fills in the defaults."""

from __future__ import annotations

import os
import zlib
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from typing import TYPE_CHECKING, Any

import msgspec

from splitbrain.harness import assembly, registry
from splitbrain.harness.faults.plan_files import is_plan_file
from splitbrain.harness.options import (
    REAL_WORLD,
    SIMULATED_WORLD,
    TABLE,
    Options,
    RunOptions,
    WrongOption,
    get_default_node_count,
    get_default_server_count,
    get_option_value,
    read_options,
    rerun,
)
from splitbrain.harness.options.fault_plans import read_plan_text
from splitbrain.harness.options.joining import add_join_settings
from splitbrain.harness.options.parsing import write_options
from splitbrain.harness.records.spec import PROJECT_FIELDS, Spec, generate_node_names
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.store import TestRecord, format_current_time
from splitbrain.harness.worlds import ConfigurableWorld, SetupError, World, WorldWithExistingNodes
from splitbrain.harness.worlds.catalogue import find_world_of_system
from splitbrain.harness.worlds.world import WorldWithPrivateCopies

if TYPE_CHECKING:
    from splitbrain.harness.systems.described.description import Description


def fill_in_world(options: RunOptions) -> tuple[RunOptions, str | None]:
    """Return the options with a world and with those of their system file, and why they use the simulator.

    An option such as `--hosts` implies its world. Otherwise prefer real processes, and fall back to the
    simulator if this machine cannot run them. The reason is None without that fallback.
    """
    options = _apply_system_file(options)
    if options.world or "world" in options.given:
        return options, None
    for option in TABLE:
        if option.world and getattr(options, option.attribute) is not None:
            return replace(options, world=option.world), None
    if (only := find_world_of_system(options.system)) is not None:
        return replace(options, world=only), None
    missing = _find_missing_netns_dependency()
    world = REAL_WORLD if missing is None else SIMULATED_WORLD
    return replace(options, world=world, fallback=missing or ""), missing


def get_fallback_cause(options: RunOptions) -> str:
    """Return why the options fell back to the simulator, without the remedy; "" if they did not."""
    return options.fallback.partition("\n")[0]


def choose_world(options: Options) -> str | None:
    """Apply `fill_in_world` to argparse's or pytest's namespace, and return the reason for a fallback."""
    chosen, missing = fill_in_world(read_options(options))
    write_options(chosen, options)
    return missing


def _apply_system_file(options: RunOptions) -> RunOptions:
    """Add the options that a system file implies, such as `--compose`, unless the user has given them."""
    if (description := read_system_file(options)) is None:
        return options
    return replace(options, **description.select_options(vars(options)))


def read_system_file(options: RunOptions | Options) -> Description | None:
    """Return the contents of the file that `--system` names, or None if it names an adapter.

    An invalid file gives None too. `validate.validate_options` reports it.
    """
    if not is_system_file(name := read_options(options).system):
        return None
    from splitbrain.harness.systems.described.file import read_description
    from splitbrain.harness.systems.described.reading import InvalidSystemFile

    with suppress(InvalidSystemFile):
        return read_description(name)
    return None


@cache
def _find_missing_netns_dependency() -> str | None:
    """Return what this machine lacks to run nodes as real processes, or None if it lacks nothing."""
    return registry.create_world(REAL_WORLD).find_setup_problem()


def build_world(options: RunOptions | Options) -> World:
    """Return the world, configured with its options. Raises `registry.UnknownName`."""
    made = registry.create_world(read_options(options).world)
    if isinstance(made, ConfigurableWorld):
        made.options.update({name: get_option_value(options, name) for name in made.options})
    return made


def list_user_specified_hosts(options: RunOptions | Options) -> Sequence[str] | None:
    """Return the hosts or containers that the user listed, for example with `--hosts`. Raises SetupError.

    Return None if the user listed none.
    """
    chosen = build_world(options)
    return chosen.list_configured_hosts() if isinstance(chosen, ConfigurableWorld) else None


def list_occupied_hosts(options: RunOptions | Options) -> Sequence[str]:
    """Return the hosts or containers that no other run may use meanwhile. Raises SetupError."""
    chosen = build_world(options)
    if isinstance(chosen, WorldWithPrivateCopies) and chosen.has_private_nodes():
        return ()
    return list_user_specified_hosts(options) or ()


def is_using_running_cluster(options: RunOptions | Options) -> bool:
    """Return whether the options select an existing cluster, which another tool has started."""
    chosen = build_world(options)
    return isinstance(chosen, WorldWithExistingNodes) and chosen.adopts


def list_node_names(options: RunOptions | Options) -> list[str]:
    """Return the names of the run's nodes, ordered by datacenter.

    Without `--nodes`, there is one node for each host or container that the options list. Raises SetupError
    if those cannot be divided evenly among the datacenters. A project's services keep their names.
    """
    options = read_options(options)
    there, datacenters = list_user_specified_hosts(options), options.datacenters
    number = options.nodes
    if there is not None and options.project is not None:
        if (number or len(there) // datacenters) * datacenters != len(there):
            option = next(name for name in PROJECT_FIELDS if getattr(options, name) is not None)
            raise SetupError(
                f"--{option} has the {len(there)} nodes {', '.join(there)}; choose them with --services"
            )
        return list(there)
    if (description := read_system_file(options)) is not None and (names := description.node_names):
        if number not in (None, len(names)):
            raise SetupError(f"--nodes={number}: {description.file} has the nodes {', '.join(names)}")
        return list(names)
    if number is not None:
        return generate_node_names(number * datacenters, datacenters)
    if there is None and description is not None:
        return generate_node_names(_count_described_nodes(description, options) * datacenters, datacenters)
    if there is None:
        number = get_default_node_count(datacenters, options.system)
        return generate_node_names(number * datacenters, datacenters)
    if len(there) % datacenters:
        raise SetupError(
            f"--datacenters={datacenters}: {len(there)} nodes cannot be divided evenly among them"
        )
    return generate_node_names(len(there), datacenters)


def _count_described_nodes(description: Description, options: RunOptions) -> int:
    """Return the number of nodes that a system file, or `--agent`, shows. Raises SetupError."""
    from splitbrain.harness.systems.described.deployment import count_named_peers

    if count := description.nodes or count_named_peers(options.agent or ""):
        return count
    if not (description.command or options.agent):
        return 3  # the adapter reports that nothing starts a node
    raise SetupError(
        f"{description.file}: nodes: it is needed, because the file names no peers; "
        "write `nodes = 1` for a single server, or the number of replicas"
    )


_default_seed: int | None = None


def set_default_seed(seed: int) -> None:
    """Give this seed to the runs of this process that would otherwise draw one."""
    global _default_seed
    _default_seed = seed


def choose_seed(options: RunOptions) -> int:
    """Return `--seed`, or else the default seed, or else a random one."""
    if options.seed is not None:
        return options.seed
    return zlib.crc32(os.urandom(4)) if _default_seed is None else _default_seed


def convert_to_fields(options: RunOptions) -> dict[str, Any]:
    """Return the options that have a value, as fields of `Spec`. `nodes` is still a number."""
    return {
        option.field: option.to_field(parsed)
        for option in TABLE
        if option.field is not None and (parsed := getattr(options, option.attribute)) is not None
    }


def build_spec_fields(options: RunOptions | Options) -> dict[str, Any]:
    """Convert the parsed options to keyword arguments for `Spec`. Defaults that depend on the workload are
    left out."""
    given = convert_to_fields(read_options(options))
    names = list_node_names(options)
    return {"servers": get_default_server_count(len(names) // given["datacenters"]), **given, "nodes": names}


def count_needed_clients(workload: str, nodes: int) -> int:
    """Return the fewest clients with which a workload can pass. A passive one must observe every node."""

    return nodes if assembly.find_workload(workload).is_passive else 1


def build_spec(options: RunOptions | Options, workload: str, nemesis: str) -> Spec:
    """Build the `Spec` of one run from the options, a workload and a nemesis. Raises
    `registry.UnknownName`."""
    options = read_options(options)
    defaults = assembly.find_workload(workload)
    complete: dict[str, Any] = {
        "seed": 0,
        "rate": defaults.rate,
        "time_limit": defaults.time_limit,
        **build_spec_fields(options),
        "workload": workload,
        "measures_capacity": not (options.rate or options.peak_rate) and is_system_file(options.system),
        "nemesis": read_plan_text(nemesis),
        "plan_file": nemesis if is_plan_file(nemesis) else options.plan_file,
    }
    if "concurrency" not in options.given:
        complete["concurrency"] = max(
            options.concurrency, count_needed_clients(workload, len(complete["nodes"]))
        )
    if "op_timeout" not in options.given and (file := read_system_file(options)) and file.available:
        needed = (bound.operation_timeout for bound in file.available.bounds)
        complete["operation_timeout"] = max([options.op_timeout, *needed])
    spec = Spec(**complete, extends_time_limit=complete["measures_capacity"] and options.time_limit is None)
    if options.again is None:
        spec = add_join_settings(spec)
    if options.time_limit is None:
        return msgspec.structs.replace(spec, time_limit=assembly.find_default_time_limit(spec))
    return spec


def build_test_record(options: RunOptions | Options, workload: str, nemesis: str) -> TestRecord:
    """Build the `TestRecord` of a run that starts now.

    The record has the run's `Spec`, its start time, and the faults that its hosts support. Finding those
    faults may require contacting the hosts. Raises WrongOption if that fails.
    """
    options = read_options(options)
    described = build_spec(options, workload, nemesis)
    try:
        capabilities = assembly.probe_world_capabilities(build_world(options), described.nemesis)
    except SetupError as error:
        raise WrongOption(str(error)) from error
    return msgspec.structs.replace(
        assembly.new_test_record(described),
        started=format_current_time(),
        command=rerun.build_rerun_command(described, options.command_prefix),
        adopted=is_using_running_cluster(options),
        fallback=get_fallback_cause(options),
        drawn=[name for name in described.extra if name not in convert_to_fields(options).get("extra", {})],
        **capabilities,
    )
