"""The table of a run's options.

`pytest harness/`, `splitbrain test`, `sweep`, `shrink`, `night`, `hunt` and the keys of a night's plan all
take their options from `TABLE`. A command that a row does not list refuses the option.

resolve   from parsed options to a `Spec`
validate  rejects options that contradict each other, the system or the world
rerun     from a `Spec` back to a command line
"""

from __future__ import annotations

import argparse
import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from typing import Any, Literal, NoReturn, TypeAlias

from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.limits import OPTION_HELP, override_limits
from splitbrain.harness.options.numbers import (
    parse_count,
    parse_positive_number,
    parse_seconds,
    parse_speed,
    validate_shell_command,
)

Command = Literal["test", "night", "hunt", "plan", "sweep", "shrink"]
"""A place where options are given. "test" includes pytest, and "plan" is a night's TOML file."""

Options: TypeAlias = argparse.Namespace
"""Options as argparse or pytest parsed them."""

NIGHTLY = ("none", "partition", "kill", "pause", "partition,kill", "all")
"""The nemeses of a night's built-in plan."""

REAL_WORLD = "netns"
SIMULATED_WORLD = "sim"
IN_MEMORY = "memory"
"""The name of both a world and the system that is made for it."""

_EVERYWHERE: tuple[Command, ...] = ("test", "night", "hunt", "plan", "sweep", "shrink")
_IN_ANY_WORLD: tuple[Command, ...] = ("test", "night", "hunt", "plan")
"""The commands that are not tied to the simulator."""
_LIMIT = "splitbrain_limit"

_Group = Literal["system", "workload", "faults", "world", "run"]
_GROUP_TITLES: Mapping[_Group, str] = {
    "system": "the system under test",
    "workload": "workload and clients",
    "faults": "faults",
    "world": "where the nodes run",
    "run": "running and results",
}


class WrongOption(Exception):
    """An error for an invalid command-line option. The message names the option and gives the reason."""


def get_default_node_count(datacenters: int, system: str | None = None) -> int:
    """Return the default number of nodes in each datacenter."""
    if system is not None:
        from splitbrain.harness.registry import DEFAULT_NODES

        if system in DEFAULT_NODES:
            return DEFAULT_NODES[system]
    return 5 if datacenters == 1 else 3


def get_default_server_count(nodes: int) -> int:
    """Return the default number of servers in a datacenter of `nodes` nodes."""
    return min(nodes, 5)


def _identity(value: Any) -> Any:
    return value


@dataclass(frozen=True, slots=True)
class Option:
    """The definition of one command-line option: its name, help text, parser and default."""

    name: str
    """The flag without its dashes, and the key in a night's plan."""
    help: str
    """`{default}` stands for the command's default."""
    field: str | None = None
    """The field of `Spec` that it sets. None for an option that does not describe a run."""
    commands: tuple[Command, ...] = _EVERYWHERE
    kind: Literal["value", "repeated", "flag"] = "value"
    parse: Callable[[str], Any] = str
    """Converts the typed text. Raises ArgumentTypeError."""
    choices: tuple[str, ...] | None = None
    metavar: str | None = None
    default: Any = None
    default_text: str = ""
    """Describes a default of None, which is filled in later."""
    defaults: Mapping[Command, Any] | None = None
    """The defaults of the commands that have their own."""
    world: str | None = None
    """The world that takes this option. Giving the option selects that world."""
    to_field: Callable[[Any], Any] = _identity
    """Converts the parsed value to the field's value."""
    from_field: Callable[[Any], Any] = _identity
    """The inverse of `to_field`."""
    group: _Group = "run"
    """The section of `--help` that lists it."""

    @property
    def destination(self) -> str:
        """The name of the attribute that holds the parsed value. It has a prefix, to avoid clashes with other
        pytest plugins."""
        return _to_attribute_name(self.name)

    def get_default(self, command: Command) -> Any:
        """Return the value that the option has in `command` when it is not given."""
        if self.kind != "value":
            return [] if self.kind == "repeated" else False
        return (self.defaults or {}).get(command, self.default)

    def format_arguments(self, value: Any) -> list[str]:
        """Return the command-line arguments that set this option to `value`, such as `["--nodes=3"]`."""
        if self.kind == "flag":
            return [f"--{self.name}"] if value else []
        values = value if self.kind == "repeated" else [value]
        # A float keeps all its digits: a rounded rate or interval would give another run.
        texts = (repr(one).removesuffix(".0") if isinstance(one, float) else str(one) for one in values)
        return [f"--{self.name}={text}" for text in texts]


