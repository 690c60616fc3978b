"""The adapter for etcd 3.4 and later, over its JSON gateway.

It runs `etcd` from PATH (Debian's package is etcd-server), or `--agent`. The promises follow
https://etcd.io/docs/v3.4/learning/api_guarantees/.
"""

from __future__ import annotations

import asyncio
import re
import shutil
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial
from itertools import cycle
from typing import Any

import msgspec

from splitbrain.harness.history import VersionedValue
from splitbrain.harness.records import raft_logs
from splitbrain.harness.records.availability import AvailabilityPromise
from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.records.log_patterns import LogPatterns
from splitbrain.harness.support import remedies
from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.systems import Exemption, Options, Promise, System, await_nodes
from splitbrain.harness.systems.clients import KV, Indeterminate, Refused
from splitbrain.harness.systems.etcd.client import EtcdKV
from splitbrain.harness.systems.etcd.gateway import GatewayConnection, NotFound
from splitbrain.harness.systems.etcd.objects import REQUESTS
from splitbrain.harness.systems.etcd.search import SEARCH_SPACE
from splitbrain.harness.systems.support.http import HttpClient, request_once
from splitbrain.harness.systems.support.majorities import has_known_timing, promise_majority
from splitbrain.harness.systems.support.queries import query_nodes, use_client
from splitbrain.harness.systems.support.settings import (
    CONVERGENCE_SECONDS,
    find_in_any_version,
    is_lone_server,
)
from splitbrain.harness.systems.support.streams import open_stream
from splitbrain.harness.systems.unsettled import Unsettled, find_unsettled_node
from splitbrain.harness.worlds import Cluster, ClusterOfExistingNodes

GUARANTEES = "etcd documentation, KV API guarantees"
WATCHES = "Watches are ordered, unique, reliable, atomic, resumable and bookmarkable"
_LOCK_SECONDS = 5.0
"""The longest time for which the lease of a silent client keeps its lock."""
LOCKS = Promise(
    "A holder may lose the lock without knowing it; revisions are fencing tokens",
    "etcd documentation, Notes on the usage of lock and lease",
    lease=_LOCK_SECONDS,
)
MUTEX = Promise(
    "A lock has one holder at a time",
    "etcd documentation, Notes on the usage of lock and lease",
    given=False,
    lease=_LOCK_SECONDS,
)
LEASES = Promise(
    "A lease lasts for its TTL after each keep-alive; when it expires or is revoked, its keys are deleted",
    "etcd documentation, etcd API: Lease API",
)
PERMISSIONS = Promise(
    "Each request is checked against the users, roles and permissions at its place in the order of requests",
    "etcd documentation, etcd v3 authentication design",
)
LIFECYCLE = Promise("Completed updates, deletions and revocations are durable", GUARANTEES)
UNSYNCED = Exemption(
    "power cut",
    "etcd documentation, Configuration options: unsafe-no-fsync",
    recovers=False,
    only_loses_writes=False,
)

CLIENT_PORT = 2379
PEER_PORT = 2380
STATE = "cluster-state"
"""The file with a node's `--initial-cluster-state`: "new", or "existing" once it has been replaced."""

CHANGE_SECONDS = 15.0
"""The timeout of a membership change, which may have to wait for an election."""
ATTEMPT_SECONDS = 10.0
"""The timeout of one attempt to add or remove a member."""
COMPACTION_SECONDS = 15.0
"""The timeout of a compaction. etcd sleeps after each batch, and a hunt may make that a single revision."""
JOIN_SECONDS = 30.0
"""How long a member without a log waits for the others before it starts."""
_ANY_KEY = {"key": "AA=="}
BEHIND_MAX = 500
"""How many entries a member may lag and still count as caught up."""
_FAILURES = (Refused, Indeterminate, TimeoutError)


