"""Faster time on real nodes: all programs share it, and pauses and clock faults still work."""

from __future__ import annotations

import asyncio
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.run.speed import accelerate_cluster
from splitbrain.harness.worlds import NO_SKEW, Shape, Skew
from splitbrain.harness.worlds.netns.cluster import Netns, NetnsCluster
from splitbrain.harness.worlds.skew import ClusterTimeScale

FACTOR = 50
PATIENCE_SECONDS = 40.0
"""More than anything here takes, and less than any of its waits would take at normal speed."""


def on_fast_cluster(
    directory: Path, body: Callable[[NetnsCluster, ClusterTimeScale], Coroutine[Any, Any, None]]
) -> None:
    async def main() -> None:
        cluster = await Netns().open(("n1", "n2"), directory, 0)
        try:
            await body(cluster, await accelerate_cluster(cluster, FACTOR))
        finally:
            await cluster.close()

    Netns().run(main())


async def await_lines(log: Path, count: int) -> list[str]:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while (text := log.read_text()).count("\n") < count:  # noqa: ASYNC240
        assert time.monotonic() < deadline, text
        await asyncio.sleep(0.01)
    return text.splitlines()


class ClockClient:
    def sleep_and_read(self) -> int:
        time.sleep(PATIENCE_SECONDS + 1)
        return time.time_ns()


def test_nodes_restarted_processes_and_clients_agree_on_the_time(tmp_path: Path) -> None:
    async def body(cluster: NetnsCluster, speed: ClusterTimeScale) -> None:
        async def read_on(node: str, *argv: str, user: str | None = None) -> int:
            return int((await cluster.run(node, argv, PATIENCE_SECONDS, user)).check().stdout)

        client = await cluster.create_client_in_network(ClockClient)
        readings = [
            read_on("n1", "date", "+%s%N"),
            read_on("n2", "sh", "-c", "sleep 41; date +%s%N | cat", user="nobody"),
            asyncio.wait_for(client.sleep_and_read(), PATIENCE_SECONDS),
            read_on("n1", "date", "+%s%N"),
        ]
        for reading in readings:
            before_ns = speed.to_cluster_ns(time.time_ns())
            assert before_ns <= await reading <= speed.to_cluster_ns(time.time_ns())
            await cluster.kill("n1")

    on_fast_cluster(tmp_path, body)


BUSY = """
import os, threading, time
def work():
    while True:
        time.sleep(0.001)
        os.write(1, b"line\\n")
for _ in range(4):
    threading.Thread(target=work).start()
"""


def test_a_pause_stops_every_thread_at_once(tmp_path: Path) -> None:
    async def body(cluster: NetnsCluster, speed: ClusterTimeScale) -> None:
        await cluster.start("n1", [sys.executable, "-S", "-c", BUSY], {})
        log, count = cluster.get_log_path("n1"), 0
        for _ in range(10):
            await await_lines(log, count + 10)
            assert await cluster.is_paused("n1") is False
            await cluster.pause("n1")
            count = log.read_text().count("\n")
            assert await cluster.is_paused("n1") is True
            await asyncio.sleep(0.02)
            assert log.read_text().count("\n") == count
            await cluster.resume("n1")
        await cluster.pause("n1")
        await cluster.kill("n1")
        assert not cluster.is_process_running("n1")

    on_fast_cluster(tmp_path, body)


WAITS_FOR_A_DAY = """
import ctypes, struct, time
libc, semaphore = ctypes.CDLL(None), ctypes.create_string_buffer(32)
libc.sem_init(semaphore, 0, 0)
for seconds in (86400, 10):
    until = time.time_ns() + seconds * 10**9
    print("waits", flush=True)
    libc.sem_timedwait(semaphore, struct.pack("qq", *divmod(until, 10**9)))
    print(time.time_ns() >= until, flush=True)
time.sleep(1e6)
"""


def test_a_clock_fault_adds_to_the_clusters_time(tmp_path: Path) -> None:
    async def body(cluster: NetnsCluster, speed: ClusterTimeScale) -> None:
        async def count_days_off(node: str) -> int:
            seconds = float((await cluster.run(node, ["sh", "-c", "date +%s | cat"])).check().stdout)
            return round((seconds - speed.to_cluster_ns(time.time_ns()) / 1e9) / 86400)

        await cluster.start("n1", [sys.executable, "-S", "-c", WAITS_FOR_A_DAY], {})
        await await_lines(cluster.get_log_path("n1"), 1)
        await cluster.set_clock("n1", Skew(2 * 86400.0))
        assert await await_lines(cluster.get_log_path("n1"), 4) == ["waits", "True"] * 2
        assert await cluster.read_clock("n1") == pytest.approx(2 * 86400.0)
        assert [await count_days_off(node) for node in cluster.nodes] == [2, 0]
        await cluster.set_clock("n1", NO_SKEW)
        assert (await cluster.read_clock("n1"), await count_days_off("n1")) == (0, 0)

    on_fast_cluster(tmp_path, body)


