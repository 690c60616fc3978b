"""Clocks of real nodes: any program, however it was started, has the node's time, and nobody else has it."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Coroutine, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.worlds import NO_SKEW, InjectionError, Skew, conformance
from splitbrain.harness.worlds.clocks import ptrace, vdso
from splitbrain.harness.worlds.clocks.node import ClockSkewController
from splitbrain.harness.worlds.netns.cluster import Netns, NetnsCluster
from tests.harness.worlds.conformance_cases import mark_conformance_checks

SECONDS = 30.0
"""More than anything here takes, and less than any clock is set off."""
DATE = ("date", "+%s")


def on_cluster(directory: Path, body: Callable[[NetnsCluster], Coroutine[Any, Any, None]]) -> None:
    async def main() -> None:
        cluster = await Netns().open(("n1", "n2"), directory, 0)
        try:
            await body(cluster)
        finally:
            await cluster.close()

    asyncio.run(main())


@pytest.mark.usefixtures("real_processes")
def test_whatever_begins_while_a_clock_is_off_has_the_nodes_time(tmp_path: Path) -> None:
    async def body(cluster: NetnsCluster) -> None:
        async def off(node: str, *argv: str, user: str | None = None) -> list[int]:
            """By how many hours, as each line says that the program writes."""
            done = (await cluster.run(node, argv, user=user)).check()
            return [round((float(line) - time.time()) / 3600) for line in done.stdout.split()]

        await cluster.set_clock("n1", Skew(7200.0))
        assert await off("n1", *DATE) == [2]
        assert await off("n1", "env", "WRAPPED=yes", *DATE) == [2]
        assert await off("n1", "sh", "-c", "date +%s; (date +%s); date +%s | cat") == [2, 2, 2]
        assert await off("n1", *DATE, user="nobody") == [2]
        assert await off("n2", *DATE) == [0]
        await cluster.set_clock("n1", NO_SKEW)
        assert await off("n1", *DATE) == [0]

    on_cluster(tmp_path, body)


@pytest.mark.usefixtures("real_processes")
def test_a_script_that_runs_already_has_it_too_also_after_a_pause(tmp_path: Path) -> None:
    async def body(cluster: NetnsCluster) -> None:
        async def says(hours: int) -> None:
            deadline = time.monotonic() + SECONDS
            while (told := _hours_off(cluster.get_log_path("n1"))) != hours:
                assert time.monotonic() < deadline, told
                await asyncio.sleep(0.01)

        await cluster.start("n1", ["sh", "-c", "while date +%s; do sleep 0.02; done"], {})
        await says(0)
        await cluster.set_clock("n1", Skew(7200.0))
        await says(2)
        await cluster.pause("n1")
        assert await cluster.read_clock("n1") is None
        await cluster.set_clock("n1", Skew(-3600.0))
        await cluster.resume("n1")
        await says(-1)
        await cluster.set_clock("n1", NO_SKEW)
        await says(0)

    on_cluster(tmp_path, body)


WAITS = """
import ctypes, errno, struct, sys, threading, time
libc, semaphore = ctypes.CDLL(None, use_errno=True), ctypes.create_string_buffer(32)
libc.sem_init(semaphore, 0, 0)
def wait(seconds):
    until = time.time_ns() + int(seconds * 1e9)
    print("waits", flush=True)
    libc.sem_timedwait(semaphore, struct.pack("qq", *divmod(until, 10**9)))
    print(seconds, errno.errorcode[ctypes.get_errno()], time.time_ns() >= until, flush=True)
def all_waits():
    for seconds in (1800, 0.01, 0.3):
        wait(seconds)
