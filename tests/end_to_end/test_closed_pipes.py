"""A command whose reader has gone, as after `| head -1`, cleans up and ends without a word."""

import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from splitbrain.harness.store import night_files, read_results

SCRIPTS = Path(sys.executable).parent
HUNT = "splitbrain hunt --system=memory --workload=set --time-limit=300ms --jobs=1 --trials=2 --seed=1"


@pytest.fixture(autouse=True)
def _work_beside_a_wrong_history(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    events = [("invoke", "add", 1), ("ok", "add", 1), ("invoke", "read", None), ("ok", "read", 7)]
    history = [
        {"process": 0, "time": time, "type": kind, "f": f, "value": value}
        for time, (kind, f, value) in enumerate(events)
    ]
    Path("wrong.json").write_text(json.dumps(history))


def start(command, *words, **options):
    program, *arguments = command.split()
    streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    return subprocess.Popen([SCRIPTS / program, *arguments, *words], text=True, **streams | options)


def run_without_reader(command, *words, stream="stdout", **options):
    """Return the exit code, and the text of the other stream."""
    reading, writing = os.pipe()
    os.close(reading)
    with start(command, *words, **{stream: writing}, **options) as process:
        os.close(writing)
        output, errors = process.communicate()
    return process.returncode, output or errors or ""


def close_after(process, text):
    """Read up to a line with the text, and return the exit code and the errors."""
    with process:
        assert any(text in line for line in process.stdout), process.stderr.read()
        process.stdout.close()
        errors = process.stderr.read()
    return process.returncode, errors


@pytest.mark.parametrize(
    ("command", "stream", "code"),
    [
        ("splitbrain --version", "stdout", 141),
        ("splitbrain check --model=counter-bounds wrong.json", "stdout", 141),
        ("splitbrain check missing.json", "stderr", 141),
        ("splitbrain test --world=sim --workload=register --time-limit=1", "stdout", 141),
        ("elle-py -m counter --verbose wrong.json", "stdout", 141),
        ("elle-py -m counter --nonsense", "stderr", 141),
        ("proconsul -help", "stdout", 1),
        ("proconsul agent -help", "stdout", 1),
        ("proconsul kv get -nonsense", "stderr", 1),
    ],
)
def test_a_command_ends_quietly(command, stream, code):
    assert run_without_reader(command, stream=stream) == (code, "")


def test_a_document_without_a_reader_leaves_only_the_usual_output():
    code, errors = run_without_reader("splitbrain check --json --model=counter-bounds wrong.json")
    assert code == 141 and "wrong.json: invalid" in errors and "Error" not in errors


def test_a_hunt_can_be_resumed():
    assert close_after(start(HUNT), "") == (141, "")
    (directory,) = night_files.list_nights(Path("store"))
    assert night_files.read(directory).finished is None
    with start("splitbrain hunt --resume") as resumed:
        output = resumed.communicate()
    assert night_files.read(directory).finished is not None, output


def test_real_nodes_are_stopped_and_their_run_is_no_pass(real_processes, tmp_path):
    command = "splitbrain test -v --workload=register --nodes=1 --nemesis=kill --interval=1 --time-limit=100"
    assert close_after(start(command), " main ") == (141, "")
    results = read_results(Path("store/latest"))
    assert "interrupted" in [problem.kind for problem in results.problems]
    for command_line in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):  # it has just exited
            assert bytes(tmp_path / "store") not in command_line.read_bytes()


PROGRAM = """
import socket, sys, time
from splitbrain._pipes import stop_when_output_closes

def endless():
    try:
        while True:
            print("line", flush=True)
    except KeyboardInterrupt:
        print("stopping", file=sys.stderr)
        open("cleaned", "w").close()
        return 0

def after_ctrl_c():
    try:
        raise KeyboardInterrupt
    finally:
        print("stopping", flush=True)
        open("cleaned", "w").close()

def with_a_socket():
    ours, theirs = socket.socketpair()
    theirs.close()
    ours.send(b"request")

sys.exit(stop_when_output_closes(globals()[sys.argv[1]]))
"""


@pytest.mark.parametrize(
    ("python", "function", "handler"),
    [
        ("python", "endless", signal.SIG_DFL),
        ("python -u", "endless", signal.SIG_IGN),
        ("python", "after_ctrl_c", signal.SIG_DFL),
    ],
)
def test_a_command_is_interrupted_only_once(python, function, handler):
    def prepare():
        signal.signal(signal.SIGINT, handler)

    assert run_without_reader(f"{python} -c", PROGRAM, function, preexec_fn=prepare) == (141, "")
    assert Path("cleaned").exists()


def test_the_broken_pipe_of_a_socket_stays_an_error():
    with start("python -c", PROGRAM, "with_a_socket") as process:
        assert "BrokenPipeError" in process.communicate()[1]
    assert process.returncode == 1
