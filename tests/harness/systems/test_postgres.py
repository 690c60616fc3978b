"""PostgreSQL's adapter: outcomes, settings, and operations on real servers."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.postgres.adapter import Postgres
from tests.support.clusters import agreed_copy, options_of, run_on

psycopg = pytest.importorskip("psycopg")

OPTIONS = Options(("n1",), servers=1)
needs_postgres = pytest.mark.skipif(
    Postgres().find_setup_problem(OPTIONS) is not None, reason="postgres is not installed"
)


class Connection:
    """A connection whose `answer` returns each statement's status, or raises its error."""

    def __init__(self, answer: Callable[[str], Any]) -> None:
        self.answer = answer

    def execute(self, statement: str, arguments: tuple[Any, ...] = ()) -> Any:
        return SimpleNamespace(statusmessage=self.answer(statement), rowcount=1)


class ServerError(psycopg.Error):  # type: ignore[misc, name-defined]
    """An error from psycopg. Errors that arise in the client have no severity."""

    def __init__(self, severity: str | None) -> None:
        self.severity = severity

    @property
    def diag(self) -> Any:
        return SimpleNamespace(severity_nonlocalized=self.severity)


def client(monkeypatch: pytest.MonkeyPatch, answer: Callable[[str], Any]) -> Any:
    from splitbrain.harness.systems.postgres.clients import PostgresClient

    monkeypatch.setattr(psycopg, "connect", lambda *_, **__: Connection(answer))
    return PostgresClient("host=n1", "host=n1", "serializable")


@pytest.mark.parametrize(
    ("severity", "outcome"), [("ERROR", Refused), ("FATAL", Indeterminate), (None, Indeterminate)]
)
def test_only_an_error_of_a_running_server_is_definite(
    monkeypatch: pytest.MonkeyPatch, severity: str | None, outcome: type[Exception]
) -> None:
    """A server that ends, or a connection that breaks, may have committed before."""

    def answer(statement: str) -> str:
        if statement != "COMMIT":
            return "BEGIN"
        raise ServerError(severity)

    opened = client(monkeypatch, answer)
    opened.begin()
    opened.write("x", 1)
    with pytest.raises(outcome):
        opened.commit()


def test_a_commit_that_ends_in_a_rollback_has_committed_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """The server responds to the COMMIT of a failed transaction with ROLLBACK, and no error."""
    opened = client(monkeypatch, lambda statement: "ROLLBACK")
    opened.begin()
    opened.write("x", 1)
    with pytest.raises(Refused):
        opened.commit()


def test_a_failed_connection_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    from splitbrain.harness.systems.postgres.clients import PostgresClient

    def refuse(*_: Any, **__: Any) -> None:
        raise psycopg.OperationalError("the database system is starting up")

    monkeypatch.setattr(psycopg, "connect", refuse)
    with pytest.raises(Refused, match="starting up"):
        PostgresClient("host=n1", "host=n1", "serializable")


def test_an_unknown_isolation_level_is_refused() -> None:
    wrong = replace(OPTIONS, extra={"isolation": "chaos"})
    assert Postgres().find_setup_problem(wrong) == (
        "--setting=isolation=chaos: there are serializable, repeatable-read, read-committed"
    )


@needs_postgres
@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"shared_bufers": "1MB"}, 'unrecognized configuration parameter "shared_bufers"'),
        ({"wal_level": "high"}, 'invalid value for parameter "wal_level"'),
        ({"partitions": "many"}, "--setting=partitions=many: expected a whole number"),
    ],
)
def test_a_wrong_setting_is_named(settings, message):
    assert message in Postgres().find_setup_problem(options_of(1, **settings))


@needs_postgres
def test_every_value_of_the_search_space_is_accepted():
    settings = Postgres.search_space.settings
    for turn in range(max(len(one.values) for one in settings)):
        drawn = {one.name: one.values[turn % len(one.values)] for one in settings}
        assert Postgres().find_setup_problem(options_of(1, **drawn)) is None


@needs_postgres
def test_writes_of_each_kind_survive_maintenance_and_reach_the_standby(tmp_path):
    system = Postgres()
    options = options_of(2, index="hash", partitions="2", wal_segment_size="1MB", fsync="off")

    async def use(cluster):
        for write in ("upsert", "update-insert", "savepoint"):
            kv = await system.open_key_value_client(cluster, replace(options, extra={"write": write}), "n1")
            await kv.begin()
            for element in (1, 2):
                await kv.append(write, element)
                await kv.add("sum", element)
            await kv.commit()
            assert [await kv.cas("x", None, 1), await kv.cas("x", 2, 3)] == [True, False]
            await kv.delete("x")
            await kv.close()
        for operation in system.operations:
            await system.perform_maintenance_operation(cluster, options, "n1", operation)
        with pytest.raises(Refused, match="during recovery"):
            await system.perform_maintenance_operation(cluster, options, "n2", "vacuum")
        lists = dict.fromkeys(("upsert", "update-insert", "savepoint"), [1, 2])  # noqa: RUF024
        assert await agreed_copy(system, cluster, options) == {"sum": 9, **lists}
        log = cluster.get_log_path("n1").read_text()
        assert [text for text in system.search_space.moments.values() if text not in log] == []

    run_on(system, options, tmp_path, use)


@needs_postgres
def test_a_server_starts_after_a_crash_that_left_its_lock_file_empty(tmp_path):
    system, options = Postgres(), options_of(1)

    async def use(cluster):
        await cluster.kill("n1")
        await cluster.write("n1", "data/postmaster.pid", b"")
        await system.start(cluster, options, "n1")
        await system.await_ready(cluster, options, 30.0)
        assert await system.fetch_running_version(cluster, options)

    run_on(system, options, tmp_path, use)
