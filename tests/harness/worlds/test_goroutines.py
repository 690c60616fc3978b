"""Holds in a real Go program, seen in its output.

To test further releases of Go, list their `go` commands in SPLITBRAIN_TEST_GO, separated by colons.
"""

import asyncio
import os
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

import pytest

from splitbrain.harness.worlds import Skew
from splitbrain.harness.worlds.capabilities import GOROUTINE_HOLD
from splitbrain.harness.worlds.goroutines.program import UnsupportedProgram, parse_program
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.skew import ClusterTimeScale
from tests.support.commands import require_programs
from tests.support.privileges import require_real_processes

pytestmark = pytest.mark.nightly

STEP = "main.Counter.Step"
FOREVER = 10_000.0
TOOLCHAINS = os.environ.get("SPLITBRAIN_TEST_GO", "go").split(":")
BUILDS = {
    "stripped": ["-ldflags=-s -w"],
    "position-independent": ["-buildmode=pie"],
    "linked-with-c": ["-buildmode=pie", "-ldflags=-s -w -linkmode=external"],
}


def compile_go(directory, go="go", build="stripped", name="held_program.go"):
    has_c = build == "linked-with-c"
    require_programs(go, *["gcc"] * has_c)
    source = Path(__file__).with_name(name)
    environment = {**os.environ, "CGO_ENABLED": str(int(has_c)), "CC": "gcc", "GOTOOLCHAIN": "local"}
    subprocess.run(
        [go, "build", *BUILDS[build], "-o", directory / "held", source], env=environment, check=True
    )
    return str(directory / "held")


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    return compile_go(tmp_path_factory.mktemp("go"))


def run_traced(directory, body):
    world = Netns()
    require_real_processes()
    if why := world.explain_missing_capabilities().get(GOROUTINE_HOLD):
        pytest.skip(why)
    world.needed = frozenset({GOROUTINE_HOLD})

    async def main():
        cluster = await world.open(("n1",), directory)
        try:
            async with asyncio.timeout(120):
                await body(cluster)
        finally:
            await cluster.close()

    asyncio.run(main())


async def await_collections(cluster, count):
    """Return the steps and the time that the program prints after each of its next collections."""
    log = cluster.get_log_path("n1")
    before = log.read_text().count("\n")
    while len(lines := log.read_text().split("\n")[before + 1 : -1]) < count:
        assert cluster.is_process_running("n1"), lines
        await asyncio.sleep(0.01)
    return [tuple(map(int, line.split())) for line in lines]


async def await_progress(cluster, *, is_held):
    while True:
        steps = {steps for steps, _ in await await_collections(cluster, 50)}
        if (len(steps) == 1) == is_held:
            return max(steps)


@pytest.mark.parametrize("factor", [1, 3])
def test_one_goroutine_stands_still_through_other_faults_while_collections_go_on(program, tmp_path, factor):
    async def body(cluster):
        if factor > 1:
            await cluster.set_speed(ClusterTimeScale(factor, time.time_ns(), time.time_ns()))
        await cluster.start("n1", ["sh", "-c", f"{program}; true"], {"GOMAXPROCS": "1"})
        await await_progress(cluster, is_held=False)
        await cluster.hold_goroutines("n1", [STEP], FOREVER)
        steps = await await_progress(cluster, is_held=True)

        await cluster.set_clock("n1", Skew(offset=1e6))
        await cluster.pause("n1")
        await cluster.resume("n1")
        later_steps, clock = (await await_collections(cluster, 50))[-1]
        assert later_steps == steps and clock > time.time() + 9e5

        await cluster.pause("n1")
        assert (await cluster.release_goroutines("n1"))["functions"] == {STEP: 1}
        await cluster.resume("n1")
        await await_progress(cluster, is_held=False)

        await cluster.kill("n1")
        await cluster.hold_goroutines("n1", [STEP], FOREVER)
        await cluster.start("n1", [program], {})
        assert await await_progress(cluster, is_held=True) == 0
        await cluster.kill("n1")
        assert (await cluster.release_goroutines("n1"))["last"] == STEP
        await cluster.start("n1", [program], {})
        await await_progress(cluster, is_held=False)
        await cluster.kill("n1")
        assert [one.was_held for one in cluster.exits] == [True, True, False]

    run_traced(tmp_path, body)