threading.Thread(target=all_waits).start() if sys.argv[1] == "thread" else all_waits()
"""


@pytest.mark.parametrize("who", ["process", "thread"])
@pytest.mark.usefixtures("real_processes")
def test_a_wait_until_a_time_of_day_ends_by_the_nodes_clock(who: str, tmp_path: Path) -> None:
    """The first wait begins before the jump, and the others after it."""

    async def body(cluster: NetnsCluster) -> None:
        async def said(count: int) -> list[str]:
            deadline = time.monotonic() + SECONDS
            while (text := cluster.get_log_path("n1").read_text()).count("\n") < count:
                assert time.monotonic() < deadline, text
                await asyncio.sleep(0.01)
            return text.splitlines()

        await cluster.start("n1", [sys.executable, "-c", WAITS, who], {})
        await said(1)
        await cluster.set_clock("n1", Skew(3600.0))
        assert (await said(6))[1::2] == [f"{seconds} ETIMEDOUT True" for seconds in (1800, 0.01, 0.3)]

    on_cluster(tmp_path, body)


def _hours_off(log: Path) -> int | None:
    """Of the time in the last whole line."""
    lines = log.read_text().splitlines(keepends=True)
    told = [line for line in lines if line.endswith("\n")]
    return round((float(told[-1]) - time.time()) / 3600) if told else None


@pytest.mark.usefixtures("real_processes")
def test_a_process_that_cannot_be_changed_says_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def body(cluster: NetnsCluster) -> None:
        with pytest.raises(InjectionError, match="make a node's monotonic clock and timers run fast or slow"):
            await cluster.set_clock("n1", Skew(rate=1.1))

    on_cluster(tmp_path, body)
    monkeypatch.setattr(vdso, "_read_ptrace_scope", lambda: 3)
    assert "kernel.yama.ptrace_scope is 3" in str(vdso._make_ptrace_denied_error(PermissionError(1, "no")))


class Off(Netns):
    """A world whose clocks are all off."""

    async def open(self, nodes: Sequence[str], directory: Path, seed: int = 0) -> NetnsCluster:
        cluster = await super().open(nodes, directory, seed)
        for node in nodes:
            await cluster.set_clock(node, Skew(3600.0, strobe=1.0, period=0.01))
        return cluster


@pytest.mark.nightly
@pytest.mark.parametrize("check", mark_conformance_checks(conformance.list_applicable_checks(Netns())))
def test_a_node_whose_clock_is_off_keeps_every_other_promise(
    check: conformance.ConformanceCheck, tmp_path: Path
) -> None:
    asyncio.run(check(Off(), tmp_path))


# --- In the process


@pytest.fixture
def sleeper() -> Iterator[int]:
    """A process of another program."""
    yield from _sleep()


@pytest.fixture
def another() -> Iterator[int]:
    yield from _sleep()


def _sleep() -> Iterator[int]:
    process = subprocess.Popen(["sleep", "1000"])
    while Path(f"/proc/{process.pid}/cmdline").read_bytes() != b"sleep\x001000\x00":
        time.sleep(0.001)  # the kernel is making it one
    yield process.pid
    process.kill()
    process.wait()


@pytest.mark.parametrize(
    "skew",
    [
        Skew(-3600.25),
        Skew(drift=0.5),
        Skew(3.0, drift=-0.05),
        Skew(strobe=-100.0, period=1000.0),
        Skew(1.0, drift=0.1, strobe=100.0, period=0.001),
        Skew(-1e9),
    ],
    ids=str,
)
def test_a_process_is_told_what_the_skew_says(sleeper: int, skew: Skew) -> None:
    # As if it had begun two and a half periods ago, lest a strobe jumps between the two looks.
    age_ns = round((skew.period or 1000.0) * 2.5e9)
    for _ in range(100):
        since_ns = time.time_ns() - age_ns
        vdso.patch(sleeper, skew, since_ns)
        told_ns, true_ns = vdso.read_time(sleeper)
        if abs(told_ns - true_ns - skew.compute_offset_ns(true_ns - since_ns)) < 1_000_000:
            return
    pytest.fail("it is told something else")


def test_a_clock_that_is_right_again_is_read_by_the_kernels_own_functions(sleeper: int) -> None:
    places = [vdso.read_clock_function_prologues(sleeper)]
    vdso.patch(sleeper, Skew(1.0), 0)
    places.append(vdso.read_clock_function_prologues(sleeper))
    vdso.unpatch(sleeper)
    places.append(vdso.read_clock_function_prologues(sleeper))
    assert places[0] == places[2] != places[1]


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[ClockSkewController, list[set[int]]]]:
    """Of a node that has these processes, one after the other; in the end the last ones."""
    processes: list[set[int]] = []
    monkeypatch.setattr(
        "splitbrain.harness.worlds.clocks.node.list_processes",
        lambda: processes.pop(0) if processes[1:] else processes[0],
    )
    clock = ClockSkewController()
    yield clock, processes
    clock.set_skew(NO_SKEW)


def test_who_is_forked_while_a_clock_is_set_right_is_right_too(
    sleeper: int, another: int, clock: tuple[ClockSkewController, list[set[int]]]
) -> None:
    kept, processes = clock
    processes[:] = [{sleeper}]
    kept.set_skew(Skew(1.0))
    vdso.patch(another, Skew(1.0), 0)  # as its parent was
    processes[:] = [{sleeper}, {sleeper}, {sleeper, another}]
    kept.set_skew(NO_SKEW)
    assert not vdso.is_patched(sleeper) and not vdso.is_patched(another)


def test_a_drift_that_is_set_again_begins_again(
    sleeper: int, clock: tuple[ClockSkewController, list[set[int]]], monkeypatch: pytest.MonkeyPatch
) -> None:
    kept, processes = clock
    processes[:] = [{sleeper}]
    offs = []
    for age in (1000, 0):
        with monkeypatch.context() as patch:
            began_ns = time.time_ns() - age * 10**9
            patch.setattr(time, "time_ns", lambda began_ns=began_ns: began_ns)
            kept.set_skew(Skew(drift=0.5))
        told_ns, true_ns = kept.read_time(sleeper) or (0, 0)
        offs.append(round((told_ns - true_ns) / 100e9))
    assert offs == [5, 0]


def test_who_is_reading_a_clock_that_is_set_again_has_read_it_before_also_when_paused() -> None:
    """Or it would be told of the one's beginning and the other's offset."""
    look = "import time\nprint(flush=True)\nwhile True: time.time()"
    pipe = subprocess.PIPE
    reader = subprocess.Popen([sys.executable, "-S", "-c", look], stdout=pipe)
    try:
        assert reader.stdout is not None
        reader.stdout.readline()
        vdso.patch(reader.pid, Skew(1.0), 0)
        with ptrace.stop_thread(reader.pid):
            while not vdso._is_thread_in_patch_region(reader.pid, reader.pid):
                ptrace.resume_until_next_stop(reader.pid, step=True)
            reader.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, reader.pid, os.WSTOPPED)
        vdso.patch(reader.pid, Skew(2.0), 0)
        with ptrace.stop_process(reader.pid) as threads:
            assert not vdso._is_thread_in_patch_region(threads[0], reader.pid)
        # Whoever is let go runs for a moment, in the kernel, before it is paused again.
        deadline = time.monotonic() + 10
        while "State:\tT" not in Path(f"/proc/{reader.pid}/status").read_text():
            assert time.monotonic() < deadline
    finally:
        reader.kill()
        reader.communicate()


def test_a_process_with_another_tracer_is_refused_with_that_reason() -> None:
    code = f"import sys, {vdso.__name__} as v; v.patch(int(sys.argv[1]), v.Skew(1.0), 0)"
    with subprocess.Popen(["sleep", "1000"]) as process:
        try:
            ptrace.seize(process.pid)
            done = subprocess.run(
                [sys.executable, "-c", code, str(process.pid)], capture_output=True, text=True, check=False
            )
        finally:
            process.kill()
    error = done.stderr.splitlines()[-1]
    assert f"already has a tracer (pid {os.getpid()})" in error and "seccomp" not in error


def test_a_process_that_has_ended_is_no_mistake() -> None:
    process = subprocess.Popen(["sleep", "1000"])
    os.kill(process.pid, signal.SIGKILL)
    process.wait()
    for call in (vdso.read_time, vdso.unpatch, vdso.is_patched, lambda pid: vdso.patch(pid, Skew(1.0), 0)):
        with pytest.raises(ProcessLookupError):
            call(process.pid)


READ_A_CHILD = """
import ctypes, os, signal, sys
from splitbrain.harness.worlds.clocks import ptrace, vdso

