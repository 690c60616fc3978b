"""A scripted test reaches the nodes with its own client libraries."""

import asyncio
import ctypes
import errno
import multiprocessing
import os
import shutil
import signal
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from splitbrain import SetupError, start_cluster
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.real import forwarding, rebinding
from tests.support import own_clients
from tests.support.commands import require_programs, run
from tests.support.own_clients import check_other_user_is_refused, check_own_clients, fetch

SERVER = "python3 {here}/server.py"


def write_system(directory, text=f'command = "{SERVER}"\nnodes = 2\nport = 8080\n'):
    directory.mkdir(exist_ok=True)
    shutil.copy(own_clients.SERVER, directory / "server.py")
    (directory / "server.toml").write_text(text)
    return {"system": directory / "server.toml", "store": directory / "store"}


@pytest.fixture
def pair(real_processes, tmp_path):
    with start_cluster(**write_system(tmp_path)) as cluster:
        yield cluster


@contextmanager
def serve_mock():
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response_only(200)
            self.end_headers()
            self.wfile.write(b"mock")

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


def test_a_killed_node_refuses_and_a_frozen_one_hangs(pair):
    check_own_clients(pair, 8080)


def test_another_user_gets_no_access(pair):
    check_other_user_is_refused(pair.address("n1"))


def test_an_address_is_a_pair_and_a_string_and_the_session_remembers_it(pair):
    assert not pair._session.has_given_address
    host, port = address = pair.address("n1")
    assert str(address) == f"{address}" == f"{host}:{port}"
    assert address == pair.address("n1", 8080) != pair.address("n1", 80)
    assert pair._session.has_given_address


def test_bad_arguments_get_one_error(pair):
    with pytest.raises(ValueError, match="there is no node 'n3', only n1, n2"):
        pair.address("n3")
    for port in (65536, -1, "80"):
        with pytest.raises(ValueError, match="a port is a number from 1 to 65535"):
            pair.address("n1", port)
    assert not pair._session.has_given_address


def test_the_simulator_refuses(tmp_path):
    with (
        start_cluster(world="sim", nodes=1, store=tmp_path) as cluster,
        pytest.raises(SetupError, match=r"address\(\) needs real processes, and the sim world"),
    ):
        cluster.address("n1")


@pytest.mark.parametrize("library", ["httpx", "requests"])
def test_a_library_follows_redirects_to_addresses_names_and_other_ports(pair, library):
    get = pytest.importorskip(library).get
    options = {"follow_redirects": True} if library == "httpx" else {}
    for path in ("address/n2/8080", "name/n2/8080", "address/n2/80"):
        response = get(f"http://{pair.address('n1')}/{path}", **options)
        assert (response.history[0].text, response.text) == ("n1", "n2")
    with pair.fault("partition:n2[optional=true]"):  # the nodes send each other nothing
        assert get(f"http://{pair.address('n1')}/address/n2/80", **options).text == "n2"


@pytest.mark.parametrize("module", ["asyncio", "uvloop"])
def test_an_event_loop_follows_many_redirects_at_once(pair, module):
    httpx, address = pytest.importorskip("httpx"), pair.address("n1")

    async def fetch_all():
        async with httpx.AsyncClient(follow_redirects=True, timeout=30) as client:
            urls = [f"http://{address}/{kind}/n2/80" for kind in ("address", "name")] * 10
            return [response.text for response in await asyncio.gather(*map(client.get, urls))]

    assert pytest.importorskip(module).run(fetch_all()) == ["n2"] * 20


def test_threads_that_are_older_than_the_address_follow_redirects(pair):
    with ThreadPoolExecutor(4) as pool:
        barrier = threading.Barrier(4)
        list(pool.map(lambda _: barrier.wait(), range(4)))
        names = pool.map(lambda _: fetch(pair.address("n1"), "address/n2/80"), range(40))
        assert list(names) == ["n2"] * 40


def test_much_data_passes_in_both_directions_and_after_a_half_close(pair):
    data = os.urandom(20_000_000)
    sock = socket.create_connection(pair.address("n1", 7))
    with sock, sock.makefile("rb") as file, ThreadPoolExecutor() as pool:
        received = pool.submit(file.read)
        sock.sendall(data)
        sock.shutdown(socket.SHUT_WR)
        assert received.result() == data


