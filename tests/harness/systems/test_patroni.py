"""What Patroni's adapter knows of Patroni."""

from __future__ import annotations

from dataclasses import replace

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.patroni import PERIOD, RETRY, TTL, Patroni

OPTIONS = Options(("n1", "n2", "n3"), servers=3)


def test_a_failover_keeps_all_that_was_acknowledged_only_in_synchronous_mode() -> None:
    synchronous = replace(OPTIONS, extra={"synchronous_mode": "true"})
    assert not Patroni().promises(OPTIONS)["set"].given
    assert Patroni().promises(synchronous)["set"].given


def test_a_mode_is_true_or_false() -> None:
    wrong = replace(OPTIONS, extra={"synchronous_mode": "yes"})
    assert Patroni().missing(wrong) == "--setting=synchronous_mode=yes: it is true or false"


def test_faults_outlast_the_ttl_that_patroni_really_uses() -> None:
    """Since 3.2 Patroni replaces values that break these rules (its `config.py`)."""
    assert TTL >= 20 and RETRY >= 3 and 1 <= PERIOD <= TTL - 2 * RETRY
    assert Patroni().fault_seconds(OPTIONS) > TTL + PERIOD
