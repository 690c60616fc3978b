from base64 import b64decode, b64encode
from contextlib import suppress

import pytest
import requests

pytestmark = pytest.mark.splitbrain(system="etcd.toml")


def post(cluster, node, path, **fields):
    body = {"key": "eA==", **fields}  # "x" in Base64
    response = requests.post(f"http://{cluster.address(node)}/v3/kv/{path}", json=body, timeout=3)
    response.raise_for_status()
    return response.json()


def write(cluster, node, value):
    with cluster.record(node, "write", "x", value):
        post(cluster, node, "put", value=b64encode(b"%d" % value).decode())


def read(cluster, node):
    with cluster.record(node, "read", "x") as call:
        call.result = int(b64decode(post(cluster, node, "range")["kvs"][0]["value"]))


def test_an_isolated_leader_serves_no_stale_read(cluster):
    write(cluster, old := cluster.leader(), 1)
    with cluster.isolate(old):
        write(cluster, cluster.leader(other_than=old), 2)
        with suppress(requests.RequestException):
            read(cluster, old)


def test_a_follower_catches_up(cluster):
    with cluster.fault("kill:follower") as fault:
        write(cluster, cluster.leader(), 1)
    cluster.wait_for_recovery()
    read(cluster, fault.nodes[0])


def test_a_rolling_restart_loses_nothing(cluster):
    for value, node in enumerate(cluster.nodes):
        with cluster.fault(f"terminate:{node}"):
            write(cluster, cluster.leader(other_than=node), value)
        cluster.wait_for_recovery()
        read(cluster, node)


def test_a_new_member_gets_the_data(cluster):
    write(cluster, cluster.leader(), 1)
    with cluster.fault("membership:replace:n3"):
        cluster.wait_for_recovery()
    read(cluster, "n3")


def test_a_leader_that_hears_nothing_is_replaced(cluster):
    old = cluster.leader()
    with cluster.fault(f"partition[from=all to={old}]"):
        write(cluster, cluster.leader(other_than=old), 1)
