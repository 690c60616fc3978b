"""The presets with their real servers and clients, and stop signals on real processes."""

import asyncio
import os
import shlex
import signal
import sys

import pytest

from splitbrain.harness.records.options import Roles
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.described.system import create_system_from_file
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.support.commands import ROOT, get_only_run, replace_in, require_programs, run_test
from tests.support.shop import copy_shop

pytestmark = pytest.mark.usefixtures("real_processes")

HAS_DISKS = os.access("/dev/fuse", os.R_OK | os.W_OK)
CALLER = '\n[service.caller]\ncommand = "sleep 999"\n'
PSQL, MARIADB = "psql -X postgresql://app:any@db/app -Atc", "mariadb --no-defaults -h db -u app app -Ne"
BROKER = f"""{sys.executable} -c 'import pika, sys
channel = pika.BlockingConnection(pika.URLParameters("amqp://guest:guest@db")).channel()
channel.confirm_delivery()
channel.queue_declare("t", durable=True)
if sys.argv[1:]:
    channel.basic_publish("", "t", sys.argv[1], pika.BasicProperties(delivery_mode=2))
while not sys.argv[1:] and (body := channel.basic_get("t")[2]):
    print(body.decode())'"""
CLIENTS = {
    "postgres": (
        f"{PSQL} 'create extension pgcrypto; create table t (id int)'",
        f"{PSQL} 'insert into t values (NUMBER)'",
        f"{PSQL} 'select * from t'",
    ),
    "mariadb": (
        f"{MARIADB} 'create table t (id int); create user other; grant all on app.* to other' -papp",
        f"{MARIADB} 'insert into t values (NUMBER)'",
        f"{MARIADB} 'select * from t'",
    ),
    "redis": ("true", "redis-cli -e -h db rpush t NUMBER", "redis-cli -e -h db lrange t 0 -1"),
    "rabbitmq": ("true", f"{BROKER} NUMBER", BROKER),
}
"""The commands that create a table, write a number, and read all numbers."""


def run_on_cluster(directory, text, test, *, has_disks=HAS_DISKS):
    """Start a file's services `db` and `caller`, and call `test` with the cluster and a restart of `db`."""
    (directory / "s.toml").write_text('requests_to = "db"\n' + text + CALLER)
    system = create_system_from_file(str(directory / "s.toml"))
    options = Options(
        ("db", "caller"), servers=2, roles=Roles({"db": ("db",), "caller": ("caller",)}, ("db",))
    )
    if problem := system.find_setup_problem(options):
        pytest.skip(problem)

    async def main():
        cluster = await world.open(options.nodes, directory)

        async def start():
            await system.start(cluster, options, "db")
            await system.await_services(cluster, options, 120)

        try:
            await start()
            await test(cluster, start)
        finally:
            await cluster.close()

    world = Netns()
    world.needed = frozenset({"power"} if has_disks else ())
    world.run(main())


async def call(cluster, command):
    done = await cluster.run("caller", shlex.split(command), 60)
    assert done.returncode == 0, done.stderr
    return done.stdout.decode().split()


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "preset", ["postgres", "mariadb", "redis", pytest.param("rabbitmq", marks=pytest.mark.nightly)]
)
def test_an_acknowledged_write_survives_each_way_of_going_down(tmp_path, preset):
    """RabbitMQ passes only in version 3: a classic queue of 4.2 loses messages in a power cut."""
    create, write, read = CLIENTS[preset]
    require_programs(shlex.split(read)[0])

    async def test(cluster, start):
        faults = [cluster.kill, lambda node: cluster.stop(node, 60)]
        if HAS_DISKS:
            await cluster.power_off("db")  # nothing but the preparation has synced its files
            await start()
            faults.insert(0, cluster.power_off)
        await call(cluster, create)
        for number, fault in enumerate(faults):
            await call(cluster, write.replace("NUMBER", str(number)))
            await fault("db")
            await start()
        assert cluster.exits[-1].returncode == 0
        assert await call(cluster, read) == [*map(str, range(len(faults)))]

    run_on_cluster(tmp_path, f'[service.db]\npreset = "{preset}"', test)


def test_postgres_takes_a_setting_stops_despite_a_client_and_starts_despite_an_empty_lock_file(tmp_path):
    async def test(cluster, start):
        assert await call(cluster, f"{PSQL} 'show max_connections'") == ["17"]
        assert await call(cluster, f'{PSQL} "select ascii(lower(chr(201)))"') == [str(ord("é"))]
        assert await call(cluster, "psql -X 'host=db user=app replication=true' -Atc IDENTIFY_SYSTEM")
        session = asyncio.create_task(
            cluster.run("caller", shlex.split(f"{PSQL} 'select pg_sleep(99)'"), 120)
        )
        waiting = f"{PSQL} \"select 1 from pg_stat_activity where wait_event = 'PgSleep'\""
        while not await call(cluster, waiting):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
        await cluster.stop("db", 60)
        assert cluster.exits[-1].returncode == 0
        assert (await session).returncode != 0
        await cluster.write("db", "data/pg/postmaster.pid", b"")
        await start()

    run_on_cluster(tmp_path, '[service.db]\npreset = "postgres"\narguments = "-c max_connections=17"', test)


@pytest.mark.parametrize(
    ("key", "number"), [("", 15), ('stop_signal = "int"', 2), ('stop_signal = "SIGUSR1"', 10)]
)
def test_a_stop_sends_the_service_s_signal_even_if_the_harness_ignores_it(tmp_path, key, number):
    async def test(cluster, start):
        await cluster.stop("db", 30)
        assert cluster.exits[-1].returncode == -number

    earlier = signal.signal(signal.SIGINT, signal.SIG_IGN)  # as after a shell's `&`
    try:
        run_on_cluster(tmp_path, f'[service.db]\ncommand = "sleep 999"\n{key}', test)
    finally:
        signal.signal(signal.SIGINT, earlier)


def test_the_manuals_api_on_postgres_and_redis_passes(tmp_path):
    text = (copy_shop(tmp_path) / "api.toml").read_text()
    assert text in (ROOT / "docs/reference/services.md").read_text()
    replace_in(tmp_path / "api.toml", '"python3 ', f'"{sys.executable} ')
    document = run_test(tmp_path, "--system=api.toml", "--nemesis=none", "--time-limit=2")
    assert get_only_run(document)["outcome"] == "valid", document["text"]


def test_a_program_is_found_on_the_service_s_own_path(tmp_path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/server").write_text("#!/bin/sh\nexec sleep 999\n")
    (tmp_path / "bin/server").chmod(0o755)

    async def test(cluster, start):
        assert cluster.is_process_running("db")

    text = '[service.db]\ncommand = "server"\nenv.PATH = "{here}/bin:{env:PATH}"'
    run_on_cluster(tmp_path, text, test, has_disks=False)


@pytest.mark.parametrize(
    ("keys", "has_advice"),
    [
        ('preset = "redis"\nprepare = "redis-cli ping"', True),
        ('preset = "redis"\nsetup = "redis-cli ping"', True),
        ('command = "sleep 9"\nprepare = "false"', False),
    ],
)
def test_a_failed_prepare_says_that_it_has_replaced_the_preset_s(tmp_path, keys, has_advice):
    with pytest.raises(SetupError, match="exit status 1") as raised:
        run_on_cluster(tmp_path, f"[service.db]\n{keys}", None, has_disks=False)
    assert ("create tables in a job" in str(raised.value)) == has_advice
