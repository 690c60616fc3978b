"""ZooKeeper: a tree of small nodes, written through a leader and read from any server.

Needs Debian's zookeeper, and the library `kazoo`. Each client speaks to one server, which answers reads
from what it has; with `--reads=consistent` it first has to catch up with the leader (`sync`). There is no
`delete`: a node that is created anew begins with version 0 again, and a compare-and-set takes it for the one
before.
"""

from __future__ import annotations

import asyncio
import json
import logging
import re
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from splitbrain.harness.systems import Exemption, Options, Promise, System
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.known import Known, lacking
from splitbrain.harness.systems.settings import configurations
from splitbrain.harness.systems.streams import open_stream
from splitbrain.harness.worlds import Cluster

if TYPE_CHECKING:  # a client may live on a host that has nothing but Python: histories need more
    from splitbrain.harness.history import Versioned

with suppress(ImportError):  # `missing` tells
    from kazoo.client import KazooClient
    from kazoo.exceptions import BadVersionError, KazooException, NodeExistsError, NoNodeError
    from kazoo.handlers.threading import KazooTimeoutError

INTERNALS = "ZooKeeper documentation, Internals: Consistency Guarantees"
RECIPES = "ZooKeeper documentation, Recipes and Solutions: Locks"
GUIDE = "ZooKeeper documentation, Programmer's Guide: Sequence Nodes"
UNSYNCED = Exemption(
    "power cut", "ZooKeeper documentation, Administrator's Guide: Unsafe Options", recovers=False
)

SCRIPT = "/usr/share/zookeeper/bin/zkServer.sh"
CLASSES = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar"
JAVA = ("java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", CLASSES)
"""`--agent` replaces this command, as in `--agent="java -cp /opt/zookeeper/lib/*"`."""
CONFIGURATION = """dataDir={home}/data
clientPort=2181
tickTime=200
initLimit=50
syncLimit=10
preAllocSize=1024
admin.enableServer=false
4lw.commands.whitelist=srvr
"""
SESSION_SECONDS = 2.0
"""A lock is its holder's for so long without a sign."""
ANSWER_SECONDS = 3.0


class ZooKeeper(System):
    """One ensemble; every node is a server of it."""

    name = "zookeeper"
    settings = ("forceSync",)
    """Whether a server syncs its log before it acknowledges a write: yes or no."""

    def promises(self, options: Options) -> Mapping[str, Promise]:
        register = "Writes are linearizable; a server answers reads from its own state, which may be stale"
        if options.reads == "consistent":
            register = (
                "Writes are linearizable, and so are reads after a sync, unless two servers both believe "
                "that they lead"
            )
        lock = "A holder may lose the lock without knowing it; transaction ids are fencing tokens"
        unless = (UNSYNCED,) if any(map(_skips_fsync, configurations(options))) else ()
        return {
            "register": Promise(register, INTERNALS, "consistent-prefix", unless=unless),
            "ids": Promise("The number of a sequence node is unique to its parent", GUIDE, unless=unless),
            "lock": Promise(lock, RECIPES, unless=unless),
        }

    def missing(self, options: Options) -> str | None:
        sync = [(one.extra or {}).get("forceSync", "yes") for one in configurations(options)]
        wrong = [one for one in sync if one not in ("yes", "no")]
        programs = {} if options.agent else {"java": "default-jre-headless", SCRIPT: "zookeeper"}
        return lacking(programs, {"kazoo": "kazoo"}) or (
            f"forceSync is yes or no, not {wrong[0]!r}" if wrong else None
        )

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        servers = [f"server.{n}={cluster.address(one)}:2888:3888" for n, one in enumerate(options.nodes, 1)]
        text = CONFIGURATION.format(home=cluster.home(node)) + "\n".join(servers)
        await cluster.write(node, "zoo.cfg", text.encode())

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        """The server's number is written each time: a power cut may have taken it."""
        server = shlex.join([*_java(options), "org.apache.zookeeper.server.quorum.QuorumPeerMain", "zoo.cfg"])
        number = options.nodes.index(node) + 1
        await cluster.start(node, ["sh", "-c", f"echo {number} > data/myid && exec {server}"], {})

    async def version(self, cluster: Cluster, options: Options) -> str:
        told = re.search(r"version: ([\d.]+)", await _state(cluster, options.nodes[0]))
        return told[1] if told else ""

    async def settled(self, cluster: Cluster, options: Options) -> bool:
        """Whether every server follows the leader, or leads."""
        said = await asyncio.gather(*(_state(cluster, node) for node in options.nodes))
        return all("Mode: " in one for one in said)

    async def leader(self, cluster: Cluster, options: Options) -> str | None:
        """The one that leads in the latest epoch, which is in the upper half of transaction ids."""
        said = await asyncio.gather(*(_state(cluster, node) for node in options.nodes))
        epochs = {
            node: int(found[1], 16) >> 32
            for node, one in zip(options.nodes, said, strict=True)
            if (found := re.search(r"Zxid: (0x\w+)\nMode: leader", one))
        }
        return max(epochs, key=epochs.__getitem__, default=None)

    def replicas(self, options: Options) -> Sequence[str]:
        return options.nodes

    async def copy(self, cluster: Cluster, options: Options, node: str) -> Mapping[str, Versioned]:
        from splitbrain.harness.history import Versioned

        client = await cluster.client(ZooKeeperKV, cluster.address(node), False)
        try:
            return {key: Versioned(*one) for key, one in (await client.everything()).items()}
        finally:
            await client.close()

    def recovery_bound(self, options: Options) -> float:
        return 15.0

    def fault_seconds(self, options: Options) -> float:
        return 6.0  # a server without a leader knows it after 2 s, and an election takes 1 to 2 s

    async def kv(self, cluster: Cluster, options: Options, node: str) -> Any:
        return await cluster.client(ZooKeeperKV, cluster.address(node), options.reads == "consistent")


