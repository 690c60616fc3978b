"""A store with hundreds of places, of which only one step of its compaction loses data."""

from pathlib import Path

import pytest

from splitbrain.harness import store
from tests.support.commands import SPLITBRAIN, run
from tests.support.night_command import last
from tests.support.privileges import require_fuse

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1200)]

HUNT = [*SPLITBRAIN, "hunt", f"--system={Path(__file__).with_name('compactor.toml')}"]


def test_a_default_hunt_finds_the_commit_in_the_wrong_order(tmp_path):
    require_fuse()
    done = run([*HUNT, "--setting=MODE=head-first", "--budget=10min"], tmp_path)
    assert done.returncode == store.EXIT_CODES["invalid"], done.stdout + done.stderr
    assert any(entry.failed_image for entry in last(tmp_path).entries)


def test_the_twin_passes_and_says_what_was_covered(tmp_path):
    require_fuse()
    done = run([*HUNT, "--nemesis=maintenance,crash-images", "--budget=4min"], tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr
    searches = [entry.trial_runs[0].trial.images for entry in last(tmp_path).entries if entry.trial_runs]
    checked = {place for search in searches for place in search.risky_checked}
    [directory] = (tmp_path / "store/nights").glob("2*")
    for text in (done.stdout, (directory / "index.html").read_text(), (directory / "summary.md").read_text()):
        assert f"Crash images: {len(checked)} of " in text
