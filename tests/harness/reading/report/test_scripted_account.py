"""What a scripted test asked and was told reaches its report, its issue and the terminal."""

import re

from tests.support.commands import PYTEST, run
from tests.support.pages import text_of

TEST = """
import pytest

@pytest.mark.splitbrain(world="sim", nodes=3, reads="stale")
def test_stale_read(cluster):
    old = cluster.leader()
    cluster.client(old).write("x", 1)
    with cluster.isolate(old):
        new = cluster.leader(other_than=old)
        cluster.client(new).write("x", 2)
        assert cluster.client(old).read("x") == 2
"""


def test_the_calls_and_the_leaders_of_a_test_are_told(tmp_path):
    (tmp_path / "test_stale.py").write_text(TEST)
    done = run([*PYTEST, "-v"], tmp_path)
    assert done.returncode == 1 and " 3 ops in " in done.stdout, done.stdout
    issue = (tmp_path / "store/latest/issue.md").read_text()
    old, *_, new = re.findall(r"\| leader\(\) \| (n\d) \|", issue)
    assert old != new
    for call in (f"| {old} | write('x', 1) |", f"| {new} | write('x', 2) |", f"| {old} | read('x') |"):
        assert call in issue
    assert re.search(rf"\[{new} at .*entering leader state", issue) and f"[{old} at " in issue
    assert f"leader() {new}" in text_of(tmp_path / "store/latest/report.html")