class ZooKeeperKV:
    """One session. Values travel as JSON."""

    def __init__(self, address: str, sync: bool) -> None:
        quiet = logging.getLogger("kazoo")
        quiet.setLevel(logging.CRITICAL)  # it tells of every connection that is lost
        self._client = KazooClient(f"{address}:2181", timeout=SESSION_SECONDS, logger=quiet)
        self._sync = sync
        self._locks: dict[str, str] = {}
        """The node that each lock is, by key."""
        try:
            self._client.start(timeout=ANSWER_SECONDS)
        except (KazooException, KazooTimeoutError) as error:
            raise Refused(f"no session: {error}") from error

    def read(self, key: str) -> Any:
        if self._sync:
            self._do("sync", _path(key))
        try:
            return json.loads(self._do("get", _path(key))[0])
        except NoNodeError:
            return None

    def write(self, key: str, value: Any) -> None:
        try:
            self._do("set", _path(key), _data(value))
        except NoNodeError:
            if not self.cas(key, None, value):
                raise Refused("another one created it") from None

    def cas(self, key: str, old: Any, new: Any) -> bool:
        try:
            if old is None:
                self._do("create", _path(key), _data(new))
                return True
            found, stat = self._do("get", _path(key))
            if json.loads(found) != old:
                return False
            self._do("set", _path(key), _data(new), version=stat.version)
        except (NoNodeError, NodeExistsError, BadVersionError):
            return False
        return True

    def generate(self, name: str) -> int:
        return _number(self._do("create", f"{_path(name)}/", sequence=True, makepath=True))

    def everything(self) -> dict[str, tuple[str, int]]:
        """All nodes but the server's own, each with its data and the transaction that last wrote it."""
        found = {}
        level = [f"/{name}" for name in self._do("get_children", "/") if name != "zookeeper"]
        try:
            while level:
                asked = [(path, self._client.get_async(path)) for path in level]
                below = []
                for path, answer in asked:
                    data, stat = self._get(answer)
                    found[path[1:]] = data.decode(), stat.mzxid
                    if stat.numChildren:
                        below.append((path, self._client.get_children_async(path)))
                level = [f"{path}/{name}" for path, answer in below for name in self._get(answer)]
        except NoNodeError as error:
            raise Refused("nodes vanish meanwhile") from error
        return found

    # --- Locks, as the recipe has them: the first of the nodes that end with their sessions

    def acquire(self, key: str) -> int:
        node, stat = self._do(
            "create", f"{_path(key)}/", ephemeral=True, sequence=True, makepath=True, include_data=True
        )
        line = sorted(map(_number, self._do("get_children", _path(key))))
        if line[:1] != [_number(node)]:
            with suppress(NoNodeError):  # the session has ended, and its node with it
                self._do("delete", node)
            raise Refused("another one has it")
        self._locks[key] = node
        return int(stat.czxid)

    def use(self, key: str, token: int) -> None:
        used = f"{_path(key)}.used"
        try:
            last, stat = self._do("get", used)
            if json.loads(last) > token:
                raise Refused("a later holder has written")
            self._do("set", used, _data(token), version=stat.version)
        except NoNodeError:
            if not self.cas(f"{key}.used", None, token):
                raise Refused("another holder has written") from None
        except BadVersionError as error:
            raise Refused("another holder has written") from error

    def release(self, key: str) -> None:
        if node := self._locks.pop(key, None):
            with suppress(NoNodeError):
                self._do("delete", node)

    def close(self) -> None:
        self._client.stop()
        self._client.close()

    def _do(self, what: str, *arguments: Any, **options: Any) -> Any:
        return self._get(getattr(self._client, f"{what}_async")(*arguments, **options))

    def _get(self, asked: Any) -> Any:
        """The answer. Raises what a server says when it has done nothing, or else Indeterminate."""
        try:
            return asked.get(timeout=ANSWER_SECONDS)
        except (NoNodeError, NodeExistsError, BadVersionError):
            raise
        except (KazooException, KazooTimeoutError) as error:
            raise Indeterminate(f"{type(error).__name__} {error}") from error


