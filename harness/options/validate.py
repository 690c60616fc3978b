"""Rejects options that contradict each other, the system or the world. Every command uses these checks."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from functools import cache

from splitbrain.harness import limits, registry
from splitbrain.harness.assembly import find_workload, list_workload_names
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.plan import FaultPlan, NemesisError
from splitbrain.harness.faults.plan_files import load_plan
from splitbrain.harness.options import (
    REAL_WORLD,
    TABLE,
    Options,
    RunOptions,
    WrongOption,
    get_default_node_count,
    read_options,
    resolve,
    simulability,
)
from splitbrain.harness.options import limits as run_limits
from splitbrain.harness.records.spec import BaseSpec
from splitbrain.harness.store.redaction import list_argument_secrets, redact_argument
from splitbrain.harness.support.secrecy import HIDDEN, note_public, note_secrets
from splitbrain.harness.support.terminal import make_printable
from splitbrain.harness.systems import get_unknown_bug_error, get_unknown_setting_error, is_setting
from splitbrain.harness.worlds import ConfigurableWorld, SetupError
from splitbrain.harness.worlds.catalogue import find_world_of_system, get_world_traits
from splitbrain.harness.worlds.endpoints import parse_endpoints

_USUAL_TIME_LIMIT_SECONDS = 60.0
"""Stands for the workload's own time limit, because these checks do not know the workload."""


def validate_options(options: RunOptions | Options) -> None:
    """Raise WrongOption if the options are invalid, whichever workload is run. Call `resolve.fill_in_world`
    first."""
    options = read_options(options)
    _note_secrets(options)
    try:
        plan = load_plan(options.nemesis)
        _check_limits(options, plan)
        _check_fault_options(options, plan)
        _check_world_options(options)
        simulability.require_simulable_options(options)
        _check_ports(options)
        _check_client(options)
        _check_system_file(options)
        _check_leader_target(options, plan)
        note_public(names := resolve.list_node_names(options))
        nodes = len(names) // options.datacenters
        _check_datacenters(options)
        _check_speed(options)
        _check_settings(options)
        _check_bug_option(options)
    except (
        registry.UnknownName,
        SetupError,
        NemesisError,
        limits.LimitExceeded,
        limits.InvalidSetting,
    ) as error:
        raise WrongOption(str(error)) from error
    if (servers := options.servers) is not None and servers > nodes:
        where = " in each datacenter" if options.datacenters > 1 else ""
        raise WrongOption(f"--servers={servers}: there are only {nodes} nodes{where}")
    simulability.require_simulable_system(options)


def check_nightly_options(options: RunOptions | Options) -> None:
    """Raise WrongOption if the options conflict with the presence or absence of `--nightly`.

    `--plan` and `--budget` require `--nightly`, and some options of a single run exclude it.
    """
    options = read_options(options)
    if options.nightly:
        if options.again is not None:
            raise WrongOption("--again: it repeats one run; leave it out, or --nightly")
        if options.stop_on_violation:
            raise WrongOption("--stop-on-violation: a night runs unattended; leave it out, or --nightly")
        if options.peak_rate:
            raise WrongOption("--peak-rate: a night's runs have one rate each; leave it out, or --nightly")
        return
    for name, value in (("plan", options.plan), ("budget", options.budget)):
        if value is not None:
            raise WrongOption(f"--{name}: it has no effect without --nightly")


def explain_ignored_timing_option(options: RunOptions | Options) -> str | None:
    """Return a message if `--interval` or `--fault-duration` is given for a run without faults, or else None.

    This is not an error in `validate_options`, because a nightly plan applies one interval to all its
    nemeses, including `none`.
    """
    options = read_options(options)
    for name, value in (("interval", options.interval), ("fault-duration", options.fault_duration)):
        if value is not None and load_plan(options.nemesis).is_empty:
            return f"--{name}: it has no effect without a --nemesis"
    return None


def _check_limits(options: RunOptions, plan: FaultPlan) -> None:
    """Raise LimitExceeded if the options ask for too many nodes, clients or faults.

    This must be checked before anything is allocated for each of them.
    """
    nodes, datacenters, clients = options.nodes, options.datacenters, options.concurrency
    given = [f"--nodes={nodes}"] * (nodes is not None) + [f"--datacenters={datacenters}"] * (datacenters > 1)
    total = (nodes or get_default_node_count(datacenters, options.system)) * datacenters
    run_limits.check_node_count(total, options.world, " ".join(given) or "--nodes")
    limits.CLIENTS.check(clients, f"--concurrency={clients}")
    if not plan.is_empty:
        times = {"time-limit": options.time_limit, "interval": options.interval}
        place = " ".join(f"--{name}={seconds:g}" for name, seconds in times.items() if seconds)
        seconds = options.time_limit or _USUAL_TIME_LIMIT_SECONDS
        run_limits.check_fault_count(seconds, options.interval, place or "--time-limit")


