"""The fuzzer of the file readers runs, and an input cannot make it call the code that the input names."""

import re
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.skipif(find_spec("atheris") is None, reason="Atheris has no wheel for this platform"),
]


def fuzz(*options):
    command = [sys.executable, "-m", "benchmarks.hostile.readers", *options]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return re.findall(r"^(\w+) +[1-9][\d,]* executions .* 0 findings$", done.stdout, re.MULTILINE)


def test_the_readers_of_histories_and_hosts_are_fuzzed():
    assert fuzz("--seconds=6", "--only=history,edn,hosts") == ["history", "edn", "hosts"]


def test_a_class_that_an_input_names_is_not_called(tmp_path):
    # Calling this "class" would end the fuzzer with a signal. libFuzzer reads the shortest inputs first.
    inputs = {"plan": '[[runs]]\nsystem = "os:abort"', "scenario": '{"workload":"os:abort","time_limit":1}'}
    for reader, text in inputs.items():
        (tmp_path / reader).mkdir()
        (tmp_path / reader / "input").write_text(text)
    assert fuzz("--seconds=4", "--only=plan,scenario", f"--corpus={tmp_path}") == list(inputs)
