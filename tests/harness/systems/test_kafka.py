"""Kafka's promises and settings. tests/end_to_end/test_kafka.py has the tests that need a broker."""

from unittest.mock import Mock

import pytest

from splitbrain.harness.assembly import explain_missing_promise
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.kafka import Kafka
from splitbrain.harness.systems.kafka.client import KafkaClient
from splitbrain.workloads.kafka_groups import KafkaTransactions


def build_options(*settings, nodes=3, **fields):
    extra = dict(one.split("=") for one in settings)
    return Options(("n1", "n2", "n3")[:nodes], nodes, extra=extra, **fields)


@pytest.mark.parametrize(
    ("options", "is_given", "survives_crashes"),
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
def test_the_promises_follow_the_settings(options, is_given, survives_crashes):
    promises = Kafka().promises(options)
    assert ("kafka-txn" in promises) == (options.extra.get("acks") != "1")
    for promise in promises.values():
        assert promise.given == is_given
        assert all(one.after != "crash" for one in promise.unless) == survives_crashes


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


def test_an_assignment_during_close_does_not_query_the_ended_group(monkeypatch):
    """The real library deadlocks then, but only in a race with its own thread."""
    member = Mock(**{"poll.return_value": None})
    monkeypatch.setattr("confluent_kafka.Consumer", lambda config: member)
    client = KafkaClient("", True)
    client.poll_group()
    member.close.side_effect = lambda: member.subscribe.call_args.kwargs["on_assign"](member, [])
    client.close()
    assert (member.close.call_count, member.consumer_group_metadata.call_count) == (1, 0)


def test_a_missing_promise_names_the_setting_that_rules_it_out():
    test = Mock(
        system=Kafka(), options=build_options("acks=1", "log.roll.ms=1000"), workload=KafkaTransactions()
    )
    test.promise = None
    assert "for kafka-txn with --setting=acks=1;" in explain_missing_promise(test)
