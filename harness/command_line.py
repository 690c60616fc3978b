"""The command line of a run: its options, what they say, and how it is written down to be typed again."""

from __future__ import annotations

import argparse
import os
import re
import shlex
import shutil
import sys
import sysconfig
from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn, TypeAlias

import pytest

from splitbrain.harness.arguments import count, positive

if TYPE_CHECKING:
    from splitbrain.harness.store import TestRecord
    from splitbrain.harness.worlds import World

NIGHTLY = ("none", "partition", "kill", "pause", "partition,kill", "all")
"""The nemeses of a night, where nobody has planned another."""

_NODES = 5
"""How many there are if nobody says anything of it,"""
_NODES_OF_MANY = 3
"""and in each of several datacenters."""
_OF_WORLDS = {"image": "docker", "containers": "docker", "hosts": "ssh", "clocks": "ssh"}
"""The options that some worlds take, and others have no use for: each with its world, which need not be named
beside it."""
REAL_WORLD = "netns"
_SIMULATED_WORLD = "sim"
"""What a run is in where the machine cannot do the real one, if the command line does not say."""
_IN_MEMORY = "memory"
"""A world, and the system that is made for it."""

Options: TypeAlias = argparse.Namespace
"""What was parsed, by argparse or by pytest."""

TYPED = "splitbrain_typed"
"""Where, among pytest's options, the command line is kept as it was typed."""
FOUND_LATE: pytest.StashKey[bool] = pytest.StashKey()
"""Set where the options were parsed before anybody knew ours."""


def add_options(add: Callable[..., Any], without: Sequence[str] = ()) -> None:
    """Give every option of a run, but for some, to pytest's `addoption` or argparse's `add_argument`."""

    def option(name: str, **settings: Any) -> None:
        if name in without:
            return
        # The destination is long so as not to meet another plugin's.
        if "action" not in settings and "choices" not in settings:
            settings["metavar"] = name.upper()
        add(f"--{name}", dest="splitbrain_" + name.replace("-", "_"), **settings)

    option(
        "world",
        help="where nodes run: netns, docker, ssh, sim, memory, or module:Class (default: netns, else sim)",
    )
    option(
        "image",
        help="the nodes' image in the docker world: an image name or the path of a Dockerfile (default: an "
        "image with this project's agent, built from local files)",
    )
    option(
        "containers",
        help="use these running containers (comma-separated names) as n1, n2, ...; test the system already "
        "running in them, and restore them afterwards",
    )
    option(
        "hosts",
        help="the nodes of the ssh world: comma-separated ssh host names, or a file with an inventory or "
        "the output of `vagrant ssh-config`",
    )
    option(
        "clocks",
        choices=("hosts",),
        help="the clocks that --nemesis=clock changes in the ssh world; use the hosts' own clocks only on "
        "dedicated machines (default: only the clocks of the system's processes)",
    )
    option(
        "system",
        default="proconsul",
        help="the system under test: proconsul, etcd, redis, ..., memory, or module:Class",
    )
    option(
        "workload",
        help="all, or comma-separated: register, set, session, watch, lock, append, wr, bank, queue, gossip, "
        "..., or module:Class (default: register,set,gossip; with --nightly: all)",
    )
    option(
        "nemesis",
        default="none",
        help="none, all, swarm, or comma-separated: partition, network, clock, disk, broken-disk, power, "
        "crash-point, kill, pause, processor, memory, descriptors, membership, maintenance, upgrade, or "
        "module:Class; with a target: kill:leader (default: none)",
    )
    option(
        "interval",
        type=positive,
        help="seconds from one fault to the next (default: about 15, or longer if the system needs it)",
    )
    option(
        "nodes",
        type=count,
        help=f"how many nodes in each datacenter (default: {_NODES}; with several datacenters: "
        f"{_NODES_OF_MANY})",
    )
    option("servers", type=count, help="how many of them are servers (default: all, at most 5)")
    option("datacenters", type=count, default=1, help="how many datacenters (default: 1)")
    option(
        "wan-latency",
        type=positive,
        metavar="MS",
        help="one-way latency between datacenters, in milliseconds (default: the same as within one)",
    )
    option("concurrency", type=count, default=10, help="how many clients at a time (default: 10)")
    option("rate", type=positive, help="operations per second of all clients (default: the workload's)")
    option("time-limit", type=positive, help="seconds of the main phase (default: the workload's)")
    option("seed", type=int, help="the seed for all random choices (default: a new one for each run)")
    option("store", default="store", help="folder of the results (default: store)")
    option("reads", default="consistent", choices=("consistent", "default", "stale"), help="how clients read")
    option("agent", help="run this command as the system's agent, instead of its own")
    option(
        "bug",
        default="",
        metavar="NAME",
        help="put a known bug into the system (`splitbrain bugs` lists them)",
    )
    option(
        "op-timeout",
        type=positive,
        default=5.0,
        help="seconds until an operation's outcome counts as unknown (default: 5)",
    )
    option("nightly", action="store_true", help="do a night of runs in parallel, as `splitbrain night` does")
    option("plan", metavar="FILE", help="the runs of the night (default: every workload under every nemesis)")
    option("budget", metavar="TIME", help='how long the night may take: "8h" (default: what the plan says)')
    option(
        "stop-on-violation",
        action="store_true",
        help="end a run at the first event that breaks its promise, and keep the cluster for inspection",
    )
    option(
        "setting",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="a setting for the system under test (may be repeated)",
    )
    option(
        "moment",
        default="",
        metavar="election|log:TEXT",
        help="start faults right after a leader election, or when a node logs a line with TEXT, instead of "
        "at random times",
    )
    option(
        "upgrade-to",
        action="append",
        default=[],
        metavar="PROGRAM|NAME=VALUE",
        help="the agent or settings that --nemesis=upgrade switches nodes to, one by one, before switching "
        "back (may be repeated)",
    )


