"""Each invariant of the shell rejects an agent with one changed line, and accepts the unchanged agent."""

import __future__

import inspect
import pkgutil
import sys
import textwrap

import pytest

from splitbrain.harness.scenarios.scenario import Fault, Scenario, simulate, simulate_seed
from splitbrain.harness.scenarios.script import Invocation
from splitbrain.harness.simulation.sweep import SweepPlan
from splitbrain.impl.simulation import watch
from tests.impl.simulation.docstrings import list_invariants


def build(*faults, nodes=3, seconds=6.0, **fields):
    steps = [("write", "x", n) if n % 2 else ("read", "x") for n in range(int(15 * seconds))]
    operations = [Invocation(n / 15, n // 2 % nodes, *step) for n, step in enumerate(steps)]
    fields = {"workload": "register", "servers": nodes, "operations": operations, "final": False} | fields
    return Scenario(nodes=nodes, concurrency=nodes, time_limit=seconds, faults=list(faults), **fields)


def change(name, *nodes):
    return Fault(1.5, "start-membership", {"change": name, "nodes": list(nodes)})


LEAVING = {"leave_on_terminate": "true"}
WAN = {"workload": "cross-dc", "nodes": 4, "servers": 2, "datacenters": 2, "operations": []}
PROMISED = {"nodes": ["n1", "n2", "n3"], "step": "sent", "record": "founding", "boot": 0.1, "again": False}
SCENARIOS = {
    "quiet": build(seconds=1.0),
    "leased": build(Fault(0.5, "start-partition", "leader"), reads="default"),
    "isolated": build(Fault(0.5, "start-partition", "leader"), seconds=8.0),
    "writing": build(
        Fault(0.5, "start-partition", "leader"),
        operations=[Invocation(0.6, n, "write", "x", n) for n in range(3)],
        healed=6.0,
    ),
    "dead": build(Fault(0.5, "start-kill", "leader"), seconds=12.0),
    "authorizing": build(
        Fault(0.0, "start-kill", "all"),
        Fault(0.1, "stop-kill"),
        operations=[Invocation(0.5, n, "write", "x", n) for n in range(3)],
        extra={"features": "acl"},
    ),
    "two replaced": build(change("replace-minority", "n1", "n2"), nodes=5, seconds=12.0),
    "left": build(change("restart-minority", "n1"), extra=LEAVING, seconds=12.0),
    "dead and left": build(
        Fault(0.0, "start-kill", {"nodes": ["n2"]}),
        Fault(7.0, "start-membership", {"change": "restart", "nodes": ["n1"]}),
        extra=LEAVING,
        seconds=12.0,
    ),
    "federated": build(change("restart", "n12"), extra=LEAVING, **WAN),
    "remote dead": build(
        Fault(0.0, "start-kill", {"nodes": ["n21", "n22"]}),
        **WAN | {"operations": [Invocation(0.1, 0, "read", "dc2/x")]},
    ),
    "keyring": build(
        Fault(0.5, "start-maintenance", {"nodes": ["n1"], "condition": "key-rotation"}),
        extra={"features": "encrypt"},
    ),
    "watching": build(
        Fault(6.0, "start-kill", {"nodes": ["n1"]}),
        Fault(12.0, "stop-kill"),
        nodes=2,
        servers=1,
        seconds=40.0,
        extra={"features": "discovery"},
    ),
    "compacting": build(
        extra={"raft_snapshot_threshold": "8", "raft_snapshot_interval": "1s", "raft_trailing_logs": "4"}
    ),
    "paused": build(Fault(0.5, "start-pause", {"nodes": ["n1"]}), Fault(4.0, "stop-pause")),
    "resolving": build(
        Fault(0.0, "start-kill", {"nodes": ["n1"]}),
        workload="agent",
        nodes=2,
        servers=1,
        seconds=25.0,
        operations=[Invocation(10.0, 1, "example", "DNS for the zone")],
    ),
    "lagging": build(
        Fault(0.0, "start-kill", {"nodes": ["n3"]}),
        Fault(4.0, "stop-kill"),
        seconds=10.0,
        extra={"raft_snapshot_threshold": "8", "raft_snapshot_interval": "1s", "raft_trailing_logs": "4"},
    ),
    "stale": build(Fault(0.5, "start-kill", {"nodes": ["n1", "n2"]}), reads="stale"),
    "non-voter": build(
        change("replace", "n2"),
        Fault(2.5, "start-partition", {"cut": [["n1", "n2"], ["n2", "n1"], ["n2", "n3"], ["n3", "n2"]]}),
        reads="stale",
        seconds=8.0,
    ),
    "client": build(Fault(0.5, "start-kill", {"nodes": ["n1", "n2"]}), nodes=4, servers=3),
    "no local leader": build(
        Fault(0.0, "start-kill", {"nodes": ["n11"]}),
        **WAN | {"operations": [Invocation(3.0, 1, "read", "dc2/x")], "seconds": 9.0},
    ),
    "unjoined": build(extra={"retry_join_wan": "[]"}, **WAN),
    "forming": build(startup=[Fault(0.0, "start-crash-point", PROMISED), Fault(2.0, "stop-crash-point")]),
}

CASES = [
    (
        "Durable Promises",
        "quiet",
        "server.bootstrap:Bootstrapper.handle_prepare_request",
        "await self._save_paxos_state",
        "self._ledger = ",
    ),
    (
        "Synced Before Sent",
        "quiet",
        "server.driver:Driver._enqueue_write",
        "not write.effects.must_sync and",
        "",
    ),
    (
        "Current Permissions",
        "authorizing",
        "server.routing:Router._wait_until_state_is_current",
        "not self.driver.has_lease()",
        "False",
    ),
    ("Hop Limit", "quiet", "server.routing:Router._forward_to_leader", "forwarded=True", "forwarded=False"),
    (
        "Read Quorum",
        "two replaced",
        "raft:Raft._find_last_confirmed_heartbeat_round",
        "_voting_progress",
        "_progress.values()",
    ),
    ("Election Quorum", "quiet", "raft:Raft._count_vote", "self._quorum", "1"),
    ("Commit Quorum", "two replaced", "raft:Raft._maybe_commit", "_voting_progress", "_progress.values()"),
    ("Lease Quorum", "leased", "server.driver:Driver.has_lease", "return self", "return True or self"),
    (
        "Verified Reads",
        "quiet",
        "server.queries:QueryExecutor._verify_leadership_for_read",
        "options.consistency",
        "'default'",
    ),
    (
        "Queries Block",
        "watch",
        "server.queries:QueryExecutor._execute_blocking_query",
        "index > options",
        "index >= options",
    ),
    (
        "Commits Are Applied",
        "quiet",
        "server.driver:Driver._apply_to_state_machine",
        "elif effects.apply",
        "elif False",
    ),
    (
        "Proposals End",
        "writing",
        "server.driver:Driver._fail_pending_proposals",
        "not future.done()",
        "False",
    ),
    (
        "Duties Follow Leadership",
        "isolated",
        "server.leadership:LeaderTaskSupervisor._run_tasks_while_leader",
        "task.cancel()",
        "pass",
    ),
    (
        "Duties Follow Leadership",
        "quiet",
        "server.leadership:LeaderTaskSupervisor._run_tasks_while_leader",
        "await self._driver.wait_for_read_barrier()",
        "pass",
    ),
    (
        "One Change at a Time",
        "two replaced",
        "raft:Raft._raise_unless_configuration_can_change",
        "> self.commit_index",
        "< 0",
    ),
    (
        "Changes Keep a Quorum",
        "dead and left",
        "server.membership:choose_configuration_change",
        "> len(voters)",
        ">= len(voters)",
    ),
    (
        "Voters Are Stable",
        "two replaced",
        "server.reconciling:NonVoterStabilityTracker.update_promotable_servers",
        ">= needed_ns",
        ">= 0",
    ),
    (
        "Removals Are Justified",
        "dead",
        "server.membership:choose_configuration_change",
        "len(voters) % 2 == 0",
        "True",
    ),
    (
        "Removals Happen",
        "left",
        "server.membership:choose_configuration_change",
        "wanted += removable",
        "pass",
    ),
    (
        "Promises Are Kept",
        "forming",
        "server.bootstrap:Bootstrapper.handle_prepare_request",
        "PromiseResponse(self._ledger,",
        "PromiseResponse(self._ledger if ballot.round < 2 else PaxosState(),",
    ),
    (
        "One Initial Configuration",
        "forming",
        "server.bootstrap:Bootstrapper.try_to_form_cluster",
        "AnnounceDecision(decided)",
        "AnnounceDecision(Configuration(decided.servers[:2]))",
    ),
    (
        "Writes Are Sent Once",
        "isolated",
        "server.routing:Router._attempt_rpc",
        "has_side_effects(request)",
        "False",
    ),
    (
        "Handlers Write Once",
        "isolated",
        "http.exchange:HttpExchange.apply_command",
        "    return (await",
        "    try:\n"
        "        return (await self.agent.send_request(command, options)).result\n"
        "    except Exception:\n"
        "        return (await",
    ),
    (
        "Unreachable Means Unsent",
        "isolated",
        "server.rpc:_RpcClient._fail_calls",
        "ConnectionLost",
        "ServerUnreachable",
    ),
    (
        "Faithful Forwarding",
        "quiet",
        "server.routing:Router._forward_to_leader",
        "request, options, forwarded",
        "request, DEFAULT, forwarded",
    ),
    (
        "Requests Are Held",
        "isolated",
        "server.routing:Router._request_with_retries",
        "began_ns + hold_ns",
        "began_ns",
    ),
    (
        "Calls Are Abandoned",
        "isolated",
        "server.rpc:RpcClientPool.abandon_connection",
        "client is None",
        "True",
    ),
    (
        "Calls Are Cancelled",
        "isolated",
        "server.rpc:_RpcClient.call",
        "frames.send(_encode(RpcCancellation(call_id)))",
        "pass",
    ),
    (
        "Every Server Is Tried",
        "remote dead",
        "server.routing:Router._forward_to_datacenter",
        "list(servers)",
        "list(servers)[:1]",
    ),
    ("Pool Members", "federated", "server.wan:WanPool.__init__", "}.{config", "}-{config"),
    ("Routes Follow Gossip", "dead", "server.agent:Agent._on_members_changed", '== "alive"', '!= "left"'),
    ("Flood Join", "unjoined", "server.wan:WanPool._find_missing_servers", '== "alive"', '== "failed"'),
    ("Leaves Every Pool", "federated", "server.agent:Agent.leave", "self._list_pools()", "[self._pool]"),
    (
        "Durable Registrations",
        "services",
        "server.local:LocalState.deregister_service",
        "(services, self",
        "(self.services, self",
    ),
    (
        "Changes Wake the Sync",
        "services",
        "server.local:LocalState.deregister_service",
        "self._notify_state_changed()",
        "pass",
    ),
    (
        "Durable Keyring",
        "keyring",
        "server.keyring:GossipKeyring.handle_keyring_query",
        "file(changed)",
        "file(self._keyring)",
    ),
    ("Changes Raise the Index", "model", "features.kv:DeleteTree.apply", "if self.prefix:", "if False:"),
    ("Changes Wake Queries", "quiet", "state:StateMachine.apply", "self.store.wake_triggered_watches()", ""),
    (
        "Cached Tokens Expire",
        "tokens",
        "server.guard:AclGuard._resolve_token_with_cache",
        "< self",
        "< 9 * self",
    ),
    (
        "Watches Skip Repeats",
        "watching",
        "watches.plan:RunningWatchState.record_failure_and_get_delay",
        "+= 1",
        "+= 1; self._index = 0",
    ),
    (
        "Syncs Survive",
        "quiet",
        "storage:Storage._write_pending_records",
        "await self._disk.sync(file)",
        "pass",
    ),
    (
        "Syncs Survive",
        "compacting",
        "storage:Storage._begin_segment",
        "Batch(self._hard_state,",
        "Batch(None,",
    ),
    ("Syncs Survive", "compacting", "storage:Storage._drop_segments_covered_by_snapshot", "- len(kept)", ""),
    ("Timers Run in Full", "leases", "features.sessions:expire_sessions", "TTL_FACTOR *", "0.5 *"),
    ("Timers Expire", "leases", "features.sessions:expire_sessions", "TTL_FACTOR *", "9 *"),
    (
        "Blocked Queries Return",
        "watch",
        "server.queries:QueryExecutor._execute_blocking_query",
        "(name, changed.set)",
        "(name, changed.clear)",
    ),
    (
        "Changes Are Synced",
        "services",
        "server.local:LocalState.run_catalog_sync_loop",
        "self._changed.wait()",
        "clock.sleep(pause_ns)",
    ),
    (
        "Durable Tokens",
        "configuration",
        "server.agent_tokens:AgentTokens.set_token",
        "dict(overriding",
        "dict(self._api_tokens",
    ),
    (
        "Updates Take Effect",
        "dead",
        "gossip.swim:Swim._handle_dead_update",
        "self._broadcast(update)",
        "pass",
    ),
    (
        "Accusations Are Refuted",
        "paused",
        "gossip.swim:Swim._refute_accusation",
        "self._broadcast_alive()",
        "pass",
    ),
    ("Clocks Pass Messages", "quiet", "gossip.serf:LamportClock.advance_past", "time + 1", "time"),
    (
        "Outages Are Not Absences",
        "resolving",
        "dns.answers:_DnsLookup._query_allowing_stale_reads",
        "str(error).endswith(NO_PATH)",
        "True",
    ),
    (
        "Isolated Leaders Step Down",
        "isolated",
        "raft:Raft._tick_leader",
        "not self._has_quorum_contact()",
        "False",
    ),
    (
        "Followers Campaign",
        "dead",
        "raft:Raft._send_pre_vote_requests",
        "if voter !=",
        "if self.term < 2 and voter !=",
    ),
    (
        "Entries Are Synced",
        "quiet",
        "server.driver:Driver._enqueue_write",
        "self._writer_woken.set()",
        "self.core.last_index < 4 and self._writer_woken.set()",
    ),
    ("Leaders Commit", "quiet", "raft:Raft._can_commit", "return ", "return index < 4 and "),
    (
        "Followers Catch Up",
        "lagging",
        "raft:Raft._maybe_send_snapshot",
        "self._is_follower_responsive(progress)",
        "False",
    ),
    (
        "Leaders Serve",
        "quiet",
        "server.driver:Driver._execute_effects",
        "self._complete_read_barriers()",
        "pass",
    ),
    (
        "Snapshots Are Faithful",
        "lagging",
        "raft.assembly:SnapshotAssembler.take_complete_snapshot",
        "bytes(self._data)",
        "bytes(self._data[1:])",
    ),
    (
        "Snapshots Are Faithful",
        "compacting",
        "state.machine:StateMachine.capture_view",
        "table.schema.name, table.index",
        "table.schema.name, 1",
    ),
    (
        "Damage Is Told Apart",
        "quiet",
        "storage.format:_is_torn_tail",
        "return len(data) < end",
        "return False",
    ),
    ("Damage Is Told Apart", "compacting", "storage.format:_is_payload_intact", "return ", "return True or "),
    (
        "Freshness Is Truthful",
        "stale",
        "server.queries:QueryExecutor._make_reply",
        "1_000_000",
        "1_000_000_000",
    ),
    (
        "Freshness Is Truthful",
        "non-voter",
        "server.queries:QueryExecutor._make_reply",
        "leader is not None",
        "leader is not None and self._driver.core._is_voter",
    ),
    (
        "Freshness Is Truthful",
        "non-voter",
        "raft:Raft.tick",
        "self.leader = None",
        "self._election_deadline_ns = now_ns + 10**9",
    ),
    (
        "Headers Are Truthful",
        "stale",
        "http.exchange:make_freshness_headers",
        "if reply.known_leader",
        "if True",
    ),
    ("Faithful Forwarding", "quiet", "server.rpc:_RpcClient._complete_call", "message.index", "1"),
    (
        "Requests Find Their Server",
        "stale",
        "server.routing:Router._handle_request_as_server",
        'options.consistency == "stale"',
        "False",
    ),
    (
        "Requests Find Their Server",
        "client",
        "server.servers:ServerList.mark_failed",
        "self._servers.append(self._servers.pop(0))",
        "pass",
    ),
    (
        "Requests Proceed",
        "no local leader",
        "server.routing:Router._request_with_retries",
        "if self._is_for_other_datacenter(options)",
        "if self.core.leader and self._is_for_other_datacenter(options)",
    ),
    ("Only Entries Change State", "append", "features.txn:is_read_only", "not any(", "not all("),
    (
        "Tickers Keep Running",
        "dead",
        "gossip.memberlist:Memberlist.take_effects",
        "self._has_broadcasts()",
        "False",
    ),
    (
        "Intents Take Effect",
        "left",
        "gossip.serf:Gossip._handle_leave_intent",
        'record.status = "leaving"',
        "pass",
    ),
    (
        "Events Are Delivered",
        "events",
        "gossip.serf:Gossip._handle_user_event",
        "return True",
        "return False",
    ),
    (
        "Members Stay",
        "dead",
        "gossip.swim:Swim._handle_suspect_update",
        "min_ns=min_ns,",
        "min_ns=min_ns // 2,",
    ),
    (
        "Updates Take Effect",
        "federated",
        "gossip.swim:Swim._handle_alive_update",
        "meta_was != update.meta",
        "False",
    ),
]
"""The invariant, a scenario or a workload, and the function with its old and new text."""


def plant(monkeypatch, place, old, new):
    function = pkgutil.resolve_name(f"splitbrain.impl.{place}")
    source, defined = textwrap.dedent(inspect.getsource(function)), {}
    assert source.count(old) == 1
    code = compile(source.replace(old, new), place, "exec", __future__.annotations.compiler_flag)
    exec(code, vars(sys.modules[function.__module__]), defined)
    monkeypatch.setattr(function, "__code__", defined[function.__name__].__code__)


def run(name):
    if name in SCENARIOS:
        return simulate(SCENARIOS[name])
    plan = SweepPlan(workloads=(name,), nemesis="none", nodes=3, servers=1 if name == "tokens" else 3)
    return simulate_seed(plan.build_test_record(name, 0))


@pytest.mark.parametrize("case", CASES, ids=lambda case: case[0])
@pytest.mark.nightly(keep=5)
def test_an_invariant_rejects_a_changed_line(monkeypatch, case):
    invariant, name, *bug = case
    plant(monkeypatch, *bug)
    assert run(name).failure == f"invalid: {invariant}"


def test_every_invariant_has_a_case():
    assert {case[0] for case in CASES} == list_invariants()


@pytest.mark.parametrize("name", SCENARIOS)
@pytest.mark.nightly(keep=2)
def test_the_invariants_accept_the_agent_and_do_not_change_its_run(monkeypatch, name):
    checked = run(name)
    assert checked.results.outcome != "invalid", checked.results.summary
    monkeypatch.setattr(watch, "is_left_to_other_checks", lambda make: True)
    unchecked = run(name)
    assert (checked.trace, list(checked.history.ops)) == (unchecked.trace, list(unchecked.history.ops))
