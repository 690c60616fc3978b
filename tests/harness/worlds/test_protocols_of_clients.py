"""The parsers on the traffic between real client libraries and real servers."""

import os
import select
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from contextlib import contextmanager, suppress

import pymysql
import pytest

from splitbrain.harness.worlds.links.protocols import Conversation
from splitbrain.harness.worlds.links.wire.ids import FollowedIds
from tests.support.commands import require_programs

ID = 123_456_789


@contextmanager
def run_server(command, probe, stop=signal.SIGINT, **options):
    with subprocess.Popen(command, **options) as server:
        try:
            while subprocess.run(probe, capture_output=True, check=False).returncode:
                assert server.poll() is None
                time.sleep(0.05)
            yield
        finally:
            server.send_signal(stop)


def describe_call(call):
    return (
        f"{call.request}{' ID' * (ID in call.request_ids)}: {call.outcome}{' ID' * (ID in call.response_ids)}"
    )


@contextmanager
def watch(path):
    """Relay one connection to a Unix socket. Yield the port, and a function that takes the new calls."""
    (followed := FollowedIds()).add_block_of(ID)
    conversation, calls = Conversation(1, is_new=True, followed=followed), []

    def relay():
        with listener.accept()[0] as caller, socket.socket(socket.AF_UNIX) as callee, suppress(OSError):
            callee.connect(path)
            while data := (source := select.select([caller, callee], [], [])[0][0]).recv(1 << 16):
                found = conversation.feed(data, is_request=source is caller)
                calls.extend(found if source is caller else ())
                (callee if source is caller else caller).sendall(data)

    def take_calls():
        taken, calls[:] = [*map(describe_call, calls)], []
        return taken

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=relay, daemon=True).start()
        yield listener.getsockname()[1], take_calls


@pytest.fixture
def directory():
    with tempfile.TemporaryDirectory() as path:  # tmp_path may be too long for a socket
        yield path


@pytest.fixture
def postgres(directory):
    require_programs("pg_config")
    programs = subprocess.check_output(["pg_config", "--bindir"], text=True).strip()
    require_programs(f"{programs}/initdb")
    options = {"cwd": directory, "user": None if os.geteuid() else "nobody"}
    if options["user"]:
        shutil.chown(directory, options["user"])
    subprocess.run([f"{programs}/initdb", "-NUpostgres", "--locale=C", "data"], check=True, **options)
    command = [f"{programs}/postgres", "-FDdata", "-h", "", "-k", directory]
    with run_server(command, [f"{programs}/pg_isready", "-h", directory], **options):
        yield f"{directory}/.s.PGSQL.5432"


def test_psycopg(postgres):
    psycopg = pytest.importorskip("psycopg")
    with (
        watch(postgres) as (port, take_calls),
        psycopg.connect(host="127.0.0.1", port=port, user="postgres", autocommit=True) as client,
    ):
        assert take_calls() == ["STARTUP: answered", "STARTUP: ok"]  # the first one asks for TLS
        client.execute("create table t (a text)")
        client.execute("insert into t values (%s)", ["secret"], prepare=True)
        assert take_calls() == ["CREATE: ok", "PREPARE: ok", "INSERT t: ok"]
        with client.pipeline():
            for sql in ("begin", "select a from t", "delete from t", "commit"):
                client.execute(sql)
        assert take_calls()[:4] == ["BEGIN: ok", "SELECT t: ok", "DELETE t: ok", "COMMIT: ok"]
        client.pgconn.exec_params(b"copy t from stdin", [])
        client.pgconn.put_copy_end()
        # A get_result that had to wait would keep the GIL from the relay.
        while client.pgconn.is_busy() or client.pgconn.get_result():
            client.pgconn.consume_input()
        with pytest.raises(psycopg.Error):
            client.execute("select a from missing")
        assert take_calls() == ["COPY t: ok", "SELECT missing: error"]
        client.execute("select %b", [ID], binary=True)
        assert take_calls() == ["SELECT ID: ok ID"]
        for sql in ("begin", "commit", "begin", f"select {ID} / 0", "commit"):
            with suppress(psycopg.DataError):
                client.execute(sql)
        assert take_calls() == [
            "BEGIN: ok",
            "COMMIT: ok",
            "BEGIN: ok",
            "SELECT ID: error",
            "COMMIT ID: error",
        ]


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py(directory, protocol):
    redis, path = pytest.importorskip("redis", minversion="6"), f"{directory}/socket"
    require_programs("redis-server", "redis-cli")
    command = ["redis-server", "--port", "0", "--unixsocket", path, "--dir", directory]
    with (
        run_server(command, ["redis-cli", "-s", path, "ping"]),
        watch(path) as (port, take_calls),
        redis.Redis("127.0.0.1", port, protocol=protocol, socket_timeout=60) as client,
    ):
        client.ping()
        assert take_calls()[-1] == "PING: ok"
        client.pipeline().incr("k").execute()
        assert take_calls() == ["MULTI: ok", "INCRBY: ok", "EXEC: ok"]
        for words in (["WATCH", "k"], ["DEL", "k"], ["MULTI"], ["INCR", "k"], ["EXEC"]):
            client.execute_command(*words)
        assert take_calls()[-2:] == ["INCR: error", "EXEC: error"]
        client.pipeline().lpush("q", ID).incr("q").rpop("q").execute(raise_on_error=False)
        assert take_calls()[1:] == ["LPUSH ID: ok", "INCRBY: error", "RPOP: ok ID", "EXEC ID: error ID"]
        with client.pubsub() as subscriber:
            subscriber.subscribe("a", "b")
            subscriber.ping()
            assert all(subscriber.get_message(timeout=60) for _ in range(3))
            assert take_calls() == ["SUBSCRIBE: ok", "PING: ok"]