def parser() -> argparse.ArgumentParser:
    """Knows the options of a run, and none of pytest's."""
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    add_options(parser.add_argument)
    return parser


def names() -> list[str]:
    """Every option of a run: "time-limit"."""
    return [_typed_name(name) for name in vars(parser().parse_args([]))]


def _typed_name(destination: str) -> str:
    return destination.removeprefix("splitbrain_").replace("_", "-")


class WrongOption(Exception):
    """An option that makes no sense: the message says which, and why."""


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        raise WrongOption(message.removeprefix("argument "))


def parsed(words: Sequence[str]) -> Options:
    """The options of a run that nobody typed. Raises WrongOption."""
    parser = _Parser(add_help=False, allow_abbrev=False)
    add_options(parser.add_argument)
    options = parser.parse_args(words)
    setattr(options, TYPED, program())
    return options


def value(options: Options, name: str) -> Any:
    return getattr(options, "splitbrain_" + name)


def choose_world(options: Options) -> str | None:
    """Choose one, if the command line names none: that of another option, or the real one, if the machine has
    it. Returns why it has not."""
    if value(options, "world") is not None:
        return None
    missing = None
    named = [world for name, world in _OF_WORLDS.items() if value(options, name) is not None]
    if named:
        chosen = named[0]
    elif value(options, "system") == _IN_MEMORY:
        chosen = _IN_MEMORY
    else:
        missing = _missing()
        chosen = REAL_WORLD if missing is None else _SIMULATED_WORLD
    options.splitbrain_world = chosen
    return missing


@cache
def _missing() -> str | None:
    """What keeps this machine from the real world: found by trying, and so but once."""
    from splitbrain.harness import registry

    return registry.world(REAL_WORLD).missing()


def world(options: Options) -> World:
    """The world, told what the command line says of it. Raises `registry.UnknownName`."""
    from splitbrain.harness import registry
    from splitbrain.harness.worlds import Configurable

    made = registry.world(value(options, "world"))
    if isinstance(made, Configurable):
        made.options.update({name: value(options, name) for name in made.options})
    return made


def places(options: Options) -> Sequence[str] | None:
    """Where the nodes are, if the command line says so. Raises SetupError if it cannot be understood."""
    from splitbrain.harness.worlds import Configurable

    chosen = world(options)
    return chosen.places() if isinstance(chosen, Configurable) else None


def adopts(options: Options) -> bool:
    """Whether the system runs already, where the command line says."""
    from splitbrain.harness.worlds import Adopting

    chosen = world(options)
    return isinstance(chosen, Adopting) and chosen.adopts


def nodes(options: Options) -> list[str]:
    """The names of the nodes, one datacenter after the other: one for each place, if nobody says how many.

    Raises SetupError if these cannot be shared out."""
    from splitbrain.harness.spec import node_names
    from splitbrain.harness.worlds import SetupError

    there, datacenters = places(options), value(options, "datacenters")
    if (number := value(options, "nodes")) is not None:
        return node_names(number * datacenters, datacenters)
    if there is None:
        return node_names(_NODES if datacenters == 1 else _NODES_OF_MANY * datacenters, datacenters)
    if len(there) % datacenters:
        raise SetupError(
            f"--datacenters={datacenters}: {len(there)} nodes cannot be divided evenly among them"
        )
    return node_names(len(there), datacenters)


