"""The harness's end of a Maelstrom network.

It initializes the nodes, and carries the messages of clients and services, which no fault affects.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import re
from contextlib import closing, suppress
from dataclasses import dataclass, field
from typing import Any

import msgspec

from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.maelstrom import relay
from splitbrain.harness.systems.maelstrom.journal import (
    MessageJournal,
    Moment,
    RelayClock,
    RelayMessageReport,
)
from splitbrain.harness.systems.maelstrom.services import SERVICES, BuiltInServices
from splitbrain.harness.systems.maelstrom.settings import Settings
from splitbrain.harness.worlds import Cluster, InjectionError, SetupError

Body = dict[str, Any]

_HUB = "c0"
"""The sender of `init` and `topology`."""
_CLIENT = re.compile(r"c\d+")
_RETRY_SECONDS = 0.02
_UNMATCHED_MAX = 3
"""How many requests may get only a reply without `in_reply_to`, before a node's first proper reply."""
FIRST_N0 = "add --setting=first=n0"


@dataclass
class _NodeProcessState:
    """The state that `RelayHub` keeps about one node's running program. It is replaced when the node
    restarts."""

    writer: asyncio.StreamWriter | None = None
    ready: bool = False
    has_topology: bool = False
    unmatched: str = ""
    """The last message to a client that had no `in_reply_to`."""
    clock: RelayClock = field(default_factory=RelayClock)


