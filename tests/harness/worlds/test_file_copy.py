"""Local nodes change only a copy of the machine's files. Neither they nor clients reach its sockets."""

import asyncio
import os
import select
import shutil
import socket
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, asynccontextmanager, chdir, closing

import pytest

from splitbrain import ROOT
from splitbrain.harness.worlds import SetupError, linux
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.support.commands import SPLITBRAIN, get_only_run, run, run_test
from tests.support.privileges import require_root

pytestmark = pytest.mark.usefixtures("real_processes")

SOCKETS = ("home/.shop/db.sock", "project/db.sock", "project/volume/db.sock")
FILES = ("home/.shop/orders.db", "project/db.sqlite3", "project/src/app.py", "project/volume/photo.jpg")

ATTEMPTS = """
: >$HOME/.shop/orders.db
echo node >>$P/src/app.py
dd if=/dev/zero of=$P/db.sqlite3 bs=1 count=2 conv=notrunc
$PY "import mmap; mmap.mmap(os.open('$P/src/app.py', os.O_RDWR), 0)[0] = 0"
chmod 600 $P/db.sqlite3
touch -d 2001-01-01 $P/volume/photo.jpg
sed -i s/mine/node/ $P/volume/photo.jpg
ln -s $P/db.sqlite3 link; echo node >link
ln $P/db.sqlite3 hard && echo node >>hard
ln $P/src/app.py $P/src/hard; echo node >$P/src/hard
echo node >../../project/db.sqlite3
echo node >/proc/1/root$P/db.sqlite3
echo node >/proc/self/fd/3 3<$P/db.sqlite3
mkdir bound; mount --bind $P/src bound && echo node >bound/app.py
echo node 1<>$P/src/pipe
$CONNECT $HOME/.shop/db.sock
$CONNECT $P/db.sock
$CONNECT $P/volume/db.sock
ln -s $P/volume/db.sock socket; $CONNECT socket
$CONNECT /proc/1/root$P/db.sock
$CONNECT $SHOP_SOCKET
echo node >new; mv new $P/db.sqlite3
mv $P/volume/photo.jpg stolen
mv $P/src $P/moved
rm -r $HOME/.shop $P/db.sock
mkdir $P/volume/new; mkfifo $P/new
umount -l $P/volume; echo node >$P/volume/photo.jpg
umount -l $P; echo node >$P/db.sqlite3
""".strip().splitlines()


@pytest.fixture
def scratch(tmp_path_factory, monkeypatch):
    """Provide a directory with a home and a project. Its path is short enough for sockets."""
    directory = tmp_path_factory.mktemp("s")
    for name in ("home/.shop", "project/src", "project/volume", "volume", "nodes"):
        (directory / name).mkdir(parents=True)
    for name in (*FILES, "volume/photo.jpg"):
        (directory / name).write_text("mine\n")
    monkeypatch.setenv("HOME", str(directory / "home"))
    return directory


@pytest.fixture
def servers(scratch):
    """Provide listening sockets and an open pipe, which become readable when something has reached them."""
    with ExitStack() as stack:
        paths = [str(scratch / name) for name in (*SOCKETS, "volume/db.sock")]
        sockets = [stack.enter_context(socket.create_server(one, family=socket.AF_UNIX)) for one in paths]
        os.mkfifo(scratch / "project/src/pipe")
        stack.callback(os.close, pipe := os.open(scratch / "project/src/pipe", os.O_RDWR))
        yield [*sockets, pipe]


def describe_tree(scratch):
    paths = [path for top in ("home", "project", "volume") for path in (scratch / top).rglob("*")]
    return {
        path: (found.st_mode, found.st_nlink, found.st_ctime_ns, path.is_file() and path.read_bytes())
        for path in paths
        for found in [path.lstat()]
    }


def read_files(scratch):
    return [(scratch / name).read_text() for name in FILES]


def list_reached(servers):
    return select.select(servers, [], [], 0)[0]


@asynccontextmanager
async def open_nodes(scratch, share=None):
    (world := Netns()).options["share"] = share
    cluster = await world.open(["n1", "n2"], scratch / "nodes")
    try:
        yield cluster
    finally:
        await cluster.close()


async def sh(cluster, node, script):
    return (await cluster.run(node, ["sh", "-ec", script], 60)).check().stdout.decode()


