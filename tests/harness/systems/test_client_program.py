import asyncio
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from splitbrain import Indeterminate, Refused, SetupError, VersionedValue
from splitbrain.harness.systems.support import client_program
from tests.support.commands import ROOT, get_only_run, replace_in, require_programs, run_test, write_example

EXAMPLES = ROOT / "docs" / "examples" / "clients"
GSON = Path("/usr/share/java/gson.jar")
GREETING = """print('{"functions": ["read", "write", "cas", "watch"]}', flush=True)\n"""


def answer_with(expression):
    """Return a program that answers each request `r` with the fields of `expression`."""
    loop = (
        "for r in map(json.loads, sys.stdin): "
        f'print(json.dumps({{"id": r["id"], **{expression}}}), flush=True)'
    )
    return (sys.executable, "-c", f"import json, sys\n{GREETING}{loop}")


class LocalCluster:
    def address(self, node):
        return "10.0.0.1"

    async def create_client_in_network(self, factory, *arguments):
        return factory(*arguments)


def call(command, method, *arguments):
    async def main():
        try:
            client = await client_program.open_client(command, LocalCluster(), "n1")
            return await getattr(client, method)(*arguments)
        finally:
            program = client_program._start_program(command)
            client_program._start_program.cache_clear()
            with suppress(ProcessLookupError):  # in a run, it ends with the cluster's network
                os.kill(program._process.pid, signal.SIGKILL)
            await program._tasks[0]

    return asyncio.run(main())


def test_a_request_has_the_arguments_by_name():
    request = call(answer_with('{"type": "ok", "value": r}'), "read", "x")
    assert request == {"id": 1, "client": 1, "node": "n1", "address": "10.0.0.1", "f": "read", "key": "x"}
    assert call(
        answer_with('{"type": "ok", "value": [r["old"], r["new"]] == [None, 2]}'), "cas", "x", None, 2
    )
    watched = call(answer_with('{"type": "ok", "value": [7, r["index"]]}'), "watch", "x", 3, 1.0)
    assert isinstance(watched, VersionedValue)
    assert watched == (7, 3)


@pytest.mark.parametrize(
    ("response", "error", "message"),
    [
        ('{"type": "fail", "error": "no leader"}', Refused, "no leader"),
        ('{"type": "info", "error": "timeout"}', Indeterminate, "timeout"),
        ('{"type": "ok"}', SetupError, "returned a wrong `value` for cas: Expected `bool`"),
        ('{"type": "OK"}', SetupError, "instead of a response"),
        ('{"type": "ok", "id": 99}', SetupError, "instead of a response"),
        ('(print("debug", flush=True) or {})', SetupError, "printed 'debug' instead of a response"),
        ("sys.exit(3)", SetupError, "has exited with status 3"),
        ('__import__("time").sleep(60)', SetupError, "has not answered a ping"),
    ],
)
def test_only_a_response_decides_an_outcome(monkeypatch, response, error, message):
    monkeypatch.setattr(client_program, "_PING_SECONDS", 0.01 if "sleep" in response else 60)
    monkeypatch.setattr(client_program, "SILENCE_SECONDS", 0.2)
    with pytest.raises(error, match=message):
        call(answer_with(response), "cas", "x", 1, 2)


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("echo starting up", "began with 'starting up' instead of a line like"),
        ("""echo '{"functions": ["get"]}'""", "offers the function 'get'"),
        ("echo no module >&2", "ended without output\n  client| no module"),
    ],
)
def test_a_wrong_greeting_is_found_before_the_run(script, message):
    assert message in client_program.find_program_problem(("sh", "-c", script))


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ('"error": "timeout"', "answered read with the type ok and the error 'timeout'"),
        ('"value": None, "error": "socket hang up"', "the type ok and the error"),
        ('"value": [float("nan")]', "returned NaN, which is not JSON"),
        ('"value": json.loads("[" * 500 + "]" * 500)', "the nesting exceeds the limit of 100 levels"),
        ('"value": 10**1000', "a number exceeds the limit of 1,000 digits"),
        ('"value": "x" * (2 << 20)', "a line that exceeds the limit of 1 MB"),
        ('"value": chr(0xD83D)', "half of a surrogate pair"),
    ],
)
def test_a_read_without_a_usable_result_is_the_fault_of_the_client(monkeypatch, fields, message):
    monkeypatch.setattr(client_program, "_LINE_BYTES_MAX", 1 << 20)
    with pytest.raises(SetupError, match=message):
        call(answer_with(f'{{"type": "ok", {fields}}}'), "read", "x")