def test_a_default_timeout_does_not_change_a_blocking_socket(pair):
    address = pair.address("n1", 7)
    with socket.socket() as sock:
        socket.setdefaulttimeout(5)
        try:
            sock.connect(address)
        finally:
            socket.setdefaulttimeout(None)
        assert os.get_blocking(sock.fileno())


def test_other_destinations_are_left_alone(pair, tmp_path):
    pair.address("n1")
    with serve_mock() as mock:
        assert fetch(mock) == fetch(mock.replace("127.0.0.1", "localhost")) == "mock"
    with socket.socket(socket.AF_UNIX) as sock, pytest.raises(FileNotFoundError):
        sock.connect("/no/such/socket")
    own = socket.gethostbyname("n1")
    with socket.socket(type=socket.SOCK_DGRAM) as sock, pytest.raises(SetupError, match="own network"):
        sock.connect((own, 53))


def test_a_proxy_in_the_environment_is_bypassed_for_the_nodes_only(real_processes, tmp_path, monkeypatch):
    requests = pytest.importorskip("requests")
    with serve_mock() as proxy:
        monkeypatch.setenv("http_proxy", f"http://{proxy}")
        monkeypatch.setenv("NO_PROXY", "a.invalid")
        monkeypatch.delenv("no_proxy", raising=False)
        with start_cluster(**write_system(tmp_path)) as cluster:
            for kind in ("address", "name"):
                assert requests.get(f"http://{cluster.address('n1')}/{kind}/n2/80").text == "n2"
            assert requests.get("http://b.invalid/").text == "mock"
    assert (os.environ["NO_PROXY"], os.environ.get("no_proxy")) == ("a.invalid", None)


def test_services_have_addresses_and_names(real_processes, tmp_path):
    top = 'port = 8080\nrequests_to = ["api"]\n'
    services = f'{top}[service.db]\ncommand = "{SERVER}"\n[service.api]\ncommand = "{SERVER}"\n'
    with start_cluster(**write_system(tmp_path, services)) as cluster:
        assert fetch(cluster.address("db", 80)) == "db"
        assert fetch(cluster.address("api"), "name/db/80") == "db"


def test_two_clusters_have_their_own_addresses(pair, tmp_path):
    with start_cluster(**write_system(tmp_path / "other")) as other:
        addresses = pair.address("n1"), other.address("n1")
        with other.kill("n2"):
            assert fetch(addresses[0], "address/n2/80") == "n2"
            with pytest.raises(ConnectionRefusedError):
                fetch(addresses[1], "address/n2/80")
        with pytest.raises(SetupError, match="two open clusters have a node n2"):
            fetch(addresses[0], "name/n2/80")
    assert fetch(addresses[0], "name/n2/80") == "n2"


def test_another_run_with_the_same_addresses_reaches_its_own_nodes(pair, tmp_path):
    async def connect_to_idle_node():
        cluster = await Netns().open(["n1"], tmp_path / "other")
        try:
            await cluster.connect(asyncio.Protocol, "n1", 8080)
        finally:
            await cluster.close()

    assert fetch(pair.address("n1")) == "n1"
    with pytest.raises(ConnectionRefusedError):
        asyncio.run(connect_to_idle_node())


def test_a_forked_process_uses_the_address(pair):
    address = pair.address("n2")
    child = multiprocessing.get_context("fork").Process(target=lambda: os._exit(fetch(address) != "n2"))
    child.start()
    child.join(30)
    assert child.exitcode == 0


def test_a_signals_exception_interrupts_a_connect_and_a_slow_node_is_awaited(pair, monkeypatch):
    address, dial = pair.address("n1"), forwarding.Forwarder._dial

    async def dial_slowly(*arguments):
        await asyncio.sleep(1.5)
        return await dial(*arguments)

    def interrupt(*_):
        raise KeyboardInterrupt("by the test")

    monkeypatch.setattr(forwarding.Forwarder, "_dial", dial_slowly)
    before = signal.signal(signal.SIGUSR1, interrupt)
    try:
        threading.Timer(0.3, signal.pthread_kill, (threading.get_ident(), signal.SIGUSR1)).start()
        with socket.socket() as sock, pytest.raises(KeyboardInterrupt, match="by the test"):
            sock.connect_ex(address)
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert fetch(address) == "n1"


