"""Measure the accuracy of clock faults, and their cost on the affected node and on another node.

    python benchmarks/clocks.py [--seconds=2] [PROGRAM...]

For each language, a small program keeps printing its wall clock, its monotonic clock (which no fault
changes), and the time that reading the clock takes. It runs on two nodes of the `netns` world, and the first
node's clock is skewed. The columns are:

    set        the time to set the clock; the program is stopped for part of it
    jump       the error of a jump by 3600 s
    drift      the error of a drift of 0.1 s per second
    strobe     the observed and the expected number of 100 s jumps, at one every 20 ms
    look       the time to read the clock: before, during and after the fault
    other      the second node's largest offset, and its time to read the clock, during the fault

The fastest of many reads counts, because the machine may have other load.
"""

from __future__ import annotations

import argparse
import asyncio
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.worlds import NO_SKEW, SetupError, Skew
from splitbrain.harness.worlds.netns.cluster import Netns, NetnsCluster

JUMP, DRIFT, STROBE, PERIOD = 3600.0, 0.1, 100.0, 0.02
LOOKS = 1000
"""The number of consecutive clock reads that a program times for each line of output."""

C = f"""
#include <stdio.h>
#include <time.h>
#include <unistd.h>
static long now(int clock) {{
    struct timespec t; clock_gettime(clock, &t); return t.tv_sec * 1000000000L + t.tv_nsec;
}}
int main(void) {{
    for (;;) {{
        long begun = now(CLOCK_MONOTONIC), wall = 0;
        for (int i = 0; i < {LOOKS}; i++) wall = now(CLOCK_REALTIME);
        long done = now(CLOCK_MONOTONIC);
        printf("%ld %ld %ld\\n", wall, done, (done - begun) / {LOOKS});
        fflush(stdout); usleep(1000);
    }}
}}
"""
GO = f"""package main
import ("fmt"; "time")
func main() {{
    start := time.Now()
    for {{
        begun := time.Since(start)
        var wall int64
        for i := 0; i < {LOOKS}; i++ {{ wall = time.Now().UnixNano() }}
        done := time.Since(start)
        fmt.Println(wall, done.Nanoseconds(), (done - begun).Nanoseconds() / {LOOKS})
        time.Sleep(time.Millisecond)
    }}
}}
"""
JAVA = f"""
import java.time.Instant;
public class Clock {{
    public static void main(String[] arguments) throws Exception {{
        while (true) {{
            long begun = System.nanoTime();
            Instant wall = null;
            for (int i = 0; i < {LOOKS}; i++) wall = Instant.now();
            long done = System.nanoTime();
            System.out.println(wall.getEpochSecond() * 1000000000L + wall.getNano() + " " + done + " "
                + (done - begun) / {LOOKS});
            Thread.sleep(1);
        }}
    }}
}}
"""
PYTHON = f"""
import time
while True:
    begun = time.monotonic_ns()
    for _ in range({LOOKS}):
        wall = time.time_ns()
    done = time.monotonic_ns()
    print(wall, done, (done - begun) // {LOOKS}, flush=True)
    time.sleep(0.001)
"""

SOURCES = {
    "c": ("clock.c", C, ["gcc", "-O2", "clock.c", "-o", "dynamic"], ["./dynamic"]),
    "static-c": ("clock.c", C, ["gcc", "-O2", "-static", "clock.c", "-o", "static"], ["./static"]),
    "go": ("clock.go", GO, ["go", "build", "-o", "program", "clock.go"], ["./program"]),
    "java": ("Clock.java", JAVA, ["javac", "Clock.java"], ["java", "-cp", ".", "Clock"]),
    "python": ("clock.py", PYTHON, None, [sys.executable, "clock.py"]),
}
"""For each program: its file name, source, compile command and run command."""


class Look(NamedTuple):
    """One line of a program's output: both clocks, and the mean time of a clock read."""

    wall_ns: int
    monotonic_ns: int
    took_ns: int


