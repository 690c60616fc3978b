"""Real Kafka brokers, from the distribution or the jars in KAFKA_HOME."""

import asyncio

import pytest

from splitbrain import Indeterminate, Options
from splitbrain.harness.systems.kafka import Kafka
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.support.commands import get_only_run, run_test
from tests.support.privileges import require_real_processes

pytestmark = [pytest.mark.nightly, pytest.mark.alone]

OPTIONS = Options(
    ("n1",), 1, extra={"transaction.abort.timed.out.transaction.cleanup.interval.ms": "3600000"}
)


@pytest.fixture(autouse=True)
def require_kafka():
    require_real_processes()
    if why := Kafka().find_setup_problem(OPTIONS):
        pytest.skip(why)


def run_with_clients(tmp_path, scenario):
    async def main():
        system, cluster = Kafka(), await Netns().open(OPTIONS.nodes, tmp_path)
        try:
            await system.install(cluster, OPTIONS, "n1")
            await system.start(cluster, OPTIONS, "n1")
            await system.join_nodes_into_cluster(cluster, OPTIONS)
            clients = [await system.open_key_value_client(cluster, OPTIONS, "n1") for _ in range(3)]
            await asyncio.wait_for(scenario(*clients), 120)
        finally:
            await cluster.close()

    asyncio.run(main())


async def await_messages(member):
    while not (polled := await member.poll_group()):  # noqa: ASYNC110
        await asyncio.sleep(0.05)
    return [message for _, message in polled["1"]]


def test_a_drain_does_not_end_at_an_open_transaction(tmp_path):
    async def scenario(first, second, third):
        assert await second.read_to_end("1") == []
        await first.begin_log_transaction()
        await first.send("1", "aborted")
        offset = await second.send("1", "kept")
        with pytest.raises(Indeterminate, match="not reached"):
            await second.read_to_end("1")
        await first.end_log_transaction(False)
        assert await third.read_to_end("1") == [(offset, "kept")]

    run_with_clients(tmp_path, scenario)


def test_only_a_committed_transaction_advances_the_group(tmp_path):
    async def scenario(producer, member, successor):
        await producer.send("1", "first")
        for should_commit in (False, True):
            await member.begin_log_transaction()
            assert await await_messages(member) == ["first"]
            await member.commit_positions()
            await member.end_log_transaction(should_commit)
        await producer.send("1", "second")
        assert await await_messages(member) == ["second"]
        await member.close()
        assert await await_messages(successor) == ["second"]

    run_with_clients(tmp_path, scenario)


# A fault that delays a commit could trigger KAFKA-17754.
@pytest.mark.parametrize(
    ("workload", "nemesis"), [("kafka", "kill"), ("kafka-groups", "maintenance"), ("kafka-txn", "none")]
)
def test_safe_settings_pass(tmp_path, workload, nemesis):
    options = f"--workload={workload}", f"--nemesis={nemesis}", "--time-limit=30"
    document = run_test(tmp_path, "--system=kafka", *options)
    assert get_only_run(document)["outcome"] == "valid", document["text"]
