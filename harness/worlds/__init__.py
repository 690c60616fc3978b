"""Where nodes live: one `Cluster` interface, several worlds.

Rules
-----
1. A world says what it can do (`capabilities`); asking for more is an error, never silence.
2. Closing a cluster leaves nothing: no process, interface, namespace, mount or rule.
3. A process that ends without the harness having asked is a crash, and is reported through `exits`.
4. A fault that could not be injected raises `InjectionError`.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, Protocol, TypeVar, cast, runtime_checkable

from splitbrain.harness.errors import ClientError as ClientError
from splitbrain.harness.worlds.resources import PLENTY as PLENTY
from splitbrain.harness.worlds.resources import Scarcity as Scarcity
from splitbrain.harness.worlds.shapes import ORDINARY as ORDINARY
from splitbrain.harness.worlds.shapes import Shape as Shape
from splitbrain.harness.worlds.skew import RIGHT as RIGHT
from splitbrain.harness.worlds.skew import Skew as Skew

if TYPE_CHECKING:
    import asyncio  # which the init of every node would have to import, too

_Result = TypeVar("_Result")

Link = tuple[str, str]
"""A directed pair of nodes: what the first sends, the second may not receive."""

CAPABILITIES: Mapping[str, str] = {
    "commands": "run commands on a node, and processes with children",
    "clients": "run clients that open their own sockets inside the cluster's network",
    "users": "run a node's processes as another user than root",
    "kill": "SIGKILL a node's process",
    "pause": "SIGSTOP and SIGCONT a node's process",
    "cut": "drop all packets from one node to another, per direction",
    "power": "cut a node's power",
    "crash point": "cut a node's power at an exact step of writing a certain record",
    "flush trap": "cut a node's power at an exact step of its next flush",
    "loss": "lose some packets from one node to another, per direction",
    "duplication": "duplicate some packets",
    "delay": "delay some or all packets",
    "jitter": "delay packets by varying times, without reordering them",
    "corruption": "corrupt some packets",
    "bandwidth": "limit the rate of a link",
    "protocols": "restrict a fault to UDP or to TCP",
    "resets": "reset established connections between nodes",
    "little processor": "limit a node's processor time",
    "little memory": "limit a node's memory",
    "few descriptors": "limit a node's file descriptors",
    "clock offset": "set a node's wall clock off",
    "clock drift": "make a node's wall clock run fast or slow",
    "clock strobe": "make a node's wall clock jump back and forth, many times a second",
    "clock reading": "read the time as a node's process sees it",
    "clock rate": "make a node's monotonic clock and timers run fast or slow",
    "slow disk": "slow a node's disk down",
    "full disk": "fill a node's disk up",
    "failing disk": "make writes to a node's disk fail",
    "read-only disk": "make a node's disk read-only",
    "rotten disk": "change what a node's disk holds",
    "misdirected disk": "write a sector to the wrong place on a node's disk",
}
"""Every capability there is, and what it means."""

DEFAULT_PACKAGES = ("httptools", "msgpack", "msgspec", "sortedcontainers", "uvicorn", "uvloop")
"""The Python packages that `Cluster.python` can import if the system declares none of its own."""


class SetupError(Exception):
    """The run cannot start: something is missing on this machine, or a system did not come up.

    The message says what to do.
    """


class InjectionError(Exception):
    """A fault could not be injected (or healed): the run's verdict would be about something else."""


class WorldError(BaseException):
    """The program under test cannot run in this world, or never comes to an end: the message says where.

    No `Exception`, lest the program takes it for an error of its own and goes on.
    """


@dataclass(frozen=True, slots=True)
class Completed:
    """What a command did."""

    returncode: int
    stdout: bytes
    stderr: bytes

    def check(self) -> Completed:
        """Itself, if it succeeded. SetupError, with its words, if it did not."""
        if self.returncode:
            said = (self.stderr or self.stdout).decode(errors="replace").strip()
            raise SetupError(f"exit status {self.returncode}: {said}")
        return self


@dataclass(frozen=True, slots=True)
class Exit:
    """A node's process ended."""

    node: str
    status: str
    """In words: "exit status 1" or "killed by SIGSEGV"."""
    expected: bool
    """Whether the harness had asked for it (kill, stop)."""
    lost: bool = False
    """Whether the node itself is gone, and nobody knows about the process."""


DiskCondition = Literal["ordinary", "slow", "full", "failing", "read-only"]

CrashStep = Literal["written", "synced", "sent"]
"""written: the kernel has the bytes, and may lose them · synced: they are safe, and nobody knows it yet ·
sent: the process knows it, and has done what it does at once, as sending what waited for it."""