def test_nothing_stays_after_the_cluster(real_processes, tmp_path):
    def describe_process():
        status = Path("/proc/self/status").read_text().splitlines()
        return (
            [line for line in status if line.startswith(("NoNewPrivs", "Seccomp"))],
            [rebinding.find_function(name) for name in ("connect", "__connect", "getaddrinfo")],
            len(os.listdir("/proc/self/fd")),
            dict(os.environ),
        )

    with start_cluster(**write_system(tmp_path)):
        pass  # what the harness opens once is open now
    before = describe_process()
    with start_cluster(**write_system(tmp_path)) as cluster:
        assert describe_process()[1] == before[1]
        connection = socket.create_connection(address := cluster.address("n1", 7), 30)
        assert describe_process()[1] != before[1]
    with connection, pytest.raises(ConnectionError):
        while not connection.recv(1):
            connection.send(b"x")
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(address)
    assert describe_process() == before


# --- Real systems


def test_redis_cluster_follows_the_slots_and_its_command_line_works(real_processes, tmp_path):
    redis = pytest.importorskip("redis")
    require_programs("redis-server", "redis-cli")
    with start_cluster(system="redis-cluster", store=tmp_path) as cluster:
        host, port = cluster.address("n1")
        with redis.RedisCluster(host, port) as client:
            keys = [f"key{number}" for number in range(30)]
            for key in keys:
                client.set(key, key)
            assert [client.get(key).decode() for key in keys] == keys
            assert len({client.get_node_from_key(key).host for key in keys}) > 1
        assert run(["redis-cli", "-h", host, "-p", str(port), "ping"], tmp_path).stdout == "PONG\n"


def test_libpq_reaches_a_node_by_its_address_and_name_and_is_refused(real_processes, tmp_path):
    psycopg = pytest.importorskip("psycopg")
    if not any(Path("/usr/lib/postgresql").glob("*/bin/postgres")):
        pytest.skip("PostgreSQL is not installed")
    with start_cluster(system="postgres", nodes=2, store=tmp_path) as cluster:
        host, port = cluster.address("n1")
        with psycopg.connect(host=host, port=port, user="postgres") as connection:
            assert connection.execute("select pg_is_in_recovery()").fetchone() == (False,)
        with psycopg.connect("host=n1,n2 user=postgres target_session_attrs=standby") as connection:
            assert connection.execute("select pg_is_in_recovery()").fetchone() == (True,)
        with cluster.kill("n1"), pytest.raises(psycopg.OperationalError, match="Connection refused"):
            psycopg.connect(host=host, port=port, user="postgres")
        cluster.wait_for_recovery()


GRPC_SERVER = """
import socket
from concurrent.futures import ThreadPoolExecutor
import grpc
server = grpc.server(ThreadPoolExecutor())
handler = grpc.unary_unary_rpc_method_handler(lambda *_: socket.gethostname().encode())
server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Node", {"Name": handler})])
server.add_insecure_port("0.0.0.0:9000")
server.start()
server.wait_for_termination()
"""


def test_grpcs_own_threads_reach_a_nodes_own_address(real_processes, tmp_path):
    grpc = pytest.importorskip("grpc")
    pytest.importorskip("pysyncobj")  # importing it breaks `socket.inet_ntop`
    (tmp_path / "node.py").write_text(GRPC_SERVER)
    text = f'command = "{sys.executable} {{here}}/node.py"\nnodes = 2\nport = 9000\n'
    with start_cluster(**write_system(tmp_path, text)) as cluster:
        targets = str(cluster.address("n1")), f"{socket.gethostbyname('n2')}:9000"
        for target, name in zip(targets, (b"n1", b"n2"), strict=True):
            with grpc.insecure_channel(target) as channel:
                assert channel.unary_unary("/Node/Name")(b"", timeout=30) == name


