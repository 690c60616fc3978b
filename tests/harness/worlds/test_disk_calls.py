"""The faulty disk accepts the calls of a plain directory, and they have the right effect after a crash."""

import asyncio
import json
import os
import subprocess
import sys
import tempfile
import time
from contextlib import closing, contextmanager
from pathlib import Path
from random import Random

import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

from splitbrain.harness.crash_images.image import copy_tree
from splitbrain.harness.faults.file_calls import CAPABILITY_BY_CALL, SyscallFault
from splitbrain.harness.records.node_files import JOURNAL
from splitbrain.harness.worlds.capabilities import DISK_JOURNAL
from splitbrain.harness.worlds.disk import journal
from splitbrain.harness.worlds.disk.rebuild import RebuiltDisk
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.harness.worlds import disk_calls
from tests.harness.worlds.disk_calls import describe_tree
from tests.support.privileges import require_fuse, require_syscall_faults

PRELUDE = f"""
import fcntl, mmap, os, resource, sys
sys.path.append({str(Path(__file__).parent)!r})
from disk_calls import LIBC, check, fallocate
os.chdir("data")
file = os.open("file", os.O_RDWR | os.O_CREAT)
"""


class Node:
    def __init__(self, runner, cluster, home):
        self.wait, self.cluster, self.home = runner.run, cluster, home

    def start(self):
        self.wait(self.cluster.start("n1", ["sleep", "600"], {}))

    def run(self, *argv):
        return self.wait(self.cluster.run("n1", argv, timeout=120)).check().stdout.decode()

    def run_python(self, code):
        return self.run(sys.executable, "-Sc", PRELUDE + code)

    def cut_power(self):
        self.wait(self.cluster.power_off("n1"))

    @contextmanager
    def rebuild(self):
        self.wait(self.cluster.end_journals())
        with (
            (self.home / JOURNAL).open("rb") as stream,
            closing(RebuiltDisk(journal.read_records(stream), self.home)) as disk,
        ):
            yield disk

    def read_durable_files(self):
        """Return the files that the worst power cut would leave now."""
        now = time.monotonic_ns()
        with self.rebuild() as disk:
            disk.advance(now)
            disk.save(self.home / "image", Random(0), may_keep_some=False)
        return {path.name: path.read_bytes() for path in (self.home / "image").iterdir()}


@contextmanager
def open_node(directory, *needed):
    require_fuse()
    require_syscall_faults()
    world = Netns()
    world.needed = frozenset({DISK_JOURNAL, *needed})
    with asyncio.Runner() as runner:
        cluster = runner.run(world.open(["n1"], directory))
        try:
            yield Node(runner, cluster, directory / "n1")
        finally:
            runner.run(cluster.close())


@pytest.fixture
def node(tmp_path):
    with open_node(tmp_path) as node:
        node.start()
        yield node


def call(name, *arguments):
    return st.tuples(st.just(name), *arguments)


SLOT, PATH = st.integers(0, 2), st.sampled_from(["a", "b", "d", "e", "d/a", "e/a"])
SIZE, NAME = st.sampled_from([1, 100, 4096, 5000, 8192, 20_000]), st.sampled_from(["user.x", "user.y"])
STEP = st.one_of(
    *(call(name, SLOT, PATH) for name in ("create", "open", "link")),
    *(call(name, SLOT) for name in ("tmpfile", "fchmod", "fsync")),
    *(call(name, PATH) for name in ("mkdir", "remove")),
    call("rename", PATH, PATH, st.integers(0, 2)),
    call("write", SLOT, SIZE, SIZE),
    call("fallocate", SLOT, st.sampled_from([0, 1, 2, 3, 16, 17]), SIZE, SIZE),
    call("setxattr", SLOT, NAME, st.sampled_from([0, 1, 200]), st.integers(0, 2)),
    call("removexattr", SLOT, NAME),
)
FIRST_STEPS = [("mkdir", "d"), ("create", 0, "a"), ("write", 0, 0, 15_000), ("tmpfile", 1), ("open", 2, "d")]


def keep_names(tree):
    return {path: (file["links"], file["attributes"]) for path, file in tree.items()}


def run_in_plain_directory(parent, steps):
    command = [sys.executable, "-S", disk_calls.__file__, tempfile.mkdtemp(dir=parent), json.dumps(steps)]
    return [*map(json.loads, subprocess.check_output(command).splitlines())]


