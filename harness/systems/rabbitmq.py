"""RabbitMQ: queues on all nodes of a cluster, either quorum queues or classic ones with mirrors.

Needs Debian's rabbitmq-server (3.10) or a newer one, and the library pika. Version 4 has no mirrors. The
promises follow https://www.rabbitmq.com/docs/quorum-queues and https://www.rabbitmq.com/docs/3.13/ha.

Mirrored queues have a mirror take over that is not synchronised, where there is no other: by default they
would answer nobody any more after a partition that RabbitMQ has healed itself, and what was lost could not be
told.
"""

from __future__ import annotations

import asyncio
import json
import re
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

from splitbrain.harness.systems import Options, Promise, System, await_nodes
from splitbrain.harness.systems.clients import Disconnected, Indeterminate, Refused
from splitbrain.harness.systems.known import Known, lacking
from splitbrain.harness.systems.settings import find_fixed
from splitbrain.harness.worlds import Cluster, SetupError

SERVER = "/usr/lib/rabbitmq/bin/rabbitmq-server"
"""Debian's `rabbitmq-server` in PATH starts the one node that the machine has."""
COOKIE = "splitbrain"
PORT = 5672
PATIENCE_SECONDS = 2.0
"""For an element; the library itself would wait for ever."""
START_SECONDS = 180.0
"""Three virtual machines that load a broker each take half a minute of two processors."""

START = """rm -f erl_crash.dump
"$@"
status=$?
grep -qs '^Slogan.*application_start_failure' erl_crash.dump && exec "$@"
exit $status"""
"""A failed boot is retried once: 3.10 has a race on busy machines (`ensure_working_fhc`). The server's script
may exit with 0 then, so the crash dump decides."""

SETTINGS: Mapping[str, tuple[str, ...]] = {
    "queue": ("quorum", "classic-mirrored"),
    "partitions": ("pause_minority", "autoheal"),
}
"""Each with its default first. `partitions` is RabbitMQ's `cluster_partition_handling`; its own default is
"ignore", which has operators end a partition by hand."""

CONFIGURATION = """loopback_users = none
cluster_formation.peer_discovery_backend = classic_config
{members}
cluster_partition_handling = {partitions}
net_ticktime = 5
"""
"""A node that has been silent for `net_ticktime` is taken for dead; by default for a minute."""

LEADER = """case rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, <<"queue">>)) of
    {ok, Q} -> case amqqueue:get_pid(Q) of {_, Node} -> Node; Pid when is_pid(Pid) -> node(Pid) end;
    _ -> none
end."""
SETTLED = """{length(rabbit_nodes:all_running()),
    try rabbit_node_monitor:partitions() catch error:undef -> [] end}."""
"""Version 4.3 removed Mnesia, and with it the list of partitions."""
QUORUM = {"x-queue-type": "quorum", "x-delivery-limit": 1_000_000}
"""By default version 4 drops a message after 20 failed deliveries, which would look like a loss."""
MIRRORS = """rabbit_policy:set(<<"/">>, <<"mirrors">>, <<".*">>,
    [{<<"ha-mode">>, <<"all">>}, {<<"ha-sync-mode">>, <<"automatic">>},
     {<<"ha-promote-on-shutdown">>, <<"always">>}],
    0, <<"queues">>, <<"splitbrain">>)."""


KNOWN = (
    Known(
        "A classic mirrored queue has two masters during a partition, and autoheal discards the confirmed "
        "messages of one",
        "--workload=queue --nemesis=partition:leader --nodes=2 --rate=30 --time-limit=60 --interval=29 "
        "--setting=queue=classic-mirrored --setting=partitions=autoheal",
        "allowed",
        "https://aphyr.com/posts/315-jepsen-rabbitmq",
        shown="Lost",
    ),
    Known(
        "Quorum queues lose no confirmed message if brokers are cut off",
        "--workload=queue --nemesis=partition --nodes=3 --time-limit=40",
        "valid",
        "https://www.rabbitmq.com/docs/3.13/quorum-queues",
    ),
)


