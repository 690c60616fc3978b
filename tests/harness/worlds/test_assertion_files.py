import os
import subprocess
import sys
from contextlib import closing

import pytest

from splitbrain.harness.worlds.node import assertion_files
from splitbrain.harness.worlds.node.assertion_files import POSSIBLE_LOSS, AssertionFiles


@pytest.fixture
def files(tmp_path):
    with closing(AssertionFiles(tmp_path)) as files:
        yield files


def shell(files, script):
    subprocess.run(["sh", "-ec", script], cwd=files.output_directory, check=True)


def read_words(files):
    return b" ".join(files.read()).decode().split()


def test_every_line_survives_an_immediate_truncation(files):
    shell(files, "for i in $(seq 50); do echo $i > sdk.jsonl; done; cat sdk.jsonl")
    assert read_words(files) == [str(i) for i in range(1, 51)]


def test_a_server_keeps_its_lines_while_a_health_check_opens_the_file_as_gos_sdk_does(files):
    check = "import os; f = os.open('sdk.jsonl', os.O_RDWR); os.ftruncate(f, 0); os.write(f, b'check')"
    shell(files, f'exec 3> sdk.jsonl; echo before >&3; {sys.executable} -Sc "{check}"; echo after >&3')
    assert read_words(files) == ["before", "after", "check"]


def test_concurrent_appends_lose_nothing(files):
    shell(files, "for i in $(seq 50); do echo $i >> sdk.jsonl & done; wait")
    assert sorted(map(int, read_words(files))) == list(range(1, 51))


def test_concurrent_truncations_lose_nothing_silently(files):
    shell(files, "echo a > sdk.jsonl & echo b > sdk.jsonl; wait")
    assert POSSIBLE_LOSS in files.read() or sorted(read_words(files)) == ["a", "b"]


@pytest.mark.parametrize(("mode", "may_be_lost"), [("w", True), ("r+", True), ("a", False)])
def test_without_leases_a_shared_file_counts_only_if_all_append(tmp_path, monkeypatch, mode, may_be_lost):
    monkeypatch.setattr(AssertionFiles, "_take_lease", lambda self, path: None)
    with closing(AssertionFiles(tmp_path)) as files:
        path = files.output_directory / "sdk.jsonl"
        with files._lock:  # the thread is late
            first, second = path.open(mode), path.open(mode)
        with first, second:
            print("a", file=first, flush=True)
            print("b", file=second, flush=True)
            assert (POSSIBLE_LOSS in files.read()) == may_be_lost


def test_opens_that_wait_together_are_counted_even_if_inotify_merges_them(files):
    with files._lock:
        script = "echo a > sdk.jsonl & echo b > sdk.jsonl; wait"
        writers = subprocess.Popen(["sh", "-c", script], cwd=files.output_directory)
        while writers.poll() is None and assertion_files._count_waiting_opens(files._lease) < 2:
            pass
    writers.wait()
    files.read()
    files._events.clear()
    assert POSSIBLE_LOSS in files.read()


def test_removing_the_file_loses_nothing(files):
    shell(files, "echo a > sdk.jsonl; rm sdk.jsonl")
    assert read_words(files) == ["a"]


@pytest.mark.parametrize(
    ("script", "words"),
    [
        ("echo b > new; mv new sdk.jsonl", ["a", "b"]),
        ("rm sdk.jsonl; echo b > sdk.jsonl; rm sdk.jsonl", ["a"]),
        ('echo private > ../other; ln -sf "$PWD/../other" sdk.jsonl', ["a"]),
        ("rm -r ../output", ["a"]),
    ],
)
def test_a_replaced_file_is_reported(files, script, words):
    shell(files, "echo a > sdk.jsonl")
    with files._lock:
        shell(files, script)
    *contents, last = files.read()
    assert (b"".join(contents).decode().split(), last) == (words, POSSIBLE_LOSS)


def test_closing_releases_the_lease(files):
    files.close()
    os.close(os.open(files.output_directory / "sdk.jsonl", os.O_WRONLY | os.O_NONBLOCK))
