"""Real servers that a test makes send errors, and their usual clients. Both run in a cluster's network."""

import random
import subprocess
import threading
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import redis
import requests
from redis.backoff import NoBackoff
from redis.retry import Retry

HTTP_PORT, CLUSTER_PORT = 8080, 7001
_MIGRATING_CLUSTER = f"""\
{"b" * 40} 127.0.0.1:1@2 master - 0 0 0 connected
{"a" * 40} 127.0.0.1:{CLUSTER_PORT}@1{CLUSTER_PORT} myself,master - 0 0 1 connected 0-16383
vars currentEpoch 1 lastVoteEpoch 0
"""


def _connect(address="127.0.0.1", **options):
    return redis.Redis(address, retry=Retry(NoBackoff(), 0), socket_timeout=30, **options)


def _attempt(action, *arguments):
    """Return the result, or the class and the text of the client's exception."""
    try:
        return repr(action(*arguments))
    except (redis.RedisError, OSError) as error:
        return f"{type(error).__name__}: {error}"


def _wait_until(condition):
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


class Servers:
    def __init__(self):
        self._process, self._status = None, 204

    def start_redis(self, directory, is_cluster):
        """Start an empty Redis, and return its port. The watcher remembers the ports of clusters."""
        self.close()
        self._port = CLUSTER_PORT if is_cluster else 6379
        self._directory = Path(directory)
        self._directory.mkdir()
        (self._directory / "nodes.conf").write_text(_MIGRATING_CLUSTER)
        options = (
            "--protected-mode no --enable-debug-command yes --loading-process-events-interval-bytes 1024"
        )
        options += (
            f" --port {self._port} --rdbcompression no --cluster-enabled {'yes' if is_cluster else 'no'}"
        )
        self._process = subprocess.Popen(
            ["redis-server", *options.split()], cwd=directory, stdout=subprocess.DEVNULL
        )
        self._admin = _connect(port=self._port)
        _wait_until(lambda: _attempt(self._admin.set, "{k}1", 1) == "True")
        return self._port

    def ask(self, *words):
        return self._admin.execute_command(*words)

    def await_blocked_client(self):
        _wait_until(lambda: self._admin.info()["blocked_clients"])
        return next(one["id"] for one in self._admin.client_list() if "b" in one["flags"])

    def cause(self, error):
        """Put Redis into the state in which it sends the error."""
        commands = {
            "READONLY": ["REPLICAOF 127.0.0.1 1"],
            "MASTERDOWN": [
                "CONFIG SET replica-serve-stale-data no replica-read-only no",
                "REPLICAOF 127.0.0.1 1",
            ],
            "OOM": ["CONFIG SET maxmemory 1"],
            "NOREPLICAS": ["CONFIG SET min-replicas-to-write 1"],
            "MISCONF": ["BGSAVE"],
            "BUSY": ["CONFIG SET busy-reply-threshold 1", "EVAL while(1)do(type)(1)end 0"],
            "LOADING": ["DEBUG POPULATE 20000 filler 1024", "CONFIG SET key-load-delay 5000", "DEBUG RELOAD"],
            "CLUSTERDOWN": ["CLUSTER DELSLOTS 0"],
            "TRYAGAIN": [f"CLUSTER SETSLOT {redis.crc.key_slot(b'k')} MIGRATING {'b' * 40}"],
        }[error]
        if error == "MISCONF":
            (self._directory / "dump.rdb").mkdir()
        self._causing = redis.Connection("127.0.0.1", self._port)
        self._causing.send_packed_command(self._causing.pack_commands([one.split() for one in commands]))
        probe = ("MGET", "{k}1", "{k}2") if error == "TRYAGAIN" else ("SET", "{k}1", 1)
        _wait_until(lambda: "Error" in _attempt(self.ask, *probe))

    def list_arities(self, names):
        connection = redis.Connection("127.0.0.1")
        connection.send_command("COMMAND", "INFO", *names)
        return [abs(one[1]) for one in connection.read_response()]

    def start_http(self):
        servers = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self):
                self.send_error(servers._status)

            def log_message(self, *_):
                pass

        threading.Thread(
            target=ThreadingHTTPServer(("", HTTP_PORT), Handler).serve_forever, daemon=True
        ).start()

    def set_status(self, status):
        self._status = status

    def close(self):
        if self._process:
            self._process.kill()
            self._process.wait()


class Clients:
    def __init__(self, address):
        self._address = address

    def connect(self, port, protocol=2, password=None):
        self._redis = _connect(self._address, port=port, protocol=protocol, password=password)
        self._redis.ping()

    def ask(self, *words):
        return _attempt(self._redis.execute_command, *words)

    def exchange(self, *batches):
        """Send each batch of commands at once, and return the bytes of all responses."""
        connection = self._redis.connection_pool.get_connection()
        received = b""
        for batch in batches:
            connection.send_packed_command(connection.pack_commands([*batch, ["ECHO", "the end"]]))
            while not received.endswith(b"the end\r\n"):
                received += connection._sock.recv(1 << 16)
            received += b"|"
        self._redis.connection_pool.release(connection)
        return received

    def transfer(self, direction, size, times):
        """Read or write a large value several times, and check that it arrives whole."""
        value = random.randbytes(size)
        for _ in range(times if direction == "set" else 1):
            self._redis.set("large", value)
        for _ in range(times if direction == "get" else 1):
            assert self._redis.get("large") == value

    def ask_together(self, commands, is_transaction):
        pipeline = self._redis.pipeline(is_transaction)
        for words in commands:
            pipeline.execute_command(*words)
        return _attempt(pipeline.execute, is_transaction)

    def get(self):
        url = f"http://{self._address}:{HTTP_PORT}/"
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with requests.Session() as session:
            session.trust_env = False
            return _attempt(opener.open, url), _attempt(session.get(url).raise_for_status)

    def close(self):
        pass
