"""A node that floods its log loses the middle of it, and the run says so."""

import asyncio
import sys

import pytest

from splitbrain.harness import limits, registry
from splitbrain.harness.reading.report import run_files
from splitbrain.harness.records import node_files
from tests.support.privileges import require_real_processes

LIMIT = 1 << 16
FLOOD = """
import asyncio

async def main():
    print("first words")
    for _ in range(1000):
        print("x" * 999)
    print("last words", flush=True)
    await asyncio.sleep(1000)

asyncio.run(main())
"""


@pytest.fixture(autouse=True)
def small_limit(monkeypatch):
    monkeypatch.setenv(limits.VARIABLE, f"log={LIMIT}")


def test_a_log_keeps_its_start_and_its_end(tmp_path):
    log = tmp_path / "nodes" / "n1" / "log"
    log.parent.mkdir(parents=True)
    log.write_text("first words\n".ljust(LIMIT, "\n"))
    node_files.shorten_log(log)
    assert (log.stat().st_size, node_files.describe_shortened_logs(tmp_path)) == (LIMIT, [])
    with log.open("a", buffering=1) as writer:
        writer.write("last words\n")
        node_files.shorten_log(log)
        writer.write("later\n")
    assert log.stat().st_size < LIMIT
    first, notice, *last = filter(None, log.read_text().splitlines())
    assert (first, last) == ("first words", ["last words", "later"])
    assert "--limit=log=VALUE" in notice
    assert any("The log of n1 was cut" in warning for warning in run_files.load(tmp_path).warnings)


@pytest.mark.parametrize("name", ["sim", "netns"])
def test_a_flood_is_cut_while_the_node_runs(name, tmp_path):
    world = registry.create_world(name)
    if name == "netns":
        require_real_processes()
    (tmp_path / "flood.py").write_text(FLOOD)
    (tmp_path / "nodes").mkdir()

    async def flood():
        cluster = await world.open(["n1"], tmp_path / "nodes", 1)
        try:
            await cluster.start("n1", [sys.executable, str(tmp_path / "flood.py")], {})
            async with asyncio.timeout(120):
                while not node_files.describe_shortened_logs(tmp_path):  # noqa: ASYNC110 (a file has no event)
                    await asyncio.sleep(0.05)
            assert cluster.is_process_running("n1")
        finally:
            await cluster.close()

    world.run(flood())
    text = (tmp_path / "nodes" / "n1" / "log").read_text()
    assert text.startswith("first words\n")
    assert len(text) <= LIMIT


def test_a_reader_goes_on_at_the_kept_end_after_a_cut(tmp_path):
    log = tmp_path / "log"
    log.write_text("x\n" * (LIMIT // 2))
    offset = log.stat().st_size
    assert node_files.find_resume_offset(log, offset) == offset
    with log.open("a") as writer:
        writer.write("too many open files\n")
    node_files.shorten_log(log)
    assert b"too many open files" in log.read_bytes()[node_files.find_resume_offset(log, offset) :]