KNOWN = (
    KnownResult(
        "Serializable reads are stale",
        "--reads=stale --workload=register --nemesis=partition --nodes=3 --time-limit=20",
        "allowed",
        "https://github.com/jepsen-io/etcd",
        keys=("stale-read",),
        short=True,
    ),
    KnownResult(
        "Transactions are strict serializable",
        "--workload=append --nemesis=partition,kill,pause --time-limit=30",
        "valid",
        "https://jepsen.io/analyses/etcd-3.4.3",
    ),
    KnownResult(
        "A lock has two holders while one of them is paused",
        "--workload=mutex --nemesis=pause --nodes=3 --time-limit=20",
        "allowed",
        "https://jepsen.io/analyses/etcd-3.4.3",
        keys=("locks:two-holders-at-once",),
    ),
    KnownResult(
        "Fencing tokens stop the writes of a holder whose lease has expired",
        "--workload=lock --nemesis=pause --nodes=3 --time-limit=20",
        "valid",
        "https://etcd.io/docs/v3.5/learning/why/",
    ),
    KnownResult(
        "A power cut loses no acknowledged write",
        "--workload=set --rate=200 --nemesis=power:all --nodes=3 --time-limit=12",
        "valid",
        "https://etcd.io/docs/v3.4/learning/api_guarantees/",
    ),
    KnownResult(
        "Without fsync a power cut loses acknowledged writes",
        # An earlier cut takes the list of members or tears the new database, and no read can show a loss.
        "--agent='etcd --unsafe-no-fsync' --workload=set --rate=20 "
        "--nemesis='power:all[start=33 duration=1]' --nodes=3 --time-limit=36",
        "allowed",
        "https://etcd.io/docs/v3.6/op-guide/configuration/",
        keys=("lost-write",),
    ),
)

LOG_PATTERNS = raft_logs.ETCD_STYLE

_ELECTION_ROUNDS = 4
"""How many rounds an election may need, because votes can split."""


