"""Patroni's adapter: promises, settings, and operations on a real cluster."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import pytest

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.patroni import settings as patroni_settings
from splitbrain.harness.systems.patroni.adapter import Patroni
from splitbrain.harness.systems.patroni.settings import PERIOD, RETRY, TTL
from tests.support.clusters import agreed_copy, options_of, run_on, wait_until

OPTIONS = Options(("n1", "n2", "n3"), servers=3)


def test_a_failover_keeps_all_that_was_acknowledged_only_in_synchronous_mode() -> None:
    synchronous = replace(OPTIONS, extra={"synchronous_mode": "true"})
    assert "failover" in [one.after for one in Patroni().promises(OPTIONS)["set"].unless]
    assert Patroni().promises(synchronous)["set"].unless == ()


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        (
            {"synchronous_mode": "yes"},
            "--setting=synchronous_mode=yes: there are false, true, strict, quorum",
        ),
        ({"tll": "30"}, "patroni has no setting 'tll'; there are etcd,"),
        ({"ttl.x": "30"}, "patroni has no setting 'ttl.x'"),
        ({"ttl": "soon"}, "expected a whole number of seconds"),
        ({"postgresql.parameters_primary": '{"fsync": "off"}'}, "parameters_primary.NAME"),
        ({"postgresql": "{}"}, "under postgresql there are use_pg_rewind"),
        ({"postgresql.use_slot": "true"}, "under postgresql there are use_pg_rewind"),
    ],
)
def test_a_wrong_setting_is_named(settings, message):
    assert message in Patroni().find_setup_problem(options_of(3, **settings))


@pytest.mark.parametrize(
    ("version", "settings", "is_accepted"),
    [
        ("3.1.2", {"ttl": "5"}, True),
        ("3.2.0", {"ttl": "5"}, False),
        ("3.3.0", {"synchronous_mode": "quorum"}, False),
        ("4.0.0", {"synchronous_mode": "quorum"}, True),
    ],
)
def test_a_setting_that_this_version_would_ignore_is_refused(version, settings, is_accepted):
    program = ["sh", "-c", f"echo patroni {version}"]
    assert (patroni_settings.find_setting_error(options_of(3, **settings), program) is None) is is_accepted


def test_a_setting_is_a_path_in_the_dynamic_configuration():
    settings = {"ttl": "6", "postgresql.use_slots": "false", "postgresql.parameters.auto_explain.x": "1"}
    made = patroni_settings.build_dynamic_configuration(options_of(3, synchronous_mode="strict", **settings))
    assert (made["ttl"], made["retry_timeout"], made["postgresql"]["use_slots"]) == (6, 2, False)
    assert made["postgresql"]["parameters"]["auto_explain.x"] == "1"
    assert made["synchronous_mode"] is made["synchronous_mode_strict"] is True


@pytest.mark.parametrize("section", ["parameters", "parameters_primary"])
def test_parameters_that_weaken_durability_weaken_the_promise(section):
    def promise(parameter):
        settings = {"synchronous_mode": "true", f"postgresql.{section}.{parameter}": "off"}
        return Patroni().promises(options_of(3, **settings))["set"]

    assert "failover" in [one.after for one in promise("synchronous_commit").unless]
    assert [one.after for one in promise("fsync").unless] == ["power cut"]


@pytest.mark.nightly
@pytest.mark.skipif(Patroni().find_setup_problem(OPTIONS) is not None, reason="Patroni is not installed")
def test_a_write_survives_each_operation(tmp_path):
    system, options = Patroni(), options_of(3, synchronous_mode="true", etcd="dedicated")

    async def use(cluster):
        kv = await system.open_key_value_client(cluster, options, "n3")
        await kv.write("x", 1)
        await kv.close()
        first = await system.fetch_leader_node(cluster, options)
        (standby,) = {"n1", "n2"} - {first}

        async def is_accepted(node, operation):
            try:
                await system.perform_maintenance_operation(cluster, options, node, operation)
            except Refused:  # the previous operation is not over yet
                return False
            return True

        for operation in ("reload", "reinitialize", "restart", "checkpoint", "switchover"):
            await wait_until(partial(is_accepted, standby, operation))
        await wait_until(partial(system.has_finished_recovering, cluster, options))
        assert await system.fetch_leader_node(cluster, options) == standby
        assert await agreed_copy(system, cluster, options) == {"x": 1}
        assert cluster.get_log_path(standby).read_text().count("replica has been created using clone") == 2

    run_on(system, options, tmp_path, use)


def test_faults_outlast_the_ttl_that_patroni_really_uses() -> None:
    """Since 3.2 Patroni replaces values that break these rules (its `config.py`)."""
    assert TTL >= 20 and RETRY >= 3 and 1 <= PERIOD <= TTL - 2 * RETRY
    assert Patroni().get_fault_duration_seconds(OPTIONS) > TTL + PERIOD
