"""Redis Cluster's adapter: the master of a slot, and the number of nodes."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from splitbrain.harness import registry
from splitbrain.harness.systems import Options, redis_cluster
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.redis_cluster import _master_of

NODES = """\
07c3 10.0.0.1:6379@16379 master,fail - 1426238317239 1426238316232 3 connected 5461-10922
67ed 10.0.0.2:6379@16379 master - 0 1426238316232 2 connected 0-5459 5460 [5461->-07c3]
292f 10.0.0.3:6379@16379 myself,slave 07c3 0 0 3 connected
"""


def test_the_master_of_a_slot_is_known_unless_it_failed() -> None:
    assert _master_of(5460, NODES) == "10.0.0.2"
    assert _master_of(5461, NODES) is None
    assert _master_of(5461, NODES.replace("master,fail", "master")) == "10.0.0.1"


def test_each_master_needs_a_replica() -> None:
    pytest.importorskip("redis")
    nodes = ("n1", "n2", "n3", "n4", "n5")
    assert "--nodes=6" in str(registry.system("redis-cluster").missing(Options(nodes, servers=5)))


@pytest.mark.parametrize(("was_sent", "outcome"), [(False, Refused), (True, Indeterminate)])
def test_an_error_of_reloading_the_slots_does_not_refuse_a_write_that_was_sent(
    monkeypatch: pytest.MonkeyPatch, was_sent: bool, outcome: type[Exception]
) -> None:
    errors = pytest.importorskip("redis.exceptions")
    down = errors.ClusterDownError("the cluster is down")
    down.__context__ = errors.TimeoutError() if was_sent else None
    monkeypatch.setattr(redis_cluster, "_program", lambda _: Mock(execute_command=Mock(side_effect=down)))
    with pytest.raises(outcome):
        redis_cluster.ClusterKV(()).write("x", 1)