TABLE: Sequence[Option] = (
    Option(
        "world",
        "where nodes run: netns, docker, ssh, sim, memory, or module:Class (default: netns, else sim)",
        field="world",
        commands=_IN_ANY_WORLD,
        group="world",
    ),
    Option(
        "image",
        "the nodes' image in the docker world: an image name or the path of a Dockerfile (default: an "
        "image with this project's agent, built from local files)",
        field="image",
        commands=_IN_ANY_WORLD,
        world="docker",
        group="world",
    ),
    Option(
        "containers",
        "use these running containers (comma-separated names) as n1, n2, ...; test the system already "
        "running in them, and restore them afterwards",
        field="containers",
        commands=_IN_ANY_WORLD,
        world="docker",
        group="world",
    ),
    Option(
        "compose",
        "start this Compose project for each run, test it, and remove it: a file, several (comma-separated), "
        "or their directory",
        field="compose",
        commands=_IN_ANY_WORLD,
        metavar="FILE",
        world="docker",
        group="world",
    ),
    Option(
        "services",
        "the Compose services that are nodes (comma-separated); the others run without faults (default: "
        "all, if they have the same image)",
        field="services",
        commands=_IN_ANY_WORLD,
        world="docker",
        group="world",
    ),
    Option(
        "share",
        "let the Compose project use these of your paths, volumes, devices or networks (comma-separated), "
        "and write to them (default: it gets private copies and empty volumes)",
        field="share",
        commands=_IN_ANY_WORLD,
        metavar="NAMES",
        world="docker",
        group="world",
    ),
    Option(
        "ports",
        "the ports of --compose or --containers that differ from the system's usual ones: 2379:12379,...",
        field="ports",
        commands=_IN_ANY_WORLD,
        metavar="USUAL:ACTUAL",
        world="docker",
        group="world",
    ),
    Option(
        "tls",
        "connect to --compose or --containers with TLS, without verifying the servers; name a client "
        "certificate and its key if they require one",
        field="tls",
        commands=_IN_ANY_WORLD,
        metavar="on|CERTIFICATE,KEY",
        world="docker",
        group="world",
    ),
    Option(
        "hosts",
        "the nodes of the ssh world: comma-separated ssh host names, or a file with an inventory or "
        "the output of `vagrant ssh-config`",
        field="hosts",
        commands=_IN_ANY_WORLD,
        world="ssh",
        group="world",
    ),
    Option(
        "clocks",
        "the clocks that --nemesis=clock changes in the ssh world; use the hosts' own clocks only on "
        "dedicated machines (default: only the clocks of the system's processes)",
        field="clocks",
        commands=_IN_ANY_WORLD,
        choices=("hosts",),
        world="ssh",
        group="world",
    ),
    Option(
        "system",
        "the system under test: proconsul, etcd, redis, ..., memory, FILE.toml, or module:Class "
        "(default: {default})",
        field="system",
        default="proconsul",
        group="system",
    ),
    Option(
        "workload",
        "all, or comma-separated: register, set, session, watch, lock, append, wr, bank, queue, gossip, "
        "..., or module:Class (default: {default})",
        field="workload",
        default_text="register,set,gossip; in a night or a hunt: all",
        defaults={"sweep": "all", "shrink": "register"},
        group="workload",
    ),
    Option(
        "nemesis",
        f"none, all, swarm (another mixture for each seed), or comma-separated: {', '.join(KINDS)}, or "
        "module:Class; with a target: kill:leader (default: {default})",
        field="nemesis",
        default="none",
        default_text="drawn",
        defaults={"sweep": "swarm", "shrink": "swarm", "hunt": None},
        group="faults",
    ),
    Option(
        "interval",
        "seconds from one fault to the next (default: about 15, or longer if the system needs it; in the "
        "simulator, the seed draws it)",
        field="interval",
        parse=parse_seconds,
        metavar="SECONDS",
        group="faults",
    ),
    Option(
        "fault-duration",
        "seconds that a fault lasts on average; each then starts at a random time of its interval, so "
        "different kinds overlap in part (default: long enough for a failover, if the interval allows)",
        field="fault_duration",
        parse=parse_seconds,
        metavar="SECONDS",
        group="faults",
    ),
    Option(
        "nodes",
        f"how many nodes in each datacenter (default: {get_default_node_count(1)}; with several datacenters: "
        f"{get_default_node_count(2)}; redis-cluster: 6)",
        field="nodes",
        parse=parse_count,
        group="system",
    ),
    Option(
        "servers",
        "how many of them are servers (default: all, at most 5)",
        field="servers",
        parse=parse_count,
        group="system",
    ),
    Option(
        "datacenters",
        "how many datacenters (default: {default})",
        field="datacenters",
        parse=parse_count,
        default=1,
        group="system",
    ),
    Option(
        "wan-latency",
        "one-way latency between datacenters, in milliseconds (default: the same as within one)",
        field="wan_latency",
        parse=parse_positive_number,
        metavar="MS",
        from_field=lambda latency: latency or None,
        group="world",
    ),
    Option(
        "concurrency",
        "how many clients at a time (default: {default})",
        field="concurrency",
        parse=parse_count,
        default=10,
        default_text="drawn",
        defaults={"hunt": None},
        group="workload",
    ),
    Option(
        "rate",
        "operations per second of all clients (default: the workload's; in a sweep, the seed draws it)",
        field="rate",
        parse=parse_positive_number,
        metavar="HZ",
        group="workload",
    ),
    Option(
        "time-limit",
        "seconds of the main phase, or a time such as 90s or 2min (default: the workload's)",
        field="time_limit",
        parse=parse_seconds,
        metavar="SECONDS",
        group="workload",
    ),
    Option(
        "speed",
        "run the clocks and timeouts of real processes this many times as fast; all other times are then "
        "the cluster's (default: {default})",
        field="speed",
        commands=_IN_ANY_WORLD,
        parse=parse_speed,
        metavar="FACTOR",
        default=1,
        default_text="drawn for systems with long timeouts",
        defaults={"hunt": None},
        group="world",
    ),
    Option(
        "seed",
        "the seed for all random choices (default: a new one for each run)",
        field="seed",
        commands=("test", "night", "hunt"),
        parse=int,
    ),
    Option(
        "store",
        "directory of the results (default: {default})",
        commands=("test", "night", "hunt"),
        default="store",
    ),
    Option(
        "reads",
        "how clients read (default: {default})",
        field="reads",
        choices=("consistent", "default", "stale"),
        default="consistent",
        group="workload",
    ),
    Option(
        "agent",
        "run this command as the system's agent, instead of its own",
        field="agent",
        parse=validate_shell_command,
        to_field=lambda text: shlex.split(text) or None,
        from_field=lambda words: shlex.join(words) if words else None,
        group="system",
    ),
    Option(
        "client",
        "send the operations through this program, which reads and writes JSON lines, instead of the "
        "system's own client",
        field="client",
        commands=_IN_ANY_WORLD,
        parse=validate_shell_command,
        metavar="COMMAND",
        to_field=lambda text: shlex.split(text) or None,
        from_field=lambda words: shlex.join(words) if words else None,
        group="workload",
    ),
    Option(
        "assertions",
        "check the assertions that the nodes make with an Antithesis SDK",
        field="assertions",
        commands=_IN_ANY_WORLD,
        kind="flag",
        group="system",
    ),
    Option(
        "bug",
        "put a known bug into the system (`splitbrain bugs` lists them)",
        field="bug",
        metavar="NAME",
        default="",
        group="system",
    ),
    Option(
        "op-timeout",
        "seconds until an operation's outcome counts as unknown (default: 5)",
        field="operation_timeout",
        parse=parse_seconds,
        metavar="SECONDS",
        default=5.0,
        group="workload",
    ),
    Option(
        "nightly",
        "do a night of runs in parallel, as `splitbrain night` does",
        commands=("test",),
        kind="flag",
    ),
    Option(
        "plan",
        "the runs of the night (default: every workload under every nemesis)",
        commands=("test",),
        metavar="FILE",
    ),
    Option(
        "budget",
        'how long a night or a hunt may take: "8h" (default: what the plan says; for a hunt, 10min)',
        commands=("test", "night", "hunt"),
        metavar="TIME",
    ),
    Option(
        "stop-on-violation",
        "end a run at the first event that breaks its promise, and keep the cluster for inspection",
        field="stop_on_violation",
        commands=("test",),
        kind="flag",
    ),
    Option(
        "setting",
        "a setting for the system under test (may be repeated)",
        field="extra",
        kind="repeated",
        metavar="NAME=VALUE",
        to_field=lambda settings: dict(one.split("=", 1) for one in settings),
        from_field=lambda extra: [f"{name}={setting}" for name, setting in extra.items()],
        group="system",
    ),
    Option(
        "moment",
        "start faults right after a leader election, as an operator's action begins, or when a node logs a "
        "line with TEXT, instead of at random times; log+0.05:TEXT adds a random delay of up to 0.05 s",
        field="moment",
        metavar="election|action|log:TEXT",
        default="",
        defaults={"hunt": None},
        group="faults",
    ),
    Option(
        "upgrade-to",
        "the agent or settings that --nemesis=upgrade switches nodes to, one by one, before switching "
        "back (may be repeated)",
        field="upgrade_to",
        kind="repeated",
        metavar="PROGRAM|NAME=VALUE",
        group="faults",
    ),
)


