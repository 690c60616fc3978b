"""ZooKeeper's adapter: outcomes, and a run in which reads are stale and writes are not lost."""

from __future__ import annotations

import shutil
import zipfile
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock, call

import pytest

from splitbrain.harness import registry, store
from splitbrain.harness.checker_assembly import build_in_process_checkers
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.report.log_times import read_timestamp
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.zookeeper.adapter import SCRIPT, ZooKeeper, ZooKeeperKV
from tests.support import sessions

pytest.importorskip("kazoo")
from kazoo.exceptions import (
    BadVersionError,
    ConnectionLoss,
    NodeExistsError,
    NoNodeError,
    SessionExpiredError,
)
from kazoo.handlers.threading import KazooTimeoutError

SUITE = Path(__file__).parents[3] / "harness" / "test_promises.py"
NODES = ("n1", "n2", "n3")


class Scripted:
    """A session whose server gives these answers, one after the other."""

    def __init__(self, *answers: Any) -> None:
        self.answers = list(answers)
        self.asked: list[str] = []

    def __getattr__(self, name: str) -> Any:
        def ask(*_: Any, **__: Any) -> Any:
            self.asked.append(name.removesuffix("_async"))
            return SimpleNamespace(get=self.answer)

        return ask

    def answer(self, timeout: float) -> Any:
        answer = self.answers.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return answer


def client(*answers: Any, sync: bool = False) -> tuple[ZooKeeperKV, Scripted]:
    kv, session = object.__new__(ZooKeeperKV), Scripted(*answers)
    kv._client, kv._sync, kv._locks = session, sync, {}
    return kv, session


def stat(version: int = 0, czxid: int = 7) -> Any:
    return SimpleNamespace(version=version, czxid=czxid)


@pytest.mark.parametrize("error", [ConnectionLoss(), SessionExpiredError(), KazooTimeoutError()])
def test_nobody_knows_what_became_of_a_write_whose_session_breaks(error: Exception) -> None:
    kv, _ = client(error)
    with pytest.raises(Indeterminate, match=type(error).__name__):
        kv.write("x", 1)


def test_a_key_is_created_by_its_first_write_unless_another_one_did() -> None:
    kv, session = client(NoNodeError(), "/x")
    kv.write("x", 1)
    assert session.asked == ["set", "create"]
    kv, _ = client(NoNodeError(), NodeExistsError())
    with pytest.raises(Refused):
        kv.write("x", 1)


def test_a_mismatch_is_as_fresh_as_a_read() -> None:
    kv, session = client(None, (b"5", stat(3)), sync=True)
    assert not kv.cas("x", 1, 2)
    assert session.asked == ["sync", "get"]


def test_a_compare_and_set_that_read_an_old_value_changes_nothing() -> None:
    kv, session = client((b"1", stat(3)), BadVersionError())
    assert not kv.cas("x", 1, 2)
    assert session.asked == ["get", "set"]


def test_a_consistent_read_catches_up_with_the_leader_first() -> None:
    kv, session = client("/x", (b"1", stat()), sync=True)
    assert kv.read("x") == 1
    assert session.asked == ["sync", "get"]


def test_a_lock_belongs_to_the_first_in_line() -> None:
    first, second = "/l/0000000001", "/l/0000000002"
    kv, _ = client((first, stat(czxid=5)), [second[3:], first[3:]])
    assert kv.acquire("l") == 5
    kv, session = client((second, stat()), [second[3:], first[3:]], None)
    with pytest.raises(Refused):
        kv.acquire("l")
    assert session.asked[-1] == "delete"


def test_a_lock_is_nobodys_whose_session_ends_meanwhile() -> None:
    kv, _ = client(("/l/0000000001", stat()), [], NoNodeError())
    with pytest.raises(Refused):
        kv.acquire("l")


def test_who_has_an_older_token_than_the_last_to_write_is_refused() -> None:
    kv, _ = client((b"9", stat()))
    with pytest.raises(Refused, match="later holder"):
        kv.write_under_lock("l", 5)


@pytest.mark.parametrize(
    ("f", "value", "valid"), [("read", 2, "valid"), ("read", 1, "allowed"), ("cas", [1, 3], "invalid")]
)
def test_a_sync_excuses_a_stale_read_but_no_lost_write(f: str, value: Any, valid: str) -> None:
    cut = {"cut": [["n1", "n3"], ["n3", "n1"], ["n2", "n3"], ["n3", "n2"]]}
    ops = [Op(at, at, "info", "nemesis", "start-partition", None, cut) for at in range(2)]
    for function, result in (("write", 1), ("write", 2), (f, value)):
        ops.append(Op(len(ops), len(ops), "invoke", 0, function, "k", None if function == "read" else result))
        ops.append(Op(len(ops), len(ops), "ok", 0, function, "k", result))
    test = Scenario(system="zookeeper", workload="register", nodes=3, servers=3, time_limit=1.0).build_test()
    assert build_in_process_checkers(test)[0].check(History(ops)).valid == valid


