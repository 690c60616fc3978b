"""The journal of random changes rebuilds the real directory, at every instant that was compared."""

import sys
import time
from contextlib import closing

from splitbrain.harness.crash_images.image import copy_tree
from splitbrain.harness.crash_images.recording import find_difference
from splitbrain.harness.records.node_files import JOURNAL
from splitbrain.harness.worlds.capabilities import DISK_JOURNAL
from splitbrain.harness.worlds.disk import journal
from splitbrain.harness.worlds.disk.rebuild import RebuiltDisk
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.harness.crash_images.random_changes import CHANGES
from tests.support.privileges import require_fuse


def test_the_journal_leads_to_the_real_directory_through_kills_and_power_cuts(tmp_path):
    require_fuse()
    world, home, instants = Netns(), tmp_path / "nodes/n1", []
    world.needed = frozenset({DISK_JOURNAL})

    async def record():
        cluster = await world.open(["n1"], home.parent)
        try:
            for seed in range(6):
                await cluster.start("n1", ["sleep", "600"], {})
                if seed == 4:
                    await cluster.write("n1", "data/from-the-adapter", b"text")
                (await cluster.run("n1", [sys.executable, "-Sc", CHANGES, str(seed)], timeout=120)).check()
                instants.append(time.monotonic_ns())
                copy_tree(home / "data", tmp_path / f"real-{seed}")
                await (cluster.power_off if seed % 3 == 1 else cluster.kill)("n1")
            return await cluster.end_journals()
        finally:
            await cluster.close()

    assert world.run(record()) == {"n1": {"full_ns": None, "error": "", "mapped": []}}
    with (
        (home / JOURNAL).open("rb") as stream,
        closing(RebuiltDisk(journal.read_records(stream), tmp_path)) as disk,
    ):
        for seed, instant in enumerate(instants):
            disk.advance(instant)
            disk.save(rebuilt := tmp_path / f"rebuilt-{seed}")
            assert find_difference(rebuilt, tmp_path / f"real-{seed}") is None
            assert (rebuilt / "first").stat().st_size > 0
