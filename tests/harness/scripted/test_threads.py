"""Scripted tests on real processes: calls that overlap, and clusters that leave nothing behind."""

import os
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from splitbrain import Indeterminate, SetupError, start_cluster
from splitbrain.harness.store import read_results
from tests.support.commands import PYTEST, ROOT, build_environment, run

pytestmark = pytest.mark.usefixtures("real_processes")

SERVER = "python3 {here}/server.py --port=8080 --data={data}"
HTTP = """
[http]
read = { request = "GET /keys/{key}", missing = 404 }
write = { request = "PUT /keys/{key}", body = "{value}" }
"""


def write_system(directory, arguments="", nodes=1, text=None):
    shutil.copy(ROOT / "tests/support/scripted_server.py", directory / "server.py")
    text = text or f'command = "{SERVER} {arguments}"\nnodes = {nodes}\nport = 8080\n'
    (directory / "server.toml").write_text(text + HTTP)
    return {"system": directory / "server.toml", "store": directory / "store", "op_timeout": 30}


def list_processes_in(directory):
    """Return the command lines of the processes that name the directory or work in it."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            command = (process / "cmdline").read_text()
            if str(directory) in command + os.readlink(process / "cwd"):
                found.append(command)
    return found


def test_a_kill_lands_inside_a_request_of_three_seconds(tmp_path):
    with start_cluster(**write_system(tmp_path)) as cluster, ThreadPoolExecutor() as pool:
        slow = pool.submit(cluster.request, "n1", "POST", "/slow")
        cluster.wait_until(lambda: "slow request begun" in cluster.log("n1"))
        cluster.kill("n1")
        assert isinstance(slow.exception(), Indeterminate)
    assert [op.f for op in cluster.history.ops[:2]] == ["POST", "start-kill"]


@pytest.mark.parametrize(("booking", "statuses"), [("racy", [200, 200]), ("locked", [200, 409])])
def test_two_threads_find_a_race_and_share_a_client(tmp_path, booking, statuses):
    with start_cluster(**write_system(tmp_path, f"--booking={booking}")) as cluster:
        client = cluster.client("n1")
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda n: client.read("x") if n % 2 else client.write("x", n), range(40)))
            assert cluster.check().valid == "valid"
        with ThreadPoolExecutor() as pool:
            responses = list(pool.map(lambda _: cluster.request("n1", "POST", "/seat"), range(2)))
    assert "left out the requests (POST)" in read_results(tmp_path / "store/latest").summary
    assert sorted(one.status for one in responses) == statuses


@pytest.mark.parametrize(("retry", "status"), [(25, 200), pytest.param(0, 503, marks=pytest.mark.nightly)])
def test_a_database_returns_while_the_application_retries(tmp_path, retry, status):
    services = f'[service.db]\ncommand = "{SERVER}"\n[service.api]\ncommand = "{SERVER} --retry={retry}"\n'
    options = write_system(tmp_path, text=f'requests_to = ["api"]\nport = 8080\n{services}')
    with start_cluster(**options) as cluster, ThreadPoolExecutor() as pool:
        with cluster.kill("db"):
            order = pool.submit(cluster.request, "api", "POST", "/orders")
            cluster.wait_until(lambda: "order begun" in cluster.log("api") if retry else order.done())
        assert order.result().status == status


def test_a_system_that_does_not_start_is_one_error(tmp_path):
    with pytest.raises(SetupError, match="setup failed"):
        start_cluster(**write_system(tmp_path, "--no-such-option"))
    assert list_processes_in(tmp_path) == []


SCRIPT = """
from splitbrain import start_cluster

with start_cluster(system="server.toml", store="store") as cluster:
    cluster.pause("n1")
    print("paused", flush=True)
    cluster.sleep(600)
"""


def test_ctrl_c_ends_a_script_with_a_report_and_without_a_process(tmp_path):
    write_system(tmp_path)
    (tmp_path / "script.py").write_text(SCRIPT)
    with subprocess.Popen(
        [sys.executable, "script.py"],
        cwd=tmp_path,
        env=build_environment(),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as script:
        assert "paused\n" in iter(script.stdout.readline, "")
        assert any("server.py" in one for one in list_processes_in(tmp_path))
        os.killpg(script.pid, signal.SIGINT)
        assert "report.html" in script.stdout.read()
    assert "KeyboardInterrupt" in read_results(tmp_path / "store/latest").summary
    assert list_processes_in(tmp_path) == []


HUNDRED = """
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
import pytest
from splitbrain import Indeterminate, Refused

@pytest.mark.splitbrain(system="server.toml")
@pytest.mark.parametrize("number", range(100))
def test_threads(cluster, number):
    client = cluster.client("n1")
    client.write("x", 0)

    def work(thread):
        for step in range(10):
            with suppress(Refused, Indeterminate):
                client.read("x") if step % 2 else client.write("x", 1 + 10 * thread + step)

    with ThreadPoolExecutor() as pool:
        threads = [pool.submit(work, thread) for thread in range(4)]
        cluster.sleep(number / 2000)
        with (cluster.kill if number % 2 else cluster.pause)("n1"):
            cluster.sleep(0.02)
        for thread in threads:
            thread.result()
    cluster.wait_for_recovery()
    client.read("x")
    cluster.check()
"""


@pytest.mark.nightly
def test_a_hundred_tests_with_threads_pass_and_leave_no_process(tmp_path):
    write_system(tmp_path)
    (tmp_path / "test_it.py").write_text(HUNDRED)
    done = run([*PYTEST, "-x"], tmp_path)
    assert "100 passed" in done.stdout, done.stdout
    assert list_processes_in(tmp_path) == []


def test_a_logged_error_is_shown_although_pytest_captures_the_output(tmp_path):
    options = write_system(tmp_path)
    with pytest.warns(UserWarning, match="error in a log"), start_cluster(**options) as cluster:
        with pytest.raises(Indeterminate):
            cluster.request("n1", "POST", "/no-such-path")
        cluster.wait_until(lambda: "KeyError" in cluster.log("n1"))


def test_a_text_that_is_read_back_as_a_number_passes_but_another_number_does_not(tmp_path):
    with pytest.raises(AssertionError, match="read 2"), start_cluster(**write_system(tmp_path)) as cluster:
        client = cluster.client("n1")
        client.write("x", "1")
        assert client.read("x") == 1
        assert cluster.check().valid == "valid"
        (file,) = (tmp_path / "store/latest/nodes").resolve().glob("n1/data/**/x")
        file.write_text("2")
        client.read("x")
        cluster.check()


def test_a_command_in_one_string_is_told_to_pass_its_words(tmp_path):
    with start_cluster(**write_system(tmp_path)) as cluster:
        with pytest.raises(SetupError, match="pass each word separately"):
            cluster.run("n1", "echo hello")
        assert cluster.run("n1", "echo", "hello").stdout == b"hello\n"