def list_command_options(command: Command) -> list[Option]:
    """Return the definitions of the options that `command` accepts."""
    return [option for option in TABLE if command in option.commands]


def list_option_names(command: Command = "test") -> list[str]:
    """Return the names of the options that `command` accepts, such as "time-limit"."""
    return [option.name for option in list_command_options(command)]


def add_options(
    add: Callable[..., Any], command: Command = "test", *, store: type[argparse.Action] | None = None
) -> None:
    """Declare the options of `command` by calling `add` for each one.

    `add` is pytest's `addoption` or argparse's `add_argument`. If `store` is given, it is the argparse action
    for the options that take a single value.
    """
    for option in list_command_options(command):
        _add_option(add, option, command, store)
    add_limit_option(add)


def add_option_groups(
    parser: argparse.ArgumentParser,
    command: Command,
    *,
    store: type[argparse.Action] | None = None,
    title_suffix: str = "",
) -> None:
    """Declare the options of `command` as `add_options` does, in one section of `--help` for each subject."""
    groups = {name: parser.add_argument_group(title + title_suffix) for name, title in _GROUP_TITLES.items()}
    for option in list_command_options(command):
        _add_option(groups[option.group].add_argument, option, command, store)
    add_limit_option(parser.add_argument)


def _add_option(
    add: Callable[..., Any], option: Option, command: Command, store: type[argparse.Action] | None
) -> None:
    default = option.get_default(command)
    settings: dict[str, Any] = {
        "dest": option.destination,
        "default": default,
        "help": option.help.format(default=option.default_text if default is None else default),
        "action": {"flag": "store_true", "repeated": "append"}.get(option.kind, store or "store"),
    }
    if option.choices is not None:
        settings["choices"] = option.choices
    elif option.kind != "flag":
        settings |= {"type": option.parse, "metavar": option.metavar or option.name.upper()}
    add(f"--{option.name}", **settings)