def check(options: Options) -> None:
    """Raise WrongOption with what is wrong, whatever workload and nemesis it is for."""
    from splitbrain.harness import registry
    from splitbrain.harness.worlds import SetupError

    nemeses = {name.strip().partition(":")[0] for name in value(options, "nemesis").split(",")}
    if value(options, "moment") and nemeses == {"none"}:
        raise WrongOption("--moment: it sets the timing of faults, so it needs a --nemesis")
    if value(options, "upgrade_to") and not nemeses & {"upgrade", "all"}:
        raise WrongOption("--upgrade-to: it has no effect without --nemesis=upgrade")
    try:
        _check_world(options)
        servers, there = value(options, "servers"), len(nodes(options)) // value(options, "datacenters")
        _check_datacenters(options)
        _check_changes(options)
        _check_bug(options)
    except (registry.UnknownName, SetupError) as error:
        raise WrongOption(str(error)) from error
    if servers is not None and servers > there:
        where = " in each datacenter" if value(options, "datacenters") > 1 else ""
        raise WrongOption(f"--servers={servers}: there are only {there} nodes{where}")


def _check_changes(options: Options) -> None:
    """Likewise for settings that the system does not have, and programs that are not there."""
    from splitbrain.harness import registry
    from splitbrain.harness.systems import is_setting, unknown_setting

    system = registry.system(value(options, "system"))
    for setting in value(options, "setting"):
        if why := unknown_setting(system, setting) if is_setting(setting) else "must be NAME=VALUE":
            raise WrongOption(f"--setting={setting}: {why}")
    for change in value(options, "upgrade_to"):
        if why := unknown_setting(system, change) if is_setting(change) else _no_program(options, change):
            raise WrongOption(f"--upgrade-to={change}: {why}")


def _check_bug(options: Options) -> None:
    """Likewise for a bug that the system cannot have."""
    from splitbrain.harness import registry
    from splitbrain.harness.systems import unknown_bug

    if bug := value(options, "bug"):
        if value(options, "agent") is not None:
            raise WrongOption("--bug: known bugs are in the system's own agent, which --agent replaces")
        if why := unknown_bug(registry.system(value(options, "system")), bug):
            raise WrongOption(f"--bug={bug}: {why}")


def _no_program(options: Options, command: str) -> str | None:
    """Why the command cannot be run, as far as this machine knows; None if it can."""
    try:
        program = next(iter(shlex.split(command)), "")
    except ValueError as error:
        return str(error)
    if world(options).foreign or shutil.which(program) is not None:
        return None
    advice = ": quote the whole command once" if " " in program else ""
    return f"there is no program {program!r}{advice}"


def _check_datacenters(options: Options) -> None:
    """Likewise for several, where system or world has no such thing."""
    from splitbrain.harness import registry

    number, latency = value(options, "datacenters"), value(options, "wan_latency")
    most = registry.system(value(options, "system")).datacenters_max
    if number == 1 and latency is not None:
        raise WrongOption("--wan-latency: there is one datacenter; add more, as in --datacenters=3")
    if number > most:
        raise WrongOption(f"--datacenters={number}: {value(options, 'system')} can have {most} at most")
    if latency is not None and "delay" not in (chosen := world(options)).capabilities:
        raise WrongOption(f"--wan-latency: the {chosen.name} world cannot delay traffic between nodes")


def _check_world(options: Options) -> None:
    """Likewise for an option that the world has no use for, more nodes than it has places, and a system that
    cannot live there."""
    from splitbrain.harness import registry
    from splitbrain.harness.worlds import Configurable

    chosen = world(options)
    taken = chosen.options if isinstance(chosen, Configurable) else {}
    for name in _OF_WORLDS:
        if value(options, name) is not None and name not in taken:
            raise WrongOption(f"--{name}: the {chosen.name} world has no use for it")
    if adopts(options) and value(options, "agent") is not None:
        raise WrongOption("--agent: the nodes run a system already, and nothing else is started there")
    there, wanted = places(options), value(options, "nodes")
    if there is not None and wanted is not None and wanted * value(options, "datacenters") > len(there):
        raise WrongOption(f"--nodes={wanted}: there are only {len(there)}: {', '.join(there)}")
    name, system = value(options, "world"), value(options, "system")
    registry.system(system)
    if name != system and _IN_MEMORY in (name, system) and ":" not in name + system:
        raise WrongOption(
            f"--system={system} cannot run in --world={name}: the memory world and the memory system work "
            f"only together; use --system={_IN_MEMORY} with --world={_IN_MEMORY}, or neither"
        )