class Cluster(Protocol):
    """The nodes of one run. Every world implements it; `harness.worlds.conformance` tests that it does."""

    nodes: tuple[str, ...]
    """Names: n1, n2, ..."""
    capabilities: frozenset[str]
    exits: list[Exit]
    """Every end of a node's process so far, in order."""

    def address(self, node: str) -> str:
        """The node's IPv4 address in the cluster's own network: for the system's configuration, and for
        programs and clients inside. From the harness's process it leads elsewhere."""
        ...

    def home(self, node: str) -> str:
        """The path, on the node, of the node's own folder. What is under it survives a kill; `data` is there
        from the beginning."""
        ...

    def python(self, node: str) -> Sequence[str]:
        """The command that runs Python on the node, with splitbrain and the system's `packages`."""
        ...

    async def write(self, node: str, name: str, data: bytes) -> None:
        """Write a file under the node's home, whether or not the node's process runs."""
        ...

    async def read(self, node: str, name: str) -> bytes:
        """A file under the node's home. FileNotFoundError if there is none."""
        ...

    def log(self, node: str) -> Path:
        """What the node's processes have said so far: a file on the harness's machine, which grows.

        All of it is there once a process's end is told; what a running one says may have a way to go."""
        ...

    async def start(
        self, node: str, argv: Sequence[str], env: Mapping[str, str], user: str | None = None
    ) -> None:
        """Start the node's process (one per node), with `env` on top of the harness's environment.

        Its output goes to the end of the node's log. SetupError if there is no such program, or one runs.
        What a former process left running on the node is killed first. `user`: who runs it, and owns the
        node's home from then on; root if nobody is named, as far as the world has one.
        """
        ...

    async def stop(self, node: str, timeout: float = 10.0) -> None:
        """SIGTERM, and SIGKILL if it is still there after `timeout` seconds; then `kill` what it left."""
        ...

    async def kill(self, node: str) -> None:
        """SIGKILL the node's process and all its children; returns once they are gone.

        Nothing there: no-op.
        """
        ...

    async def pause(self, node: str) -> None:
        """SIGSTOP the node's process and all its children; returns once they stand still.

        InjectionError if the node's process is not running.
        """
        ...

    async def resume(self, node: str) -> None:
        """SIGCONT all that is paused on the node. Nothing paused: no-op."""
        ...

    def running(self, node: str) -> bool:
        """Whether the node's process is there (paused counts)."""
        ...

    async def run(
        self, node: str, argv: Sequence[str], timeout: float = 10.0, user: str | None = None
    ) -> Completed:
        """Run a command on the node to its end, whether or not the node's process is there.

        SetupError if there is no such program; TimeoutError after killing it. `kill` kills it too.
        """
        ...

    async def cut(self, links: Iterable[Link]) -> None:
        """Make exactly these directed links drop everything, atomically; all others are whole again."""
        ...

    async def power_off(self, node: str) -> None:
        """Everything on the node stops dead; what it had not synced is lost or torn. `start` brings it back.

        Nothing there: no-op.
        """
        ...

    async def set_trap(
        self, node: str, step: CrashStep, record: str, sprung: Callable[[], None] | None = None
    ) -> None:
        """Cut the node's power at the next such step of writing such a record ("any", or the system's).

        Calls `sprung` once it has. A trap goes with the process that it was set for.
        """
        ...

    async def clear_traps(self, node: str) -> None: ...

    async def shape(self, links: Mapping[Link, Shape]) -> None:
        """Shape exactly these directed links; all others are ordinary again.

        InjectionError for what the world cannot do of it (`Shape.needs`).
        """
        ...

    async def reset(self, links: Iterable[Link]) -> int:
        """Reset the streams that stand between these pairs of nodes: both ends are told at once that theirs
        is gone. How many there were; new ones open as ever."""
        ...

    async def starve(self, node: str, scarcity: Scarcity) -> None:
        """The processes that run on the node have so little from now on. `PLENTY`: as much as ever."""
        ...

    async def set_clock(self, node: str, skew: Skew) -> None:
        """The clocks of all processes on the node are so wrong, also of those that start later."""
        ...

    async def read_clock(self, node: str) -> float | None:
        """How many seconds the wall clock is off, as the node's process has it, against the harness's own.

        None if no process runs there, or it is paused.
        """
        ...

    async def wipe(self, node: str) -> None:
        """Empty the folder `data` under the node's home: the disk was lost. The node's process does not
        run."""
        ...

    async def exchange(self, node: str, other: str) -> None:
        """Each has the other's folder `data` now: the disks were moved. Neither node's process runs."""
        ...

    async def set_disk(self, node: str, condition: DiskCondition) -> None:
        """The node's disk is so from now on."""
        ...

    async def has_written(self, node: str) -> bool:
        """Whether any process on the node has written to its disk so far, the folder `data` under its home:
        nothing else is lost or harmed with it. True where the world cannot tell."""
        ...

    async def rot(self, node: str, record: str, files: Sequence[str] = ("**",)) -> str | None:
        """Damage such a record that the node has safe on its disk; in words what, None if there is none.

        `files`: patterns of what has such records under `data`, for worlds that do not know by themselves.
        """
        ...

    async def misdirect(self, node: str, record: str, files: Sequence[str] = ("**",)) -> str | None:
        """Of what the node has safe of such records, a sector is found where another was, and not in its own
        place; in words which, None if there is not enough."""
        ...

    async def connect(
        self, factory: Callable[[], asyncio.Protocol], node: str, port: int
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        """Open a client's stream to the node, over a network that no fault touches.

        OSError if the node refuses (ConnectionRefusedError: nothing listens); no timeout of its own.
        """
        ...

    async def client(self, factory: Callable[..., Any], *arguments: Any, at: str | None = None) -> Any:
        """`factory(*arguments)`, made and kept inside the cluster's network, where every client library
        works as it is: `address` leads to the nodes there, and so do the addresses that the system tells.

        The client stands on a side that no fault touches, or `at` a node, behind its links. Returned is a
        stand-in: each of its public methods is awaited, whether or not the client's own is a coroutine.
        `factory` is a class or function that can be imported; arguments and results travel as data. What the
        client raises of Refused and Indeterminate arrives as such, anything else as `ClientError`.
        """
        ...

    def on_exit(self, callback: Callable[[Exit], None]) -> None:
        """Call back, in the event loop, at every process end from now on, as `exits` grows."""
        ...

    def on_violation(self, callback: Callable[[str], None]) -> None:
        """Call back, with words for it, when the world itself sees a promise broken (simulators look inside).

        Nothing moves after the first: the processes stand still.
        """
        ...

    async def close(self) -> None:
        """Kill everything and take the world down. Idempotent."""
        ...


@runtime_checkable
class Enterable(Protocol):
    """A cluster whose nodes a person can enter from this machine."""

    def enter(self, node: str) -> str:
        """A command line that opens a shell on the node; another program in place of `sh` runs as well."""
        ...


@runtime_checkable
class Probed(Protocol):
    """A cluster whose links and processes can be observed, to verify faults (`harness.run.audit`)."""

    async def send_probes(self, token: str, links: Iterable[Link], count: int) -> None:
        """Send so many datagrams over each link. Raises InjectionError if the nodes cannot."""
        ...

    async def receive_probes(self, token: str) -> Mapping[Link, int]:
        """Return how many probes with the token have arrived since the last call, for links with any."""
        ...

    async def is_paused(self, node: str) -> bool | None:
        """Whether the node's process stands still; None if that cannot be told."""
        ...


@runtime_checkable
class Adopted(Protocol):
    """A cluster that somebody else has made, with the system running on it.

    Nothing is installed, started or formed there, and `start` starts nothing. In the end it is left as it was
    found.
    """

    run_name: str
    """No other run has it."""

    async def start_again(self, node: str) -> None:
        """Start what ran on the node, as it was started before. No-op if it runs. SetupError if it cannot."""
        ...


class Limited:
    """For clusters: what a world cannot do says so, where somebody asks for it all the same. And nodes have
    this machine's Python, unless the world says otherwise."""

    def python(self, node: str) -> Sequence[str]:
        return [sys.executable]

    async def client(self, factory: Callable[..., Any], *arguments: Any, at: str | None = None) -> Any:
        raise SetupError(f"{type(self).__name__} cannot {CAPABILITIES['clients']}")

    async def wipe(self, node: str) -> None:
        cluster = cast(Cluster, self)
        empty = ["sh", "-c", 'rm -rf -- "$0" && mkdir "$0"', f"{cluster.home(node)}/data"]
        (await cluster.run(node, empty)).check()

    async def exchange(self, node: str, other: str) -> None:
        cluster = cast(Cluster, self)
        packed = {}
        for one in (node, other):
            packing = await cluster.run(one, ["tar", "--create", f"--directory={cluster.home(one)}", "data"])
            packed[one] = packing.check().stdout
        for one, content in ((node, packed[other]), (other, packed[node])):
            await cluster.write(one, "moved.tar", content)
            unpack = 'cd "$0" && mkdir moved && tar --extract --directory=moved --file=moved.tar'
            (await cluster.run(one, ["sh", "-c", unpack, cluster.home(one)])).check()
        for one in (node, other):  # now that both are there, neither can be lost
            replace = 'cd "$0" && rm -rf data && mv moved/data data && rm -r moved moved.tar'
            (await cluster.run(one, ["sh", "-c", replace, cluster.home(one)])).check()

    def on_violation(self, callback: Callable[[str], None]) -> None:
        """This world does not look inside."""

    async def power_off(self, node: str) -> None:
        raise cannot(self, "power")

    async def set_trap(
        self, node: str, step: CrashStep, record: str, sprung: Callable[[], None] | None = None
    ) -> None:
        raise cannot(self, "flush trap" if record == "any" else "crash point")

    async def clear_traps(self, node: str) -> None:
        """There are none."""

    async def shape(self, links: Mapping[Link, Shape]) -> None:
        raise cannot(self, "loss", "duplication", "delay")

    async def reset(self, links: Iterable[Link]) -> int:
        raise cannot(self, "resets")

    async def starve(self, node: str, scarcity: Scarcity) -> None:
        raise cannot(self, "little processor", "little memory", "few descriptors")

    async def set_clock(self, node: str, skew: Skew) -> None:
        raise cannot(self, "clock offset", "clock rate")

    async def read_clock(self, node: str) -> float | None:
        raise cannot(self, "clock reading")

    async def set_disk(self, node: str, condition: DiskCondition) -> None:
        raise cannot(self, "slow disk", "full disk", "failing disk", "read-only disk")

    async def has_written(self, node: str) -> bool:
        return True

    async def rot(self, node: str, record: str, files: Sequence[str] = ("**",)) -> str | None:
        raise cannot(self, "rotten disk")

    async def misdirect(self, node: str, record: str, files: Sequence[str] = ("**",)) -> str | None:
        raise cannot(self, "misdirected disk")


def cannot(cluster: object, *capabilities: str) -> InjectionError:
    """What a cluster says that is asked for what it lacks."""
    return InjectionError(
        f"{type(cluster).__name__} cannot {', '.join(CAPABILITIES[one] for one in capabilities)}"
    )


@runtime_checkable
class Cleanable(Protocol):
    """A world whose runs may leave something if they are killed."""

    def clean(self) -> Iterator[str]:
        """Remove what killed runs left, and nothing else; tells each thing. SetupError if it cannot look."""
        ...


@runtime_checkable
class Configurable(Protocol):
    """A world that takes options of its own from the command line, and has long steps to tell of."""

    options: dict[str, str | None]
    """Those that it takes, by name; None where nothing is said."""
    tell: Callable[[str], None]
    """Hears how far long steps are, on any thread."""

    def places(self) -> Sequence[str] | None:
        """What the nodes are, in their order, if the options name them: hosts, containers. None if there are
        as many as anybody wants. SetupError if the options cannot be understood."""
        ...


@runtime_checkable
class Varied(Protocol):
    """A world whose places can do more or less."""

    def besides(self) -> frozenset[str]:
        """The capabilities of all places that the options name, beyond the world's own. Asks them, once.
        SetupError if they do not answer."""
        ...

    def forbidden(self) -> Mapping[str, str]:
        """By capability, what keeps these places from it, and what to do about it. SetupError likewise."""
        ...


@runtime_checkable
class OnDemand(Protocol):
    """A world whose clusters can do some things only where they are needed: they cost something."""

    needed: frozenset[str]
    """The capabilities that the next cluster's nemesis will ask for."""


@runtime_checkable
class Delivering(Protocol):
    """A world whose nodes have their own file system, so that Python packages must be sent to them."""

    packages: tuple[str, ...]
    """Import names of the packages that the next cluster's `python` can import, with their dependencies."""


@runtime_checkable
class Shaping(Protocol):
    """A world whose links are shaped by the best that its nodes' kernels have for it."""

    def shaped_by(self) -> str:
        """What that is, in words: "netem", or else what and why. Finds out by trying, once. SetupError if
        nobody answers."""
        ...


@runtime_checkable
class Adopting(Protocol):
    """A world that may be told to take nodes on which the system runs already: its clusters are `Adopted`."""

    adopts: bool
    """Whether it was told so."""


class World(Protocol):
    """A place where clusters can be. Made with no arguments; found by name, or given as `module:Class`."""

    name: str
    capabilities: frozenset[str]
    """What its clusters can do, known before one is opened."""
    foreign: bool = False
    """Whether its nodes have programs of their own, and not this machine's."""

    def missing(self) -> str | None:
        """What keeps it from working on this machine and what to do about it, or None."""
        ...

    def run(self, main: Coroutine[Any, Any, _Result]) -> _Result:
        """Run a coroutine on an event loop of the kind that this world's clusters need."""
        ...

    async def open(self, nodes: tuple[str, ...], directory: Path, seed: int) -> Cluster:
        """Make a cluster; each node's own folder is `directory/<node>`. SetupError if it cannot be made.

        `seed` decides what the world itself draws, if it draws anything.
        """
        ...