def test_a_wrong_setting_is_told_in_a_sentence() -> None:
    if shutil.which(SCRIPT) is None or shutil.which("java") is None:
        pytest.skip("zookeeper is not installed")
    options = Options(NODES, servers=3, extra={"forceSync": "maybe"})
    assert (
        registry.create_system("zookeeper").find_setup_problem(options)
        == "forceSync is yes or no, not 'maybe'"
    )


def test_settings_are_looked_up_in_the_jar_of_the_release(tmp_path: Path) -> None:
    def constants(*texts: str) -> bytes:
        return b"".join(b"\x01\x00%c%s" % (len(text), text.encode()) for text in texts)

    with zipfile.ZipFile(tmp_path / "zookeeper-9.jar", "w") as jar:
        jar.writestr("a/QuorumPeerConfig.class", constants("syncLimit"))
        jar.writestr("a/Other.class", constants("zookeeper.snapCount", "jute.maxbuffer", "toString"))

    def check(name: str) -> str | None:
        agent = ["java", "-cp", f"{tmp_path}/*"]
        return ZooKeeper().find_setup_problem(Options(NODES, servers=3, agent=agent, extra={name: "5"}))

    assert [check(name) for name in ("syncLimit", "snapCount", "jute.maxbuffer")] == [None] * 3
    assert "has no setting 'snapcount'" in check("snapcount")
    assert "has no setting 'toString'" in check("toString")


def test_the_recovery_bound_follows_the_timeouts() -> None:
    slow = Options(NODES, servers=3, extra={"tickTime": "2000"})
    assert ZooKeeper().get_max_recovery_seconds(slow) > 5 * ZooKeeper().get_max_recovery_seconds(
        Options(NODES, servers=3)
    )


def transacting(*responses: Any, results: list[Any]) -> tuple[ZooKeeperKV, Mock]:
    kv, session = client(*responses)
    multi = Mock(**{"commit_async.return_value.get.return_value": results})
    session.transaction = lambda: multi
    return kv, multi


def test_a_transaction_checks_every_key_that_it_read() -> None:
    kv, multi = transacting((b"1", stat(6)), results=[True])
    assert kv.write_all(
        {"changed": 1, "new": 2, "blind": 3}, {"changed": 2, "new": 0, "read": 1, "absent": 0}
    )
    assert multi.method_calls[:-1] == [
        call.set_data("/changed", b"1", 1),
        call.create("/new", b"2"),
        call.check("/read", 0),
        call.create("/absent", b"null"),
        call.delete("/absent"),
        call.set_data("/blind", b"3", 6),
    ]


def test_a_transaction_does_not_return_stale_reads() -> None:
    kv, _ = transacting((b"1", stat(3)), results=[BadVersionError()])
    with pytest.raises(Refused):
        kv.read_all(["x"])


@pytest.mark.nightly
def test_replaced_servers_end_with_the_same_tree(tmp_path: Path) -> None:
    if shutil.which(SCRIPT) is None or shutil.which("java") is None:
        pytest.skip("zookeeper is not installed")
    options = ("--system=zookeeper", "--workload=append", "--nodes=3", "--rate=30", "--setting=snapCount=20")
    ran = sessions.run(str(SUITE), *options, "--nemesis=membership", "--time-limit=15", cwd=tmp_path)
    run = (tmp_path / "store" / "latest").resolve()
    assert store.read_results(run).outcome == "valid", ran.stdout
    assert any("Incremental reconfig" in log.read_text() for log in run.glob("nodes/*/log"))
    lines = [line for line in (run / "nodes/n1/log").read_text().splitlines() if "] INFO " in line]
    assert lines and all(map(read_timestamp, lines))


@pytest.mark.nightly
def test_reads_are_stale_and_no_write_is_lost(tmp_path: Path) -> None:
    if shutil.which(SCRIPT) is None or shutil.which("java") is None:
        pytest.skip("zookeeper is not installed")
    cut = ("--nemesis=partition:halves", "--nodes=3", "--time-limit=15")  # the first node follows
    options = ("--system=zookeeper", "--workload=register", "--reads=stale", *cut, "--seed=1")
    ran = sessions.run(str(SUITE), *options, cwd=tmp_path)
    run = (tmp_path / "store" / "latest").resolve()
    (verdict,) = (one for one in store.read_results(run).verdicts if one.checker == "linearizable")
    assert verdict.valid == "allowed", ran.stdout
    assert "Stale read" in verdict.summary
