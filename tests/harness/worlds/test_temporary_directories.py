"""What a netns node creates in a temporary directory is its own, and the machine's files stay readable."""

import asyncio
import json
import os
import shutil
import socket
import sys
import time
import uuid
from pathlib import Path

import pytest

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.netns import temporary
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.support.commands import SPLITBRAIN, get_only_run, run, run_test

pytestmark = pytest.mark.usefixtures("real_processes")

DIRECTORIES = ["/tmp", "/var/tmp", "/run", "/dev/shm"]


@pytest.fixture
def name():
    """Provide a prefix for entries of the machine's temporary directories, and remove them afterwards."""
    prefix = f"splitbrain-test-{uuid.uuid4()}"  # without dashes, the output would hide it as a secret
    yield prefix
    for path in [path for directory in DIRECTORIES for path in Path(directory).glob(f"{prefix}*")]:
        shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()


class Nodes:
    """Two nodes, which run shell commands."""

    def __init__(self, runner, directory, share):
        self._runner, self.notes = runner, []
        world = self.world = Netns()
        world.options["share"], world.tell = share, self.notes.append
        self.cluster = runner.run(world.open(["n1", "n2"], directory))

    def run(self, node, *argv, user=None):
        result = self._runner.run(self.cluster.run(node, argv, user=user))
        return result.stdout.decode() if result.returncode == 0 else None

    def sh(self, node, script, user=None):
        """Run a script from a file, so that no argument names its paths. Return None if it fails."""
        self._runner.run(self.cluster.write(node, "script", script.encode()))
        return self.run(node, "sh", "-e", "script", user=user)

    def close(self):
        self._runner.run(self.cluster.close())

    def start(self, node, *argv):
        self._runner.run(self.cluster.start(node, argv, {}))


@pytest.fixture
def open_nodes(tmp_path_factory):
    opened = []
    with asyncio.Runner() as runner:

        def open_one(share=None):
            opened.append(Nodes(runner, tmp_path_factory.mktemp("nodes"), share))
            return opened[-1]

        yield open_one
        for nodes in opened:
            runner.run(nodes.cluster.close())


def test_nodes_runs_and_the_machine_do_not_see_each_others_new_files(open_nodes, name):
    nodes, others = open_nodes(), open_nodes()
    for path in (f"{directory}/{name}" for directory in DIRECTORIES):
        assert nodes.sh("n1", f"mkdir {path}; echo one >{path}/file") == ""
        assert nodes.run("n2", "sh", "-c", f"echo two >{path}") == ""
        assert nodes.sh("n1", f"cat {path}/file") == "one\n" and nodes.sh("n2", f"cat {path}") == "two\n"
        assert others.sh("n1", f"test ! -e {path}") == "" and not os.path.lexists(path)


def test_another_user_of_a_node_sees_the_same_files(open_nodes, name):
    nodes = open_nodes()
    assert nodes.sh("n1", f"echo one >/tmp/{name}", user="nobody") == ""
    assert nodes.sh("n1", f"cat /tmp/{name}") == "one\n"


def test_the_machines_files_are_readable_and_stay_unchanged(open_nodes, name):
    small, large, link = (Path(f"/tmp/{name}-{kind}") for kind in ("small", "large", "link"))
    small.write_text("#!/bin/sh\necho ran\n")
    small.chmod(0o755)
    large.write_bytes(bytes(3 << 20))
    link.symlink_to(small.name)
    nodes = open_nodes()
    assert nodes.sh("n1", f"{link}; wc -c <{large}") == f"ran\n{3 << 20}\n"
    assert nodes.sh("n1", f"echo new >{small}; cat {small}; rm {small} {link}") == "new\n"
    assert nodes.sh("n1", f"echo new >{large}; cat {large}") == "new\n"
    assert nodes.sh("n1", f"test ! -e {small}") == "" and nodes.sh("n2", str(link)) == "ran\n"
    assert "echo ran" in link.read_text() and large.stat().st_size == 3 << 20


def test_nodes_share_a_copy_of_an_existing_directory(open_nodes, tmp_path):
    nodes = open_nodes()
    nodes.sh("n1", f"echo one >{tmp_path}/file")
    assert nodes.sh("n2", f"cat {tmp_path}/file") == "one\n" and not (tmp_path / "file").exists()