def call_in_mount_namespace(function, scratch, *arguments):
    """Run a coroutine function of this module in a process that may mount file systems."""
    program = (
        f"import asyncio, pathlib, {__name__} as tests; "
        f"asyncio.run(tests.{function.__name__}(pathlib.Path({str(scratch)!r}), *{arguments!r}))"
    )
    done = run(["unshare", "-rm", "env", f"PYTHONPATH={ROOT}", sys.executable, "-c", program], scratch)
    assert done.returncode == 0, done.stderr


async def try_everything(scratch, has_mount):
    project = scratch / "project"
    if has_mount:
        linux.mount(str(scratch / "volume"), str(project / "volume"), None, linux.MS_BIND)
    os.chdir(project)
    os.environ["SHOP_SOCKET"] = str(project / "db.sock")
    start = f"""P={project}; PY=py; CONNECT=connect
        py() {{ {sys.executable} -IS -c "import os; $1"; }}
        connect() {{ py "import socket; socket.socket(socket.AF_UNIX).connect('$1')"; }}
    """
    async with open_nodes(scratch) as cluster:
        await sh(cluster, "n1", f"mkdir {project}/build; echo built >{project}/build/server")
        assert await sh(cluster, "n2", f"cat {project}/build/server") == "built\n"
        for attempt in ATTEMPTS:
            await cluster.run("n1", ["sh", "-c", start + attempt], 60)
        seen = await sh(cluster, "n2", f"test ! -e $HOME/.shop; cd {project}; cat db.sqlite3 moved/hard")
        assert seen.split() == ["node", "node"]


@pytest.mark.parametrize("has_mount", [False, True])
def test_no_attempt_changes_a_file_or_reaches_a_socket(scratch, servers, has_mount):
    before = describe_tree(scratch)
    call_in_mount_namespace(try_everything, scratch, has_mount)
    assert len(ATTEMPTS) >= 20 and describe_tree(scratch) == before and not list_reached(servers)


CONNECT = f"{sys.executable} -IS -c 'import socket, sys; socket.socket(socket.AF_UNIX).connect(sys.argv[1])'"


def test_share_opens_only_what_it_names(scratch, servers):
    project = scratch / "project"

    async def main():
        async with open_nodes(scratch, f"{project}/db.sock,{project}/db.sqlite3,~/.shop") as cluster:
            await sh(cluster, "n1", f"cd {scratch}; for one in {' '.join(FILES)}; do echo node >$one; done")
            for name in SOCKETS:
                await cluster.run("n1", ["sh", "-c", f"{CONNECT} {scratch / name}"], 60)

    asyncio.run(main())
    assert read_files(scratch) == ["node\n", "node\n", "mine\n", "mine\n"]
    assert list_reached(servers) == servers[:2]


async def change_files_between_commands(scratch):
    project = scratch / "project"
    async with open_nodes(scratch) as cluster:
        await sh(cluster, "n1", f"cd {project}; cat src/app.py; test ! -e src/new; test ! -e later")
        (project / "later").mkdir()
        for name in ("src/new", "src/next", "later/file"):
            (project / name).write_text("new\n")
        (project / "src/next").rename(project / "src/app.py")
        assert await sh(cluster, "n1", f"cd {project}; cat src/app.py src/new later/file") == "new\n" * 3


@pytest.mark.parametrize("working", ["home", "project"])
def test_the_next_command_sees_the_machines_new_files(scratch, monkeypatch, working):
    monkeypatch.chdir(scratch / working)  # only the project has real copies
    asyncio.run(change_files_between_commands(scratch))


async def write_below_odd_name(scratch):
    (directory := scratch / "a,b:c\\ d").mkdir()
    linux.mount("tmpfs", str(directory), "tmpfs")
    (directory / "file").write_text("mine\n")
    async with open_nodes(scratch) as cluster:
        assert await sh(cluster, "n1", f"cd '{directory}'; echo node >>file; cat file") == "mine\nnode\n"
    assert (directory / "file").read_text() == "mine\n"


def test_a_mount_point_may_have_any_name(scratch):
    call_in_mount_namespace(write_below_odd_name, scratch)


def test_a_node_has_devices_and_its_own_terminals(scratch):
    async def main():
        async with open_nodes(scratch) as cluster:
            await sh(cluster, "n1", "head -c1 /dev/urandom >/dev/null; test -z $(find /dev -type b)")
            program = "import os; print(os.ttyname(os.openpty()[1]))"
            assert await sh(cluster, "n1", f"{sys.executable} -c '{program}'") == "/dev/pts/0\n"

    asyncio.run(main())


