"""RabbitMQ: quorum queues, streams and classic mirrored queues in a cluster of brokers.

Needs Debian's rabbitmq-server (3.10) or a newer one, and the library pika. Version 4 has no mirrors. The
promises follow https://www.rabbitmq.com/docs/quorum-queues and https://www.rabbitmq.com/docs/3.13/ha.

A mirror that is not synchronised may take over here. By default the queue would stay down after a partition,
and a loss could not be observed.

The adapter calls the broker's Erlang functions, because each CLI command would boot a virtual machine.
"""

from __future__ import annotations

import asyncio
import itertools
import re
from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.records.promises import ASYNCHRONOUS_REPLICATION
from splitbrain.harness.support.remedies import describe_missing_dependency
from splitbrain.harness.systems import Exemption, Options, Promise, System, await_nodes
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.rabbitmq import settings as rabbitmq_settings
from splitbrain.harness.systems.rabbitmq.client import connect
from splitbrain.harness.systems.rabbitmq.log import LOG
from splitbrain.harness.systems.rabbitmq.settings import (
    build_queue_arguments,
    get_setting,
    parse_major_minor_version,
    uses_khepri,
)
from splitbrain.harness.systems.unsettled import Unsettled, find_unsettled_node
from splitbrain.harness.worlds import Cluster, SetupError

if TYPE_CHECKING:
    from splitbrain.harness.history import VersionedValue

SERVER = "/usr/lib/rabbitmq/bin/rabbitmq-server"
"""Debian's `rabbitmq-server` in PATH starts only the machine's own node."""
COOKIE = "splitbrain"
START_SECONDS = 180.0
"""A boot takes seconds of processor time, so it is slow on a busy machine."""

START = """rm -f erl_crash.dump
export ERL_CRASH_DUMP="$PWD/erl_crash.dump"
[ -x "${1%/*}/erl" ] && PATH="${1%/*}:$PATH"
"$@"
status=$?
grep -qs '^Slogan.*application_start_failure' erl_crash.dump && exec "$@"
exit $status"""
"""Prefers the Erlang beside the server. A failed boot is retried once: 3.10 has a race on busy machines
(`ensure_working_fhc`). The server's script may exit with 0 then, so the crash dump decides."""

_SMALL_MACHINE = "+S 1:1 +SDcpu 1:1 +SDio 2 +sbwt none +sbwtdcpu none +sbwtdio none +stbt u +P 65536 +Q 4096"
"""One scheduler that neither spins nor binds itself to a processor, and small tables."""
_LIST_APPLICATION = 'ls -d "$(dirname "$(readlink -f "$(command -v "$1")")")"/../plugins/rabbit-[0-9]*'

_WITH_QUEUES = """Queues = [Q || Name <- [<<"queue">>, <<"log">>],
    {ok, Q} <- [rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, Name))]],
Quorum = [Q || Q <- Queues, amqqueue:get_type(Q) == rabbit_quorum_queue],
"""
LEADER = (
    _WITH_QUEUES
    + """Size = fun(Q) -> case amqqueue:get_pid(Q) of
    {Name, _} -> case catch ra_counters:counters({Name, node()}, [last_index]) of
        #{last_index := Index} -> Index; _ -> 0 end;
    _ -> 10 end end,
{_, _, Used} = lists:max([{Size(Q), amqqueue:get_name(Q), Q} || Q <- Queues]),
case amqqueue:get_pid(Used) of {_, Node} -> Node; Pid when is_pid(Pid) -> node(Pid) end."""
)
"""The leader of the queue in use: that with the longest Raft log. Other queues count as 10 entries."""
SETTLED = """{length(rabbit_nodes:all_running()),
    try rabbit_node_monitor:partitions() catch error:undef -> [] end}."""
"""Version 4.3 removed Mnesia, and with it the list of partitions."""
LEADERLESS = (
    _WITH_QUEUES + "[Q || Q <- Quorum, element(1, ra:members(amqqueue:get_pid(Q), 500)) /= ok] /= []."
)
"""Whether a quorum queue has no leader. A broker still confirms that such a queue exists."""
_SYNC_DIRECTORIES = """cd "$0" && find data -path '*/quorum/*' -type d -exec sync {} +"""
_SYNC_TABLES = "[dets:sync(Table) || Table <- dets:all()], ok."
MIRRORS = """rabbit_policy:set(<<"/">>, <<"mirrors">>, <<".*">>,
    [{<<"ha-mode">>, <<"all">>}, {<<"ha-sync-mode">>, <<"automatic">>},
     {<<"ha-promote-on-shutdown">>, <<"always">>}],
    0, <<"queues">>, <<"splitbrain">>)."""