def test_a_later_process_sees_what_the_machine_has_created(open_nodes, name):
    directory, file, own = (Path(f"/tmp/{name}-{kind}") for kind in ("directory", "file", "own"))
    nodes = open_nodes()
    assert nodes.sh("n1", f"echo node >{own}; test ! -e {directory}") == ""
    directory.mkdir()
    for path in (directory / "file", file, own):
        path.write_text("machine\n")
    assert nodes.sh("n1", f"cat {directory}/file {file} {own}") == "machine\nmachine\nnode\n"


def test_a_later_process_sees_what_the_machine_has_rewritten_or_removed(open_nodes, name):
    rewritten, removed, own = (Path(f"/tmp/{name}-{kind}") for kind in ("rewritten", "removed", "own"))
    for path in (rewritten, removed, own):
        path.write_text("old\n")
    nodes = open_nodes()
    nodes.sh("n1", f"echo node >{own}")
    rewritten.write_text("newer\n")
    removed.unlink()
    own.unlink()
    assert nodes.sh("n1", f"test ! -e {removed}; cat {rewritten} {own}") == "newer\nnode\n"


def test_a_named_file_stays_shared_after_it_changes(open_nodes, name):
    (file := Path(f"/tmp/{name}")).touch()
    nodes = open_nodes()
    nodes.run("n1", "sh", "-c", f"echo one >>{file}")
    nodes.sh("n1", f"echo two >>{file}")
    assert nodes.run("n2", "cat", str(file)) == "one\ntwo\n" and file.read_text() == ""


def test_a_socket_of_the_machine_is_reachable_only_if_it_is_shared(open_nodes, name):
    path = f"/tmp/{name}.sock"
    call = f"{sys.executable} -c 'import socket; socket.socket(socket.AF_UNIX).%s(\"{path}\")'"
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(path)
        server.listen()
        nodes, sharing = open_nodes(), open_nodes(share=path)
        assert nodes.sh("n1", call % "connect") is None and nodes.sh("n1", call % "bind") == ""
        assert nodes.run("n2", "sh", "-c", call % "connect") is None
        assert sharing.sh("n1", call % "connect") == ""
        assert sharing.sh("n2", f"rm {path}; {call % 'bind'}") == ""
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(path)


def test_an_existing_file_that_a_command_names_is_shared_among_the_nodes(open_nodes, name):
    (file := Path(f"/tmp/{name}")).touch()
    nodes = open_nodes()
    for node in ("n1", "n2"):
        nodes.run(node, "sh", "-c", f"echo {node} >>{file}")
    assert nodes.sh("n1", f"cat {file}") == "n1\nn2\n" and file.read_text() == ""


def test_a_new_path_in_a_nodes_command_is_reported_once(open_nodes, name, tmp_path):
    nodes = open_nodes()
    for node in ("n1", "n2"):
        nodes.start(node, "sh", "-c", "sleep 60", f"--db=/tmp/{name}", str(tmp_path / "new"))
    assert [note.split()[0] for note in nodes.notes] == [f"/tmp/{name}"]


@pytest.mark.parametrize("share", ["/tmp", "/tmp/", "/tmp/{name}", "/tmp/{name}/below"])
def test_share_names_a_whole_directory_or_a_path_that_does_not_exist_yet(open_nodes, name, share):
    nodes = open_nodes(share=share.format(name=name))
    nodes.sh("n1", f"mkdir /tmp/{name} /dev/shm/{name}")
    assert os.path.isdir(f"/tmp/{name}") and not os.path.exists(f"/dev/shm/{name}")
    assert any("all of /tmp" in note for note in nodes.notes) == ("name" in share)


@pytest.mark.parametrize("scope", ["nodes", "run"])
def test_a_common_directory_neither_exposes_nor_changes_the_machines(open_nodes, name, scope, tmp_path):
    new, old, later, sock = (Path(f"/tmp/{name}-{kind}") for kind in ("new", "old", "later", "sock"))
    old.write_text("machine\n")
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(sock))
    nodes, others = open_nodes(share=f"{scope}:/tmp"), open_nodes()
    later.mkdir()
    (later / "file").write_text("later\n")
    script = f"echo one >{new}~; mv {new}~ {new}; echo node >{old}; touch /dev/shm/{name} {tmp_path}/new"
    assert nodes.sh("n1", script) == ""
    script = f"test ! -e {sock}; test ! -e /dev/shm/{name}; cat {new} {old} {later}/file"
    assert nodes.sh("n2", script) == "one\nnode\nlater\n"
    assert others.sh("n1", f"test ! -L {new}; cat {old}") == "machine\n"
    assert (new.read_text() == "one\n") if scope == "run" else not os.path.lexists(new)
    hidden = new.resolve().parents[1]
    nodes.close()
    assert not os.path.lexists(new) and (scope == "nodes" or not hidden.exists())
    assert old.read_text() == "machine\n" and (later / "file").exists() and not (tmp_path / "new").exists()


