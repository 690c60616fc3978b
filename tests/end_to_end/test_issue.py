"""issue.md of a real Redis that keeps its data only in memory, and whose set-up has secrets."""

import os
import shutil
import subprocess
import sys

import pytest

from splitbrain.harness.reading import report
from splitbrain.harness.reading.report import embedded_run
from tests.support.pages import text_of

SYSTEM = """
name = "redis"
nodes = 1
command = "sh {here}/start.sh {env:LICENCE}"
port = 6379
rate = 5
version = "redis-server --version"
setup = { command = "sh {here}/login.sh", save = { token = "token" } }

[operations]
add = { command = "redis-cli -e --no-auth-warning -a opensesame sadd ids {id}" }

[checks]
within = "1s"
stored = { command = "redis-cli -e --no-auth-warning -a opensesame smembers ids", exactly_once = "add" }
"""
START = """
[ -e saved ] && echo "ERROR resumed $(cat saved) for $1 with opensesame"
exec redis-server "$(dirname "$0")/redis.conf" --save '' --requirepass opensesame
"""
LOGIN = """echo swordfish > saved; echo '{"token": "swordfish"}'"""


@pytest.mark.skipif(not shutil.which("redis-server"), reason="needs redis-server")
@pytest.mark.usefixtures("real_processes")
def test_the_issue_has_the_whole_setup_and_no_secret(tmp_path):
    files = {"redis.toml": SYSTEM, "start.sh": START, "login.sh": LOGIN, "redis.conf": "appendonly no"}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    options = "--system=redis.toml --nemesis=kill --time-limit=4 --interval=2 --fault-duration=0.2"
    done = subprocess.run(
        [sys.executable, "-m", "splitbrain.harness.cli", "test", *options.split()],
        cwd=tmp_path,
        env={**os.environ, "LICENCE": "tangerine"},
        capture_output=True,
        text=True,
    )
    run = (tmp_path / "store/latest").resolve()
    assert f"issue:  {run}/issue.md" in done.stdout, done.stdout + done.stderr
    text = (run / "issue.md").read_text()
    for part in (
        "Version: Redis server v=",
        "sh ./start.sh '(hidden)'",
        "n1 was killed",
        "sadd ids",
        "Set up once, on n1: `sh ./login.sh`",
        "<summary>redis.conf",
        "appendonly no",
        "n1 served again at",
        "ERROR resumed (hidden) for (hidden) with (hidden)",
    ):
        assert part in text
    assert "<summary>login.sh" not in text
    assert "--save ''" not in text + (run / "setup.json").read_text()  # a line of start.sh
    for secret in ("tangerine", "swordfish", "opensesame", str(tmp_path)):
        assert secret not in text + (run / "setup.json").read_text()

    page = report.write(run)  # this process knows none of the secrets
    assert (run / "issue.md").read_text() == text
    assert 'command = "sh {here}/start.sh {env:LICENCE}"' in text_of(page)
    (copy := tmp_path / "copy").mkdir()
    embedded_run.unpack_run_files(page, copy)
    assert (copy / "setup.json").read_text() == (run / "setup.json").read_text()