KEEPS_RECORDS = """
import os, sqlite3
db = sqlite3.connect("calls.db", isolation_level=None)
db.execute("pragma journal_mode=wal")
db.execute("create table calls as select 7")
os._exit(0)  # the table is only in the journal
"""


def test_a_client_writes_the_machines_files_at_once_and_reaches_none_of_its_sockets(scratch, servers):
    project = scratch / "project"
    (project / "records.py").write_text(KEEPS_RECORDS)
    with socket.socket(socket.AF_UNIX) as leftover:
        leftover.bind(str(project / "old.sock"))
    connections = "; ".join(f"if {CONNECT} {scratch / name}; then exit 1; fi" for name in SOCKETS)
    script = f"""cd {project}; echo client >>src/app.py; : >deps.lock; rm volume/photo.jpg old.sock
        {sys.executable} -IS records.py; {connections}"""

    async def main():
        async with open_nodes(scratch) as cluster:
            await cluster.create_client_in_network(subprocess.check_call, ["sh", "-ec", script])
            assert (project / "src/app.py").read_text() == "mine\nclient\n"

    with chdir(project):
        asyncio.run(main())
    with closing(sqlite3.connect(project / "calls.db")) as db:
        assert db.execute("select * from calls").fetchall() == [(7,)]
    assert (project / "deps.lock").exists() and not (project / "volume/photo.jpg").exists()
    assert not list_reached(servers)


CLIENT = """
import json, socket, sys
socket.socket(socket.AF_UNIX).connect_ex("db.sock")
open("output", "a").write("client")
print(json.dumps({"functions": ["generate_unique_id"]}), flush=True)
for number, line in enumerate(sys.stdin):
    print(json.dumps({"id": json.loads(line)["id"], "type": "ok", "value": number}), flush=True)
"""


def test_a_run_that_resets_the_development_database_leaves_it_alone(scratch, servers):
    project = scratch / "project"
    (project / "client.py").write_text(CLIENT)
    (project / "reset.sh").write_text(
        f": >$HOME/.shop/orders.db; : >$1/db.sqlite3; rm $1/volume/*; {CONNECT} $HOME/.shop/db.sock; exit 0"
    )
    (project / "s.toml").write_text(
        f"""prepare = "sh {{here}}/reset.sh {{here}}"
        command = "sleep 600"
        nodes = 1
        client = "{sys.executable} client.py"
        promises = ["ids"]"""
    )
    done = run_test(project, "--system=s.toml", "--time-limit=1")
    assert get_only_run(done)["outcome"] == "valid", done["text"]
    assert read_files(scratch) == ["mine\n"] * 4 and not list_reached(servers)
    assert (project / "output").read_text() == "client"


def test_a_refused_write_gets_a_hint_that_helps(scratch):
    project = scratch / "project"
    os.truncate(large := project / "db.sqlite3", 100 << 20)
    (project / "client.py").write_text(CLIENT)
    (project / "s.toml").write_text(
        f"""prepare = "sh -c ': >{{here}}/src/app.py; : >{{here}}/client.py.log; : >{{here}}/db.sqlite3'"
        command = "sleep 600"
        nodes = 1
        client = "{sys.executable} client.py"
        promises = ["ids"]"""
    )
    below_mount = ["unshare", "-rm", "sh", "-ec", 'mount -t tmpfs tmpfs volume; exec "$@"', "sh"]
    command = [*below_mount, *SPLITBRAIN, "test", "--system=s.toml", "--time-limit=1"]
    done = run(command, project)
    assert f"no writable copy of {large}. To let them change it, use --share={large}" in done.stdout
    assert large.stat().st_size == 100 << 20
    assert run([*command, f"--share={large}"], project).returncode == 0 and large.stat().st_size == 0


async def use_directory_without_overlay(scratch):
    """The kernel stacks at most two overlays."""
    linux.mount("tmpfs", str(lower := scratch / "volume"), "tmpfs")
    (lower / "photo.jpg").write_text("mine\n")
    for number, target in enumerate([scratch / "home", scratch / "project/volume"]):
        linux.mount("tmpfs", str(scratch / "project/src"), "tmpfs")
        upper, work = (scratch / f"project/src/{name}{number}" for name in ("upper", "work"))
        upper.mkdir(), work.mkdir()
        linux.mount("overlay", str(target), "overlay", 0, f"lowerdir={lower},upperdir={upper},workdir={work}")
        lower = target
    world = Netns()
    with socket.create_server(str(lower / "new.sock"), family=socket.AF_UNIX) as server:
        cluster = await world.open(["n1"], scratch / "nodes")
        try:
            script = f"cd {lower}; cat photo.jpg; ! rm photo.jpg; ! {CONNECT} new.sock"
            assert await sh(cluster, "n1", script) == "mine\n" and not list_reached([server])
        finally:
            await cluster.close()
    assert str(lower) in world.read_only_paths and (lower / "photo.jpg").exists()