class Etcd(System):
    """An etcd cluster in which every node is a member."""

    name = "etcd"
    log_patterns: LogPatterns | None = LOG_PATTERNS
    settings = None
    """Any flag of etcd's command line, without the dashes."""
    lifecycle_requests = REQUESTS
    search_space = SEARCH_SPACE
    ports: Sequence[int] = (CLIENT_PORT,)
    needs_peers_to_join = True
    """A new member exits if no peer gives it the list of members."""

    # Properties, because a subclass may not call this class's constructor.

    @cached_property
    def _auth_tokens(self) -> dict[str, dict[str, str]]:
        """The authentication tokens, by node and user."""
        return {}

    @cached_property
    def _learners(self) -> set[str]:
        """The nodes that were added as learners, and are not known to be promoted."""
        return set()

    @cached_property
    def _announced(self) -> set[str]:
        """The nodes between `announce_node` and the success of `admit_node`, which do their waiting."""
        return set()

    @cached_property
    def _is_learner_cycle(self) -> Iterator[bool]:
        """An endless iterator of True, False, True, ... Each new member takes the next value, and joins as a
        learner if it is True."""
        return cycle((True, False))

    def promises(self, options: Options) -> Mapping[str, Promise]:
        keys, transactions = "Linearizable, reads included", "Strict serializable"
        model, single = "strict-serializable", "linearizable"
        may_be_stale = options.reads == "stale" and not is_lone_server(options)
        if may_be_stale:
            keys = (
                "Writes are linearizable; any member answers serializable reads from its own state, which "
                "may be stale"
            )
            transactions = (
                "Serializable: any member answers serializable reads from its own state, at one revision"
            )
            model, single = "serializable", "consistent-prefix"
        lag = CONVERGENCE_SECONDS if may_be_stale else None
        promised = {
            "register": Promise(keys, GUARANTEES, single),
            "set": Promise(keys, GUARANTEES, single, lag),
            "session": Promise(keys, GUARANTEES, single),
            **dict.fromkeys(("append", "wr", "bank", "long-fork"), Promise(transactions, GUARANTEES, model)),
            "revisions": Promise(
                f"{keys}. {WATCHES}", "etcd documentation, API guarantees", f"{single},dense"
            ),
            "lock": LOCKS,
            "mutex": MUTEX,
            "permissions": PERMISSIONS,
            **({} if options.reads == "stale" else {"leases": LEASES, "lifecycle": LIFECYCLE}),
        }
        unless = (UNSYNCED,) if find_in_any_version(options, _is_fsync_disabled) else ()
        return {workload: replace(promise, unless=unless) for workload, promise in promised.items()}

    def find_setup_problem(self, options: Options) -> str | None:
        if options.agent is None and shutil.which("etcd") is None:
            return f"etcd is not installed: {remedies.suggest_package_install('etcd-server')}"
        return find_in_any_version(options, _find_flag_error)

    def get_data_file_patterns(self, record: str) -> Sequence[str]:
        return ("member/wal/*.wal",) if record == "log" else ("**",)

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        await cluster.write(node, STATE, b"new")

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        arguments = {
            **build_member_flags(cluster, options.nodes, node),
            "--data-dir": f"{cluster.get_home_directory(node)}/data",
            "--initial-cluster-state": (await cluster.read(node, STATE)).decode(),
            "--bcrypt-cost": "4",  # the minimum: at the default, each login takes 64 times as long
            **_convert_settings_to_flags(options),
        }
        is_replaced = arguments["--initial-cluster-state"] == "existing"
        is_joining = is_replaced and node not in self._announced and not await self._has_joined(cluster, node)
        if is_joining:
            await self._await_peers_ready(cluster, options, node)
        program = options.agent or ["etcd"]
        await cluster.start(node, [*program, *(f"{name}={value}" for name, value in arguments.items())], {})
        if is_joining:
            await self._promote_learners_until_done(cluster, options)

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        async def explain_not_ready(node: str) -> str:
            async with use_client(self._open_client(cluster, node, serializable=False)) as kv:
                await kv.read("ready")
            return ""

        await await_nodes(cluster, timeout, explain_not_ready, nodes=options.nodes)

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        """Try to promote the remaining learners, and return whether all members are now voters.

        If the run uses stale reads, every member must also serve a linearizable read. That proves that the
        member has caught up, which a successful stale (serializable) read does not.
        """

        async def read_linearizably(node: str) -> str:
            await self._request_as_admin(cluster, node, "kv/range", _ANY_KEY)
            return ""

        if self._learners:
            with suppress(*_FAILURES):
                await self._promote_learners(cluster, options)
        if self._learners:
            return Unsettled("is still a learner", min(self._learners))
        return await find_unsettled_node(options.nodes if options.reads == "stale" else (), read_linearizably)

    async def fetch_running_version(self, cluster: Cluster, options: Options) -> str:
        response = await request_once(cluster, options.nodes[0], CLIENT_PORT, "/version")
        return str(msgspec.json.decode(response.body)["etcdserver"])

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        """Return the member that most members report as their leader."""

        async def fetch_ids(node: str) -> tuple[str, str]:
            async with asyncio.timeout(1):
                status = await self._request_as_admin(cluster, node, "maintenance/status", {})
            return status["header"]["member_id"], status.get("leader", "0")

        running = filter(cluster.is_process_running, options.nodes)
        ids = await query_nodes(running, fetch_ids, msgspec.DecodeError, KeyError)
        node_of = {member: node for node, (member, _) in ids.items()}
        named = [node_of[leader] for _, leader in ids.values() if leader in node_of]
        return max(named, key=named.count, default=None)

    # --- Maintainable

    operations = ("compaction", "defragmentation", "snapshot", "member-update")

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        match operation:
            case "compaction":  # at the newest revision, which another request may have compacted already
                revision = (await self._request_as_admin(cluster, node, "kv/range", _ANY_KEY))["header"][
                    "revision"
                ]
                compaction = {"revision": revision, "physical": True}
                try:
                    await self._request_as_admin(
                        cluster, node, "kv/compaction", compaction, timeout=COMPACTION_SECONDS
                    )
                except (Refused, Indeterminate) as error:
                    if "has been compacted" not in str(error):
                        raise
            case "defragmentation":
                await self._request_as_admin(cluster, node, "maintenance/defragment", {})
            case "snapshot":
                await self._request_as_admin(cluster, node, "maintenance/snapshot", {}, decoded=False)
            case "member-update":  # to the same URLs, which is still a change of Raft's configuration
                listed = await self._request_as_admin(cluster, node, "cluster/member/list", {})
                urls = {one["ID"]: one["peerURLs"] for one in listed["members"] if not one.get("isLearner")}
                if (own := listed["header"]["member_id"]) not in urls:
                    raise Refused(f"{node} is not a voting member")
                request = {"ID": own, "peerURLs": urls[own]}
                await self._request_as_admin(cluster, node, "cluster/member/update", request)

    # --- Reconfigurable

    async def remove_and_wipe_node(self, cluster: Cluster, options: Options, node: str) -> None:
        others = [one for one in options.nodes if one != node]
        url = f"http://{cluster.address(node)}:{PEER_PORT}"
        async with asyncio.timeout(CHANGE_SECONDS):
            while (gone := (await self._fetch_member_ids(cluster, others)).get(node)) is not None:
                await self._try_membership_change(cluster, others, "cluster/member/remove", {"ID": gone})
            await cluster.wipe(node)
            await cluster.write(node, STATE, b"existing")
            member = {"peerURLs": [url], "isLearner": next(self._is_learner_cycle)}
            while node not in await self._fetch_member_ids(cluster, others):
                await self._try_membership_change(cluster, others, "cluster/member/add", member)
            if member["isLearner"]:
                self._learners.add(node)

    async def are_all_servers_members(self, cluster: Cluster, options: Options) -> bool:
        for node in options.nodes:
            await self._request_as_admin(
                cluster, node, "kv/range", _ANY_KEY
            )  # fails on a learner, and without a quorum
        members = await self._fetch_member_ids(cluster, options.nodes)
        states = [
            await self._request_as_admin(cluster, node, "maintenance/status", {}) for node in options.nodes
        ]
        applied = [int(state.get("raftAppliedIndex", 0)) for state in states]
        ours = [state["header"]["member_id"] for state in states]
        return set(ours) == set(members.values()) and max(applied) - min(applied) < BEHIND_MAX

    async def try_leadership_transfer(self, cluster: Cluster, options: Options, node: str) -> bool:
        leader, members = (
            await self.fetch_leader_node(cluster, options),
            await self._fetch_member_ids(cluster, options.nodes),
        )
        if leader is None or node not in members:
            return False
        if leader != node:
            await self._request_as_admin(
                cluster, leader, "maintenance/transfer-leadership", {"targetID": members[node]}
            )
        return True

    # --- Resizable

    async def announce_node(self, cluster: Cluster, options: Options, node: str) -> None:
        others = [one for one in options.nodes if one != node]
        self._announced.add(node)
        await cluster.wipe(node)
        await cluster.write(node, STATE, b"existing")
        async with asyncio.timeout(ATTEMPT_SECONDS):
            if node not in await self._fetch_member_ids(cluster, others):
                url = f"http://{cluster.address(node)}:{PEER_PORT}"
                member = {"peerURLs": [url], "isLearner": next(self._is_learner_cycle)}
                await self._request_from_any_member(cluster, others, "cluster/member/add", member)
            # A new member exits if the peer that it asks does not know it yet.
            for other in filter(cluster.is_process_running, others):
                listed = await self._request_as_admin(cluster, other, "cluster/member/list", {})
                if {_find_member_node_name(cluster, one) for one in listed["members"]} != {*options.nodes}:
                    raise Refused(f"{other} has an old list of members")

    async def admit_node(self, cluster: Cluster, options: Options, node: str) -> None:
        async with asyncio.timeout(ATTEMPT_SECONDS):
            await self._promote_learners(cluster, options)
            await self._request_as_admin(cluster, node, "kv/range", _ANY_KEY)  # fails on a learner
        self._announced.discard(node)

    async def remove_node(self, cluster: Cluster, options: Options, node: str) -> None:
        others = [one for one in options.nodes if one != node]
        async with asyncio.timeout(ATTEMPT_SECONDS):
            if (member := (await self._fetch_member_ids(cluster, others)).get(node)) is not None:
                await self._request_from_any_member(cluster, others, "cluster/member/remove", {"ID": member})
        self._learners.discard(node)

    async def _promote_learners(self, cluster: Cluster, options: Options) -> None:
        """Try once to make each learner a voter. etcd refuses until the learner has caught up."""
        for member in (
            await self._request_from_any_member(cluster, options.nodes, "cluster/member/list", {})
        )["members"]:
            if not member.get("isLearner"):
                self._learners.discard(_find_member_node_name(cluster, member))
            elif leader := await self.fetch_leader_node(
                cluster, options
            ):  # followers forward it without the token
                await self._request_as_admin(cluster, leader, "cluster/member/promote", {"ID": member["ID"]})

    async def _promote_learners_until_done(self, cluster: Cluster, options: Options) -> None:
        """Keep trying to promote the learners to voters, for at most CHANGE_SECONDS.

        The aim is to finish before the next fault starts. After a timeout, `has_finished_recovering` tries
        again.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(CHANGE_SECONDS):
                while self._learners:
                    await asyncio.sleep(0.1)
                    with suppress(*_FAILURES):
                        await self._promote_learners(cluster, options)

    async def _has_joined(self, cluster: Cluster, node: str) -> bool:
        """Return whether the node has joined the cluster, judging by whether it has a write-ahead log on
        disk.

        The disk is checked because a power cut may discard a new member's files.
        """
        files = await cluster.run(node, ["ls", f"{cluster.get_home_directory(node)}/data/member/wal"])
        return b".wal" in files.stdout

    async def _await_peers_ready(self, cluster: Cluster, options: Options, node: str) -> None:
        """Wait until the other members are ready for `node` to join, but at most JOIN_SECONDS.

        They are ready if a majority responds, and each one that responds lists all members. The wait is
        needed because a peer that has just started has an incomplete member list. A new member exits if it
        fetches such a list.
        """
        others = [one for one in options.nodes if one != node]
        async for _ in Polls(JOIN_SECONDS, 0.2):
            known = await asyncio.gather(
                *(self._has_complete_member_list(cluster, options, one) for one in others)
            )
            if False not in known and 2 * known.count(True) > len(options.nodes):
                return

    async def _has_complete_member_list(self, cluster: Cluster, options: Options, node: str) -> bool | None:
        """Return whether the node serves a linearizable read and its member list is complete.

        Return None if the node is down or does not respond in time.
        """
        if not cluster.is_process_running(node):
            return None
        try:
            await self._request_as_admin(cluster, node, "kv/range", _ANY_KEY)
            listed = await self._request_as_admin(cluster, node, "cluster/member/list", {})
        except TimeoutError:
            return None
        except (Refused, Indeterminate):
            return False
        return len(listed["members"]) == len(options.nodes)

    async def _try_membership_change(
        self, cluster: Cluster, nodes: Sequence[str], what: str, request: Any
    ) -> None:
        """Send a request that changes the cluster's members to the API method `what`, and ignore errors.

        The caller must read the member list to learn whether the change succeeded.
        """
        try:
            await self._request_from_any_member(cluster, nodes, what, request)
        except _FAILURES:
            await asyncio.sleep(0.2)

    async def _fetch_member_ids(self, cluster: Cluster, nodes: Sequence[str]) -> dict[str, str]:
        """Fetch etcd's member list from one of `nodes`, and return a mapping from node name to member ID."""
        listed = await self._request_from_any_member(cluster, nodes, "cluster/member/list", {})
        return {_find_member_node_name(cluster, member): member["ID"] for member in listed["members"]}

    async def _request_from_any_member(
        self, cluster: Cluster, nodes: Sequence[str], what: str, request: Any
    ) -> Any:
        """Send `request` to the API method `what` of an up-to-date member, and return the response.

        The member is the first of `nodes` that serves a linearizable read. Raises Refused if none does.
        """
        why = "no member has a quorum"
        for node in filter(cluster.is_process_running, nodes):
            with suppress(*_FAILURES):
                await self._request_as_admin(cluster, node, "kv/range", _ANY_KEY)
                try:
                    return await self._request_as_admin(cluster, node, what, request)
                except (Refused, Indeterminate) as error:
                    why = str(error)
        raise Refused(why)

    async def _request_as_admin(
        self,
        cluster: Cluster,
        node: str,
        what: str,
        request: Any,
        *,
        decoded: bool = True,
        timeout: float = 2,
    ) -> Any:
        """Send `request` to the node's API method `what` as the administrator, and return the decoded JSON
        response.

        Pass `decoded=False` to get the raw body instead, which is necessary for a streamed response.
        """
        http = HttpClient(cluster, node, CLIENT_PORT)
        gateway = GatewayConnection(http, self._get_auth_tokens(cluster, node))
        async with use_client(gateway, timeout):
            return await (gateway.call if decoded else gateway.call_without_decoding)(what, request)

    def _get_auth_tokens(self, cluster: Cluster, node: str) -> dict[str, str] | None:
        """Return the node's cached authentication tokens, by user.

        Return None for an existing cluster that the harness did not start: the harness has no accounts there.
        """
        return None if isinstance(cluster, ClusterOfExistingNodes) else self._auth_tokens.setdefault(node, {})

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> KV:
        return self._open_client(cluster, node, serializable=options.reads == "stale")

    def _open_client(self, cluster: Cluster, node: str, *, serializable: bool) -> EtcdKV:
        return EtcdKV(
            HttpClient(cluster, node, CLIENT_PORT),
            serializable=serializable,
            connect=partial(open_stream, cluster, node, CLIENT_PORT),
            tokens=self._get_auth_tokens(cluster, node),
        )

    # --- Replicated

    def list_replica_nodes(self, options: Options) -> Sequence[str]:
        return options.nodes

    async def read_local_replica(
        self, cluster: Cluster, options: Options, node: str
    ) -> Mapping[str, VersionedValue]:
        """Return the member's local copy of all keys, for comparison with the other members.

        The member's revision, lease IDs and store hash are added under the pseudo-keys `(revision)`,
        `(leases)` and `(hash)`. A pseudo-key is omitted if it could differ between healthy members in this
        run.
        """
        async with use_client(self._open_client(cluster, node, serializable=True)) as kv:
            keys = await kv.read_all_keys()
        if options.adopted:  # its other clients keep changing the revision
            return keys
        status = await self._request_as_admin(cluster, node, "kv/range", _ANY_KEY | {"serializable": True})
        leases = (await self._request_as_admin(cluster, node, "lease/leases", {})).get("leases", ())
        state = {"(revision)": status["header"]["revision"], "(leases)": sorted(one["ID"] for one in leases)}
        # Versions hash differently, and the hash of an empty store depends on the progress of its compaction.
        if keys and not options.upgrade_to:
            with suppress(NotFound):  # a 404: older gateways have no route to HashKV
                hashed = await self._request_as_admin(cluster, node, "maintenance/hashkv", {})
                state["(hash)"] = f"{hashed.get('hash', 0)}, compacted at {hashed.get('compact_revision', 0)}"
        return keys | {name: VersionedValue(value, 0) for name, value in state.items()}

    def get_fault_duration_seconds(self, options: Options) -> float:
        return 6.0  # an election takes 1 to 2 s, and as long again each time that votes split

    def get_availability_promise(self, options: Options, workload: str) -> AvailabilityPromise | None:
        """Promise service without a minority. A subclass inherits no such promise."""
        timeouts = [*map(_read_election_seconds, (options, options.apply_upgrade()))]
        if not (all(timeouts) and has_known_timing(self, Etcd, options, workload)):
            return None
        # A round takes up to two timeouts. Reads queue behind one that was sent to the lost leader, until
        # that request's timeout of 5 s and two election timeouts (ServerConfig.ReqTimeout).
        seconds = 2 * max(timeouts) * (_ELECTION_ROUNDS + 1) + 5
        return promise_majority(options.nodes, seconds, "from `election-timeout`")

    def get_max_recovery_seconds(self, options: Options) -> float:
        # An election (1 to 2 s, several if votes split), and TCP's backoff on streams that outlived a cut.
        return 15.0


