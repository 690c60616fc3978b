"""The tutorial on testing your own system: the adapter is built, the command is run, and the bug is found."""

from __future__ import annotations

import asyncio
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness import registry, store
from splitbrain.harness.history import History
from splitbrain.harness.systems import Options, await_nodes, try_fetch_leader
from splitbrain.harness.worlds.netns.cluster import Netns

ROOT = Path(__file__).parents[2]
CHAPTER = (ROOT / "docs/tutorials/adapter.md").read_text()
BLOCKS = re.findall(r"```(\w+)\n(.*?)```", CHAPTER, re.DOTALL)
ADAPTER = (ROOT / "docs/examples/redis/sentinel.py").read_text()


def test_the_chapter_quotes_its_adapter() -> None:
    pieces = [text for language, text in BLOCKS if language == "python"]
    assert pieces and [piece for piece in pieces if piece not in ADAPTER] == []


@pytest.mark.nightly
def test_the_chapters_command_finds_lost_writes_that_are_on_no_disk(tmp_path: Path) -> None:
    if shutil.which("redis-sentinel") is None:
        pytest.skip("redis-server and redis-sentinel are not installed")
    pytest.importorskip("redis")
    (tmp_path / "sentinel.py").write_text(ADAPTER)
    command = [text for kind, text in BLOCKS if kind == "sh"][-1].splitlines()[-1].split()
    assert command[0] == "splitbrain"
    done = subprocess.run(
        [sys.executable, "-m", "splitbrain.harness.cli", *command[1:], "--seed=1"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert done.returncode == 1, done.stdout + done.stderr
    run = (tmp_path / "store" / "latest").resolve()
    (verdict,) = (one for one in store.read_results(run).verdicts if one.checker == "set-full")
    assert verdict.valid == "invalid", done.stdout
    assert "Lost: " in done.stdout
    assert verdict.details["lost"] == len(known(run) - on_disk(run)) > 0


def test_the_adapter_says_who_leads_while_the_leader_is_paused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A paused sentinel never answers: no fault lasted long enough for the others to be heard."""
    if shutil.which("redis-sentinel") is None:
        pytest.skip("redis-server and redis-sentinel are not installed")
    pytest.importorskip("redis")
    monkeypatch.syspath_prepend(str(ROOT / "docs" / "examples" / "redis"))
    system, nodes = registry.create_system("sentinel:Redis"), ("n1", "n2", "n3")
    options = Options(nodes, servers=3)

    async def main() -> None:
        cluster = await Netns().open(nodes, tmp_path)

        async def no_leader(_: str) -> str:
            return "" if await try_fetch_leader(system, cluster, options) == "n1" else "nobody leads"

        try:
            for step in (system.install, system.start):
                for node in nodes:
                    await step(cluster, options, node)
            await await_nodes(cluster, 30.0, no_leader)
            await cluster.pause("n1")
            assert await try_fetch_leader(system, cluster, options) in nodes
        finally:
            await cluster.close()

    asyncio.run(main())


def known(run: Path) -> set[int]:
    """The elements that were acknowledged, or that a client has seen."""
    events = [event for event in History.read(run / "history.jsonl").ops if event.type == "ok"]
    seen = (element for event in events if event.f == "read" for element in event.value)
    return {event.value for event in events if event.f == "add"}.union(seen)


def on_disk(run: Path) -> set[int]:
    """The elements in any node's append-only files."""
    files = (run / "nodes").glob("*/data/appendonlydir/*")
    return {int(number) for file in files for number in re.findall(rb"set/(\d+)", file.read_bytes())}
