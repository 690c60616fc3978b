"""MongoDB's adapter: outcomes, promises, settings, and operations on a real cluster."""

from contextlib import suppress
from dataclasses import replace
from functools import partial
from unittest.mock import MagicMock

import pytest

from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.mongodb import settings as mongodb_settings
from splitbrain.harness.systems.mongodb.adapter import MongoDB
from tests.support.clusters import agreed_copy, options_of, run_on, wait_until

errors = pytest.importorskip("pymongo.errors")

UNKNOWN = errors.PyMongoError("timed out", ["UnknownTransactionCommitResult"])
ABORTED = errors.PyMongoError("no such transaction", ["TransientTransactionError"])
needs_mongod = pytest.mark.skipif(
    MongoDB().find_setup_problem(options_of(3)) is not None, reason="mongod is not installed"
)


@pytest.fixture
def kv(monkeypatch):
    from splitbrain.harness.systems.mongodb import client as mongodb_client

    monkeypatch.setattr(mongodb_client, "_get_shared_client", MagicMock())
    return mongodb_client.MongoKV("", "majority", "linearizable", is_stale=False)


def test_a_commit_is_retried_while_its_result_is_unknown(kv):
    kv._session.commit_transaction.side_effect = [UNKNOWN, UNKNOWN, None]
    kv.commit()
    assert kv._session.commit_transaction.call_count == 3


@pytest.mark.parametrize(
    ("failure", "outcome"),
    [(ABORTED, Refused), (UNKNOWN, Indeterminate), (errors.PyMongoError("other"), Indeterminate)],
)
def test_only_a_transient_error_proves_that_a_commit_failed(kv, monkeypatch, failure, outcome):
    monkeypatch.setattr("splitbrain.harness.systems.mongodb.client.COMMIT_SECONDS", 0)
    kv._session.commit_transaction.side_effect = failure
    with pytest.raises(outcome):
        kv.commit()


@pytest.mark.parametrize(
    ("failure", "in_transaction", "outcome"),
    [
        (errors.ServerSelectionTimeoutError("no primary"), False, Refused),
        (errors.NotPrimaryError("stepped down"), False, Indeterminate),
        (errors.NetworkTimeout("timed out"), False, Indeterminate),
        (errors.NetworkTimeout("timed out"), True, Refused),
    ],
)
def test_a_write_that_was_sent_may_take_effect_unless_it_awaits_a_commit(
    kv, failure, in_transaction, outcome
):
    kv._session.in_transaction = in_transaction
    kv._writes.update_one.side_effect = failure
    with pytest.raises(outcome):
        kv.write("x", 1)


def test_only_a_read_proves_a_mismatch(kv):
    kv._writes.database.command.return_value = {"n": 0}
    kv._reads.find_one.return_value = {"value": 1}
    assert kv.cas("x", 5, 2) is False
    with pytest.raises(Refused, match="older value"):
        kv.cas("x", 1, 2)


def test_a_compare_and_set_needs_its_write_concern(kv):
    kv._writes.database.command.side_effect = [
        {"n": 0, "writeErrors": [{"code": 11000}]},
        {"n": 1, "writeConcernError": {"errmsg": "stepped down"}},
    ]
    assert kv.cas("x", None, 1) is False
    with pytest.raises(Indeterminate, match="stepped down"):
        kv.cas("x", None, 1)


@pytest.mark.parametrize(
    ("settings", "reads", "expected"),
    [
        ({}, "consistent", (True, None, [])),
        ({}, "stale", (True, "consistent-prefix", [])),
        ({"read_concern": "majority"}, "consistent", (True, "consistent-prefix", [])),
        ({"read_concern": "local"}, "consistent", (True, "consistent-prefix", ["failover", "crash"])),
        ({"write_concern": "1"}, "consistent", (True, None, ["failover", "crash"])),
        ({"config.writeConcernMajorityJournalDefault": "false"}, "consistent", (True, None, ["crash"])),
    ],
)
def test_a_registers_promise_follows_the_concerns(settings, reads, expected):
    promise = MongoDB().promises(replace(options_of(3, **settings), reads=reads))["register"]
    assert (promise.given, promise.model, [one.after for one in promise.unless]) == expected


def test_settings_become_flags_and_fields():
    settings = {"shards": "2", "noscripting": "true", "setParameter.a": "1", "config.settings.b": "false"}
    options = options_of(3, **settings)
    assert mongodb_settings.build_flags(options)[-2:] == ["--noscripting", "--setParameter=a=1"]
    assert mongodb_settings.build_replica_set_config(options)["settings"]["b"] is False


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"read_concern": "strong"}, "there are linearizable, majority, local"),
        ({"write_concern": "4"}, "there are only 3 nodes"),
        ({"config.settings.chainingAllowed": "no"}, "needs a JSON value"),
        pytest.param({"syncdelays": "1"}, "unrecognised option '--syncdelays=1'", marks=needs_mongod),
    ],
)
def test_a_wrong_setting_is_named(settings, message):
    assert message in MongoDB().find_setup_problem(options_of(3, **settings))


@pytest.mark.nightly
@needs_mongod
@pytest.mark.parametrize("shards", ["0", "2"])
def test_a_transaction_survives_each_operation_and_the_loss_of_a_disk(tmp_path, shards):
    system = MongoDB()
    drawn = {one.name: one.values[0] for one in system.search_space.settings}
    options = options_of(3, **drawn | {"shards": shards})

    async def succeeds(step, *arguments):
        with suppress(Refused, Indeterminate, TimeoutError):  # a slow machine has elections
            return await step(*arguments) is not False

    async def use(cluster):
        async def write():
            kv = await system.open_key_value_client(cluster, options, "n1")
            try:
                await kv.begin()
                for key in "abcdefghijklmnop":
                    await kv.write(key, 1)
                await kv.commit()
                assert await kv.read("a") == 1
            finally:
                await kv.close()

        async def operate(operation):
            await system.perform_maintenance_operation(
                cluster, options, await system.fetch_leader_node(cluster, options), operation
            )

        await wait_until(partial(succeeds, write))
        await wait_until(partial(succeeds, system.try_leadership_transfer, cluster, options, "n2"))
        for operation in system.operations:
            await wait_until(partial(succeeds, operate, operation))
        await wait_until(partial(system.are_all_servers_members, cluster, options))
        await cluster.kill("n3")
        await system.remove_and_wipe_node(cluster, options, "n3")
        await system.start(cluster, options, "n3")
        await wait_until(partial(system.are_all_servers_members, cluster, options))
        copy = await agreed_copy(system, cluster, options)
        assert {key[-1]: value for key, value in copy.items()} == dict.fromkeys("abcdefghijklmnop", 1)
        assert len({key[:-1] for key in copy}) == max(1, int(shards))

    run_on(system, options, tmp_path, use)
