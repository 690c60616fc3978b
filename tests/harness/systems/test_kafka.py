"""Kafka's promises and settings. tests/end_to_end/test_kafka.py has the tests that need a broker."""

import asyncio
import subprocess
import sys
from unittest.mock import AsyncMock, Mock

import pytest

from splitbrain.harness.assembly import explain_missing_promise
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.kafka import Kafka, adapter
from splitbrain.harness.systems.kafka.client import TOPIC
from splitbrain.harness.systems.kafka.metadata import Metadata, Partition
from splitbrain.workloads.kafka_groups import KafkaTransactions


def build_options(*settings, nodes=3, **fields):
    extra = dict(one.split("=") for one in settings)
    return Options(("n1", "n2", "n3")[:nodes], nodes, extra=extra, **fields)


@pytest.mark.parametrize(
    ("options", "survives_failovers", "survives_crashes"),
    [
        (build_options(), True, True),
        (build_options("acks=-1", "min.insync.replicas=3"), True, True),
        (build_options("acks=1"), False, True),
        (build_options("unclean.leader.election.enable=TRUE"), False, True),
        (build_options(upgrade_to=["unclean.leader.election.enable=true"]), False, True),
        (build_options("min.insync.replicas=1"), True, False),
        (build_options(nodes=1), True, False),
    ],
)
def test_the_promises_follow_the_settings(options, survives_failovers, survives_crashes):
    promises = Kafka().promises(options)
    assert ("kafka-txn" in promises) == (options.extra.get("acks") != "1")
    for promise in promises.values():
        faults = {one.after for one in promise.unless}
        assert promise.given
        assert ("failover" not in faults) == survives_failovers
        assert ("crash" not in faults) == (survives_crashes and survives_failovers)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (build_options(), "--agent or KAFKA_HOME"),
        (build_options(agent=["/nowhere"]), "/nowhere has no kafka_2"),
        (build_options("acks=0"), "there are all, -1, 1"),
        (build_options("min.insync.replicas=2", nodes=1), "needs --nodes=2"),
        (build_options(upgrade_to=["acks=1"]), "does not change acks"),
    ],
)
def test_a_mistake_is_reported_with_its_remedy(monkeypatch, options, message):
    monkeypatch.delenv("KAFKA_HOME", raising=False)
    assert message in Kafka().find_setup_problem(options)


def test_a_promise_that_is_not_given_names_the_setting():
    assert "even with acks=1" in str(Kafka().promises(build_options("acks=1"))["kafka"])


@pytest.mark.parametrize(
    ("partition", "condition"),
    [
        (Partition(1, {1, 2, 3}, {1, 2, 3}), None),
        (Partition(-1, {1, 2, 3}, {1, 2, 3}), "no leader"),
        (Partition(1, {1}, {1}), "only 1 replicas"),
        (Partition(1, {1, 2, 3}, {1, 2}), "out of sync"),
    ],
)
def test_recovery_needs_a_leader_and_every_replica(monkeypatch, partition, condition):
    monkeypatch.setattr(
        adapter, "fetch_metadata", AsyncMock(return_value=Metadata(3, {(TOPIC, 0): partition}))
    )
    found = asyncio.run(Kafka().has_finished_recovering(None, build_options()))
    assert condition in found.condition if condition else found is True


CLOSE_DURING_REBALANCE = """
import time
from concurrent.futures import ThreadPoolExecutor
from confluent_kafka import Producer
from splitbrain.harness.systems.kafka.client import TOPIC, KafkaClient

for _ in range(3):
    server = Producer({"test.mock.num.brokers": 1})
    [broker] = server.list_topics(TOPIC, 30).brokers.values()
    members = [KafkaClient(f"{broker.host}:{broker.port}", True) for _ in range(20)]
    members[0].create_group()
    for member in members:
        member.poll_group()
    time.sleep(5)  # each gets an assignment
    for member in members[::2]:
        member.poll_group()
    del server
    time.sleep(4.5)  # their sessions expire
    list(ThreadPoolExecutor(20).map(KafkaClient.close, members))
"""


@pytest.mark.nightly
def test_closing_members_with_a_pending_rebalance_does_not_freeze_their_process():
    done = subprocess.run([sys.executable, "-c", CLOSE_DURING_REBALANCE], timeout=100, check=False)
    assert done.returncode == 0


CREATE_CLIENTS = """
from confluent_kafka import Producer
from splitbrain.harness.systems.kafka import client

client._COMMON["log_level"] = 7
server = Producer({"test.mock.num.brokers": 1})
[broker] = server.list_topics(client.TOPIC, 30).brokers.values()
one = client.KafkaClient(f"{broker.host}:{broker.port}", True)
for role in client._BY_ROLE:
    one._get_consumer(role)
one._open_producer({"enable.idempotence": True})
one.close()
"""


def test_the_library_has_no_warning_about_the_clients_settings():
    pytest.importorskip("confluent_kafka")
    done = subprocess.run([sys.executable, "-c", CREATE_CLIENTS], capture_output=True, text=True, check=True)
    assert "Mock cluster enabled" in done.stderr and "CONFWARN" not in done.stderr


def test_a_missing_promise_names_the_setting_that_rules_it_out():
    test = Mock(
        system=Kafka(), options=build_options("acks=1", "log.roll.ms=1000"), workload=KafkaTransactions()
    )
    test.promise = None
    assert "for kafka-txn with --setting=acks=1;" in explain_missing_promise(test)