KILLED = """
import asyncio, os, pathlib, sys
from splitbrain.harness.worlds.netns.cluster import Netns

async def main(path, directory):
    world = Netns()
    world.options["share"] = "run:/tmp"
    cluster = await world.open(["n1"], pathlib.Path(directory))
    await cluster.run("n1", ["touch", path])
    print(os.readlink(path), flush=True)
    os.kill(os.getpid(), 9)

asyncio.run(main(*sys.argv[1:]))
"""


def test_a_killed_run_leaves_no_link_on_the_machine(name, tmp_path):
    link = Path(f"/tmp/{name}")
    hidden = Path(run([sys.executable, "-c", KILLED, link, tmp_path], tmp_path).stdout).parents[1]
    deadline = time.monotonic() + 60
    while hidden.exists() and time.monotonic() < deadline:
        time.sleep(0.05)
    assert not hidden.exists() and not link.is_symlink() and (tmp_path / "n1").exists()


def test_two_runs_that_publish_one_socket_are_reported(open_nodes, name):
    first, second = open_nodes(share="run:/tmp"), open_nodes(share="run:/tmp")
    bind = f"{sys.executable} -c 'import socket; socket.socket(socket.AF_UNIX).bind(\"/tmp/{name}\")'"
    assert first.sh("n1", bind) == second.sh("n1", bind) == ""
    with pytest.raises(SetupError, match=f"another run had /tmp/{name}"):
        second.close()


def test_closing_lists_what_nodes_have_created_but_no_pid_file_log_or_copy(open_nodes, name):
    (copied := Path(f"/tmp/{name}-copied")).write_text("machine\n")
    nodes, path = open_nodes(), f"/tmp/{name}"
    script = f"mkdir {path}; cd {path}; echo 1 >pid; echo a >read; echo a >unread; mkfifo pipe; sleep 0.1"
    assert nodes.sh("n1", f"{script}; cat pid read {copied}") == "1\na\nmachine\n"
    nodes.start("n1", "sh", "-c", f"exec sleep 60 >{path}/log")
    assert nodes.sh("n1", f"until test -e {path}/log; do sleep 0.01; done") == ""
    copied.unlink()
    nodes.close()
    entries = nodes.world.private_entries
    assert {(one.node, one.directory) for one in entries} == {("n1", "/tmp")}
    assert [(Path(one.path).name, one.kind, one.was_read) for one in entries] == [
        ("pipe", "channel", True),
        ("read", "file", True),
        ("unread", "file", False),
    ]


def test_a_copy_of_a_file_that_the_machine_has_just_written_is_not_the_nodes_own(open_nodes, name):
    original = Path("/tmp", name)
    original.write_text("first")
    later = time.time() + 60  # as when the copy is made in the clock tick of the write
    os.utime(original, (later, later))
    nodes = open_nodes()
    assert nodes.sh("n1", f"cat {original}") == "first"
    original.write_text("the second")
    nodes.close()
    assert not [one for one in nodes.world.private_entries if name in one.path]


HOLDER = """
import fcntl, mmap, os, sys, time
os.mkdir(sys.argv[1])
os.chdir(sys.argv[1])
# Without O_NOATIME, only a slow start would give the mapped file a new access time.
files = {name: os.open(name, os.O_RDWR | os.O_CREAT | os.O_NOATIME) for name in sys.argv[2:]}
for name, descriptor in files.items():
    os.write(descriptor, b"%d" % os.getpid())
fcntl.flock(files["leader"], fcntl.LOCK_EX)
fcntl.lockf(files["a.pid"], fcntl.LOCK_EX)
table = mmap.mmap(files["table"], 0)
os.mkdir("ready")
time.sleep(60)
"""


