"""What a disk keeps through power cuts, whatever was done with its files."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from splitbrain.harness.worlds.netns.cluster import Netns
from tests.harness.worlds import power_cuts
from tests.support.privileges import require_fuse

ROOT = Path(__file__).parents[3]


@pytest.fixture(scope="module")
def play(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., None]]:
    """Plays a scenario of `power_cuts` on a node, which may mount."""
    require_fuse()
    directory = tmp_path_factory.mktemp("cuts")
    with asyncio.Runner() as runner:
        cluster = runner.run(Netns().open(("n1",), directory))

        def play(scenario: Callable[..., None], seeds: range) -> None:
            program = ["env", f"PYTHONPATH={ROOT}", sys.executable, "-m", power_cuts.__name__]
            folder = directory / scenario.__name__
            argv = [*program, str(folder), scenario.__name__, *map(str, seeds)]
            runner.run(cluster.run("n1", argv, timeout=10 + len(seeds))).check()

        yield play
        runner.run(cluster.close())


def test_what_was_synced_is_there_and_all_that_is_there_was_so_at_one_time(
    play: Callable[..., None],
) -> None:
    play(power_cuts.anything, range(10))


@pytest.mark.nightly
def test_so_it_is_after_thousands_of_power_cuts(play: Callable[..., None]) -> None:
    play(power_cuts.anything, range(10, 300))


def test_a_new_disk_knows_nothing_of_the_old_one(play: Callable[..., None]) -> None:
    play(power_cuts.new_disk, range(1))


def test_what_a_failed_flush_should_have_written_no_later_one_writes(play: Callable[..., None]) -> None:
    play(power_cuts.failed_flush, range(1))


def test_a_slow_flush_makes_nothing_safe_before_it_is_done(play: Callable[..., None]) -> None:
    play(power_cuts.slow_flush, range(1))