_COPY = (
    _WITH_QUEUES
    + """[begin
    {Name, _} = Leader = amqqueue:get_pid(Q),
    {ok, Members, _} = ra:members(Leader),
    Replica = case lists:member({Name, node()}, Members) of true -> {Name, node()}; false -> Leader end,
    {ok, {_, #{num_messages := Count}}, _} = ra:local_query(Replica, fun rabbit_fifo:overview/1),
    {Name, Count}
end || Q <- Quorum]."""
)
"""The messages in each quorum queue. On a node without a replica the leader's stands in."""

_OPERATIONS = {
    "leader-transfer": "[rabbit_quorum_queue:transfer_leadership(Q, node()) || Q <- Quorum]",
    "rebalance": '{ok, _} = rabbit_amqqueue:rebalance(quorum, <<".*">>, <<".*">>)',
    "shrink-and-grow": """[_ | _] = global:trans({splitbrain, self()}, fun() -> [begin
        {resource, Host, queue, Name} = amqqueue:get_name(Q),
        {ok, Members, _} = ra:members(amqqueue:get_pid(Q)),
        [ok = rabbit_quorum_queue:delete_member(Host, Name, node()) || length(Members) > 2],
        ok = rabbit_quorum_queue:add_member(Host, Name, node(), 5000)
    end || Q <- Quorum] end, [node() | nodes()], 0)""",
    "maintenance-mode": """try rabbit_maintenance:drain(), timer:sleep(500)
    after rabbit_maintenance:revive() end""",
    "log-rollover": 'rabbit_quorum_queue:reclaim_memory(<<"/">>, <<"probe">>)',
}
"""What `rabbitmq-queues` and `rabbitmq-upgrade` do, as Erlang expressions for the node."""
_OPERATION_SECONDS = 10

_CALLS = itertools.count()

_QUORUM_QUEUES = "RabbitMQ documentation, Quorum Queues"
_STREAMS = "RabbitMQ documentation, Streams: Data Safety"

KNOWN = (
    KnownResult(
        "A classic mirrored queue has two masters during a partition, and autoheal discards the confirmed "
        "messages of one",
        # With three nodes, autoheal often stalls before the queue is drained.
        "--workload=queue --nemesis=partition:leader --nodes=2 --rate=30 --time-limit=60 --interval=29 "
        "--setting=queue=classic-mirrored --setting=partitions=autoheal",
        "allowed",
        "https://aphyr.com/posts/315-jepsen-rabbitmq",
        keys=("lost-write",),
    ),
    KnownResult(
        "Quorum queues lose no confirmed message if brokers are cut off",
        "--workload=queue --nemesis=partition --nodes=3 --time-limit=40",
        "valid",
        "https://www.rabbitmq.com/docs/3.13/quorum-queues",
    ),
)


