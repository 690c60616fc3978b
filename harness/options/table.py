"""Declares each option of a run once, as a field of `RunOptions`. `TABLE` lists these declarations.

`pytest harness/`, `splitbrain test`, `sweep`, `shrink`, `night`, `hunt` and the keys of a night's plan all
take their options from it. A command that a declaration does not list refuses the option.
"""

# ruff: noqa: RUF009 (`_declare` returns a `dataclasses.field`)
from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from typing import TYPE_CHECKING, Any, Literal

from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.options.numbers import (
    parse_count,
    parse_positive_number,
    parse_seconds,
    parse_speed,
    validate_shell_command,
)
from splitbrain.harness.store.location import find_default_store

if TYPE_CHECKING:
    from splitbrain.harness.systems import Reads

Command = Literal["test", "night", "hunt", "plan", "sweep", "shrink"]
"""A place where options are given. "test" includes pytest, and "plan" is a night's TOML file."""

REAL_WORLD = "netns"
SIMULATED_WORLD = "sim"
"""The name of both a world and the system that is made for it."""

_EVERYWHERE: tuple[Command, ...] = ("test", "night", "hunt", "plan", "sweep", "shrink")
_IN_ANY_WORLD: tuple[Command, ...] = ("test", "night", "hunt", "plan")
"""The commands that are not tied to the simulator."""

_Group = Literal["system", "workload", "faults", "world", "containers", "run"]


class WrongOption(Exception):
    """An error for an invalid command-line option. The message names the option and gives the reason."""


def get_default_node_count(datacenters: int, system: str | None = None) -> int:
    """Return the default number of nodes in each datacenter."""
    from splitbrain.harness.registry import get_default_nodes

    return (get_default_nodes(system) if system else None) or (5 if datacenters == 1 else 3)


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
    """The world that takes this option. The first such option that is given selects its world."""
    to_field: Callable[[Any], Any] = _identity
    """Converts the parsed value to the field's value."""
    from_field: Callable[[Any], Any] = _identity
    """The inverse of `to_field`."""
    group: _Group = "run"
    """The section of `--help` that lists it."""

    @property
    def attribute(self) -> str:
        """The option's field of `RunOptions`."""
        return self.name.replace("-", "_")

    @property
    def destination(self) -> str:
        """The option's attribute in argparse's result. Its prefix avoids clashes with pytest's plugins."""
        return f"splitbrain_{self.attribute}"

    def get_default(self, command: Command) -> Any:
        """Return the value that the option has in `command` when it is not given."""
        if self.kind != "value":
            return [] if self.kind == "repeated" else False
        if self.name == "store":
            return str(find_default_store())
        return (self.defaults or {}).get(command, self.default)

    def format_arguments(self, value: Any) -> list[str]:
        """Return the command-line arguments that set this option to `value`, such as `["--nodes=3"]`."""
        if self.kind == "flag":
            return [f"--{self.name}"] if value else []
        values = value if self.kind == "repeated" else [value]
        # A float keeps all its digits: a rounded rate or interval would give another run.
        texts = (repr(one).removesuffix(".0") if isinstance(one, float) else str(one) for one in values)
        return [f"--{self.name}={text}" for text in texts]


def _declare(text: str, *, default: object = None, **details: Any) -> Any:
    """Return a field of `RunOptions` with the help `text`. `details` are fields of `Option`.

    The default False makes a flag, and () an option that may be repeated. Without `field`, the option sets
    the field of `Spec` that has its name.
    """
    kind = "flag" if default is False else "repeated" if default == () else "value"
    if "world" in details:
        details = {"group": "world", **details, "commands": _IN_ANY_WORLD}
    return field(default=default, metadata={"help": text, "kind": kind, "default": default, **details})


