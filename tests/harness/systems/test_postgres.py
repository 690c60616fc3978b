"""What PostgreSQL's adapter knows of PostgreSQL."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.postgres import Postgres

psycopg = pytest.importorskip("psycopg")

OPTIONS = Options(("n1",), servers=1)


class Connection:
    """One whose server answers each statement so: with a status, or an error of that severity."""

    def __init__(self, answer: Callable[[str], Any]) -> None:
        self.answer = answer

    def execute(self, statement: str, arguments: tuple[Any, ...] = ()) -> Any:
        return SimpleNamespace(statusmessage=self.answer(statement), rowcount=1)


class Said(psycopg.Error):  # type: ignore[misc, name-defined]
    """An error as the library raises it. One of its own has no severity."""

    def __init__(self, severity: str | None) -> None:
        self.severity = severity

    @property
    def diag(self) -> Any:
        return SimpleNamespace(severity_nonlocalized=self.severity)


def client(monkeypatch: pytest.MonkeyPatch, answer: Callable[[str], Any]) -> Any:
    from splitbrain.harness.systems.postgres_client import PostgresClient

    monkeypatch.setattr(psycopg, "connect", lambda *_, **__: Connection(answer))
    return PostgresClient("host=n1", "host=n1", "serializable")


@pytest.mark.parametrize(
    ("severity", "outcome"), [("ERROR", Refused), ("FATAL", Indeterminate), (None, Indeterminate)]
)
def test_only_a_server_that_goes_on_has_certainly_done_nothing(
    monkeypatch: pytest.MonkeyPatch, severity: str | None, outcome: type[Exception]
) -> None:
    """A server that ends, or a connection that breaks, may have committed before."""

    def answer(statement: str) -> str:
        if statement != "COMMIT":
            return "BEGIN"
        raise Said(severity)

    opened = client(monkeypatch, answer)
    opened.begin()
    opened.write("x", 1)
    with pytest.raises(outcome):
        opened.commit()


def test_a_commit_that_ends_in_a_rollback_has_committed_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """So a server answers to the commit of a transaction in which something had failed: without any error."""
    opened = client(monkeypatch, lambda statement: "ROLLBACK")
    opened.begin()
    opened.write("x", 1)
    with pytest.raises(Refused):
        opened.commit()


def test_who_cannot_connect_has_done_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    from splitbrain.harness.systems.postgres_client import PostgresClient

    def refuse(*_: Any, **__: Any) -> None:
        raise psycopg.OperationalError("the database system is starting up")

    monkeypatch.setattr(psycopg, "connect", refuse)
    with pytest.raises(Refused, match="starting up"):
        PostgresClient("host=n1", "host=n1", "serializable")


def test_an_isolation_level_that_there_is_not_is_refused_with_those_that_there_are() -> None:
    wrong = replace(OPTIONS, extra={"isolation": "chaos"})
    assert Postgres().missing(wrong) == (
        "--setting=isolation=chaos: there are serializable, repeatable-read, read-committed"
    )