def _java(options: Options) -> list[str]:
    """Return the command that runs a Java class with the server's properties."""
    properties = [f"-Dzookeeper.{name}={value}" for name, value in (options.extra or {}).items()]
    return [*(options.agent or JAVA), *properties]


def _skips_fsync(options: Options) -> bool:
    given = [word for word in _java(options) if word.startswith("-Dzookeeper.forceSync=")]
    return given[-1:] == ["-Dzookeeper.forceSync=no"]


def _path(key: str) -> str:
    return "/" + key.replace("/", ".")


def _data(value: Any) -> bytes:
    return json.dumps(value).encode()


def _number(path: str) -> int:
    """That of a sequence node."""
    return int(path[-10:])


async def _state(cluster: Cluster, node: str) -> str:
    """What a server says of itself, or "": a process that is paused never answers."""
    try:
        async with asyncio.timeout(1):
            reader, writer = await open_stream(cluster, node, 2181)
            try:
                writer.write(b"srvr")
                return (await reader.read()).decode()
            finally:
                writer.close()
    except (Refused, OSError):
        return ""


_INTERNALS = "https://zookeeper.apache.org/doc/r3.8.0/zookeeperInternals.html#sc_consistency"
_CUT = "--nemesis=partition --nodes=3 --time-limit=20"

KNOWN = (
    Known(
        "An isolated server serves stale reads, and no write is lost",
        "--workload=register --reads=stale --nemesis=partition:halves --nodes=3 --time-limit=20",
        "allowed",
        _INTERNALS,
        shown="Stale read",
        short=True,
    ),
    Known(
        "Writes and compare-and-sets are linearizable, and reads are fresh after a sync",
        f"--workload=register --reads=consistent {_CUT}",
        "valid",
        "https://aphyr.com/posts/291-jepsen-zookeeper",
    ),
    Known(
        "Sequence nodes have unique numbers",
        f"--workload=ids {_CUT} --rate=30",
        "valid",
        "https://zookeeper.apache.org/doc/r3.8.0/zookeeperProgrammers.html",
    ),
    Known(
        "Transaction ids work as fencing tokens for locks",
        f"--workload=lock {_CUT}",
        "valid",
        "https://zookeeper.apache.org/doc/r3.8.0/recipes.html#sc_recipes_Locks",
    ),
)