@pytest.mark.parametrize("fields", ["", '"error": ""', '"error": "<nil>"', '"error": "key x not found"'])
def test_a_missing_key_needs_no_value(fields):
    assert call(answer_with(f'{{"type": "ok", {fields}}}'), "read", "x") is None


def test_an_error_explains_a_failed_comparison_but_not_a_write():
    program = answer_with('{"type": "ok", "value": False, "error": "precondition failed"}')
    assert call(program, "cas", "x", 1, 2) is False
    with pytest.raises(SetupError, match="answered write with the type ok"):
        call(program, "write", "x", 1)


def test_an_error_keeps_its_code_and_status_and_loses_half_an_emoji():
    program = answer_with('{"type": "info", "error": "no " + chr(0xD83D), "code": "timeout", "status": 504}')
    with pytest.raises(Indeterminate) as raised:
        call(program, "read", "x")
    assert (str(raised.value), raised.value.code, raised.value.status) == ("no ?", "timeout", 504)


def test_a_silent_program_is_reported_and_killed_with_its_children(tmp_path, monkeypatch):
    monkeypatch.setattr(client_program, "GREETING_SECONDS", 1.0)
    script = f"sleep 60 & echo $! > {tmp_path}/pid; wait"
    assert "did not print a line" in client_program.find_program_problem(("sh", "-c", script))
    pid = int((tmp_path / "pid").read_text())
    deadline = time.monotonic() + 30
    with suppress(psutil.NoSuchProcess):
        while psutil.Process(pid).status() != psutil.STATUS_ZOMBIE:
            assert time.monotonic() < deadline
            time.sleep(0.01)


@pytest.mark.nightly
def test_a_client_that_breaks_during_the_run_is_not_blamed_on_the_system(tmp_path):
    write_example("client", tmp_path)
    with (tmp_path / "client.js").open("a") as file:
        file.write("process.stdin.on('data', (text) => { while (`${text}`.includes('\"id\": 100,')); });")
    replace_in(tmp_path / "store.toml", "nodes = 3", 'nodes = 3\nrecovery = "1s"')
    # Without a rate, the measurement of the store's capacity would send that request before the run.
    options = "--system=store.toml", "--time-limit=3", "--op-timeout=1", "--rate=50"
    found = get_only_run(run_test(tmp_path, *options))
    assert found["outcome"] == "unknown", found["summary"]
    problems = json.loads((tmp_path / found["path"] / "verdicts.json").read_text())["problems"]
    assert [one["code"] for one in problems] == ["ended-by-restart"]


@pytest.mark.nightly
def test_the_java_example_finds_the_bug(tmp_path):
    require_programs("javac")
    if not GSON.exists():
        pytest.skip("libgoogle-gson-java is not installed")
    write_example("client", tmp_path)
    subprocess.run(["javac", "-cp", GSON, "-d", tmp_path, EXAMPLES / "Client.java"], check=True)
    client = shlex.join(["java", "-cp", f"{GSON}:{tmp_path}", "Client"])
    options = ("--system=store.toml", f"--client={client}", "--nemesis=partition:n2", "--time-limit=8")
    assert get_only_run(run_test(tmp_path, *options))["outcome"] == "valid"
    assert "Stale reads" in get_only_run(run_test(tmp_path, *options, "--setting=READS=local"))["symptoms"]


@pytest.mark.nightly
def test_the_go_example_replaces_the_client_of_a_built_in_adapter(tmp_path):
    require_programs("go", "redis-server")
    shutil.copytree(EXAMPLES / "go", tmp_path, dirs_exist_ok=True)
    built = subprocess.run(
        ["go", "build", "-o", "client"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    if "go: downloading" in built.stderr and built.returncode:
        pytest.skip("go-redis is not in Go's module cache, and there is no network")
    assert built.returncode == 0, built.stderr
    options = ("--system=redis", "--nodes=1", "--client=./client", "--workload=register", "--time-limit=3")
    found = get_only_run(run_test(tmp_path, *options))
    assert found["outcome"] == "valid"
    assert found["counts"]["write"]["ok"] > 0


def test_a_function_that_the_system_file_does_not_call_gets_a_warning():
    command = "echo", '{"functions": ["put_job", "finish"]}'
    with pytest.warns(UserWarning, match="'finish', which nothing calls"):
        assert client_program.find_program_problem(command, ("put_job",)) is None


@pytest.mark.parametrize("name", ["read_local", "estimate_round_trip_seconds"])
def test_a_program_may_offer_a_function_whose_protocol_no_code_names(name):
    assert name in client_program.list_functions()
