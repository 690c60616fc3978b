"""Deleted IDs, checks on every replica and a client program's `lifecycle`, on real Redis."""

import sys

import pytest

from splitbrain.harness.reading.report.story import read_terminal_lines
from tests.support.commands import ROOT, get_only_run, require_programs, run_test

pytestmark = pytest.mark.usefixtures("real_processes")

SERVER = "redis-server --protected-mode no --dir {data} --repl-diskless-sync-delay 0"
SYNCED = "--appendonly yes --appendfsync always"
ORDERS = """
requests_to = ["primary"]
port = 6379
failover = "500ms"
[operations]
order = "redis-cli -e rpush orders {id}"
cancel = { command = "redis-cli -e lrem orders 0 {id}", deletes = "order" }
[checks]
within = "2s"
[checks.orders]
command = "redis-cli -e lrange orders 0 -1"
exactly_once = "order"
gone = "cancel"
"""
PRIMARY = f'service.primary.command = "{SERVER} {SYNCED}"\n'
ON_REPLICAS = f'{ORDERS}service = "replica"\nevery_replica = true'


def run_redis(directory, text, *options):
    """Return the run's entry, and its story."""
    require_programs("redis-server")
    (directory / "redis.toml").write_text(text)
    found = get_only_run(run_test(directory, "--system=redis.toml", "--time-limit=6s", *options))
    return found, "\n".join(read_terminal_lines(directory / found["path"]))


@pytest.mark.nightly
def test_synced_deletions_reach_every_replica_and_stay(tmp_path):
    replicas = f'service.replica = {{ command = "{SERVER} --replicaof primary 6379", replicas = 2 }}'
    found, _ = run_redis(
        tmp_path, PRIMARY + replicas + ON_REPLICAS, "--nemesis=kill:all[start=3 duration=0.5]"
    )
    assert found["outcome"] == "valid", found["summary"]


def test_a_replica_that_forgets_its_primary_in_a_restart_differs(tmp_path):
    attach = 'command = "redis-cli -e replicaof primary 6379"'
    replicas = f"""
        service.replica = {{ command = "{SERVER} {SYNCED}", replicas = 2 }}
        setup = [{{ service = "replica-1", {attach} }}, {{ service = "replica-2", {attach} }}]
    """
    kill = "--nemesis=kill:replica-2[start=1 duration=0.2]"
    found, story = run_redis(tmp_path, PRIMARY + replicas + ON_REPLICAS, kill, "--time-limit=3s")
    assert found["symptoms"] == ["The check “orders” failed: replicas differ"], found["summary"]
    assert "the same on every replica" in story and "replica-2 lacks" in story


@pytest.mark.nightly
@pytest.mark.parametrize(("loses", "outcome"), [(None, "invalid"), ("20s", "allowed"), ("200ms", "invalid")])
def test_a_restart_from_a_snapshot_brings_deleted_ids_back(tmp_path, loses, outcome):
    text = f'service.primary.command = "{SERVER}"\nmaintenance.save = "redis-cli -e save"\n'
    if loses:
        text += f'promises.invariant = {{ unless = "crash", loses = "{loses}" }}'
    text += ORDERS.replace('exactly_once = "order"', "")
    faults = "--nemesis=maintenance[start=2 duration=0.2],kill:all[start=5 duration=0.3]"
    found, story = run_redis(tmp_path, text, faults, "--rate=40")
    assert found["outcome"] == outcome, found["summary"]
    assert "whose deletion was acknowledged: cancel" in story


@pytest.mark.nightly
def test_a_listing_with_a_limit_is_no_loss(tmp_path):
    found, _ = run_redis(tmp_path, PRIMARY + ORDERS.replace("0 -1", "0 50"), "--rate=40")
    assert (found["outcome"], "51 rows look like a page limit" in found["summary"]) == ("unknown", True)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("flags", "outcome"), [(SYNCED, "valid"), ("", "invalid")], ids=["synced", "unsaved"]
)
def test_a_client_program_runs_lifecycle(tmp_path, flags, outcome):
    pytest.importorskip("redis")
    text = f"""
        command = "{SERVER} {flags}"
        nodes = 1
        client = "{sys.executable} {ROOT}/docs/examples/clients/objects.py"
        lifecycle.hash = {{ put = "HSET", remove = "HDEL", clear = ["DEL", "UNLINK"] }}
    """
    found, _ = run_redis(tmp_path, text, "--nemesis=kill:leader[start=4 duration=0.3]")
    assert found["outcome"] == outcome, found["summary"]
    assert "another node" not in (tmp_path / found["path"] / "history.jsonl").read_text()
