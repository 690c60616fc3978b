"""Recording a recovery must not change its verdict, and all its places get a check."""

import shutil
from pathlib import Path

import pytest

from splitbrain.harness import store
from splitbrain.harness.cli import main
from splitbrain.harness.crash_images.second_crashes import SecondCrashes
from tests.harness.crash_images.test_real_life import STORE, list_crashes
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


@pytest.mark.nightly
@pytest.mark.timeout(900)
def test_one_recorded_recovery_shows_an_exit_at_its_last_place(tmp_path, monkeypatch):
    require_fuse()
    monkeypatch.chdir(tmp_path)
    shutil.copy(Path(__file__).with_name("log_server.py"), tmp_path)
    Path("log.toml").write_text(STORE)
    turns = iter([True])
    monkeypatch.setattr(SecondCrashes, "take_turn", lambda *_: next(turns, False))
    words = ["--setting=MODE=stamps", "--time-limit=2", "--nemesis=crash-images:kill[duration=120]"]
    main(["test", "--system=log.toml", "--workload=set", *words])
    results = store.read_results(stored := tmp_path / "store/latest")
    assert results.outcome == "crashed" and "the version is missing" in results.summary
    assert len(list_crashes(stored)) == 2