def _check_fault_options(options: RunOptions, plan: FaultPlan) -> None:
    """Raise WrongOption if an option about faults, such as `--moment`, conflicts with `--nemesis` or
    `--interval`."""
    if options.moment and plan.is_empty:
        raise WrongOption("--moment: it sets the timing of faults, so it needs a --nemesis")
    interval, duration = options.interval, options.fault_duration
    if interval is not None and duration is not None and duration >= interval:
        raise WrongOption(f"--fault-duration={duration:g}: it must be shorter than --interval={interval:g}")
    has_upgrades = any("upgrade" in get_fault_kind(name).needs for name in plan.kinds)
    if options.upgrade_to and not has_upgrades and plan.mixture != "all":
        raise WrongOption("--upgrade-to: it has no effect without --nemesis=upgrade")


def _check_speed(options: RunOptions) -> None:
    """Raise WrongOption if `--speed` is given for nodes whose clocks the harness cannot speed up."""
    if (speed := options.speed) == 1:
        return
    if not get_world_traits(world := options.world).has_processes:
        raise WrongOption(f"--speed={speed}: it speeds up real processes, and the {world} world has none")
    if resolve.is_using_running_cluster(options):
        raise WrongOption(f"--speed={speed}: processes that are already running cannot be sped up")
    if options.clocks is not None:
        raise WrongOption(f"--speed={speed}: it would multiply the jumps of --clocks=hosts; leave one out")
    if get_world_traits(world).is_local and sys.platform == "linux":
        from splitbrain.harness.worlds.clocks import vdso  # imported late: it needs Linux

        if (why := vdso.explain_unsupported_machine()) is not None:
            raise WrongOption(f"--speed={speed}: {why}")


def _note_secrets(options: RunOptions) -> None:
    """Keep the options' secrets out of all messages. Raises WrongOption if a report has hidden one."""
    words = [
        *(f"--setting={one}" for one in options.setting),
        *(f"--upgrade-to={one}" for one in options.upgrade_to),
        *(f"--agent={options.agent}", f"--client={options.client}"),
    ]
    note_public([os.getcwd(), str(options.store), options.system, options.project or ""])
    note_secrets(list_argument_secrets(words))
    for word in (one for one in words if HIDDEN in one):
        raise WrongOption(f"{word}: put the secret in place of {HIDDEN}")


def _check_settings(options: RunOptions) -> None:
    """Raise WrongOption if `--setting` or `--upgrade-to` names a setting or program that does not exist."""
    system = registry.create_system(options.system)
    for setting in options.setting:
        if why := get_unknown_setting_error(system, setting) if is_setting(setting) else "must be NAME=VALUE":
            raise WrongOption(f"{redact_argument(f'--setting={setting}')}: {why}")
    for change in options.upgrade_to:
        if (
            why := get_unknown_setting_error(system, change)
            if is_setting(change)
            else _explain_unrunnable_command(options, change)
        ):
            raise WrongOption(f"--upgrade-to={change}: {why}")


def _check_ports(options: RunOptions) -> None:
    """Raise WrongOption if the adapter would ignore `--ports` or `--tls`."""
    name, ports = options.system, options.ports
    if name not in registry.SYSTEMS or not (ports or options.tls):
        return
    if options.client is not None:
        return
    if not (usual := tuple(registry.create_system(name).ports)):
        raise WrongOption(
            f"--{'ports' if ports else 'tls'}: the adapter of {name} cannot change how it connects: "
            "write a system file"
        )
    for port in parse_endpoints(ports, None).ports.keys() - set(usual):
        raise WrongOption(
            f"--ports={ports}: {name} does not use port {port}, but {', '.join(map(str, usual))}"
        )


def _check_client(options: RunOptions) -> None:
    """Raise WrongOption if `--client` or `--assertions` cannot work in the world."""
    world = options.world
    for name, value in (("client", options.client), ("assertions", options.assertions)):
        if value and not get_world_traits(world).has_processes:
            raise WrongOption(f"--{name}: it needs real processes, and the {world} world has none")
    if options.client and options.speed != 1:
        raise WrongOption("--speed: the program of --client cannot be sped up; leave one out")
    if options.assertions and not get_world_traits(world).collects_assertions:
        raise WrongOption(f"--assertions: the {world} world cannot collect them")
    if options.assertions and options.containers:
        raise WrongOption("--assertions: a container that already runs cannot get a variable; use --compose")


def _check_leader_target(options: RunOptions, plan: FaultPlan) -> None:
    """Raise WrongOption for a fault on the leader of unrelated copies. Each would stay down in vain."""
    description = resolve.read_system_file(options)
    if description is None or description.has_peers or options.agent or options.share:
        return
    aimed = [fault.kind for fault in plan.faults if "leader" in fault.words]
    if aimed and len(resolve.list_node_names(options)) > 1:
        raise WrongOption(
            f"{description.file} names no peers, so its nodes have no leader: write {aimed[0]}:one, or add "
            "[leader] if they find each other by themselves"
        )