@dataclass(frozen=True, kw_only=True)
class RunOptions:
    """The options of a run. One that the command lacks, or that a hunt draws, has its usual default."""

    given: frozenset[str] = frozenset()
    """The names of the fields that the user has set, even to their defaults."""
    command_prefix: Sequence[str] | None = None
    """The command that repeats the run, without the options below. None stands for `splitbrain test`."""
    plan_file: str | None = None
    """With `again`, the name of the file that the stored `nemesis` came from. The run is named after it."""
    fallback: str = ""
    """If `world` fell back to the simulator, why this machine cannot run real processes, and the remedy."""

    world: str = _declare(
        "where nodes run: netns, docker, kubernetes, ssh, sim, memory, or module:Class (default: netns, "
        "else sim)",
        commands=_IN_ANY_WORLD,
        group="world",
        default="",
        defaults=dict.fromkeys(_IN_ANY_WORLD),
    )
    """Empty if it was not given, until `resolve.fill_in_world`."""
    image: str | None = _declare(
        "the nodes' image in the docker world: an image name or the path of a Dockerfile (default: an "
        "image with this project's agent, built from local files)",
        world="docker",
        group="containers",
    )
    containers: str | None = _declare(
        "use these running containers (comma-separated names) as n1, n2, ...; test the system already "
        "running in them, and restore them afterwards",
        world="docker",
        group="containers",
    )
    compose: str | None = _declare(
        "start this Compose project for each run, test it, and remove it: a file, several (comma-separated), "
        "or their directory",
        metavar="FILE",
        world="docker",
        group="containers",
    )
    manifests: str | None = _declare(
        "start these Kubernetes manifests in a new namespace for each run, test them, and remove it: files "
        "and directories, or a Helm chart and its values files (comma-separated)",
        metavar="FILES",
        world="kubernetes",
        group="containers",
    )
    pods: str | None = _declare(
        "use the running pods with these labels as n1, n2, ..., and test the system in them",
        metavar="SELECTOR",
        world="kubernetes",
        group="containers",
    )
    kube_context: str | None = _declare(
        "the kubeconfig's context for --manifests or --pods; the current context is never used",
        metavar="NAME",
        world="kubernetes",
        group="containers",
    )
    kube_namespace: str | None = _declare(
        "the namespace of --pods", metavar="NAME", world="kubernetes", group="containers"
    )
    helper_image: str | None = _declare(
        "the BusyBox image from which faults are injected into a pod (default: busybox:1.37)",
        metavar="IMAGE",
        world="kubernetes",
        group="containers",
    )
    services: str | None = _declare(
        "the Compose services, StatefulSets or Deployments that are nodes (comma-separated, or * for all "
        "that keep running); the others run without faults (default: all, if they have the same image)",
        world="docker",
        group="containers",
    )
    ports: str | None = _declare(
        "the ports of your containers or pods that differ from the system's usual ones: 2379:12379,...",
        metavar="USUAL:ACTUAL",
        world="docker",
        group="containers",
    )
    tls: str | None = _declare(
        "connect to your containers or pods with TLS, without verifying the servers; name a client "
        "certificate and its key if they require one",
        metavar="on|CERTIFICATE,KEY",
        world="docker",
        group="containers",
    )
    hosts: str | None = _declare(
        "the nodes of the ssh world: comma-separated ssh host names, or a file with an inventory or "
        "the output of `vagrant ssh-config`",
        world="ssh",
    )
    clocks: str | None = _declare(
        "the clocks that --nemesis=clock changes in the ssh world; use the hosts' own clocks only on "
        "dedicated machines (default: only the clocks of the system's processes)",
        choices=("hosts",),
        world="ssh",
    )
    share: str | None = _declare(
        "let the run use these of your paths, volumes, devices, networks or labels (comma-separated), and "
        "write to them (default: a Compose project gets private copies and empty volumes, netns nodes a copy "
        "of your files, and each its own /tmp; nodes:/tmp gives a run's nodes one together, and run:/tmp "
        "shows it to adapters and tests too)",
        metavar="NAMES",
        world=REAL_WORLD,
    )
    egress: str | None = _declare(
        "whether the containers and pods that a run starts may connect to hosts outside it (default: "
        "deny; netns nodes never can)",
        choices=("allow", "deny"),
        world=REAL_WORLD,
    )
    system: str = _declare(
        "the system under test: your system file (FILE.toml), a built-in one (proconsul, etcd, redis, ..., "
        "memory), or your adapter (module:Class) (default: {default})",
        default="proconsul",
        group="system",
    )
    workload: str | None = _declare(
        "what the clients do: all, or a comma-separated list of register, set, counter, queue, lock, append, "
        "bank, invariant, ..., or module:Class (default: {default})",
        default_text="register,set,gossip, or what a system file promises; also append,session in the "
        "README's job; in a night or a hunt: all",
        defaults={"sweep": "all", "shrink": "register"},
        group="workload",
    )
    nemesis: str = _declare(
        "the faults: none, all, swarm (another mixture for each seed), a fault plan (FILE.toml), or a "
        f"comma-separated list of {', '.join(KINDS)}, or module:Class; a target may follow, as in "
        "kill:leader (default: {default})",
        default="none",
        default_text="drawn",
        defaults={"sweep": "swarm", "shrink": "swarm", "hunt": None},
        group="faults",
    )
    interval: float | None = _declare(
        "seconds from one fault to the next (default: until the system has recovered)",
        parse=parse_seconds,
        metavar="SECONDS",
        group="faults",
    )
    fault_duration: float | None = _declare(
        "seconds that a fault lasts on average; each then starts at a random time of its interval, so "
        "different kinds overlap in part (default: until the system has reacted)",
        parse=parse_seconds,
        metavar="SECONDS",
        group="faults",
    )
    nodes: int | None = _declare(
        "how many nodes in each datacenter (default: as in the system file, or else 5; with several "
        "datacenters: 3; redis-cluster: 6)",
        parse=parse_count,
        group="system",
    )
    servers: int | None = _declare(
        "how many nodes are servers (default: all, at most 5)", parse=parse_count, group="system"
    )
    datacenters: int = _declare(
        "how many datacenters (default: {default})", parse=parse_count, default=1, group="system"
    )
    wan_latency: float | None = _declare(
        "one-way latency between datacenters, in milliseconds (default: the same as within one)",
        parse=parse_positive_number,
        metavar="MS",
        from_field=lambda latency: latency or None,
        group="world",
    )
    concurrency: int = _declare(
        "how many clients at a time (default: {default}; for gossip, at least one for each node)",
        parse=parse_count,
        default=10,
        default_text="drawn",
        defaults={"hunt": None},
        group="workload",
    )
    rate: float | None = _declare(
        "operations per second of all clients (default: the workload's, or less if a system file's set-up "
        "measures a low capacity; in a sweep, the seed draws it)",
        parse=parse_positive_number,
        metavar="HZ",
        group="workload",
    )
    peak_rate: float | None = _declare(
        "operations per second, if above --rate, for six seconds after the run's start and each start and "
        "end of a fault (default: --rate)",
        parse=parse_positive_number,
        metavar="HZ",
        group="workload",
    )
    time_limit: float | None = _declare(
        "how long clients and faults run, in seconds or as in 2min; a fault that needs longer extends it "
        "(default: the workload's)",
        parse=parse_seconds,
        metavar="SECONDS",
        group="workload",
    )
    speed: int = _declare(
        "run the clocks and timeouts of real processes this many times as fast; all other times are then "
        "the cluster's (default: {default})",
        commands=_IN_ANY_WORLD,
        parse=parse_speed,
        metavar="FACTOR",
        default=1,
        default_text="drawn for systems with long timeouts",
        defaults={"hunt": None},
        group="world",
    )
    seed: int | None = _declare(
        "the seed for all random choices (default: a new one for each run)",
        commands=("test", "night", "hunt"),
        parse=int,
    )
    again: str | None = _declare(
        "repeat a stored run: take its options, except for those that you give",
        field=None,
        commands=("test",),
        metavar="RUN",
    )
    trust: bool = _declare(
        "with --again: use any code, commands and hosts that the run names; only for runs that you trust",
        field=None,
        commands=("test",),
        default=False,
    )
    store: str = _declare(
        "directory of the results (default: store, or splitbrain-store if store has source files)",
        commands=("test", "night", "hunt"),
        default="store",
        field=None,
    )
    reads: Reads = _declare(
        "how clients read (default: {default})",
        choices=("consistent", "default", "stale"),
        default="consistent",
        group="workload",
    )
    agent: str | None = _declare(
        "run this program on the nodes instead of the usual one, such as another release",
        parse=validate_shell_command,
        to_field=lambda text: shlex.split(text) or None,
        from_field=lambda words: shlex.join(words) if words else None,
        group="system",
    )
    client: str | None = _declare(
        "send the operations through this program, which reads and writes JSON lines, instead of the "
        "system's own client",
        commands=_IN_ANY_WORLD,
        parse=validate_shell_command,
        metavar="COMMAND",
        to_field=lambda text: shlex.split(text) or None,
        from_field=lambda words: shlex.join(words) if words else None,
        group="workload",
    )
    assertions: bool = _declare(
        "check the assertions that the nodes make with an Antithesis SDK",
        commands=_IN_ANY_WORLD,
        group="system",
        default=False,
    )
    bug: str = _declare(
        "put a known bug into the system (`splitbrain bugs` lists them)",
        metavar="NAME",
        default="",
        group="system",
    )
    op_timeout: float = _declare(
        "seconds until an operation's outcome counts as unknown (default: 5)",
        field="operation_timeout",
        parse=parse_seconds,
        metavar="SECONDS",
        default=5.0,
        group="workload",
    )
    nightly: bool = _declare(
        "do a night of runs in parallel, as `splitbrain night` does",
        commands=("test",),
        field=None,
        default=False,
    )
    plan: str | None = _declare(
        "with --nightly: the night file "
        "(default: proconsul's claims, then every workload under every nemesis)",
        commands=("test",),
        metavar="FILE",
        field=None,
    )
    budget: str | None = _declare(
        'how long a night or a hunt may take: "8h" (default: as in the night file; for a hunt, 10min)',
        commands=("test", "night", "hunt"),
        metavar="TIME",
        field=None,
    )
    stop_on_violation: bool = _declare(
        "end a run at the first event that breaks its promise, and keep the cluster for inspection",
        commands=("test",),
        default=False,
    )
    setting: tuple[str, ...] = _declare(
        "a setting for the system under test (may be repeated)",
        field="extra",
        metavar="NAME=VALUE",
        to_field=lambda settings: dict(one.split("=", 1) for one in settings),
        from_field=lambda extra: [f"{name}={setting}" for name, setting in extra.items()],
        group="system",
        default=(),
    )
    moment: str = _declare(
        "start faults right after a leader election, as an operator's action begins, or when a node logs a "
        "line with TEXT, instead of at random times; log+0.05:TEXT adds a random delay of up to 0.05 s",
        metavar="election|action|log:TEXT",
        default="",
        defaults={"hunt": None},
        group="faults",
    )
    upgrade_to: tuple[str, ...] = _declare(
        "the agent or settings that --nemesis=upgrade switches nodes to, one by one, before switching "
        "back (may be repeated)",
        metavar="PROGRAM|NAME=VALUE",
        group="faults",
        to_field=list,
        default=(),
    )

    @property
    def project(self) -> str | None:
        """The Compose files or the manifests that each run starts."""
        return self.compose if self.manifests is None else self.manifests


TABLE: Sequence[Option] = tuple(
    Option(declared.name.replace("_", "-"), **{"field": declared.name, **declared.metadata})
    for declared in fields(RunOptions)
    if declared.metadata
)


def list_command_options(command: Command) -> list[Option]:
    """Return the definitions of the options that `command` accepts."""
    return [option for option in TABLE if command in option.commands]


def list_option_names(command: Command = "test") -> list[str]:
    """Return the names of the options that `command` accepts, such as "time-limit"."""
    return [option.name for option in list_command_options(command)]