def test_a_directory_that_can_have_no_copy_is_read_only_and_has_no_sockets(scratch):
    call_in_mount_namespace(use_directory_without_overlay, scratch)


async def replace_resolver_configuration(scratch):
    (scratch / "etc").mkdir()
    linux.mount("tmpfs", str(scratch / "etc"), "tmpfs")
    for name in ("ld.so.cache", "passwd"):
        shutil.copy(f"/etc/{name}", scratch / "etc")
    (scratch / "etc/resolv.conf").symlink_to(stub := scratch / "project/src/app.py")
    linux.mount(str(scratch / "etc"), "/etc", None, linux.MS_BIND)
    async with open_nodes(scratch) as cluster:
        stub.with_name("new").write_text("nameserver 127.0.0.53\n")
        stub.with_name("new").rename(stub)
        assert await sh(cluster, "n1", "cat /etc/resolv.conf") == "nameserver 198.18.0.254\n"


def test_a_node_keeps_its_name_server_when_the_machine_replaces_its_own(scratch):
    call_in_mount_namespace(replace_resolver_configuration, scratch)


AS_NOBODY = """
import os, subprocess
from splitbrain.harness.worlds.netns.isolation import Isolation
import ctypes
os.setgroups([]), os.setgid(4321), os.setuid(4321)
ctypes.CDLL(None).prctl(4, 1)  # PR_SET_DUMPABLE, which makes /proc/self the user's again
with Isolation(frozenset(), frozenset(), frozenset())() as isolate:
    subprocess.run(["sh", "-ec", ": >db.sqlite3; echo written"], preexec_fn=isolate)
"""


def test_an_ordinary_user_can_write_below_the_directories_of_root(tmp_path):
    require_root("creating files of two users")
    script = """mount -t tmpfs -o mode=755 tmpfs /mnt; mkdir -p /mnt/a/b/c/project; cd /mnt/a/b/c/project
        echo mine >db.sqlite3; chown -R 4321:4321 .; "$@"; cat db.sqlite3"""
    done = run(["unshare", "-m", "sh", "-ec", script, "sh", sys.executable, "-c", AS_NOBODY], tmp_path)
    assert done.stdout == "written\nmine\n", done.stderr


def test_a_real_copy_follows_the_machine_until_a_node_changes_it(scratch, monkeypatch):
    monkeypatch.chdir(project := scratch / "project")
    for name in ("src/own", "src/removed"):
        (project / name).write_text("mine\n")

    async def main():
        async with open_nodes(scratch) as cluster:
            await sh(cluster, "n1", f"cd {project}; echo node >src/own; mv volume old; ln -s $HOME volume")
            wait = f"cd {project}; : >$OLDPWD/waiting; until grep -q later src/app.py; do sleep 0.01; done"
            waiting = asyncio.create_task(sh(cluster, "n1", wait))
            await sh(cluster, "n2", "until test -e ../n1/waiting; do sleep 0.01; done")
            (project / "src/removed").unlink()
            for name in ("src/own", "volume/new", "src/app.py"):
                (project / name).write_text("later\n")
            await waiting
            return await sh(cluster, "n2", f"cd {project}/src; ls; cat own")

    assert asyncio.run(main()).split() == ["app.py", "own", "node"]
    assert not (scratch / "home/new").exists(), "the node's link must not lead out of the copy"


async def fill_the_disk(scratch, moment):
    linux.mount("tmpfs", str(scratch / "nodes"), "tmpfs", 0, "size=4m")
    os.chdir(scratch / "project")
    if moment == "start":
        (scratch / "project/src/large").write_bytes(bytes(8 << 20))
    with pytest.raises(SetupError, match=f"^the disk of {scratch}/nodes is full[^\n]*$"):
        async with open_nodes(scratch) as cluster:
            await cluster.run("n1", ["sh", "-c", f"head -c 8M /dev/zero >{scratch}/project/large"], 60)
    assert not [*scratch.glob("nodes/.splitbrain-*")]


@pytest.mark.parametrize("moment", ["start", "later"])
def test_the_changes_lie_on_the_stores_disk_and_a_full_one_gives_one_error(scratch, moment):
    call_in_mount_namespace(fill_the_disk, scratch, moment)
