"""NATS JetStream's adapter: what the library's errors mean, and its settings."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from splitbrain.harness.history.op import has_version_with_two_values
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Disconnected, Indeterminate, Refused
from splitbrain.harness.systems.nats import admin as nats_admin
from splitbrain.harness.systems.nats import settings as nats_settings
from splitbrain.harness.systems.nats.adapter import Nats
from splitbrain.harness.systems.nats.client import BUCKET, STREAM, NatsClient, translate_errors
from splitbrain.harness.systems.nats.log import LOG
from tests.support.commands import run_test

NODES = ("n1", "n2", "n3")


def test_only_what_no_server_has_taken_is_refused() -> None:
    errors = pytest.importorskip("nats.errors")
    streams = pytest.importorskip("nats.js.errors")
    expected = (
        (errors.NoRespondersError(), Refused),
        (streams.NoStreamResponseError(), Refused),
        (streams.KeyWrongLastSequenceError(description="wrong last sequence: 7"), Refused),
        (errors.ConnectionClosedError(), Disconnected),
        (errors.TimeoutError(), Indeterminate),
        (errors.UnexpectedEOF(), Indeterminate),
        (streams.ServiceUnavailableError(code=503), Indeterminate),
        (ConnectionResetError("reset by peer"), Indeterminate),
    )
    for error, outcome in expected:
        with pytest.raises((Refused, Indeterminate)) as raised, translate_errors():
            raise error
        assert raised.type is outcome, error


def test_a_single_server_runs_without_a_cluster():
    options = Options(NODES[:1], servers=1, extra={"cluster.pool_size": "1"})
    assert "cluster" not in nats_settings.render_config(options, name="n1", address="a", routes=[], store="d")


def test_a_stream_cannot_have_more_replicas_than_there_are_nodes() -> None:
    for replicas in ("5", "2", "many"):
        said = Nats().find_setup_problem(Options(NODES, servers=3, extra={"replicas": replicas}))
        assert said is not None and "replicas" in said


@pytest.mark.parametrize("request_error", ["TimeoutError", "NoRespondersError"])
@pytest.mark.parametrize(
    ("messages", "has_consumer", "is_empty"),
    [(None, False, True), (0, False, True), (3, False, False), (0, True, False)],
)
def test_a_destroyed_stream_is_an_empty_queue(
    request_error: str, messages: int | None, has_consumer: bool, is_empty: bool
) -> None:
    """Only then can the checker report its messages as lost."""
    missing = pytest.importorskip("nats.js.errors").NotFoundError()
    stream = SimpleNamespace(state=SimpleNamespace(messages=messages))
    streams = SimpleNamespace(
        stream_info=AsyncMock(side_effect=[missing if messages is None else stream]),
        consumer_info=AsyncMock(side_effect=None if has_consumer else missing),
    )
    request = AsyncMock(side_effect=getattr(pytest.importorskip("nats.errors"), request_error))
    client = NatsClient(SimpleNamespace(request=request, jetstream=lambda **_: streams))
    if is_empty:
        assert asyncio.run(client.dequeue("queue")) is None
    else:
        with pytest.raises(Refused):
            asyncio.run(client.dequeue("queue"))


def test_a_message_whose_acknowledgement_times_out_is_reported_as_received():
    timeout = pytest.importorskip("nats.errors").TimeoutError
    message = SimpleNamespace(reply="ack", data=b"7", ack_sync=AsyncMock(side_effect=timeout))
    client = NatsClient(SimpleNamespace(request=AsyncMock(return_value=message), jetstream=lambda **_: None))
    with pytest.raises(Indeterminate) as doubt:
        asyncio.run(client.dequeue("queue"))
    assert doubt.value.received == 7


def with_settings(**extra):
    return Options(NODES, servers=3, extra={name.replace("__", "."): value for name, value in extra.items()})


needs_nats = pytest.mark.skipif(
    Nats().find_setup_problem(with_settings()) is not None, reason="NATS is not installed"
)


def test_a_dotted_setting_joins_the_adapters_block():
    options = with_settings(sync_interval="Always", cluster__pool_size="1", stream__compression="s2")
    text = nats_settings.render_config(options, name="n1", address="a", routes=[], store="data")
    assert 'jetstream {\n  sync_interval: "always"\n  store_dir: "data"\n}' in text
    assert text.count("cluster {") == 1 and "  pool_size: 1\n" in text and "compression" not in text


@pytest.mark.parametrize(
    ("extra", "message"),
    [
        ({"port": "1"}, "the adapter sets port"),
        ({"jetstream": "{}"}, "the adapter sets jetstream"),
        ({"tls": "{}", "tls__timeout": "1"}, "both as a whole"),
        ({"payload_bytes": "1kB"}, "payload_bytes is a number"),
        pytest.param({"jetstream__nonsense": "1"}, 'unknown field "nonsense"', marks=needs_nats),
    ],
)
def test_a_wrong_setting_is_named(extra, message):
    assert message in Nats().find_setup_problem(with_settings(**extra))


@pytest.mark.parametrize(
    ("extra", "faults"),
    [
        ({"stream__compression": "s2"}, ["power cut"]),
        ({"stream__storage": "file"}, ["power cut"]),
        ({"stream__storage": "memory"}, ["power cut", "crash"]),
        ({"stream__max_msgs": "5"}, None),
    ],
)
def test_a_stream_loses_messages_only_in_a_named_fault_or_promises_nothing(extra, faults):
    promise = Nats().promises(with_settings(**extra)).get("stream")
    assert (promise and [one.after for one in promise.unless]) == faults
    assert promise is None or promise.given


def test_recovery_from_a_power_cut_is_promised_only_with_every_write_synced():
    assert [one.recovers for one in Nats().promises(with_settings())["stream"].unless] == [False]
    assert not Nats().promises(with_settings(jetstream__sync_interval="always"))["stream"].unless


def test_a_stream_that_cannot_be_placed_yet_is_created_again():
    client = AsyncMock(create_streams=AsyncMock(side_effect=[Refused("no suitable peers"), {"name": "log"}]))
    cluster = SimpleNamespace(create_client_in_network=AsyncMock(return_value=client), address=str)
    assert asyncio.run(Nats()._create_streams(cluster, with_settings(), {})) == {"name": "log"}


def admin_of(monkeypatch, followers, last_seqs):
    """Return the operator of a cluster in which n1 leads the log."""

    async def monitor(cluster, node, path):
        peers = [{"name": name, "current": is_current} for name, is_current in followers.items()]
        state = {"messages": 1, "bytes": 9, "last_seq": last_seqs[NODES.index(node)]}
        log = {"name": "log", "state": state, "cluster": {"leader": "n1", "replicas": peers}}
        return {"status": "ok", "account_details": [{"stream_detail": [log]}]}

    monkeypatch.setattr(nats_admin, "fetch_monitoring_data", monitor)
    return nats_admin.NatsAdmin(SimpleNamespace(is_process_running=lambda _: True), with_settings())


PEERS = [{"name": "n1", "current": False}, {"name": "n3", "current": True}]


@pytest.mark.parametrize(
    ("replicas", "groups", "leader"),
    [
        (3, {"n1": {"leader": "n1"}}, None),
        (3, {"n1": {"leader": "n1"}, "n2": {"leader": "n2", "raft_group": "S-R3F", "replicas": PEERS}}, "n2"),
        (3, {"n1": {"leader": "n1"}, "n2": {"leader": "n2", "replicas": PEERS}}, "n2"),
        (1, {"n1": {"leader": "n1"}}, "n1"),
    ],
    ids=["alone", "beside the leader", "version 2.9", "unreplicated"],
)
def test_a_server_without_a_raft_node_leads_only_an_unreplicated_stream(
    monkeypatch, replicas, groups, leader
):
    async def monitor(cluster, node, path):
        log = {"name": "log", "state": {"last_seq": 1}, "cluster": groups[node]}
        if "config=true" in path:
            log["config"] = {"num_replicas": replicas}
        return {"account_details": [{"stream_detail": [log]}]}

    monkeypatch.setattr(nats_admin, "fetch_monitoring_data", monitor)
    admin = nats_admin.NatsAdmin(SimpleNamespace(is_process_running=groups.__contains__), with_settings())
    assert asyncio.run(admin.find_leader()) == leader


def test_the_report_knows_the_stream_of_each_workload():
    streams = {"queue": STREAM, "register": f"KV_{BUCKET}", "stream": LOG}
    assert Nats.leadership.group_by_workload == streams


def test_only_the_peers_of_a_stream_are_compared(monkeypatch):
    admin = admin_of(monkeypatch, {"n2~1": True}, [7, 6, 3])
    assert [asyncio.run(admin.fetch_stream_sizes(node))["log"][1] for node in NODES] == [7, 6, 7]


@pytest.mark.parametrize("operation", nats_admin.MOVES)
def test_no_replica_is_removed_while_another_lags(monkeypatch, operation):
    admin = admin_of(monkeypatch, {"n2": True, "n3": False}, [7, 7, 3])
    assert not asyncio.run(admin.can_tolerate_server_loss())
    with pytest.raises(Refused, match="all current"):
        asyncio.run(admin.run_maintenance("n1", operation))


@needs_nats
@pytest.mark.nightly
def test_a_real_stream_is_read_back_from_every_server(tmp_path):
    options = "--system=nats --workload=stream --nemesis=maintenance:backup --nodes=3 --time-limit=4"
    command = [
        sys.executable,
        "-m",
        "splitbrain.harness.cli",
        "test",
        *options.split(),
        f"--store={tmp_path}",
    ]
    subprocess.run(command, check=True, capture_output=True)
    assert "on n1, n2, n3 missed none" in (tmp_path / "latest" / "verdicts.json").read_text()


@needs_nats
@pytest.mark.nightly
def test_a_reload_reaches_only_its_own_server(tmp_path):
    options = "--system=nats --workload=stream --nodes=3 --time-limit=3"
    run_test(tmp_path, *options.split(), "--nemesis=maintenance:reload:n2[start=1 duration=0.5]")
    logs = {node: (tmp_path / "store/latest/nodes" / node / "log").read_text() for node in NODES}
    assert [node for node in NODES if "Reloaded server configuration" in logs[node]] == ["n2"]


@pytest.mark.parametrize(("stream", "is_conflict"), [("log", True), ("bucket-0", False), ("stream-1", False)])
def test_a_replica_that_lags_behind_a_purge_has_not_diverged(monkeypatch, stream, is_conflict):
    async def monitor(cluster, node, path):
        state = {"last_seq": 7, "messages": 3 * (node == "n2"), "bytes": 0, "consumer_count": 0}
        group = {"leader": "n1", "replicas": [{"name": "n2", "current": True}]}
        return {"account_details": [{"stream_detail": [{"name": stream, "state": state, "cluster": group}]}]}

    monkeypatch.setattr(nats_admin, "fetch_monitoring_data", monitor)
    admin = nats_admin.NatsAdmin(SimpleNamespace(is_process_running=bool), with_settings())
    copies = {node: asyncio.run(admin.fetch_stream_sizes(node))[stream] for node in NODES}
    assert copies["n1"] != copies["n2"]
    assert has_version_with_two_values(copies) == is_conflict