KAFKA_BROKER = """
import asyncio, socket, struct

def string(text):
    return struct.pack("!h", len(text)) + text.encode()

async def serve(reader, writer):
    while True:
        request = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
        key, version = struct.unpack_from("!hh", request)
        print("request", key, flush=True)
        if key == 18:  # ApiVersions, which offers only version 0 of itself and of Metadata
            body = struct.pack("!hi6h", 35 * (version > 0), 2, 18, 0, 0, 3, 0, 0)
        else:  # Metadata: n2 is the only broker, and leads the only partition
            body = struct.pack("!ii", 1, 2) + string(socket.gethostbyname("n2")) + struct.pack("!i", 9092)
            body += struct.pack("!ih", 1, 0) + string("t") + struct.pack("!ih6i", 1, 0, 0, 2, 1, 2, 1, 2)
        writer.write(struct.pack("!i", len(body) + 4) + request[4:8] + body)

async def main():
    await (await asyncio.start_server(serve, port=9092)).serve_forever()

asyncio.run(main())
"""


def test_librdkafka_follows_an_advertised_broker(real_processes, tmp_path):
    kafka = pytest.importorskip("confluent_kafka")
    (tmp_path / "node.py").write_text(KAFKA_BROKER)
    text = 'command = "python3 {here}/node.py"\nnodes = 2\nport = 9092\n'
    with start_cluster(**write_system(tmp_path, text)) as cluster:
        producer = kafka.Producer({"bootstrap.servers": str(cluster.address("n1"))})
        producer.produce("t", b"1")
        cluster.wait_until(lambda: "request 18" in cluster.log("n2"))
        producer.purge()
        del producer


LATE_LIBRARY = """
#include <arpa/inet.h>
#include <errno.h>
#include <unistd.h>
int dial(const char *host, int port) {
    struct sockaddr_in to = {AF_INET, htons(port), {inet_addr(host)}};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    int error = connect(fd, (void *)&to, sizeof to) ? errno : 0;
    close(fd);
    return error;
}
"""


@pytest.mark.parametrize("flags", ["-Wl,-z,lazy", "-Wl,-z,now,-z,relro", "-fno-plt"])
def test_a_library_in_c_is_rebound_whenever_it_is_loaded(real_processes, tmp_path, flags):
    require_programs("gcc")
    (tmp_path / "dial.c").write_text(LATE_LIBRARY)
    subprocess.run(["gcc", "-shared", "-fPIC", flags, "-o", "early.so", "dial.c"], cwd=tmp_path, check=True)
    early = ctypes.CDLL(str(tmp_path / "early.so"), os.RTLD_LAZY)
    with start_cluster(**write_system(tmp_path)) as cluster:
        port = cluster.address("n1", 9).port
        late = ctypes.CDLL(shutil.copy(tmp_path / "early.so", str(tmp_path / "late.so")), os.RTLD_LAZY)
        # The port on loopback listens, so only the replacement of `connect` can report the node's refusal.
        assert [one.dial(b"127.0.0.1", port) for one in (early, late)] == [errno.ECONNREFUSED] * 2
    assert [one.dial(b"127.0.0.1", port) for one in (early, late)] == [errno.EINPROGRESS] * 2


IMPATIENT_LIBRARY = """
#include <arpa/inet.h>
#include <sys/time.h>
#include <unistd.h>
int ask(int port) {
    struct sockaddr_in to = {AF_INET, htons(port), {inet_addr("127.0.0.1")}};
    struct timeval patience = {10, 0};
    char response[16];
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience);
    int count = connect(fd, (void *)&to, sizeof to) || write(fd, "GET / HTTP/1.0\\r\\n\\r\\n", 18) < 0
        ? -1 : read(fd, response, sizeof response);
    close(fd);
    return count;
}
"""


def test_a_library_that_keeps_the_gil_gets_its_response(pair, tmp_path):
    require_programs("gcc")
    (tmp_path / "ask.c").write_text(IMPATIENT_LIBRARY)
    subprocess.run(["gcc", "-shared", "-fPIC", "-o", "ask.so", "ask.c"], cwd=tmp_path, check=True)
    assert ctypes.PyDLL(str(tmp_path / "ask.so")).ask(pair.address("n1").port) > 0