class RabbitMQ(System):
    """A cluster of brokers."""

    name = "rabbitmq"
    settings = tuple(SETTINGS)

    def promises(self, options: Options) -> Mapping[str, Promise]:
        if _setting(options, "queue") == "quorum":
            said = "A confirmed message is with a majority, and is delivered at least once"
            return {"queue": Promise(said, "RabbitMQ documentation, Quorum Queues", "at-least-once")}
        said = "A confirmed message is with all mirrors, and is delivered at least once"
        source = "RabbitMQ documentation, Classic Queue Mirroring"
        # A failover to an unsynchronised mirror loses messages, and so does the recovery from a partition.
        return {"queue": Promise(said, source, "at-least-once", given=len(options.nodes) == 1)}

    def missing(self, options: Options) -> str | None:
        for name, values in SETTINGS.items():
            if _setting(options, name) not in values:
                return f"{name}={_setting(options, name)}: there are {', '.join(values)}"
        programs = {(options.agent or [SERVER])[0]: "rabbitmq-server", "erl_call": "erlang-base"}
        return find_fixed(options, SETTINGS) or lacking(programs, {"pika": "pika"})

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        members = "\n".join(
            f"cluster_formation.classic_config.nodes.{number} = {_name(cluster, one)}"
            for number, one in enumerate(options.nodes, 1)
        )
        partitions = _setting(options, "partitions")
        text = CONFIGURATION.format(members=members, partitions=partitions)
        await cluster.write(node, "rabbitmq.conf", text.encode())
        await cluster.write(node, "enabled_plugins", b"[].")

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        home = cluster.home(node)
        environment = {
            "HOME": home,
            "RABBITMQ_NODENAME": _name(cluster, node),
            "RABBITMQ_USE_LONGNAME": "true",
            "RABBITMQ_CONFIG_FILE": f"{home}/rabbitmq.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{home}/enabled_plugins",
            "RABBITMQ_MNESIA_BASE": f"{home}/data",
            "RABBITMQ_LOGS": "-",
            "RABBITMQ_LOG_BASE": home,
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": f"-setcookie {COOKIE} +sbwt none",
        }
        await cluster.start(node, ["sh", "-c", START, "sh", *(options.agent or [SERVER])], environment)

    async def form(self, cluster: Cluster, options: Options) -> None:
        async def not_ready(node: str) -> str:
            return "" if await self.settled(cluster, options) else "not all nodes are in one cluster"

        await await_nodes(cluster, START_SECONDS, not_ready, poll=1.0)
        if unsupported := find_unsupported(options, await self.version(cluster, options)):
            raise SetupError(unsupported)
        kind = _setting(options, "queue")
        if kind == "classic-mirrored":
            said = await _evaluate(cluster, options.nodes[0], MIRRORS)
            if said != "{ok, ok}":
                raise SetupError(f"the queues get no mirrors: {said}")
        client = await self.kv(cluster, options, options.nodes[0])
        await client.declare(QUORUM if kind == "quorum" else {})
        await client.close()

    async def settled(self, cluster: Cluster, options: Options) -> bool:
        """Whether every node sees all others, and has got over whatever had cut them off."""
        told = await asyncio.gather(*(_evaluate(cluster, node, SETTLED) for node in options.nodes))
        return all(one == f"{{ok, {{{len(options.nodes)}, []}}}}" for one in told)

    async def leader(self, cluster: Cluster, options: Options) -> str | None:
        """The node that has the queue's leader, or its master, as most have it."""
        running = [node for node in options.nodes if cluster.running(node)]
        told = await asyncio.gather(*(_evaluate(cluster, node, LEADER) for node in running))
        node_of = {f"{{ok, '{_name(cluster, node)}'}}": node for node in options.nodes}
        leaders = [node_of[one] for one in told if one in node_of]
        return max(leaders, key=leaders.count) if leaders else None

    async def version(self, cluster: Cluster, options: Options) -> str:
        said = await _evaluate(cluster, options.nodes[0], "rabbit_misc:version().")
        return said.removeprefix('{ok, "').removesuffix('"}')

    async def kv(self, cluster: Cluster, options: Options, node: str) -> Any:
        return await cluster.client(RabbitClient, cluster.address(node))

    def fault_seconds(self, options: Options) -> float:
        return 15.0  # who is cut off is missed after 4 to 7 s, and another one leads soon after

    def recovery_bound(self, options: Options) -> float:
        return 60.0  # a node that was killed takes half a minute to start


