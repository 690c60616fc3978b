"""`splitbrain doctor`: says which worlds, faults and systems this machine supports, and how to get the
others."""

from __future__ import annotations

import argparse
import importlib.util
from collections.abc import Iterator, Mapping
from typing import Any

from splitbrain.harness import registry
from splitbrain.harness.assembly import probe_world_capabilities
from splitbrain.harness.cli._output import print_line, print_lines
from splitbrain.harness.cli.machine_output import add_json_option
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.store.spec import generate_node_names
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.declared import get_search_space
from splitbrain.harness.worlds import ConfigurableWorld, SetupError, World

_OF_ADAPTERS = ("membership", "maintenance", "upgrade")
"""The faults that depend on the system, and not on the machine."""
_NOT_PROGRAMS = ("maelstrom", "memory")


def add_doctor_command(commands: Any) -> None:
    doctor = commands.add_parser(
        "doctor",
        help="list the worlds, faults and systems that this machine supports",
        description="Test which worlds, faults and systems work on this machine, and say how to get the "
        "others. On a Docker engine, this builds splitbrain's image and starts a container.",
    )
    add_json_option(doctor)
    doctor.set_defaults(run=_run_doctor_command)


def _run_doctor_command(options: argparse.Namespace) -> int:
    worlds = options.document["worlds"] = {}
    for name, problem, faults in _examine_worlds():
        worlds[name] = {"problem": problem, "faults": faults}
        print_lines(f"world {name}: " + ("works" if problem is None else f"missing: {problem}"))
        _print_availability("faults", faults)
    systems = options.document["systems"] = _examine_systems()
    print_line("systems, for the netns world:")
    _print_availability("installed", systems)
    return 0


def _examine_worlds() -> Iterator[tuple[str, str | None, Mapping[str, str | None]]]:
    """Yield each world's name, why it does not work or None, and the same for each of its faults."""
    for name, chosen, options in (
        ("netns", "netns", {}),
        ("sim", "sim", {}),
        ("docker", "docker", {}),
        ("docker --compose", "docker", {"compose": ""}),
        ("kubernetes", "kubernetes", {}),
    ):
        world = registry.create_world(chosen)
        if isinstance(world, ConfigurableWorld):
            world.options.update(options)
            world.tell = lambda line: print_line(f"  ({line})")
        try:
            problem = world.find_setup_problem()
            yield name, problem, _examine_faults(world) if problem is None else {}
        except SetupError as error:
            yield name, str(error), {}
    has_library = importlib.util.find_spec("paramiko") is not None
    yield "ssh", None if has_library else "it needs the extra `ssh`: pip install paramiko pyyaml", {}
    if has_library:
        print_line("  its faults depend on the hosts: `splitbrain hosts HOSTS` lists them")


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


def _examine_systems() -> dict[str, str | None]:
    problems = {}
    for name in (one for one in registry.SYSTEMS if one not in _NOT_PROGRAMS):
        system = registry.create_system(name)
        count = max(get_search_space(system).nodes)
        problems[name] = system.find_setup_problem(Options(tuple(generate_node_names(count)), servers=count))
    return problems


def _print_availability(heading: str, problems: Mapping[str, str | None]) -> None:
    """Print the names without a problem on one line, and the others grouped by their problem."""
    for problem in sorted(dict.fromkeys(problems.values()), key=bool):
        names = ", ".join(name for name, why in problems.items() if why == problem)
        print_lines(f"  {heading}: {names}" if problem is None else f"  no {names}: {problem}")
