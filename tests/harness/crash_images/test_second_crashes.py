"""Recording a recovery must not change its verdict."""

import shutil
from pathlib import Path

import pytest

from splitbrain.harness import store
from splitbrain.harness.cli import main
from splitbrain.harness.crash_images.second_crashes import SecondCrashes
from tests.support.privileges import require_fuse

OPTIONAL_CALL = """def load():
    try:
        fcntl.ioctl(os.open(FILE.parent, os.O_RDONLY), FS_IOC_GETFLAGS, bytes(8))
    except OSError:
        pass
"""


@pytest.mark.nightly
@pytest.mark.timeout(900)
def test_a_harmless_refusal_at_each_start_hides_no_exit(tmp_path, monkeypatch):
    require_fuse()
    monkeypatch.chdir(tmp_path)
    server = Path(__file__).with_name("server.py")
    shutil.copy(server.with_suffix(".toml"), tmp_path)
    Path(server.name).write_text(server.read_text().replace("def load():\n", OPTIONAL_CALL))
    monkeypatch.setattr(SecondCrashes, "take_turn", lambda *_: True)
    monkeypatch.setattr(SecondCrashes, "add", lambda *_: None)
    words = ["--setting=MODE=in-place", "--time-limit=2", "--nemesis=crash-images:kill[duration=15]"]
    main(["test", "--system=server.toml", "--workload=register", *words])
    assert store.read_results(tmp_path / "store/latest").outcome == "crashed"
