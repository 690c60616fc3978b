"""The promises of the real systems' adapters follow their settings and their documentation."""

from __future__ import annotations

import shlex
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from splitbrain.harness import assembly, checker_assembly, registry, run_metadata, store
from splitbrain.harness import options as run_options
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.history import History, Op
from splitbrain.harness.options import resolve
from splitbrain.harness.run_view import build_stored_run
from splitbrain.harness.store import AdapterAndWorldPropertiesRecord
from splitbrain.harness.systems import Exemption, Options, Promise, is_setting
from splitbrain.harness.systems.postgres.adapter import Postgres
from splitbrain.harness.test import get_online_checkers


def options(words: str, nodes: int = 3) -> Options:
    """Options from "name=value" for a setting, ">..." for --upgrade-to, "stale", and else the agent."""
    given = shlex.split(words)
    settings = [word for word in given if is_setting(word) and word[0] != "-"]
    agent = [word for word in given if word not in (*settings, "stale") and word[0] != ">"]
    return Options(
        ("n1", "n2", "n3")[:nodes],
        servers=nodes,
        reads="stale" if "stale" in given else "consistent",
        agent=agent or None,
        extra=dict(word.split("=", 1) for word in settings),
        upgrade_to=[word[1:] for word in given if word[0] == ">"],
    )


@pytest.mark.parametrize(
    ("system", "nodes", "words", "after"),
    [
        ("etcd", 3, "", None),
        ("etcd", 3, "unsafe-no-fsync=false", None),
        ("etcd", 3, "etcd --unsafe-no-fsync unsafe-no-fsync=0", None),
        ("etcd", 3, "unsafe-no-fsync=T", "power cut"),
        ("etcd", 3, "etcd -unsafe-no-fsync", "power cut"),
        ("etcd", 3, ">unsafe-no-fsync=true", "power cut"),
        ("etcd", 3, "'>env ETCD_UNSAFE_NO_FSYNC=1 etcd'", "power cut"),
        ("postgres", 3, "", None),
        ("postgres", 3, "synchronous_commit=local", None),
        ("postgres", 3, "postgres -F fsync=on", None),
        ("postgres", 3, "fsync=No", "power cut"),
        ("postgres", 3, "postgres -F", "power cut"),
        ("postgres", 3, "postgres --full-page-writes=0", "power cut"),
        ("postgres", 3, "'>postgres -c FSYNC=f'", "power cut"),
        ("nats", 3, "", "power cut"),
        ("nats", 3, "sync_interval=1s", "power cut"),
        ("nats", 3, "sync_interval=Always", None),
        ("nats", 3, "sync_interval=always >sync_interval=2m", "power cut"),
        ("redis", 1, "", "crash"),
        ("redis", 1, "appendfsync=ALWAYS", None),
        ("redis", 1, "appendfsync=always >appendfsync=no", "power cut"),
        ("zookeeper", 3, "", None),
        ("zookeeper", 3, ">forceSync=no", "power cut"),
        ("zookeeper", 3, "java -Dzookeeper.forceSync=no", "power cut"),
        ("galera", 3, "", None),
        ("galera", 3, "innodb_flush_log_at_trx_commit=0", "crash"),
        ("kafka", 3, "log.flush.interval.messages=10", "power cut"),
        ("kafka", 3, "log.flush.interval.messages=1", None),
        ("galera", 1, "", None),
        ("galera", 1, "innodb_flush_log_at_trx_commit=0", "crash"),
        ("galera", 1, ">innodb_flush_log_at_trx_commit=2", "power cut"),
    ],
)
def test_a_setting_that_weakens_durability_weakens_every_promise(
    system: str, nodes: int, words: str, after: str | None
) -> None:
    for promise in registry.create_system(system).promises(options(words, nodes)).values():
        assert [one.after for one in promise.unless if one.permits_loss] == ([after] if after else [])


@pytest.mark.parametrize(
    "words",
    [
        "synchronous_commit=off",
        "synchronous_commit=mixed",
        ">synchronous_commit=0",
        "postgres -csynchronous_commit=no",
    ],
)
def test_asynchronous_commits_weaken_all_but_the_total_of_a_bank(words: str) -> None:
    promised = registry.create_system("postgres").promises(options(words))
    assert [name for name, promise in promised.items() if not promise.unless] == ["bank"]
    assert [(one.after, one.nodes) for one in promised["ids"].unless] == [("crash", ("n1",))]


@pytest.mark.parametrize(
    ("system", "words", "workload", "model"),
    [
        ("postgres", "stale", "counter", "consistent-prefix"),
        ("postgres", "stale", "register", "consistent-prefix"),
        ("postgres", "stale", "ids", None),
        ("postgres", "stale", "append", "parallel-snapshot-isolation"),
        ("postgres", "stale isolation=read-committed", "append", "read-committed"),
        ("nats", "", "register", "consistent-prefix"),
        ("galera", "", "append", "read-committed"),
        ("galera", "", "register", "consistent-prefix"),
        ("galera", "wsrep_sync_wait=2", "register", "consistent-prefix"),
        ("galera", "wsrep_sync_wait=3", "register", None),
        ("galera", "wsrep_sync_wait=1 >wsrep_sync_wait=0", "set", "consistent-prefix"),
    ],
)
def test_the_strongest_documented_model_is_promised(
    system: str, words: str, workload: str, model: str | None
) -> None:
    promise = registry.create_system(system).promises(options(words))[workload]
    assert (promise.given, promise.model) == (True, model)


