"""A report is made from its run's files alone."""

import re
import shutil
import sys

import pytest

from splitbrain.harness import store
from tests.support import forgetful_store
from tests.support.commands import get_only_run, run, run_test
from tests.support.privileges import require_real_processes

ADAPTER = """
import re

from splitbrain import LogPatterns, Proconsul
from splitbrain.harness.systems.leadership import Leadership


class Mine(Proconsul):
    leadership = Leadership("boss", re.compile("ENTERING leader state", re.IGNORECASE))
    log_patterns = LogPatterns(role=re.compile(r"entering (leader|follower) state: term (\\d+)"))
"""
WRITE_REPORT = """
import sys
from pathlib import Path

from splitbrain.harness.reading import report
from splitbrain.harness.reading.index import digests, page

report.write(Path(sys.argv[1]))
print(*(name for name in sys.modules if name.startswith("splitbrain.")))
"""
RUNNING = r"splitbrain\.(harness\.(systems|worlds|registry|run|generator|test)|workloads|nemesis|impl)\b"


def read_pages(directory):
    """Return the texts without the archive, which gains the scenario that a run writes after its report."""
    texts = ((directory / name).read_text() for name in ("issue.md", "report.html"))
    return [re.sub('id="run">[^<]*', "", text) for text in texts]


@pytest.mark.parametrize("kind", ["adapter", "system file"])
def test_a_copy_of_a_run_gets_the_same_report_without_its_system(kind, tmp_path):
    require_real_processes()
    if kind == "adapter":
        (source := tmp_path / "mine.py").write_text(ADAPTER)
        options = ["--system=mine:Mine", "--nodes=3", "--workload=register", "--bug=ReadsWithoutQuorum"]
        options += ["--nemesis=partition:leader[start=1 duration=8]", "--time-limit=10"]
    else:
        forgetful_store.write_system_file(tmp_path, "kill")
        source = tmp_path / "app.toml"
        options = ["--system=app.toml", "--nemesis=kill[start=2 duration=1]", "--time-limit=4"]
    found = get_only_run(run_test(tmp_path, *options))
    assert found["outcome"] == "invalid"
    directory = tmp_path / found["path"]
    first = read_pages(directory)
    assert store.read_test_record(directory).cluster_started is not None
    assert ("Boss at " in first[0]) == (kind == "adapter")

    source.unlink()
    original = directory.rename(tmp_path / "original")
    shutil.copytree(original, directory, copy_function=shutil.copyfile)
    written = run([sys.executable, "-c", WRITE_REPORT, found["path"]], tmp_path)
    assert written.returncode == 0, written.stderr
    assert read_pages(directory) == first
    assert not [name for name in written.stdout.split() if re.match(RUNNING, name)]
