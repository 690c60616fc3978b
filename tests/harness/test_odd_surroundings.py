"""An unusual account, limit or value gives a clear result, and leaves the user's files alone."""

import os
import pwd
import shutil
from pathlib import Path

from splitbrain.harness.cli import main
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.report.operation_list import encode_operations
from splitbrain.harness.support.kernels import location
from tests.support.commands import SPLITBRAIN, run

RUN_OF_0_8_0 = Path(__file__).parent / "store/releases/2e1fb4ce/stores/programs/register-none/20270109T151051"


def test_a_user_without_a_home_gets_no_cache_in_the_project(tmp_path, monkeypatch):
    def find_no_account(uid):
        raise KeyError(uid)

    for name in ("HOME", "XDG_CACHE_HOME", "NUMBA_CACHE_DIR"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(pwd, "getpwuid", find_no_account)
    monkeypatch.setattr(location, "get_cache_directory", lambda: location.get_cache_root() / "state")
    monkeypatch.chdir(tmp_path)
    assert not location.is_cache_writable()
    assert os.listdir() == []


def test_a_low_limit_of_open_files_gets_one_sentence(tmp_path):
    done = run(["sh", "-c", 'ulimit -n 18; exec "$@"', "sh", *SPLITBRAIN, "test", "--time-limit=1"], tmp_path)
    output = done.stdout + done.stderr
    assert done.returncode != 0 and "may open only 18 files" in output, output
    assert "Errno 24" not in output


def test_a_value_cannot_reorder_the_list_of_operations():
    events = [
        Op(index=number, time=number, type=kind, process=0, f="write", key="k\u202e", value="a\u202eb")
        for number, kind in enumerate(("invoke", "ok"))
    ]
    encoded = encode_operations(History(events), [0])
    texts = [*encoded["text"], *encoded["facets"]["key"]["names"][0]]
    assert all("\u202e" not in text and r"\u202e" in text for text in texts)


def test_clean_spares_the_client_files_that_0_8_0_stored(tmp_path):
    directory = shutil.copytree(RUN_OF_0_8_0, tmp_path / "store/register-none" / RUN_OF_0_8_0.name)
    only_copy = directory / "nodes/client-files/home/me/logs/timings.csv"
    only_copy.parent.mkdir(parents=True)
    only_copy.write_text("0.1\n")
    assert main(["clean", "--all", str(tmp_path / "store")]) == 0
    assert only_copy.read_text() == "0.1\n"
    assert not (directory / "history.jsonl").exists()