def _check_system_file(options: RunOptions) -> None:
    """Raise WrongOption if a system file does not fit the workloads, the world or its Compose file."""
    from splitbrain.harness.systems.described.roles import assign_roles
    from splitbrain.harness.systems.described.system import DescribedSystem

    if (description := resolve.read_system_file(options)) is None:
        return
    for warning in description.warnings:
        _print_warning(warning)
    file, known = description.file, list_workload_names()
    if description.promises.keys() - set(known):  # a promise names a user's workload by its `name`
        known += [
            find_workload(path.strip()).name for path in (options.workload or "").split(",") if ":" in path
        ]
    for name in description.promises.keys() - set(known):
        raise WrongOption(f"{file}: promises: no workload {name!r}; there are {', '.join(known)}")
    if not get_world_traits(world := options.world).has_processes:
        raise WrongOption(
            f"{file} needs real processes, and the {world} world has none; see `splitbrain doctor`"
        )
    if description.services and not get_world_traits(world).is_local:
        raise WrongOption(f"{file}: services with a `command` run only with --world={REAL_WORLD}")
    fields = resolve.build_spec_fields(options)
    spec = BaseSpec(**{name: fields[name] for name in BaseSpec.__struct_fields__ if name in fields})
    adopted = resolve.is_using_running_cluster(options)
    if why := DescribedSystem(description).find_description_error(
        spec.build_system_options(fields["nodes"], adopted=adopted)
    ):
        raise WrongOption(why)
    assign_roles(description, fields["nodes"], options.compose, options.services, options.manifests)
    for name in description.settings if options.manifests else ():
        raise WrongOption(f"{file}: settings.{name}: it would have no effect on manifests; remove it")
    if (compose := options.compose) is not None:
        from splitbrain.harness.worlds.docker.compose_file import read_project

        services = options.services
        for name in description.settings:
            first, second = (read_project(compose, {name: value}, services) for value in "12")
            if first == second:
                raise WrongOption(
                    f"{file}: settings.{name}: it would have no effect; use ${{{name}}} in {compose}"
                )


@cache
def _print_warning(text: str) -> None:
    """Print a warning once. A command may validate its options for each of its runs."""
    sys.stderr.write(f"warning: {make_printable(text)}\n")


def _check_bug_option(options: RunOptions) -> None:
    """Raise WrongOption if `--bug` names a bug that cannot be injected into the selected system."""
    if bug := options.bug:
        if options.agent is not None:
            raise WrongOption("--bug: known bugs are in the system's own agent, which --agent replaces")
        if why := get_unknown_bug_error(registry.create_system(options.system), bug):
            raise WrongOption(f"--bug={bug}: {why}")


def _explain_unrunnable_command(options: RunOptions, command: str) -> str | None:
    """Return why `command` cannot run, or None. Programs on other machines are not checked."""
    try:
        program = next(iter(shlex.split(command)), "")
    except ValueError as error:
        return str(error)
    if resolve.build_world(options).foreign or shutil.which(program) is not None:
        return None
    advice = ": quote the whole command once" if " " in program else ""
    return f"there is no program {program!r}{advice}"


def _check_datacenters(options: RunOptions) -> None:
    """Raise WrongOption if the system or the world cannot support `--datacenters` or `--wan-latency`."""
    number, latency = options.datacenters, options.wan_latency
    most = registry.create_system(options.system).datacenters_max
    if number == 1 and latency is not None:
        raise WrongOption("--wan-latency: there is one datacenter; add more, as in --datacenters=3")
    if number > most:
        raise WrongOption(f"--datacenters={number}: {options.system} can have {most} at most")
    if latency is not None and "delay" not in (chosen := resolve.build_world(options)).capabilities:
        raise WrongOption(f"--wan-latency: the {chosen.name} world cannot delay traffic between nodes")


def _check_world_options(options: RunOptions) -> None:
    """Raise WrongOption if the options do not suit the selected world.

    They do not suit it if an option belongs to another world, if `--nodes` exceeds the listed hosts or
    containers, or if the system cannot run in the world.
    """
    registry.create_system(options.system)
    chosen = resolve.build_world(options)
    taken = chosen.options if isinstance(chosen, ConfigurableWorld) else {}
    for option in TABLE:
        if option.world and getattr(options, option.attribute) is not None and option.name not in taken:
            raise WrongOption(f"--{option.name}: the {chosen.name} world does not use this option")
    if resolve.is_using_running_cluster(options) and options.agent is not None:
        raise WrongOption("--agent: the nodes run a system already, and nothing else is started there")
    there, wanted = resolve.list_user_specified_hosts(options), options.nodes
    if there is not None and wanted is not None and wanted * options.datacenters > len(there):
        raise WrongOption(f"--nodes={wanted}: there are only {len(there)}: {', '.join(there)}")
    name, system = options.world, options.system
    world = find_world_of_system(system) or name
    own = get_world_traits(world).only_system or system
    if (world, own) != (name, system) and ":" not in name + system:
        raise WrongOption(
            f"--system={system} cannot run in --world={name}: the {world} world and the {own} system work "
            f"only together; use --system={own} with --world={world}, or neither"
        )