def _setting(options: Options, name: str) -> str:
    return (options.extra or {}).get(name, SETTINGS[name][0])


def find_unsupported(options: Options, version: str) -> str | None:
    """Return an error message if this version of RabbitMQ lacks or ignores one of the settings."""
    release = tuple(map(int, re.findall(r"\d+", version)[:2])) if version[:1].isdigit() else ()
    if release >= (4, 0) and _setting(options, "queue") == "classic-mirrored":
        return f"RabbitMQ {version} has no mirrored queues: use --setting=queue=quorum, or version 3"
    if release >= (4, 3) and "partitions" in (options.extra or {}):
        return f"RabbitMQ {version} ignores cluster_partition_handling: leave out --setting=partitions"
    return None


def _name(cluster: Cluster, node: str) -> str:
    """The node's, as Erlang has it."""
    return f"rabbit@{cluster.address(node)}"


async def _evaluate(cluster: Cluster, node: str, expression: str) -> str:
    """What the node says to an Erlang expression: "{ok, ...}", or why it does not answer."""
    ask = 'echo "$1" | timeout 1 erl_call -c "$2" -name "$3" -e 2>&1'
    words = ["sh", "-c", ask, "sh", expression, COOKIE, _name(cluster, node)]
    return " ".join((await cluster.run(node, words)).stdout.decode().split())


class RabbitClient:
    """One connection to one broker, and one channel."""

    def __init__(self, address: str) -> None:
        import pika

        where = pika.ConnectionParameters(address, PORT, heartbeat=0, socket_timeout=2, connection_attempts=1)
        with outcomes(Refused):
            self._connection = pika.BlockingConnection(where)
            self._channel = self._connection.channel()
            self._channel.confirm_delivery()
        self._lasting = pika.BasicProperties(delivery_mode=2)

    def declare(self, arguments: dict[str, Any]) -> None:
        """Make the workload's queues."""
        with outcomes(Indeterminate):
            for queue in ("queue", "probe"):
                self._channel.queue_declare(queue, durable=True, arguments=arguments)

    def enqueue(self, queue: str, element: Any) -> None:
        with outcomes(Indeterminate):
            self._channel.basic_publish(
                "", queue, json.dumps(element).encode(), self._lasting, mandatory=True
            )

    def dequeue(self, queue: str) -> Any:
        asked = time.monotonic()
        with outcomes(Disconnected):  # nothing is taken before it is acknowledged
            got, _, element = self._channel.basic_get(queue)
        if time.monotonic() - asked > PATIENCE_SECONDS:
            raise Disconnected("the answer came so late that nobody may wait for it: the element stays")
        if got is None or element is None:
            return None
        with outcomes(Indeterminate):
            self._channel.basic_ack(got.delivery_tag or 0)
        return json.loads(element)

    def close(self) -> None:
        with suppress(Exception):  # it was broken already
            self._connection.close()


@contextmanager
def outcomes(otherwise: type[Exception]) -> Iterator[None]:
    """What the library raises, as what has become of the operation; `otherwise` if a connection was lost."""
    from pika.exceptions import AMQPError, UnroutableError

    try:
        yield
    except UnroutableError as error:  # it came back, as there is no such queue
        raise Refused(str(error)) from error
    except (AMQPError, OSError) as error:
        raise otherwise(str(error) or type(error).__name__) from error
