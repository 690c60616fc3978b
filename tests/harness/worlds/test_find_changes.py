"""The harness's own search for changed files does not look like a node's listing."""

import os

from splitbrain.harness.worlds.netns.unreached import find_changes


def test_the_search_leaves_the_access_time_of_directories(tmp_path):
    directory = tmp_path / "db"
    directory.mkdir()
    (directory / "ids").touch()
    os.utime(directory, ns=(1, 2))
    assert list(find_changes(str(tmp_path), since_ns=0)) == ["/db/ids"]
    assert directory.stat().st_atime_ns == 1