@pytest.mark.parametrize(
    ("system", "words", "message"),
    [
        ("postgres", ">isolation=read-committed", "a restart does not change isolation"),
        ("postgres", ">synchronous_commit=mixed", "a restart does not change synchronous_commit"),
        ("postgres", ">fsync=maybe", "--upgrade-to=fsync=maybe: there are on,"),
        ("patroni", ">synchronous_mode=true", "a restart does not change synchronous_mode"),
        ("patroni", "synchronous_mode_strict=true", "has no effect without"),
        ("nats", ">replicas=1", "a restart does not change replicas"),
        ("nats", "sync_interval=never", "sync_interval is always, or a duration"),
        ("rabbitmq", ">partitions=autoheal", "a restart does not change partitions"),
        ("galera", ">wsrep_sync_wait=99", "--upgrade-to=wsrep_sync_wait=99"),
    ],
)
def test_a_setting_that_would_be_ignored_is_refused(system: str, words: str, message: str) -> None:
    assert message in str(registry.create_system(system).find_setup_problem(options(words)))


def record_of(words: str, workload: str) -> Any:
    parsed = run_options.parse_options(
        [*words.split(), f"--workload={workload}", "--world=netns", "--seed=1"]
    )
    return resolve.build_test_record(parsed, workload, "none")


def duplicate_after(kind: str) -> History:
    """An identifier is handed out again after a fault of n1."""
    rows = [
        *(("invoke", 0, "generate", None), ("ok", 0, "generate", 7)),
        *(
            ("info", "nemesis", f"start-{kind}", "one"),
            ("info", "nemesis", f"start-{kind}", {"nodes": ["n1"]}),
        ),
        *(("info", "nemesis", f"stop-{kind}", None), ("info", "nemesis", f"stop-{kind}", {"nodes": ["n1"]})),
        *(("invoke", 0, "generate", None), ("ok", 0, "generate", 7)),
    ]
    return History([Op(at, at, type_, who, f, None, value) for at, (type_, who, f, value) in enumerate(rows)])


def view_stored_run(record):
    return build_stored_run(record, assembly.find_workload(record.workload))


@pytest.mark.parametrize("told", [False, True])
@pytest.mark.parametrize(("kind", "valid"), [("kill", "allowed"), ("pause", "invalid")])
def test_a_stored_run_is_judged_by_its_exemptions(told: bool, kind: str, valid: str) -> None:
    record = record_of("--system=postgres --nodes=1 --setting=synchronous_commit=off", "ids")
    record = run_metadata.add_metadata_to_record(
        record, assembly.build_test(record), SimpleNamespace(capabilities=frozenset())
    )
    stored = msgspec.json.decode(msgspec.json.encode(record), type=type(record))
    assert "Earlier writes may be lost in a crash of n1" in stored.promise
    run = view_stored_run(stored) if told else assembly.build_test(stored)
    checker = checker_assembly.build_checkers(run)[0]
    assert checker.check(duplicate_after(kind)).valid == valid


def test_a_record_without_exemptions_opens() -> None:
    stored = """{"promise": {"sentence": "Linearizable", "source": "", "model": null, "staleness": null,
        "given": true, "totally_available": false}, "recovery_bound": 30.0, "fault_seconds": 12.0,
        "membership": null, "replicated": false, "capabilities": []}"""
    assert msgspec.json.decode(stored, type=AdapterAndWorldPropertiesRecord).promise == Promise(
        "Linearizable"
    )


@pytest.mark.parametrize("workload", ["register", "set"])
@pytest.mark.parametrize(
    ("words", "is_followed"),
    [
        ("--system=postgres", True),
        ("--system=postgres --setting=fsync=off", False),
        ("--system=redis", False),
    ],
)
def test_no_run_stops_at_a_loss_that_is_allowed(workload: str, words: str, is_followed: bool) -> None:
    assert bool(get_online_checkers(assembly.build_test(record_of(words, workload)))) is is_followed


def test_an_exemption_of_an_unknown_fault_is_refused() -> None:
    with pytest.raises(ValueError, match="power cut"):
        Exemption("kill")


def store_record(words, workload):
    record = record_of(words, workload)
    world = SimpleNamespace(capabilities=frozenset())
    record = run_metadata.add_metadata_to_record(record, assembly.build_test(record), world)
    return msgspec.json.decode(msgspec.json.encode(record), type=type(record))


@pytest.mark.parametrize(("kind", "valid"), [("power", "allowed"), ("terminate", "invalid")])
def test_a_stored_run_is_judged_by_the_faults_that_its_adapter_survived(monkeypatch, kind, valid):
    with monkeypatch.context() as patch:
        patch.setattr(Postgres, "list_survived_faults", lambda *_: ["kill"], raising=False)
        stored = store_record("--system=postgres --nodes=1", "ids")
    checker = checker_assembly.build_checkers(view_stored_run(stored))[0]
    assert checker.check(duplicate_after(kind)).valid == valid


def test_an_adapter_cannot_survive_an_unknown_kind(monkeypatch):
    monkeypatch.setattr(Postgres, "list_survived_faults", lambda *_: ["kills"], raising=False)
    with pytest.raises(NemesisError, match="'kills' is no kind of fault; did you mean kill"):
        store_record("--system=postgres --nodes=1", "ids")


@pytest.mark.parametrize(("version", "is_compared"), [(3, False), (4, True)])
def test_the_final_reads_of_an_earlier_release_are_not_compared(version, is_compared, tmp_path):
    stored = msgspec.structs.replace(store_record("--system=postgres --reads=stale", "set"), format=version)
    store.write_test_record(tmp_path, stored)
    test = view_stored_run(store.read_test_record(tmp_path))
    assert (test.workload.checkers(test)[0].deadline is not None) == is_compared