class Watched:
    """A reader of the clock samples that the programs on two nodes print."""

    def __init__(self, cluster: NetnsCluster, seconds: float) -> None:
        self._cluster = cluster
        self._seconds = seconds
        self._base_ns: dict[str, float] = {}
        """Each node's wall clock minus its monotonic clock, without a fault."""

    async def look(self) -> dict[str, list[Look]]:
        """Wait for the sampling period, and return each node's samples from it."""
        sizes = {node: self._cluster.get_log_path(node).stat().st_size for node in self._cluster.nodes}
        await asyncio.sleep(self._seconds)
        found = {}
        for node, size in sizes.items():
            lines = self._cluster.get_log_path(node).read_text()[size:].split("\n")[1:-1]
            found[node] = [Look(*map(int, line.split())) for line in lines]
        if not self._base_ns:
            self._base_ns = {
                node: statistics.median(one.wall_ns - one.monotonic_ns for one in looks)
                for node, looks in found.items()
            }
        return found

    def offsets(self, node: str, looks: Sequence[Look]) -> list[float]:
        """Return the wall clock's offset in each sample, in seconds."""
        return [(one.wall_ns - one.monotonic_ns - self._base_ns[node]) / 1e9 for one in looks]


async def measure(cluster: NetnsCluster, argv: Sequence[str], seconds: float) -> str:
    for node in cluster.nodes:
        await cluster.start(node, ["sh", "-c", 'cd "$0" && exec "$@"', *argv], {})
    await asyncio.sleep(1.0)  # a JVM has to warm up
    watched = Watched(cluster, seconds)
    before = await watched.look()
    times = []

    async def off(skew: Skew) -> dict[str, list[Look]]:
        begun = time.perf_counter()
        await cluster.set_clock("n1", skew)
        times.append(time.perf_counter() - begun)
        return await watched.look()

    during = await off(Skew(JUMP))
    jump = max(abs(one - JUMP) for one in watched.offsets("n1", during["n1"]))
    others = max(map(abs, watched.offsets("n2", during["n2"])))
    drifting = (await off(Skew(drift=DRIFT)))["n1"]
    gone = watched.offsets("n1", drifting)
    passed = (drifting[-1].monotonic_ns - drifting[0].monotonic_ns) / 1e9
    drift = abs((gone[-1] - gone[0]) / passed - DRIFT)
    strobed = (await off(Skew(strobe=STROBE, period=PERIOD)))["n1"]
    sides = [round(one / STROBE) for one in watched.offsets("n1", strobed)]
    jumps = sum(a != b for a, b in pairwise(sides))
    wanted = (strobed[-1].monotonic_ns - strobed[0].monotonic_ns) / 1e9 / PERIOD
    after = await off(NO_SKEW)
    looks = [min(one.took_ns for one in told["n1"]) for told in (before, during, after)]
    other = min(one.took_ns for one in during["n2"])
    return (
        f"{min(times) * 1e3:6.1f} ms {jump * 1e6:7.1f} us {drift * 1e6:7.1f} us/s "
        f"{jumps:5} of {wanted:4.0f}  "
        f"{looks[0]:4} {looks[1]:4} {looks[2]:4} ns   {others * 1e6:7.1f} us {other:4} ns"
    )


async def run(programs: Sequence[str], seconds: float, folder: Path) -> None:
    print("program         set       jump          drift        strobe   look: before, off, right   other")
    for program in programs:
        name, text, compiler, argv = SOURCES[program]
        (folder / name).write_text(text)
        if compiler is not None:
            if shutil.which(compiler[0]) is None:
                print(f"{program:9} {compiler[0]} is not installed")
                continue
            subprocess.run(compiler, cwd=folder, check=True)  # noqa: ASYNC221 (nothing else goes on)
        (folder / program).mkdir()
        cluster = await Netns().open(("n1", "n2"), folder / program, 0)
        try:
            print(f"{program:9}{await measure(cluster, [str(folder), *argv], seconds)}", flush=True)
        finally:
            await cluster.close()


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=2.0, help="for each figure")
    parser.add_argument(
        "programs", nargs="*", metavar="PROGRAM", help=f"of {', '.join(SOURCES)} (default: all)"
    )
    options = parser.parse_args()
    if unknown := set(options.programs) - SOURCES.keys():
        parser.error(f"no program {', '.join(unknown)}; there are {', '.join(SOURCES)}")
    if missing := Netns().find_setup_problem() or Netns().explain_missing_capabilities().get("clock offset"):
        raise SystemExit(missing)
    with tempfile.TemporaryDirectory() as folder:
        try:
            asyncio.run(run(options.programs or list(SOURCES), options.seconds, Path(folder)))
        except SetupError as error:
            raise SystemExit(str(error)) from error


if __name__ == "__main__":
    main()