class RelayHub:
    """The harness's connections to all nodes. Each leads to a relay: the process that wraps a node's program.

    The hub sends the clients' requests to the relays, and receives the replies.
    """

    def __init__(self, cluster: Cluster, settings: Settings) -> None:
        self.cluster, self.settings = cluster, settings
        self.names = settings.map_node_ids(cluster.nodes)
        self.journal = MessageJournal()
        self.clients = (f"c{number}" for number in itertools.count(1))
        self._nodes = {name: node for node, name in self.names.items()}
        self._services = BuiltInServices()
        self._clock = RelayClock(0.0)
        self._ids = itertools.count(1)
        self._processes = {node: _NodeProcessState() for node in cluster.nodes}
        self._attending: dict[str, asyncio.Task[None]] = {}
        self._all_listen = asyncio.Event()
        self._broadcasting = False
        self._answering: set[str] = set()
        """The nodes for which a client has received a reply."""
        self._unmatched = dict.fromkeys(cluster.nodes, 0)
        self._mistake = ""
        """The first violation of the protocol by any program. Every request from then on reports it."""
        self._requests: dict[tuple[str, int], tuple[str, asyncio.Future[Body]]] = {}
        """By client and msg_id: the node that was asked, and the reply."""

    def connect_to_new_process(self, node: str) -> None:
        """Start a background task that connects to the node's newly started program and sends it Maelstrom's
        `init` message."""
        if node in self._attending:
            self._attending[node].cancel()
        self._processes[node] = process = _NodeProcessState()
        self._attending[node] = asyncio.create_task(self._keep_relay_connected(node, process))

    def require_node_ready(self, node: str) -> None:
        """Check that the node can take client requests.

        Raises Refused if its program is not running or has not answered `init`. Raises SetupError if any
        node's program has violated Maelstrom's protocol.
        """
        if self._mistake:
            raise SetupError(self._mistake)
        if self._processes[node].writer is None:
            raise Refused(f"{node} does not run")
        if not self._processes[node].ready:
            why = self._describe_unmatched_reply(node) or "does the program flush its output?"
            raise Refused(f"{node} has not answered `init`: {why}")

    async def send_request(self, client: str, node: str, body: Body) -> Body:
        """Send a client's request to the node, and return the body of the reply. The reply may come from any
        node.

        Raises Refused if the node is not ready, Indeterminate if it exits before the reply, and SetupError if
        a program has broken the protocol.
        """
        self.require_node_ready(node)
        reply = await self._send_and_await_reply(client, node, body)
        self._answering.add(node)
        return reply

    async def send_topology(self, node: str) -> None:
        """Tell the node's program its neighbours in a `topology` message, unless it already knows them.

        From then on, every program that restarts gets that message right after `init`.
        """
        self._broadcasting = True
        process = self._processes[node]
        if not process.has_topology:
            topology = self.settings.build_topology(list(self._nodes))
            await self._send_and_await_reply(_HUB, node, {"type": "topology", "topology": topology})
            process.has_topology = True

    # --- The connection to a process

    async def _keep_relay_connected(self, node: str, process: _NodeProcessState) -> None:
        try:
            while self.cluster.is_process_running(node):
                with suppress(OSError):  # the relay does not listen yet, or has ended
                    await self._serve_connection(node, process, *await _connect_to_relay(self.cluster, node))
                await asyncio.sleep(_RETRY_SECONDS)
        except InjectionError:
            pass  # the cluster is closed

    async def _serve_connection(
        self,
        node: str,
        process: _NodeProcessState,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
    ) -> None:
        process.writer = writer
        if all(one.writer is not None for one in self._processes.values()):
            self._all_listen.set()
        initializing = asyncio.create_task(self._initialize_process(node, process, writer))
        try:
            with closing(writer):
                while (line := await reader.readline()).endswith(b"\n"):
                    self._handle_relay_report(
                        node, process, msgspec.convert(json.loads(line), RelayMessageReport)
                    )
        finally:
            process.writer = None
            initializing.cancel()
            for asked, reply in self._requests.values():
                if asked == node and not reply.done():
                    reply.set_exception(Indeterminate(f"{node} ended"))

    async def _initialize_process(
        self, node: str, process: _NodeProcessState, writer: asyncio.StreamWriter
    ) -> None:
        await self._all_listen.wait()  # a program may greet its peers at once
        with suppress(Refused, Indeterminate, SetupError):  # `require_node_ready` reports the error
            if not process.ready:
                init = {"type": "init", "node_id": self.names[node], "node_ids": list(self._nodes)}
                await self._send_and_await_reply(_HUB, node, init)
            if self._broadcasting:
                await self.send_topology(node)
            writer.write(b"\n")
            process.ready = True

    # --- Messages

    async def _send_and_await_reply(self, client: str, node: str, body: Body) -> Body:
        if self._processes[node].writer is None:
            raise Refused(f"{node} does not run")
        msg_id = next(self._ids)
        reply: asyncio.Future[Body] = asyncio.get_running_loop().create_future()
        self._requests[client, msg_id] = node, reply
        try:
            self._send_message(client, node, {**body, "msg_id": msg_id})
            return await reply
        except asyncio.CancelledError:
            self._count_unmatched_reply(node)
            raise
        finally:
            del self._requests[client, msg_id]

    def _count_unmatched_reply(self, node: str) -> None:
        """Count a request that timed out because the node's reply lacked `in_reply_to`.

        After a few such timeouts, fail the setup with a message that says how to fix the program.
        """
        if node not in self._answering and (mistake := self._describe_unmatched_reply(node)):
            self._processes[node].unmatched = ""
            self._unmatched[node] += 1
            if self._unmatched[node] == _UNMATCHED_MAX:
                self.fail_all_requests(mistake)

    def _describe_unmatched_reply(self, node: str) -> str:
        says = self._processes[node].unmatched
        return says and f"{node} replied `{says}` without `in_reply_to`: set it to the request's msg_id"

    def _send_message(self, sender: str, node: str, body: Body) -> None:
        id_ = next(self._ids)
        self.journal.record_send(str(id_), self._read_hub_clock(), sender, node, relay.summarize_body(body))
        message = {"id": id_, "src": sender, "dest": self.names[node], "body": body}
        if (writer := self._processes[node].writer) is not None:
            writer.write(f"{id_} {json.dumps(message)}\n".encode())

    def _handle_relay_report(self, node: str, process: _NodeProcessState, report: RelayMessageReport) -> None:
        if report.mistake:
            self.fail_all_requests(f"{node} printed {report.mistake}")
            return
        now = self._read_hub_clock()
        moment = process.clock.update_offset_estimate(report.at, now[1])
        if report.to is None:
            self.journal.record_delivery(report.id, moment)
            return
        self.journal.record_send(report.id, moment, node, self._nodes.get(report.to, report.to), report.says)
        if report.body is None:
            return
        self.journal.record_delivery(report.id, now)
        if report.to in SERVICES:
            self._send_message(report.to, node, self._services.handle_request(report.to, node, report.body))
        elif not _CLIENT.fullmatch(report.to):
            known = ", ".join([*self._nodes, *SERVICES])
            remedy = FIRST_N0 if report.to == "n0" else f"there are {known}, and clients"
            self.fail_all_requests(
                f"{node} sent `{report.says}` to {report.to!r}, which does not exist: {remedy}"
            )
        elif not isinstance(msg_id := report.body.get("in_reply_to"), int):
            process.unmatched = report.says  # Maelstrom's clients ignore it
        elif (request := self._requests.get((report.to, msg_id))) and not request[1].done():
            request[1].set_result(report.body)

    def explain_start_failure(self, failure: str) -> str:
        """Return the error message to show for a program that exited or hung before it was ready.

        If a program has violated Maelstrom's protocol, return the description of that violation. Otherwise
        return `failure`. Some programs assume that node IDs start at n0, so if this run's IDs start at n1,
        add a hint about that.
        """
        if self._mistake or self.settings.first == "n0":
            return self._mistake or failure
        first, newline, log = failure.partition("\n")
        return f"{first} (if the program numbers the nodes from n0, {FIRST_N0}){newline}{log}"

    def fail_all_requests(self, violation: str) -> SetupError:
        """Fail all pending and future requests with a SetupError, and return that error.

        `violation` describes how a program violated Maelstrom's protocol. Only the first violation is
        reported, because it usually repeats.
        """
        self._mistake = self._mistake or violation
        for _, reply in self._requests.values():
            if not reply.done():
                reply.set_exception(SetupError(self._mistake))
        return SetupError(self._mistake)

    def _read_hub_clock(self) -> Moment:
        return self._clock, asyncio.get_running_loop().time()


async def _connect_to_relay(cluster: Cluster, node: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Open a connection to the node's relay. Raises OSError."""
    reader = asyncio.StreamReader(limit=relay.REPORT_MAX)
    protocol = asyncio.StreamReaderProtocol(reader)
    transport, _ = await cluster.connect(lambda: protocol, node, relay.HUB_PORT)
    return reader, asyncio.StreamWriter(transport, protocol, reader, asyncio.get_running_loop())