class RabbitMQ(System):
    """The adapter for a cluster of RabbitMQ brokers. The module `rabbitmq.settings` lists its settings."""

    name = "rabbitmq"
    default_workloads: Sequence[str] = ("queue",)
    settings = None
    search_space = rabbitmq_settings.SEARCH_SPACE
    operations = tuple(_OPERATIONS)

    def promises(self, options: Options) -> Mapping[str, Promise]:
        replicated = "A confirmed message is with a majority, and is delivered at least once"
        promised = {}
        if rabbitmq_settings.is_queue_lossless(options):  # otherwise a loss would need no fault
            promised["queue"] = Promise(replicated, _QUORUM_QUEUES, "at-least-once")
            promised["stream"] = Promise(replicated, _QUORUM_QUEUES, "at-least-once,consumed")
        if get_setting(options, "log") == "stream":  # which leaves it to the kernel when to sync
            unsynced = (Exemption("power cut", _STREAMS),)
            promised["stream"] = Promise(replicated, _STREAMS, "at-least-once", unless=unsynced)
        if get_setting(options, "queue") == "classic-mirrored":
            mirrored = "A confirmed message is with all mirrors, and is delivered at least once"
            source = "RabbitMQ documentation, Classic Queue Mirroring"
            # A failover to an unsynchronised mirror loses messages, and so does healing a partition.
            unless = ASYNCHRONOUS_REPLICATION if len(options.nodes) > 1 else ()
            return {"queue": Promise(mirrored, source, "at-least-once", unless=unless)}
        return promised

    def find_setup_problem(self, options: Options) -> str | None:
        programs = {(options.agent or [SERVER])[0]: "rabbitmq-server", "erl_call": "erlang-base"}
        return rabbitmq_settings.find_setting_error(options) or describe_missing_dependency(
            programs, {"pika": "pika"}
        )

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        home, program = cluster.get_home_directory(node), options.agent or [SERVER]
        listed = await cluster.run(node, ["sh", "-c", _LIST_APPLICATION, "sh", program[-1]])
        version = listed.stdout.decode().rpartition("/rabbit-")[2]
        members = [_format_erlang_node_name(cluster, one) for one in options.nodes]
        await cluster.write(
            node, "rabbitmq.conf", rabbitmq_settings.render_config(options, members, version).encode()
        )
        await cluster.write(node, "enabled_plugins", b"[].")
        environment = {
            "HOME": home,
            "RABBITMQ_NODENAME": _format_erlang_node_name(cluster, node),
            "RABBITMQ_USE_LONGNAME": "true",
            "RABBITMQ_CONFIG_FILE": f"{home}/rabbitmq.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{home}/enabled_plugins",
            "RABBITMQ_MNESIA_BASE": f"{home}/data",
            "RABBITMQ_LOGS": "-",
            "RABBITMQ_LOG_BASE": home,
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": f"-setcookie {COOKIE} {_SMALL_MACHINE}",
        }
        if get_setting(options, "feature_flags") == "protected":  # see docs/found/rabbitmq-power-cut.md
            environment["RABBITMQ_FEATURE_FLAGS_FILE"] = f"{home}/feature_flags"
        if uses_khepri(options, version) and parse_major_minor_version(version) == (4, 1):
            environment["RABBITMQ_FEATURE_FLAGS"] = "+khepri_db"  # spares the migration that 4.0 needs
        await cluster.start(node, ["sh", "-c", START, "sh", *program], environment)

    async def join_nodes_into_cluster(self, cluster: Cluster, options: Options) -> None:
        first = options.nodes[0]

        async def explain_not_ready(node: str) -> str:
            await (
                await self.open_key_value_client(cluster, options, node)
            ).close()  # a broker listens once it has booted
            return (
                ""
                if await _has_node_finished_recovering(cluster, options, node)
                else "not all nodes are in one cluster"
            )

        await await_nodes(cluster, START_SECONDS, explain_not_ready, poll=0.3)
        version = await self.fetch_running_version(cluster, options)
        if unsupported := rabbitmq_settings.find_unsupported_setting(options, version):
            raise SetupError(unsupported)
        if uses_khepri(options, version):
            await _run_erlang_setup_step(
                cluster, first, "rabbit_feature_flags:enable(khepri_db).", "Khepri is not enabled"
            )
        elif await _evaluate_erlang(cluster, first, "rabbit_khepri:is_enabled().") == "{ok, true}":
            raise SetupError(f"RabbitMQ {version} uses Khepri: leave out --setting=partitions")
        kind = get_setting(options, "queue")
        if kind == "classic-mirrored":
            await _run_erlang_setup_step(cluster, first, MIRRORS, "the queues get no mirrors")
        try:
            client = await self.open_key_value_client(cluster, options, first)
            await client.declare_queues(build_queue_arguments(options, kind))
            if kind == "quorum":
                await client.declare_queues(
                    build_queue_arguments(options, get_setting(options, "log")), [LOG]
                )
            await client.close()
        except (Refused, Indeterminate) as error:
            raise SetupError(f"the queues cannot be declared: {error}") from error
        if get_setting(options, "setup_files") == "protected":
            await asyncio.gather(*(_sync_queue_metadata_to_disk(cluster, node) for node in options.nodes))

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        """Return whether every node sees all others, no partition is left, and each queue has a leader."""
        if not (
            result := await find_unsettled_node(options.nodes, partial(_explain_unsettled, cluster, options))
        ):
            return result
        if await _evaluate_erlang(cluster, options.nodes[0], LEADERLESS) != "{ok, false}":
            return Unsettled("does not find a leader for every quorum queue", options.nodes[0])
        return True

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        """Return the leader (or master) of the workload's queue: the node that most brokers name.

        Return None if no broker names one.
        """
        running = [node for node in options.nodes if cluster.is_process_running(node)]
        responses = await asyncio.gather(*(_evaluate_erlang(cluster, node, LEADER) for node in running))
        node_of = {f"{{ok, '{_format_erlang_node_name(cluster, node)}'}}": node for node in options.nodes}
        leaders = [node_of[one] for one in responses if one in node_of]
        return max(leaders, key=leaders.count) if leaders else None

    async def fetch_running_version(self, cluster: Cluster, options: Options) -> str:
        response = await _evaluate_erlang(
            cluster, options.nodes[0], "rabbit_misc:version().", _OPERATION_SECONDS
        )
        return response.removeprefix('{ok, "').removesuffix('"}')

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> Any:
        return await cluster.create_client_in_network(
            connect, cluster.address(node), get_setting(options, "log") == "stream"
        )

    def get_fault_duration_seconds(self, options: Options) -> float:
        return 15.0  # a broker that is cut off is missed after at most 7 s, and an election follows

    def get_max_recovery_seconds(self, options: Options) -> float:
        return 60.0  # a killed broker can take half a minute to boot

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        expression = f"{_WITH_QUEUES}{_OPERATIONS[operation]}, ok."
        if (response := await _evaluate_erlang(cluster, node, expression, _OPERATION_SECONDS)) != "{ok, ok}":
            raise Indeterminate(f"{operation}: {response[:200] or 'no response'}")

    def list_replica_nodes(self, options: Options) -> Sequence[str]:
        return options.nodes

    async def read_local_replica(
        self, cluster: Cluster, options: Options, node: str
    ) -> Mapping[str, VersionedValue]:
        """Return the number of messages in the node's replica of each quorum queue."""
        from splitbrain.harness.history import VersionedValue

        response = await _evaluate_erlang(cluster, node, _COPY, _OPERATION_SECONDS)
        if not response.startswith("{ok, ["):
            raise Refused(response[:200] or "no response")
        counts = re.findall(r"%2F_(\w+)', (\d+)", response)
        return {queue: VersionedValue(f"{count} messages", 0) for queue, count in counts}