if os.getuid() == 0:
    try:
        os.setuid(65534)
    except OSError:
        sys.exit(77)
ctypes.CDLL(None).prctl(4, 0)  # PR_SET_DUMPABLE, which the child inherits
if not (child := os.fork()):
    signal.pause()

def print_errors():
    for call in (lambda: ptrace.read(child, 4096, 1), lambda: vdso.is_patched(child)):
        try:
            call()
        except OSError as error:
            print(type(error).__name__)

try:
    print_errors()
finally:
    os.kill(child, signal.SIGKILL)
os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT)
print_errors()
"""


def test_an_ordinary_user_can_tell_a_zombie_from_a_process_that_refuses_access() -> None:
    done = subprocess.run([sys.executable, "-c", READ_A_CHILD], capture_output=True, text=True, check=False)
    if done.returncode == 77:
        pytest.skip("root cannot become another user here")
    assert done.stdout.split() == ["PermissionError"] * 2 + ["ProcessLookupError"] * 2, done.stderr


def test_the_code_is_what_its_source_says(tmp_path: Path) -> None:
    if shutil.which("as") is None or shutil.which("objcopy") is None:
        pytest.skip("binutils are not installed")
    if os.uname().machine != "x86_64":
        pytest.skip("the source needs an assembler for x86-64")
    source = Path(vdso.__file__).with_suffix(".S")
    subprocess.run(["as", source, "-o", tmp_path / "made"], check=True)
    subprocess.run(["objcopy", "--output-target=binary", tmp_path / "made", tmp_path / "code"], check=True)
    assert (tmp_path / "code").read_bytes()[vdso.VARIABLES.size :] == vdso.CODE


LANGUAGES = {
    "c": ("clock.c", ["gcc", "-static", "clock.c", "-o", "clock"], ["./clock"]),
    "go": ("clock.go", ["go", "build", "-o", "clock", "clock.go"], ["./clock"]),
    "java": ("Clock.java", ["javac", "Clock.java"], ["java", "-Xshare:auto", "Clock"]),
}
TEXTS = {
    "c": """
        #include <stdio.h>
        #include <sys/time.h>
        #include <time.h>
        int main(void) {
            struct timeval day; struct timespec clock;
            gettimeofday(&day, 0); clock_gettime(CLOCK_REALTIME, &clock);
            printf("%ld\\n%ld\\n%ld\\n", (long) time(0), (long) day.tv_sec, (long) clock.tv_sec);
        }""",
    "go": 'package main\nimport ("fmt"; "time")\nfunc main() { fmt.Println(time.Now().Unix()) }',
    "java": """
        public class Clock {
            public static void main(String[] arguments) {
                System.out.println(System.currentTimeMillis() / 1000);
            }
        }""",
}


@pytest.mark.nightly
@pytest.mark.parametrize("language", LANGUAGES)
def test_any_language_will_do_and_static_programs(language: str, tmp_path: Path) -> None:
    file, compiler, argv = LANGUAGES[language]
    if shutil.which(compiler[0]) is None:
        pytest.skip(f"{compiler[0]} is not installed")
    (tmp_path / file).write_text(TEXTS[language])
    subprocess.run(compiler, cwd=tmp_path, check=True)

    async def body(cluster: NetnsCluster) -> None:
        await cluster.set_clock("n1", Skew(-7200.0))
        for node, hours in (("n1", -2), ("n2", 0)):
            done = (await cluster.run(node, ["sh", "-c", f"cd {tmp_path} && exec {' '.join(argv)}"])).check()
            told = done.stdout.split()
            assert {round((int(line) - time.time()) / 3600) for line in told} == {hours}

    on_cluster(tmp_path, body)
