"""The netns world keeps every promise of `Cluster`, and those that are its own."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from inspect import unwrap
from pathlib import Path
from typing import Any

import pytest
import uvloop

from splitbrain.harness.worlds import InjectionError, SetupError, conformance
from splitbrain.harness.worlds.links.reset import RESET_CAPABILITIES
from splitbrain.harness.worlds.netns import cluster as netns
from splitbrain.harness.worlds.netns.cluster import Netns, NetnsCluster
from splitbrain.harness.worlds.node import init
from splitbrain.harness.worlds.real.cluster import CLOCK_CAPABILITIES
from splitbrain.harness.worlds.real.disk_faults import DISK_CAPABILITIES
from tests.harness.worlds.conformance_cases import mark_conformance_checks
from tests.harness.worlds.lent import Lent
from tests.support.privileges import CAPABLE, require_clock_faults, require_root

capable_machine = pytest.mark.skipif(CAPABLE not in os.environ, reason=f"{CAPABLE} is not set")


@capable_machine
def test_this_machine_can_do_it() -> None:
    # A failure, not a skip: a CI machine where these tests do not run has tested nothing.
    assert Netns().find_setup_problem() is None
    assert Netns().explain_missing_capabilities().keys() <= DISK_CAPABILITIES | {"disk journal"}


@capable_machine
def test_root_can_inject_disk_faults_too() -> None:
    require_root("opens /dev/fuse")
    assert Netns().explain_missing_capabilities() == {}


@pytest.fixture(scope="module")
def lent() -> Iterator[Callable[[conformance.ConformanceCheck, Path], None]]:
    """Does a check on a cluster that it leaves to the next one."""
    world = Lent(Netns())
    with asyncio.Runner() as runner:
        yield lambda check, directory: runner.run(check(world, directory))
        runner.run(world.end())


@pytest.mark.parametrize(
    "check",
    mark_conformance_checks(
        conformance.list_applicable_checks(Netns(), CLOCK_CAPABILITIES | RESET_CAPABILITIES)
    ),
)
def test_it_conforms(
    check: conformance.ConformanceCheck,
    lent: Callable[[conformance.ConformanceCheck, Path], None],
    tmp_path: Path,
) -> None:
    if check.needs & CLOCK_CAPABILITIES:
        require_clock_faults()  # a refused skew would leave the lent cluster unusable for the next check
    if check.closes_cluster:
        asyncio.run(check(Netns(), tmp_path))
    else:
        lent(check, tmp_path)


@pytest.mark.parametrize("check", conformance.list_applicable_checks(Netns())[:3], ids=str)
def test_it_conforms_on_uvloop_too(check: conformance.ConformanceCheck, tmp_path: Path) -> None:
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(check(Netns(), tmp_path))


def test_a_relative_program_is_found_in_the_users_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("server").write_text("#!/bin/sh\necho started >proof\n")
    Path("server").chmod(0o755)

    async def start():
        cluster = await Netns().open(("n1",), tmp_path / "nodes", 0)
        try:
            exited = asyncio.Event()
            cluster.on_exit(lambda _: exited.set())
            await cluster.start("n1", ["./server"], {})
            await exited.wait()
            return await cluster.read("n1", "proof")
        finally:
            await cluster.close()

    assert asyncio.run(start()) == b"started\n"


@pytest.mark.parametrize("name", ["file", "directory/file"])
def test_a_nodes_link_cannot_lead_a_write_out_of_the_run(name, tmp_path):
    (outside := tmp_path / "outside").mkdir()

    async def write():
        cluster = await Netns().open(("n1",), tmp_path / "nodes", 0)
        try:
            (tmp_path / "nodes/n1/file").symlink_to(outside / "file")
            (tmp_path / "nodes/n1/directory").symlink_to(outside)
            await cluster.write("n1", name, b"text")
        finally:
            await cluster.close()

    with pytest.raises(SetupError, match="leads out"):
        asyncio.run(write())
    assert not list(outside.iterdir())


# Nothing is left


@pytest.mark.parametrize("seconds_after_opening", [0.0, 0.03, 0.06, 0.1, 0.15, 0.25])
def test_kill_9_during_the_boot_leaves_nothing(
    marked_harness: Callable[[], Any], seconds_after_opening: float
) -> None:
    harness = marked_harness()
    harness.await_line("opening")
    time.sleep(seconds_after_opening)
    namespaces = harness.namespaces()
    os.kill(harness.process.pid, signal.SIGKILL)
    harness.process.wait()
    harness.await_nothing_left(namespaces, seconds=20.0)


@pytest.mark.parametrize("needed", [(), ("power",)], ids=["", "with disks of ours"])
def test_kill_9_of_a_running_harness_leaves_nothing(
    needed: tuple[str, ...], marked_harness: Callable[..., Any]
) -> None:
    mounts, links = Path("/proc/self/mounts").read_text(), socket.if_nameindex()
    harness = marked_harness(*needed)
    harness.await_line("opening")
    harness.await_line("ready")
    assert len(harness.processes()) >= 1 + 2 + 3 * 5  # harness; outer, hub; init, probe and daemon of each
    namespaces = harness.namespaces()
    assert len({ns for ns in namespaces if ns.startswith("net:")}) == 1 + 5
    os.kill(harness.process.pid, signal.SIGKILL)
    harness.process.wait()
    harness.await_nothing_left(namespaces, seconds=20.0)
    assert Path("/proc/self/mounts").read_text() == mounts
    assert socket.if_nameindex() == links


def test_ctrl_c_reaches_the_harness_alone_so_that_it_can_heal_and_collect(
    marked_harness: Callable[[], Any],
) -> None:
    harness = marked_harness()
    harness.await_line("opening")
    harness.await_line("ready")
    namespaces = harness.namespaces()
    os.killpg(harness.process.pid, signal.SIGINT)  # as a terminal does: to its foreground process group
    harness.await_line("all nodes lived until the end")
    harness.process.wait(10)
    harness.await_nothing_left(namespaces, seconds=20.0)


def test_an_error_in_the_middle_of_opening_leaves_nothing(tmp_path: Path) -> None:
    def worlds() -> list[str]:
        children = Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()
        return [pid for pid in children if "netns.hub" in Path(f"/proc/{pid}/cmdline").read_text()]

    async def scenario() -> None:
        (tmp_path / "n2").write_text("a file where a node's folder should be")
        with pytest.raises(SetupError, match="n2"):
            await Netns().open(("n1", "n2"), tmp_path)
        opening = asyncio.ensure_future(Netns().open(("n1", "n3"), tmp_path))
        await asyncio.sleep(0.1)
        opening.cancel()
        with pytest.raises(asyncio.CancelledError):
            await opening

    before = worlds()
    asyncio.run(scenario())
    assert worlds() == before


# What is this world's own


def with_cluster(directory: Path, nodes: int, body: Callable[[NetnsCluster], Any]) -> None:
    async def scenario() -> None:
        cluster = await Netns().open(tuple(f"n{i + 1}" for i in range(nodes)), directory)
        try:
            await body(cluster)
        finally:
            await cluster.close()

    asyncio.run(scenario())


def test_sixty_nodes_reach_each_other(tmp_path: Path) -> None:
    async def body(cluster: NetnsCluster) -> None:
        ended = asyncio.Event()
        cluster.on_exit(lambda record: ended.set())
        listen = "import socket; print(socket.create_server(('', 7000)).accept()[1], flush=True)"
        await cluster.start("n60", [sys.executable, "-S", "-c", listen], {})
        dial = (
            "import socket, time\n"
            "while socket.socket().connect_ex(('198.18.0.60', 7000)) != 0:\n"
            "    time.sleep(0.01)"
        )
        assert (await cluster.run("n1", [sys.executable, "-S", "-c", dial])).returncode == 0
        await asyncio.wait_for(ended.wait(), 10)
        assert "('198.18.0.1', " in cluster.get_log_path("n60").read_text()
        everything = [(a, b) for a in cluster.nodes for b in cluster.nodes if a != b]
        await cluster.cut(everything)
        assert (
            await cluster.run("n1", ["timeout", "0.3", sys.executable, "-S", "-c", dial])
        ).returncode == 124

    with_cluster(tmp_path, 60, body)


def test_five_hundred_clients_connect_at_once(tmp_path: Path) -> None:
    async def body(cluster: NetnsCluster) -> None:
        probes = conformance.ProbeClient(cluster)
        await probes.start("n1", "n2")
        nodes = ["n1", "n2"] * 250
        before = len(os.listdir("/proc/self/fd"))
        pids = await asyncio.gather(*(probes.ask(node, "pid") for node in nodes))
        assert len(set(pids[0::2])) == len(set(pids[1::2])) == 1
        assert len(os.listdir("/proc/self/fd")) <= before, "sockets leak"

    with_cluster(tmp_path, 2, body)


SIX = """
import socket
from splitbrain.harness.worlds.links.reset import reset_connections
server = socket.create_server(("::", 0), family=socket.AF_INET6, dualstack_ipv6=True)
client = socket.socket(socket.AF_INET6)
client.connect(("::ffff:127.0.0.1", server.getsockname()[1]))
client.settimeout(10)
reset_connections(["127.0.0.1"])
try:
    client.recv(1)
