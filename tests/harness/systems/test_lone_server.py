"""An allowance for stale reads needs a replica that could lag."""

from dataclasses import replace

import pytest

from splitbrain.harness import registry
from splitbrain.harness.assembly import new_test_record
from splitbrain.harness.records.spec import Spec
from splitbrain.harness.scenarios.running import simulate_seed
from splitbrain.harness.systems import Options

SYSTEMS = "etcd galera memory mongodb nats patroni postgres proconsul pysyncobj redis zookeeper"


def list_stale_workloads(system, options):
    promises = registry.create_system(system).promises(options)
    return [name for name, one in promises.items() if one.model == "consistent-prefix" or one.staleness]


@pytest.mark.parametrize("reads", ["consistent", "default", "stale"])
@pytest.mark.parametrize("system", SYSTEMS.split())
def test_one_server_promises_fresh_reads(system, reads):
    assert not list_stale_workloads(system, Options(("n1",), 1, reads))


@pytest.mark.parametrize("system", ["etcd", "mongodb", "nats", "proconsul", "zookeeper"])
def test_replicas_may_lag_even_if_only_one_was_adopted(system):
    several = Options(("n1", "n2", "n3"), 3, "stale")
    assert list_stale_workloads(system, several)
    assert list_stale_workloads(system, replace(several, nodes=("n1",), servers=1, adopted=True))


def test_a_restarted_proconsul_applies_its_log_before_a_stale_read():
    run = {"workload": "register", "nemesis": "kill", "rate": 60.0, "time_limit": 20.0, "seed": 2}
    spec = Spec(system="proconsul", world="sim", nodes=["n1"], servers=1, concurrency=6, reads="stale", **run)
    results = simulate_seed(new_test_record(spec)).results
    assert results.outcome == "valid", results.summary
