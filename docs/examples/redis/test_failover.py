import pytest


@pytest.mark.splitbrain(system="redis", nodes=3)
def test_an_acknowledged_write_survives_a_failover(cluster):
    master = cluster.leader()
    client = cluster.client(master)
    client.write("x", 1)
    cluster.isolate(master)
    client.write("x", 2)
    successor = cluster.leader(other_than=master)
    cluster.heal()
    cluster.wait_for_recovery()
    assert cluster.client(successor).read("x") == 2