def test_a_links_latency_is_in_the_clusters_time(tmp_path: Path) -> None:
    async def body(cluster: NetnsCluster, speed: ClusterTimeScale) -> None:
        await cluster.shape({("n1", "n2"): Shape(latency_ms=1000 * (PATIENCE_SECONDS + 1))})
        began = time.monotonic()
        await cluster.send_probes("token", [("n1", "n2")], 1)
        while not await cluster.receive_probes("token"):
            assert time.monotonic() - began < PATIENCE_SECONDS
            await asyncio.sleep(0.01)
        assert time.monotonic() - began >= PATIENCE_SECONDS / FACTOR

    on_fast_cluster(tmp_path, body)


PROGRAMS = {
    "c": (
        "main.c",
        ["gcc", "-static", "main.c", "-o", "main"],
        "./main",
        """
        #include <stdio.h>
        #include <time.h>
        #include <unistd.h>
        int main(void) { long began = time(0); sleep(60); printf("%ld\\n", time(0) - began); }""",
    ),
    "go": (
        "main.go",
        ["go", "build", "-o", "main", "main.go"],
        "./main",
        """package main
        import ("fmt"; "time")
        func main() { t := time.Now(); time.Sleep(time.Minute); fmt.Println(time.Since(t).Seconds()) }""",
    ),
    "java": (
        "Main.java",
        ["javac", "Main.java"],
        "java -Xshare:auto Main",
        """
        public class Main {
            public static void main(String[] arguments) throws Exception {
                long began = System.nanoTime();
                Thread.sleep(20_000);
                new java.util.concurrent.Semaphore(0).tryAcquire(20, java.util.concurrent.TimeUnit.SECONDS);
                java.nio.channels.Selector.open().select(20_000);
                System.out.println((System.nanoTime() - began) / 1e9);
            }
        }""",
    ),
}


@pytest.mark.parametrize(
    "language", ["c", *(pytest.param(name, marks=pytest.mark.nightly) for name in ("go", "java"))]
)
def test_a_program_sleeps_a_minute_in_less_time(language: str, tmp_path: Path) -> None:
    file, compiler, command, source = PROGRAMS[language]
    if shutil.which(compiler[0]) is None:
        pytest.skip(f"{compiler[0]} is not installed")
    (tmp_path / file).write_text(source)
    subprocess.run(compiler, cwd=tmp_path, check=True)

    async def body(cluster: NetnsCluster, speed: ClusterTimeScale) -> None:
        began = time.monotonic()
        done = await cluster.run("n1", ["sh", "-c", f"cd {tmp_path} && exec {command}"], 19)
        assert 60 <= float(done.check().stdout) <= (time.monotonic() - began) * FACTOR + 1

    on_fast_cluster(tmp_path, body)


HARNESS = """
import asyncio, pathlib, sys
from splitbrain.harness.run.speed import accelerate_cluster
from splitbrain.harness.worlds.netns.cluster import Netns
async def main():
    cluster = await Netns().open(("n1", "n2"), pathlib.Path(sys.argv[1]), 0)
    await accelerate_cluster(cluster, 10)
    for node in cluster.nodes:
        await cluster.start(node, ["sleep", "100000"], {})
    await cluster.create_client_in_network(dict)
    await cluster.pause("n1")
    print(flush=True)
    await asyncio.sleep(1000)
Netns().run(main())
"""


def list_descendants(process: int) -> list[int]:
    files = Path(f"/proc/{process}/task").glob("*/children")
    children = [int(child) for file in files for child in file.read_text().split()]
    return [*children, *(one for child in children for one in list_descendants(child))]


def read_status(process: int) -> str:
    try:
        return Path(f"/proc/{process}/status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return ""


def test_no_process_outlives_a_killed_harness(tmp_path: Path) -> None:
    with subprocess.Popen([sys.executable, "-c", HARNESS, tmp_path], stdout=subprocess.PIPE) as harness:
        try:
            assert harness.stdout is not None and harness.stdout.readline()
            family = list_descendants(harness.pid)
            assert sum("TracerPid:\t0\n" not in read_status(one) for one in family) == 3
        finally:
            harness.kill()
    deadline = time.monotonic() + PATIENCE_SECONDS
    while left := [one for one in family if (status := read_status(one)) and "State:\tZ" not in status]:
        assert time.monotonic() < deadline, left
        time.sleep(0.01)


@pytest.mark.parametrize(
    ("call", "message"),
    [(441, "it needs Linux 5.11"), pytest.param(101, "does not permit ptrace", marks=pytest.mark.nightly)],
)
def test_a_kernel_that_lacks_a_system_call_is_named(call: int, message: str, tmp_path: Path) -> None:
    refuse = f"""
from splitbrain.harness.worlds import seccomp
fail_with_eperm = seccomp.build_return_rule(0x50001)
seccomp.install_filter(seccomp.assemble_filter({{{call}: fail_with_eperm}}))
"""
    command = [sys.executable, "-c", refuse + HARNESS, str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False)
    assert re.search(f"SetupError: --speed=10: n. cannot run faster: .*{message}", done.stderr)