def test_only_functions_that_run_are_reached_and_held(program, tmp_path):
    async def body(cluster):
        await cluster.start("n1", [program], {})
        await cluster.hold_goroutines("n1", ["main.check"], 0.001)
        await await_progress(cluster, is_held=False)
        assert {*await cluster.list_reached_functions("n1", forget=True)} == {"main.main", STEP}
        await cluster.run("n1", ["timeout", "0.3", program, "stress"], 60)
        await await_progress(cluster, is_held=False)
        assert await cluster.list_reached_functions("n1") == [STEP]
        assert await cluster.release_goroutines("n1") is None
        for word, found in {"(*Counter).Step": [STEP], "ter.Step": [], "runtime.GC": []}.items():
            assert await cluster.find_functions("n1", word) == found

    run_traced(tmp_path, body)


def test_a_wait_for_the_wall_clock_ends_on_a_traced_node_whose_clock_is_ahead(tmp_path):
    async def body(cluster):
        await cluster.set_clock("n1", Skew(offset=1e6))
        code = "import multiprocessing; assert not multiprocessing.Semaphore(0).acquire(timeout=0.05)"
        (await cluster.run("n1", [sys.executable, "-c", code], 60)).check()

    run_traced(tmp_path, body)


@pytest.mark.parametrize("build", BUILDS)
@pytest.mark.parametrize("go", TOOLCHAINS)
def test_arguments_survive_holds_under_collections(tmp_path, go, build):
    executable = compile_go(tmp_path, go, build)
    functions = ["main.check", "main.allocate", "main.large", STEP]

    async def body(cluster):
        await cluster.start("n1", [executable, "stress"], {"GODEBUG": "clobberfree=1", "GOMAXPROCS": "3"})
        holds = Counter()
        while min(holds[name] for name in functions) < 250:
            for seconds in (0.0002, 0.003):
                await cluster.hold_goroutines("n1", functions, seconds)
                await await_collections(cluster, 40)
                await cluster.pause("n1")
                await cluster.resume("n1")
                holds.update((await cluster.release_goroutines("n1") or {}).get("functions"))
        await await_progress(cluster, is_held=False)

    run_traced(tmp_path, body)


@pytest.mark.parametrize("go", TOOLCHAINS)
def test_a_goroutine_is_held_only_while_it_is_not_pinned(tmp_path, go):
    executable = compile_go(tmp_path, go, name="pinned_program.go")

    async def body(cluster):
        await cluster.start("n1", [executable], {"GOMAXPROCS": "1"})
        await await_collections(cluster, 1)
        holds = Counter()
        while holds["main.rest"] < 20:
            await cluster.hold_goroutines("n1", ["main.use", "main.rest"], 0.005)
            await await_collections(cluster, 40)
            holds.update((await cluster.release_goroutines("n1") or {}).get("functions"))
        assert "main.use" in await cluster.list_reached_functions("n1") and "main.use" not in holds

    run_traced(tmp_path, body)


@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        (b"go1.", b"go1.9", r"was built by Go 1\.9\d\d, and only"),
        (b"buildinf:\x08\x02", b"buildinf:\x08\x00", "an old or unreleased Go"),
        (b"\0\x3e\0\x01", b"\0\xb7\0\x01", "not built for x86-64"),
        (b"runtime.exitsyscall", b"runtime.xxxxxxxxxxx", "no readable table"),
    ],
)
def test_an_untested_program_is_refused(program, old, new, why):
    with pytest.raises(UnsupportedProgram, match=why):
        parse_program(Path(program).read_bytes().replace(old, new))