@pytest.mark.timeout(900)
@pytest.mark.parametrize("examples", [15, pytest.param(200, marks=pytest.mark.nightly)])
def test_generated_calls_act_as_in_a_plain_directory_and_reach_power_cuts_and_images(
    node, tmp_path, examples
):
    probes = [("create", 0, "a"), ("fallocate", 0, 16, 0, 1), ("setxattr", 0, "user.x", 1, 0)]
    if any(result for _, result, *_ in run_in_plain_directory(tmp_path, probes)):
        pytest.skip("the temporary directory's file system lacks some of the calls")
    data, instants = node.home / "data", []

    @settings(max_examples=examples, deadline=None, derandomize=True, phases=[Phase.explicit, Phase.generate])
    @given(st.lists(STEP, min_size=15, max_size=40), st.booleans())
    @example([("remove", "a"), ("remove", "d"), ("open", 1, "."), ("fsync", 1), ("fchmod", 0)], False)
    @example([("write", 1, 1, 100), ("setxattr", 1, "user.x", 1, 0), ("link", 1, "d/a")], True)
    @example([("rename", "a", "d", 2), ("fallocate", 0, 3, 100, 8192), ("create", 1, "a/b")], True)
    def compare(steps, is_synced):
        steps = [*FIRST_STEPS, *steps]
        node.run("sh", "-c", "rm -rf data/root; mkdir -m 700 data/root; sync")
        empty = describe_tree(data / "root")
        output = node.run(sys.executable, "-S", disk_calls.__file__, "data/root", json.dumps(steps))
        results = [*map(json.loads, output.splitlines())]
        assert results == run_in_plain_directory(tmp_path, steps)
        trees = [empty, *(tree for *_, tree in results)]
        if is_synced:
            node.run("sync", "--file-system", "data")
        instants.append((time.monotonic_ns(), trees, is_synced))
        node.cut_power()
        node.start()
        check_power_cut(data, trees, is_synced)

    def check_power_cut(directory, trees, is_synced):
        left = describe_tree(directory / "root")
        assert left == trees[-1] if is_synced else keep_names(left) in map(keep_names, trees)

    compare()
    with node.rebuild() as disk:
        for instant, trees, is_synced in instants:
            disk.advance(instant)
            disk.save(killed := tmp_path / f"kill-{instant}")
            copy_tree(killed, copy := tmp_path / f"copy-{instant}")
            assert describe_tree(copy / "root") == trees[-1]
            disk.save(cut := tmp_path / f"power-{instant}", Random(len(trees)))
            check_power_cut(cut, trees, is_synced)
    assert not [*(node.home / "unsynced").iterdir()]


def test_listings_holes_and_allocations(node):
    assert node.run("ls", "-a", "data").split() == [".", ".."]
    node.run_python("""
os.ftruncate(file, 8 << 20)
assert os.lseek(file, 0, os.SEEK_HOLE) == 0
pages = mmap.mmap(file, 0)
pages[4 << 20] = 1
assert 0 < os.lseek(file, 0, os.SEEK_DATA) <= 4 << 20 < os.lseek(file, 4 << 20, os.SEEK_HOLE) < 8 << 20
fallocate(file, 1, 8 << 20, 4 << 20)
assert os.fstat(file).st_size == 8 << 20 and os.fstat(file).st_blocks >= 8192
""")


def test_a_program_opens_more_files_than_the_disk_may(node):
    node.run_python("""
resource.prlimit(1, resource.RLIMIT_NOFILE, (256, 256))
files = [os.open(str(number), os.O_RDWR | os.O_CREAT) for number in range(400)]
for number, file in enumerate(files):
    os.unlink(str(number))
os.sync()
assert all(os.write(file, b"data") == os.fstat(file).st_size for file in files)
""")


@pytest.mark.parametrize(
    ("sync", "is_durable"),
    [("os.sync()", True), ("check(LIBC.syncfs(file))", True), ("LIBC.syncfs(os.open('/proc', 0))", False)],
)
def test_a_sync_of_the_file_system_covers_mapped_pages_and_no_later_write(node, sync, is_durable):
    node.run_python(f"""
os.write(file, b"aa")
pages = mmap.mmap(file, 0)
pages[:1] = b"b"
{sync}
os.write(file, b"later")
""")
    assert node.read_durable_files() == ({"file": b"ba"} if is_durable else {})