def test_lock_files_and_shared_memory_count_as_read(open_nodes, name):
    nodes, path = open_nodes(), f"/dev/shm/{name}"
    nodes.start("n1", sys.executable, "-c", HOLDER, path, "a.lock", "a.pid", "leader", "log", "table")
    assert nodes.sh("n1", f"until test -e {path}/ready; do sleep 0.01; done") == ""
    nodes.close()
    found = {Path(one.path).name: one.was_read for one in nodes.world.private_entries}
    assert found == {"a.lock": True, "leader": True, "table": True}


def test_a_published_directory_is_removed_with_its_read_only_parts(tmp_path):
    hidden, outside = tmp_path / "hidden", tmp_path / "outside"
    (hidden / "entries/cache/module").mkdir(parents=True)
    outside.mkdir(0o500)
    (hidden / "entries/cache/link").symlink_to(outside)
    (hidden / "entries/cache").chmod(0o500)
    as_owner = ["setpriv", "--bounding-set=-dac_override"] if os.geteuid() == 0 else []
    run([*as_owner, sys.executable, "-m", "splitbrain.harness.worlds.netns.published", hidden], tmp_path)
    assert not hidden.exists() and outside.stat().st_mode & 0o777 == 0o500


@pytest.mark.parametrize(
    ("option", "value", "message"),
    [
        ("share", "cache", "no such path"),
        ("share", "nodes:/tmp/file", "after the colon"),
        ("share", "run:/tmp,/tmp", "with and without a prefix"),
        ("egress", "allow", "no route"),
    ],
)
def test_an_option_that_cannot_have_an_effect_is_refused(option, value, message):
    world = Netns()
    world.options[option] = value
    with pytest.raises(SetupError, match=message):
        world.list_configured_hosts()


def test_paths_are_found_in_options_scripts_and_urls():
    texts = ["--a=/tmp/a.sock,/var/tmp/b/c", "x >'/tmp/d'", "unix:///tmp/e?f", "/home/tmp/no ./tmp/no /tmp"]
    assert temporary.find_named_entries(texts) == {"/tmp/a.sock", "/var/tmp/b", "/tmp/d", "/tmp/e"}


@pytest.mark.parametrize(
    ("argument", "setting", "is_shared"),
    [("--db=PATH", "", True), ("{DB}", "PATH", True), ("'touch PATH'", "", False)],
)
def test_the_nodes_share_a_new_path_that_a_system_file_names(tmp_path, name, argument, setting, is_shared):
    path = f"/tmp/{name}"
    (tmp_path / "node.sh").write_text(f"mkdir {path}; exit 1")
    (tmp_path / "s.toml").write_text(
        f"""command = "sh node.sh {argument.replace("PATH", path)} {{DB}}"
        nodes = 1
        port = 80
        promises = ["register"]
        settings = {{ DB = "none" }}
        http.read = {{ request = "GET /{{key}}" }}
        http.write = {{ request = "PUT /{{key}}", body = "{{value}}" }}
        """
    )
    done = run_test(tmp_path, "--system=s.toml", *[f"--setting=DB={path}"] * bool(setting))
    assert not os.path.lexists(path), done["text"]
    assert ("share all of /tmp" if is_shared else f"{path} is private to each node") in done["text"]


FAILING = """
from splitbrain import Verdict
from splitbrain.workloads.register import Register

class Failing(Register):
    def checkers(self, test):
        return [self]

    def check(self, history):
        return Verdict(checker="mine", valid="invalid", summary="Only a failed run has a scenario.")
"""


def test_a_run_and_its_replay_share_what_the_option_names(tmp_path, name):
    (log := Path(f"/tmp/{name}")).touch()
    agent = tmp_path / "agent"
    agent.write_text(f'#!/bin/sh\necho started >>{log}\nexec {sys.executable} -m splitbrain.impl "$@"\n')
    agent.chmod(0o755)
    (tmp_path / "mine.py").write_text(FAILING)
    options = [f"--agent={agent}", f"--share={log}", "--nodes=1", "--workload=mine:Failing", "--time-limit=1"]
    stored = get_only_run(run_test(tmp_path, *options))
    scenario = tmp_path / stored["path"] / "scenario.json"
    assert json.loads(scenario.read_text())["placement"] == {"share": str(log)}
    before = log.read_text()
    run([*SPLITBRAIN, "replay", "--trust", "--world=netns", str(scenario)], tmp_path)
    assert 0 < len(before) < len(log.read_text())
