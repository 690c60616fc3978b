"""A scripted test cuts and slows its own connections, while the harness keeps its own."""

import http.client
import time
from contextlib import closing, nullcontext, suppress
from functools import partial

import pytest

from splitbrain import Indeterminate, Refused, start_cluster
from splitbrain.harness.scripted.fault_text import CLIENT_FAULT, find_named_kinds
from splitbrain.harness.worlds import InjectionError
from tests.support.commands import require_programs

LEADER_PATH = "/v1/status/leader"


@pytest.fixture(params=["sim", "netns"])
def start(request, tmp_path):
    if request.param == "netns":
        request.getfixturevalue("real_processes")
    return partial(start_cluster, world=request.param, nodes=3, seed=1, op_timeout=1, store=tmp_path)


@pytest.fixture
def single(real_processes, tmp_path):
    with start_cluster(nodes=1, store=tmp_path) as cluster:
        yield cluster


def connect(cluster):
    """Return an open connection of a library."""
    connection = http.client.HTTPConnection(*cluster.address("n1"), timeout=0.5)
    assert ask(connection) == 200
    return closing(connection)


def ask(connection, method="GET", path=LEADER_PATH, body=None):
    connection.request(method, path, body)
    with connection.getresponse() as response:
        response.read()
        return response.status


def test_a_cut_hits_open_and_new_connections_but_not_the_harness(start):
    with start() as cluster:
        leader = cluster.leader()
        other = cluster.others(leader)[0]
        client = cluster.client(leader)
        client.write("x", 1)
        with cluster.fault("partition[between=client/leader]") as fault:
            assert fault.nodes == (leader,)
            with pytest.raises(Indeterminate):
                client.read("x")
            assert cluster.client(other).read("x") == 1
        with cluster.isolate("client"):
            with pytest.raises((Indeterminate, Refused)):
                cluster.request(other, "GET", LEADER_PATH)
            with cluster.kill(leader):
                assert cluster.leader(other_than=leader) != leader
        cluster.wait_for_recovery()
        assert client.read("x") == 1


def test_a_write_takes_effect_although_its_response_is_cut(start):
    with start() as cluster:
        leader = cluster.leader()
        client = cluster.client(leader)
        client.write("x", 1)
        with cluster.fault(f"partition[from={leader} to=client]"):
            with pytest.raises(Indeterminate):
                client.write("x", 2)
            assert cluster.client(cluster.others(leader)[0]).read("x") == 2


def test_a_stale_read_beside_a_cut_client_fails_the_test(start):
    with pytest.raises(AssertionError, match="Stale read"), start(bug="ReadsWithoutQuorum") as cluster:
        old = cluster.leader()
        cluster.client(old).write("x", 1)
        with cluster.isolate(old):
            new = cluster.leader(other_than=old)
            cluster.client(new).write("x", 2)
            with cluster.partition("client", cluster.others(old)), suppress(Refused, Indeterminate):
                cluster.client(old).read("x")


def test_a_library_hangs_in_the_cut_and_gets_its_answer_after_the_heal(single):
    with connect(single) as connection:
        with single.isolate("client"):
            connection.request("GET", LEADER_PATH)
            with pytest.raises(TimeoutError):
                connection.sock.recv(1)
        connection.sock.settimeout(10)
        assert connection.getresponse().status == 200


def test_a_library_is_slowed_in_both_directions(single):
    with connect(single) as connection, single.slow("client", seconds=0.2):
        connection.sock.settimeout(10)
        began = time.monotonic()
        assert ask(connection) == 200
        assert time.monotonic() - began >= 2 * 0.2


@pytest.mark.parametrize(
    ("text", "was_written"),
    [
        ("request:reset:client", False),
        ("request:lose-response:client+n1", True),
        ("network:resets:client", False),
    ],
)
def test_an_open_connection_is_reset(single, text, was_written):
    single.leader()
    with connect(single) as connection, single.fault(text), pytest.raises(ConnectionError):
        connection.sock.settimeout(10)
        ask(connection, "PUT", "/v1/kv/x", b"1")
    assert single.request("n1", "GET", "/v1/kv/x").status == (200 if was_written else 404)


def test_a_slow_link_that_no_client_uses_tests_nothing(real_processes, tmp_path):
    with (
        pytest.raises(AssertionError, match="No client used its links"),
        start_cluster(nodes=1, store=tmp_path) as cluster,
        cluster.fault("network:client:latency"),
    ):
        cluster.leader()


def test_a_fault_that_was_not_set_up_names_the_remedy(real_processes, tmp_path):
    with (
        start_cluster(nodes=1, faults=[], store=tmp_path) as cluster,
        pytest.raises(ValueError, match=r"add faults=\['partition:client'\]"),
    ):
        cluster.isolate("client")


def test_a_client_that_runs_on_its_node_is_not_cut_silently(real_processes, tmp_path):
    require_programs("redis-server")
    with (
        pytest.raises((AssertionError, InjectionError), match="runs its clients on the nodes"),
        start_cluster(system="redis", nodes=1, store=tmp_path) as cluster,
    ):
        cluster.client("n1").write("x", 1)
        cluster.isolate("client")


@pytest.mark.parametrize(
    ("source", "names_client"),
    [
        ('cluster.isolate("client")', True),
        ('cluster.partition(\n    [leader, "client"],\n    others,\n)', True),
        ('cluster.partition(cluster.leader(), "client")', True),
        ('cluster.fault(f"network:latency[between={leader}/client]")', True),
        ("""cluster.fault('request:reset[at="request:* from client"]')""", True),
        ('with cluster.fault("partition:leader"): cluster.client("n1").read("x")', False),
        ('client = cluster.isolate("n1")\nconfig = {"client": 1}', False),
    ],
)
def test_the_links_are_set_up_for_a_file_that_names_the_client(tmp_path, source, names_client):
    (file := tmp_path / "test_it.py").write_text(source)
    assert (CLIENT_FAULT in find_named_kinds([file])) == names_client


@pytest.mark.parametrize(("case", "is_red"), [("bypassed", True), ("felt", False), ("optional", False)])
def test_a_cut_that_drops_no_packet_tests_nothing(real_processes, tmp_path, case, is_red):
    outcome = pytest.raises(AssertionError, match="dropped a packet") if is_red else nullcontext()
    with outcome, start_cluster(nodes=1, op_timeout=1, store=tmp_path) as cluster:
        cluster.wait_until(lambda: cluster.client("n1").read("x") is None)
        is_optional = case == "optional"
        with cluster.fault("partition:client[optional=true]") if is_optional else cluster.isolate("client"):
            cluster.run("n1", "true")
            if case == "felt":
                with pytest.raises((Refused, Indeterminate)):
                    cluster.client("n1").read("x")