def test_a_synchronous_write_flushes_only_its_pages(node):
    node.run_python("""
def begin(name, flags=0):
    file = os.open(name, os.O_RDWR | os.O_CREAT)
    os.ftruncate(file, 1 << 20), os.fsync(file)
    record = mmap.mmap(-1, 4096)
    record[:1] = b"r"
    os.pwrite(os.open(name, os.O_RDWR | flags), record, 1 << 19)
    return file, os.open(name, os.O_RDWR | os.O_DSYNC)

os.pwrite(begin("dsync")[1], b"h", 0)
os.pwritev(begin("per call")[0], [b"h"], 0, os.RWF_SYNC)
os.pwrite(begin("long")[1], b"h" * 300_000, 5)
os.pwrite(begin("same page")[1], b"h", (1 << 19) + 100)
os.pwrite(begin("direct", os.O_DIRECT)[1], b"h", 0)
_, header = begin("then fdatasync")
os.pwrite(header, b"h", 0), os.fdatasync(header)
""")
    assert node.wait(node.cluster.read_disk_limits("n1")).sees_sync_ranges
    left = {name: (data.count(b"r"), data.count(b"h")) for name, data in node.read_durable_files().items()}
    assert left == {
        "file": (0, 0),
        "dsync": (0, 1),
        "per call": (0, 1),
        "long": (0, 300_000),
        "same page": (1, 1),
        "direct": (1, 1),
        "then fdatasync": (1, 1),
    }


def test_an_msync_that_saves_an_ordinary_write_is_reported(node):
    flush_page = "page = mmap.mmap(file, 4096); page[:1] = b'h'; page.flush(0, 4096)"
    node.run_python(f"os.pwrite(file, b'r', 8192); os.fdatasync(file); {flush_page}")
    assert node.wait(node.cluster.read_disk_limits("n1")).sees_sync_ranges
    node.run_python(f"os.pwrite(file, b'r', 8192); {flush_page}")
    assert not node.wait(node.cluster.read_disk_limits("n1")).sees_sync_ranges


def test_syncs_share_the_filter_of_faults_at_system_calls(tmp_path):
    script = "echo kept > data/file; sync; mkdir data/refused; sync; echo > done; sleep 600"
    with open_node(tmp_path, CAPABILITY_BY_CALL["mkdir"]) as node:
        node.run("sync")  # a hook may come before the first start
        os.mkfifo(node.home / "done")
        node.wait(node.cluster.arm_syscall_fault("n1", SyscallFault("mkdir", "refused", 1, "EIO")))
        node.wait(node.cluster.start("n1", ["sh", "-c", script], {}))
        node.run("cat", "done")
        assert node.read_durable_files() == {"file": b"kept\n"}


def test_a_sync_of_the_file_system_meets_the_faults_of_the_disk(node):
    node.wait(node.cluster.set_disk_condition("n1", "failing"))
    assert node.run_python("print(LIBC.syncfs(file))") == "-1\n"
    node.wait(node.cluster.set_disk_condition("n1", "ordinary"))
    node.wait(node.cluster.set_crash_point("n1", "synced", "any", (sprung := asyncio.Event()).set))
    assert node.wait(node.cluster.run("n1", ["sh", "-c", "echo kept > data/new; sync"])).returncode != 0
    node.wait(asyncio.wait_for(sprung.wait(), 60))
    node.start()
    assert node.run("cat", "data/new") == "kept\n"
    node.wait(node.cluster.set_disk_condition("n1", "stalled"))
    assert node.run("sh", "-c", "timeout 0.3 sync; echo $?") == "124\n"


def test_refused_calls_are_named_and_ordinary_errors_are_not(node):
    node.run_python("""
os.isatty(file)
LIBC.fgetxattr(file, b"security.selinux", None, 0)
LIBC.fallocate(os.open("../elsewhere", os.O_RDWR | os.O_CREAT), 0x20, 0, 4096)
assert LIBC.fallocate(file, 0x08, 0, 4096) == LIBC.ioctl(file, 0x80086601, bytes(8)) == -1
""")
    limits = node.wait(node.cluster.read_disk_limits("n1"))
    assert limits.refused.keys() == {"fallocate(FALLOC_FL_COLLAPSE_RANGE)", "ioctl(FS_IOC_GETFLAGS)"}
    assert limits.sees_syncs