def build_member_flags(cluster: Cluster, members: Sequence[str], node: str) -> dict[str, str]:
    """Return the flags that make the node one of `members`."""
    urls = {name: f"http://{cluster.address(name)}:{PEER_PORT}" for name in members}
    return {
        "--name": node,
        "--listen-client-urls": f"http://0.0.0.0:{CLIENT_PORT}",
        "--advertise-client-urls": f"http://{cluster.address(node)}:{CLIENT_PORT}",
        "--listen-peer-urls": urls[node],
        "--initial-advertise-peer-urls": urls[node],
        "--initial-cluster": ",".join(map("=".join, urls.items())),
        "--logger": "zap",
    }


def _find_member_node_name(cluster: Cluster, member: Mapping[str, Any]) -> str:
    """Return the name of the node that an entry of etcd's member list describes.

    The entry is matched by its address, because a member that has never run has no name.
    """
    nodes = {f"http://{cluster.address(node)}:{PEER_PORT}": node for node in cluster.nodes}
    return nodes[member["peerURLs"][0]]


def _convert_settings_to_flags(options: Options) -> dict[str, str]:
    """Return the settings as command-line flags."""
    return {f"--{name.lstrip('-')}": value for name, value in (options.extra or {}).items()}


def _read_election_seconds(options: Options) -> float:
    """Return the election timeout in the settings or in `--agent`, or 0 if a file may set it."""
    words = " ".join([*(options.agent or ()), *map("=".join, _convert_settings_to_flags(options).items())])
    if re.search(r"(?i)config[-_]file", words):
        return 0.0
    return max(map(int, re.findall(r"(?i)election[-_]timeout[= ](\d{1,9})", words)), default=1000) / 1000