def record(options: Options, workload: str, nemesis: str) -> TestRecord:
    """What the command line says of one run. Raises WrongOption for hosts that would have to say more, and
    do not answer."""
    from splitbrain.harness.assembly import workload as workload_of
    from splitbrain.harness.store import TestRecord, now

    names = nodes(options)
    defaults = workload_of(workload)
    agent = value(options, "agent")
    return TestRecord(
        name=re.sub(r"[^\w.-]+", "-", f"{defaults.name}-{nemesis}"),
        started=now(),
        command=command(options, workload, nemesis),
        seed=value(options, "seed"),
        world=value(options, "world"),
        system=value(options, "system"),
        workload=workload,
        nemesis=nemesis,
        nodes=names,
        adopted=adopts(options),
        datacenters=value(options, "datacenters"),
        wan_latency=value(options, "wan_latency") or 0.0,
        servers=value(options, "servers") or min(len(names) // value(options, "datacenters"), 5),
        reads=value(options, "reads"),
        agent=shlex.split(agent) if agent else None,
        bug=value(options, "bug"),
        concurrency=value(options, "concurrency"),
        rate=value(options, "rate") or defaults.rate,
        interval=value(options, "interval"),
        time_limit=value(options, "time_limit") or defaults.time_limit,
        operation_timeout=value(options, "op_timeout"),
        promise="",
        marks=[],
        extra=dict(setting.split("=", 1) for setting in value(options, "setting")),
        upgrade_to=value(options, "upgrade_to"),
        moment=value(options, "moment"),
        **_besides(options, nemesis),
    )


def _besides(options: Options, nemesis: str) -> dict[str, Any]:
    from splitbrain.harness import assembly
    from splitbrain.harness.worlds import SetupError

    try:
        return assembly.besides(world(options), nemesis)
    except SetupError as error:
        raise WrongOption(str(error)) from error


# --- The same again --------------------------------------------------------------------------------------


def alone() -> list[str]:
    """What `splitbrain test` tells pytest: run this suite, whatever project is in the current directory."""
    here = Path(__file__).parent
    return [
        str(here / "test_promises.py"),
        f"--config-file={os.devnull}",
        f"--rootdir={here.parent}",
        f"--confcutdir={here}",
        "-pno:cacheprovider",
        # Where they are installed, each would import its library at the end: half a second.
        "-pno:hypothesispytest",
        "-pno:anyio",
    ]


def typed(config: pytest.Config) -> list[str]:
    """The command line without the options of a run: program, paths, and what else pytest was told."""
    words, ours = list(map(str, config.invocation_params.args)), alone()
    if words[: len(ours)] == ours:
        return [*program(), *parser().parse_known_args(words[len(ours) :])[1]]
    plugin = ["-p", "splitbrain.harness.plugin"] if config.stash.get(FOUND_LATE, False) else []
    return [*_program("pytest", "pytest"), *plugin, *parser().parse_known_args(words)[1]]


def program() -> list[str]:
    """What does a run, from wherever it is called."""
    return [*_program("splitbrain", "splitbrain.harness.cli"), "test"]


def _program(name: str, module: str) -> list[str]:
    """How this shell calls a program of this Python's."""
    script = shutil.which(name, path=sysconfig.get_path("scripts"))
    if script is None:
        return [sys.executable, "-m", module]
    if shutil.which(name) == script:
        return [name]
    here = Path.cwd()
    return [str(Path(script).relative_to(here)) if Path(script).is_relative_to(here) else script]


def command(options: Options, workload: str, nemesis: str) -> list[str]:
    """The argv that does this one run again."""
    elsewhere = ("--workload=", "--nemesis=", "--nightly", "--plan=", "--budget=", "--store=")
    others = [word for word in changed(options) if not word.startswith(elsewhere)]
    return [*getattr(options, TYPED), f"--workload={workload}", f"--nemesis={nemesis}", *others]


def changed(options: Options) -> list[str]:
    """The options that are not as they are if nobody says anything, as words of a command line."""
    words = []
    for name, default in vars(parser().parse_args([])).items():
        value, option = getattr(options, name, default), f"--{_typed_name(name)}"
        if value == default:
            continue
        if isinstance(value, list):
            words += [f"{option}={one}" for one in value]
        elif value is True:
            words.append(option)
        else:
            words.append(f"{option}={value:g}" if isinstance(value, float) else f"{option}={value}")
    return words
