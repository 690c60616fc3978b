"""What Galera's adapter knows of Galera."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.galera import Galera

pymysql = pytest.importorskip("pymysql")

OPTIONS = Options(("n1", "n2", "n3"), servers=3)


@pytest.mark.parametrize(
    ("number", "outcome"),
    [
        (1213, Refused),  # another transaction was certified before
        (1047, Refused),  # no majority
        (1180, Indeterminate),  # an error during the commit
        (2013, Indeterminate),  # the connection is lost
    ],
)
def test_only_what_was_undone_has_certainly_not_happened(
    monkeypatch: pytest.MonkeyPatch, number: int, outcome: type[Exception]
) -> None:
    from splitbrain.harness.systems.galera_client import MariaClient

    class Connection:
        def cursor(self) -> Any:
            raise pymysql.err.OperationalError(number, "...")

    monkeypatch.setattr(pymysql, "connect", lambda **_: Connection())
    with pytest.raises(outcome):
        MariaClient("198.18.0.1").commit()


def test_a_variable_has_one_of_its_values() -> None:
    wrong = replace(OPTIONS, extra={"innodb_snapshot_isolation": "MAYBE"})
    assert Galera().missing(wrong) == "--setting=innodb_snapshot_isolation=MAYBE: there are OFF, ON"