except ConnectionError:
    print("reset")
"""


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="there is no IPv6 here")
def test_streams_between_sockets_of_ipv6_are_reset_too(tmp_path: Path) -> None:
    """As Go's and Java's are, whatever the addresses."""

    async def body(cluster: NetnsCluster) -> None:
        argv = ["env", f"PYTHONPATH={Path(__file__).parents[3]}", sys.executable, "-c", SIX]
        assert (await cluster.run("n1", argv)).check().stdout == b"reset\n"

    with_cluster(tmp_path, 1, body)


def test_a_node_has_a_host_name_and_process_ids_of_its_own_and_knows_the_others_by_name(
    tmp_path: Path,
) -> None:
    async def body(cluster: NetnsCluster) -> None:
        assert (await cluster.run("n2", ["hostname"])).stdout == b"n2\n"
        for node in cluster.nodes:
            found = await cluster.run("n2", ["getent", "hosts", node])
            assert found.stdout.decode().split() == [cluster.address(node), node]
        listed = await cluster.run("n2", ["ls", "/proc"])
        assert sum(name.isdigit() for name in listed.stdout.split()) == 2  # its init, and ls

    with_cluster(tmp_path, 2, body)


@pytest.mark.parametrize("error", [FileNotFoundError, ProcessLookupError])
def test_a_process_that_exits_during_the_scan_of_proc_is_skipped(monkeypatch, error):
    read_bytes = Path.read_bytes

    def exit_while_read(path):
        if path == Path("/proc/1/stat"):
            raise error
        return read_bytes(path)

    monkeypatch.setattr(Path, "read_bytes", exit_while_read)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        assert child.pid in netns._list_children(os.getpid())


def test_a_person_can_enter_a_node_from_outside(tmp_path: Path) -> None:
    async def main() -> None:
        cluster = await Netns().open(("n1", "n2"), tmp_path)
        try:
            for node in cluster.nodes:
                command = f"{cluster.build_shell_command(node)} -c 'hostname; hostname -I'"
                shell = await asyncio.create_subprocess_shell(command, stdout=subprocess.PIPE)
                said, _ = await shell.communicate()
                assert said.decode().split() == [node, cluster.address(node)]
        finally:
            await cluster.close()

    asyncio.run(main())


def test_the_end_of_the_helper_is_a_crash_of_every_node_and_no_fault_is_injected_after_it(
    tmp_path: Path,
) -> None:
    async def body(cluster: NetnsCluster) -> None:
        await cluster.start("n1", ["sleep", "1000"], {})
        told = asyncio.Event()
        cluster.on_exit(lambda record: told.set())
        assert cluster._helper is not None
        cluster._helper.kill()
        await asyncio.wait_for(told.wait(), 5)
        assert [(record.node, record.expected) for record in cluster.exits] == [("n1", False)]
        with pytest.raises(InjectionError, match="gone"):
            await cluster.cut([("n1", "n2")])
        with pytest.raises(InjectionError, match="gone"):
            await cluster.kill("n2")

    with_cluster(tmp_path, 2, body)


def test_too_many_nodes_and_repeated_names_are_refused(tmp_path: Path) -> None:
    for nodes in ((), ("n1", "n1"), tuple(f"n{i}" for i in range(254))):
        with pytest.raises(SetupError, match="1 to 253 nodes"):
            asyncio.run(Netns().open(nodes, tmp_path))


# What is missing, and what to do


def probe_after(preparation: str) -> str:
    """What the helper says of a machine that was prepared by this Python code."""
    helper = "import sys; from splitbrain.harness.worlds.netns import hub"
    code = f"{preparation}\n{helper}\nsys.argv[1:] = ['probe']\n"
    probe = subprocess.run(
        [sys.executable, "-c", f"{code}hub.main()"],
        env={**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )
    assert (probe.returncode, probe.stderr) == (1, "")
    return probe.stdout


def test_it_says_when_user_namespaces_are_used_up() -> None:
    said = probe_after(
        "from splitbrain.harness.worlds import linux; from splitbrain.harness.worlds.netns import hub\n"
        "hub._enter_user_namespace()\n"
        "open('/proc/sys/user/max_user_namespaces', 'w').write('0')"
    )
    assert "make a user namespace: " in said
    assert "sysctl user.max_user_namespaces=" in said


def test_it_says_when_network_namespaces_are_used_up() -> None:
    said = probe_after(
        "from splitbrain.harness.worlds import linux; from splitbrain.harness.worlds.netns import hub\n"
        "hub._enter_user_namespace()\n"
        "open('/proc/sys/user/max_net_namespaces', 'w').write('0')"
    )
    assert "make network, " in said
    assert "user.max_net_namespaces=" in said


def test_it_says_when_a_container_forbids_it() -> None:
    said = probe_after(
        "import ctypes, errno, platform, struct\n"
        "unshare = {'x86_64': 272, 'aarch64': 97}[platform.machine()]\n"
        # seccomp(2): load the call's number; if it is unshare, EPERM, else allow.
        "code = struct.pack('=HBBIHBBIHBBIHBBI', 0x20, 0, 0, 0, 0x15, 0, 1, unshare,"
        " 6, 0, 0, 0x50000 | errno.EPERM, 6, 0, 0, 0x7FFF0000)\n"
        "filters = ctypes.create_string_buffer(code)\n"
        "program = struct.pack('HxxxxxxP', 4, ctypes.addressof(filters))\n"
        "libc = ctypes.CDLL(None)\n"
        "assert libc.prctl(38, 1, 0, 0, 0) == 0 and libc.prctl(22, 2, program) == 0"
    )
    assert "make a user namespace: " in said
    assert "--security-opt seccomp=unconfined" in said


def test_it_says_when_the_library_is_missing() -> None:
    said = probe_after(
        "import ctypes\n"
        "load = ctypes.CDLL\n"
        "def without_nftables(name, *args, **options):\n"
        "    if name and 'nftables' in name:\n"
        "        raise OSError(name + ': cannot open shared object file')\n"
        "    return load(name, *args, **options)\n"
        "ctypes.CDLL = without_nftables"
    )
    assert "libnftables1" in said.partition("Install it: ")[2]


@pytest.mark.parametrize(
    ("program", "cause"),
    [
        (
            "import time; time.sleep(600)",
            "its probe took over 0.1 s; try again when the machine is less busy",
        ),
        ("import absent", "ModuleNotFoundError: No module named 'absent'"),
        ("import os; os.kill(os.getpid(), 9)", "its probe ended with the status -9"),
        ("print('the cause\\nthe remedy'); exit(1)", "the cause"),
    ],
)
def test_the_first_line_of_a_problem_is_its_cause(program, cause, monkeypatch):
    monkeypatch.setattr(netns, "_build_hub_command", lambda argument: [sys.executable, "-c", program])
    monkeypatch.setattr(netns, "_PROBE_SECONDS", 0.1 if "sleep" in program else 600)
    monkeypatch.setattr(netns, "_detect_features", unwrap(netns._detect_features))
    first, *_ = Netns().find_setup_problem().splitlines()
    assert first == f"the netns world cannot be made on this machine: {cause}"


def test_an_impossible_world_is_an_error_that_names_the_worlds_that_remain(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        netns, "_build_hub_command", lambda argument: [sys.executable, "-c", "raise SystemExit('no way')"]
    )
    with pytest.raises(SetupError, match=r"(?s)no way.*Worlds that remain: .*--world"):
        asyncio.run(Netns().open(("n1",), tmp_path))


def test_a_node_without_process_ids_of_its_own_signals_nobody() -> None:
    """All would be the whole machine."""
    control, other = socket.socketpair()
    with control, other, pytest.raises(init.RequestRejected, match="the whole machine"):
        init._InitProcess(control, init._spawn_in_user_namespace, None)._signal_all_processes(signal.SIGCONT)


# Clients outside


def test_the_harness_cannot_dial_a_node_by_mistake(tmp_path: Path) -> None:
    """The address would lead off this machine."""

    async def body(cluster: NetnsCluster) -> None:
        address = cluster.address("n1")
        told = rf"{address} is an address of the cluster's own network.*cluster\.create_client_in_network"
        with pytest.raises(SetupError, match=told), socket.socket() as stream:
            stream.connect((address, 7000))
        with pytest.raises(SetupError, match=r"cluster\.connect"):
            await asyncio.open_connection(address, 7000)
        with pytest.raises(SetupError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.sendto(b"", (address, 7000))

    with_cluster(tmp_path, 1, body)


def test_a_command_that_is_given_up_at_any_moment_leaves_nothing(tmp_path: Path) -> None:
    async def body(cluster: NetnsCluster) -> None:
        await cluster.run("n1", ["true"])
        files = len(os.listdir("/proc/self/fd"))
        for turns in range(60):
            command = asyncio.create_task(cluster.run("n1", ["sleep", "1000"], 100))
            for _ in range(turns % 15):
                await asyncio.sleep(0)
            command.cancel()
            await asyncio.wait([command])
        count = "cat /proc/[0-9]*/comm | grep -c sleep"
        # The last one has got SIGKILL, but may not have been scheduled to exit yet.
        async with asyncio.timeout(30):
            while (await cluster.run("n1", ["sh", "-c", count])).stdout != b"0\n":
                pass
        assert len(os.listdir("/proc/self/fd")) == files

    with_cluster(tmp_path, 1, body)


def test_a_crash_beside_others_is_not_taken_for_a_program_in_the_background(tmp_path: Path) -> None:
    async def body(cluster: NetnsCluster) -> None:
        ended = asyncio.Event()
        cluster.on_exit(lambda record: ended.set())
        await cluster.start("n1", ["sh", "-c", "sleep 1000 & kill -SEGV $$"], {})
        await asyncio.wait_for(ended.wait(), 10)
        assert cluster.exits[-1].status == "killed by SIGSEGV"

    with_cluster(tmp_path, 1, body)