def add_limit_option(add: Callable[..., Any]) -> None:
    """Declare the `--limit` option. It is separate from `TABLE` because it configures the process, not a
    run."""
    add("--limit", dest=_LIMIT, action="append", default=[], metavar="NAME=VALUE", help=OPTION_HELP)


def apply_limit_option(options: Options) -> AbstractContextManager[None]:
    """Return a context manager that applies the input limits given with `--limit`.

    Entering it raises InvalidSetting if a limit is malformed.
    """
    settings = getattr(options, _LIMIT, None)
    return override_limits(settings) if settings else nullcontext()


class _RaisingParser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        raise WrongOption(message.removeprefix("argument "))


def build_parser(command: Command = "test") -> argparse.ArgumentParser:
    """Return an argument parser for the run options that `command` accepts.

    On invalid arguments, the parser raises WrongOption instead of exiting.
    """
    made = _RaisingParser(add_help=False, allow_abbrev=False)
    add_options(made.add_argument, command)
    return made


def parse_options(words: Sequence[str], command: Command = "test") -> Options:
    """Parse `words` as options of `command`. Raises WrongOption."""
    return build_parser(command).parse_args(words)


def get_option_value(options: Options, name: str) -> Any:
    """Return the value of the option `name`; None if the command does not have that option."""
    return getattr(options, _BY_DESTINATION[_to_attribute_name(name)].destination, None)


def list_non_default_arguments(options: Options, command: Command = "test") -> list[str]:
    """Return the options of `command` that differ from their defaults, as command-line words."""
    return [
        word
        for option in list_command_options(command)
        if (given := get_option_value(options, option.name)) not in (None, option.get_default(command))
        for word in option.format_arguments(given)
    ]


def _to_attribute_name(name: str) -> str:
    return "splitbrain_" + name.replace("-", "_")


_BY_DESTINATION = {option.destination: option for option in TABLE}