async def _has_node_finished_recovering(cluster: Cluster, options: Options, node: str) -> bool:
    return bool(await find_unsettled_node([node], partial(_explain_unsettled, cluster, options)))


async def _explain_unsettled(cluster: Cluster, options: Options, node: str) -> str:
    """Return what the node is waiting for, or "". Raises Indeterminate if it reports no status."""
    status = await _evaluate_erlang(cluster, node, SETTLED)
    if (found := re.fullmatch(r"\{ok, \{(\d+), \[(.*)\]\}\}", status)) is None:
        raise Indeterminate(status)
    if int(found[1]) != len(options.nodes):
        return f"sees {found[1]} of {len(options.nodes)} nodes running"
    return f"is partitioned from {found[2]}" if found[2] else ""


async def _sync_queue_metadata_to_disk(cluster: Cluster, node: str) -> None:
    """Sync to disk the metadata files that a broker needs to find its quorum queues after a restart.

    See docs/found/rabbitmq-queue-config.md.
    """
    await _run_erlang_setup_step(cluster, node, _SYNC_TABLES, "the queues' names are not synced")
    (
        await cluster.run(
            node, ["sh", "-c", _SYNC_DIRECTORIES, cluster.get_home_directory(node)], START_SECONDS
        )
    ).check()


async def _run_erlang_setup_step(cluster: Cluster, node: str, expression: str, failure: str) -> None:
    if (response := await _evaluate_erlang(cluster, node, expression, 60)) != "{ok, ok}":
        raise SetupError(f"{failure}: {response or 'no response'}")


def _format_erlang_node_name(cluster: Cluster, node: str) -> str:
    """Return the name of the node's broker in the Erlang cluster, "rabbit@ADDRESS"."""
    return f"rabbit@{cluster.address(node)}"


async def _evaluate_erlang(cluster: Cluster, node: str, expression: str, seconds: int = 1) -> str:
    """Evaluate an Erlang expression on the node. Returns "{ok, ...}", an error, or "" after a timeout."""
    call = 'echo "$1" | timeout "$2" erl_call -c "$3" -name "$4" -h "$5" -e 2>&1'
    caller = f"c{next(_CALLS)}"  # a node rejects a second caller of one name
    words = [
        "sh",
        "-c",
        call,
        "sh",
        expression,
        str(seconds),
        COOKIE,
        _format_erlang_node_name(cluster, node),
        caller,
    ]
    return " ".join((await cluster.run(node, words, seconds + 10)).stdout.decode().split())
