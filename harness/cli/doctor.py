"""`splitbrain doctor`: says which worlds, faults and systems this machine supports, and how to get the
others."""

from __future__ import annotations

import argparse
from collections.abc import Mapping
from typing import Any

from splitbrain.harness import registry
from splitbrain.harness.assembly import probe_world_capabilities
from splitbrain.harness.cli._output import print_line, print_lines
from splitbrain.harness.cli.machine_output import add_json_option
from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.records.spec import generate_node_names
from splitbrain.harness.support import remedies
from splitbrain.harness.systems import Options
from splitbrain.harness.worlds import ConfigurableWorld, SetupError, World
from splitbrain.harness.worlds.catalogue import get_world_traits

_OF_ADAPTERS = tuple(name for name, kind in KINDS.items() if kind.operator_action)
"""The faults that depend on the system, and not on the machine."""
_NOT_PROGRAMS = ("maelstrom", "memory")
_WORLDS: Mapping[str, tuple[str, Mapping[str, str]]] = {
    "netns": ("netns", {}),
    "sim": ("sim", {}),
    "docker": ("docker", {}),
    "docker --compose": ("docker", {"compose": ""}),
    "kubernetes": ("kubernetes", {}),
    "ssh": ("ssh", {}),
}
"""The world and the options behind each heading."""
_NEED_HOSTS = ("ssh",)
"""The worlds whose faults are those of the hosts that a run names."""
_UNTRIED = {
    "kubernetes": "no cluster was tried; a run names one with --kube-context",
    "ssh": "no host was tried; `splitbrain hosts HOSTS` lists the faults that yours allow",
}
"""The worlds that need the user's other machines, which this command never contacts."""


def add_doctor_command(commands: Any) -> None:
    doctor = commands.add_parser(
        "doctor",
        description="Test which worlds, faults and systems work on this machine, and say how to get the "
        "others. On a Docker engine, this builds splitbrain's image and starts a container.",
    )
    doctor.add_argument(
        "--system",
        metavar="FILE",
        help="instead, print this system file's services with the keys of their presets, and name a missing "
        "program",
    )
    add_json_option(doctor)
    doctor.set_defaults(run=_run_doctor_command)


def _run_doctor_command(options: argparse.Namespace) -> int:
    if options.system is not None:
        from splitbrain.harness.cli._services import print_services

        print_services(options.system, options.document)
        return 0
    worlds: dict[str, Any] = {}
    options.document["worlds"] = worlds
    lacks_linux = remedies.explain_missing_linux("running real processes")
    cause = lacks_linux and lacks_linux.partition("\n")[0]
    for name, (chosen, settings) in _WORLDS.items():
        if cause and get_world_traits(chosen).has_processes:  # its modules may not even load here
            worlds[name] = {"problem": lacks_linux, "faults": {}}
            print_lines(f"world {name}: missing: {lacks_linux if len(worlds) == 1 else cause}")  # one remedy
            continue
        problem, faults = _examine_world(chosen, settings)
        worlds[name] = {"problem": problem, "faults": faults}
        if problem is None and name in _UNTRIED:
            worlds[name]["untried"] = _UNTRIED[name]
            print_line(f"world {name}: installed, but {_UNTRIED[name]}")
        else:
            print_lines(f"world {name}: " + ("works" if problem is None else f"missing: {problem}"))
        _print_availability("faults", faults)
    programs = [name for name in registry.SYSTEMS if name not in _NOT_PROGRAMS]
    systems = options.document["systems"] = {name: cause or _examine_system(name) for name in programs}
    print_line("systems, for the netns world:")
    _print_availability("installed", systems)
    return 0


def _examine_world(name: str, settings: Mapping[str, str]) -> tuple[str | None, Mapping[str, str | None]]:
    """Return why the world does not work or None, and the same for each of its faults."""
    world = registry.create_world(name)
    if isinstance(world, ConfigurableWorld):
        world.options.update(settings)
        world.tell = lambda line: print_line(f"  ({line})")
    try:
        problem = world.find_setup_problem()
        return problem, _examine_faults(world) if problem is None and name not in _NEED_HOSTS else {}
    except SetupError as error:
        return str(error), {}


def _examine_faults(world: World) -> dict[str, str | None]:
    """Return why each kind of fault is unavailable in the world, or None if it is available."""
    from splitbrain import nemesis
    from splitbrain.nemesis.catalogue import list_all_factories

    probed = probe_world_capabilities(world, "all")
    capabilities = world.capabilities.union(probed.get("besides", ()))
    faults: dict[str, str | None] = {}
    for name in (*list_all_factories(), CRASH_IMAGES.name):
        if name in _OF_ADAPTERS:
            continue
        try:
            nemesis.build_package(
                name,
                capabilities=capabilities,
                nodes=5,
                timing=nemesis.FaultTiming(60.0),
                seed=0,
                forbidden=probed.get("forbidden"),
            )
        except nemesis.NemesisError as error:
            reasons = [
                why for why in dict.fromkeys(probed.get("forbidden", {}).values()) if why in str(error)
            ]
            faults[name] = "; ".join(reasons) or "this world does not have it"
        else:
            faults[name] = None
    return faults


def _examine_system(name: str) -> str | None:
    system = registry.create_system(name)
    count = max(system.search_space.nodes)
    return system.find_setup_problem(Options(tuple(generate_node_names(count)), servers=count))


def _print_availability(heading: str, problems: Mapping[str, str | None]) -> None:
    """Print the names without a problem on one line, and the others grouped by their problem."""
    for problem in sorted(dict.fromkeys(problems.values()), key=bool):
        names = ", ".join(name for name, why in problems.items() if why == problem)
        print_lines(f"  {heading}: {names}" if problem is None else f"  no {names}: {problem}")