@pytest.fixture(scope="module")
def mariadb():
    require_programs(server := shutil.which("mariadbd") or "/usr/sbin/mariadbd", "mariadb")
    with tempfile.TemporaryDirectory() as data:
        common = ["--no-defaults", f"--socket={data}/socket"]
        command = [server, *common, f"--datadir={data}", f"--tmpdir={data}", "--innodb-log-file-size=4M"]
        command += ["--skip-networking", "--skip-grant-tables", *["--user=root"] * (not os.geteuid())]
        with run_server(command, ["mariadb", *common, "-e", "create database shop"], signal.SIGKILL):
            yield f"{data}/socket"


@pytest.fixture
def mysql_session(mariadb):
    options = {
        "client_flag": pymysql.constants.CLIENT.MULTI_STATEMENTS,
        "local_infile": True,
        "ssl_disabled": True,
    }
    with (
        watch(mariadb) as (port, take_calls),
        pymysql.connect(host="127.0.0.1", port=port, user="me", database="shop", **options) as client,
    ):
        client.query("create temporary table t (id int primary key, note longtext)")
        assert take_calls()[0] == "STARTUP: ok"
        yield client, take_calls


def test_pymysql(mysql_session, tmp_path):
    client, take_calls = mysql_session
    (tmp_path / "rows").write_text(f"5\t{ID}\n")
    for sql, expected in [
        ("insert into t values (1, 'secret')", "INSERT t: ok"),
        (f"insert into t values (2, '{'x' * 200_000} {ID}')", "INSERT t ID: ok"),
        ("insert into t values (1, '')", "INSERT t: error"),
        ("commit", "COMMIT ID: ok"),
        ("commit", "COMMIT: ok"),
        ("select note, repeat('x', 50) from t", "SELECT t: ok ID"),
        ("select '' from seq_1_to_600", "SELECT seq_1_to_600: ok"),
        ("select exp(id * 500) from t", "SELECT t: error"),  # after the first row
        ("do 1; select 1; select missing", "DO: error"),
        (f"load data local infile '{tmp_path}/rows' into table t", "LOAD t ID: ok"),
        ("delete from t", "DELETE t: ok"),
    ]:
        with suppress(pymysql.DatabaseError), client.cursor() as cursor:
            cursor.execute(sql)
        assert take_calls() == [expected]


def test_a_prepared_statement_of_mariadb_keeps_its_name(mysql_session):
    client, take_calls = mysql_session  # PyMySQL prepares nothing, so this uses only its framing

    def send(command, body, packets):
        client._execute_command(command, body)
        return [client._read_packet().get_all_data() for _ in range(packets)]

    insert = send(0x16, "insert into t (id) values (?)", 3)[0][1:5]
    query = send(0x16, "select id from t", 3)[0][1:5]
    send(0x17, insert + b"\0\1\0\0\0" + b"\0\1\3\0" + ID.to_bytes(4, "little"), 1)
    send(0x19, insert, 0)
    send(0x17, query + b"\0\1\0\0\0", 5)
    assert take_calls() == ["PREPARE: ok", "PREPARE: ok", "INSERT t ID: ok", "SELECT t: ok ID"]


def test_mariadbs_own_client(mariadb):
    with watch(mariadb) as (port, take_calls):
        command = ["mariadb", "--no-defaults", "--skip-ssl", "-h127.0.0.1", f"-P{port}", "shop", "-e"]
        subprocess.run([*command, f"select {ID}; delete from missing"], check=False)
        assert take_calls()[-2:] == ["SELECT ID: ok ID", "DELETE missing: error"]