def _is_fsync_disabled(options: Options) -> bool:
    """Return whether etcd runs with `unsafe-no-fsync`.

    The user can turn it on with `--setting`, or with a flag or an environment variable in the `--agent`
    command.
    """
    words = [
        *(options.agent or ()),
        *(f"{name}={value}" for name, value in _convert_settings_to_flags(options).items()),
    ]
    found = [re.fullmatch(r"(?:--?unsafe-no-fsync|ETCD_UNSAFE_NO_FSYNC)(?:=(.*))?", word) for word in words]
    given = [match[1] or "true" for match in found if match]
    return bool(given) and given[-1].lower() in ("1", "t", "true")  # Go's flags: the last one counts


def _find_flag_error(options: Options) -> str | None:
    """Return an error message if etcd rejects the settings as command-line flags, and otherwise None.

    This runs `etcd --version` with the flags, which etcd parses before it prints its version.
    """
    flags = [f"{name}={value}" for name, value in _convert_settings_to_flags(options).items()]
    if not flags:
        return None
    result = subprocess.run(
        [*(options.agent or ["etcd"]), *flags, "--version"], capture_output=True, text=True, check=False
    )
    why = (result.stderr or result.stdout).strip().partition("\n")[0]
    return f"etcd refuses {' '.join(flags)}: {why}" if result.returncode else None
