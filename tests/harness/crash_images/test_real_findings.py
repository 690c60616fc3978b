"""Missing syncs of a small server, from the command line to the issue that names them."""

from pathlib import Path

import pytest

from tests.support.commands import SPLITBRAIN, get_only_run, run, run_test
from tests.support.privileges import require_fuse

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(900)]

SERVER = """
import http.server, json, os, sys
os.chdir(sys.argv[1])
mode, is_new = sys.argv[2], not os.path.exists("table")
table = os.open("table", os.O_RDWR | os.O_CREAT)
if is_new:
    open("version.tmp", "w").close()
    os.fsync(os.open(".", os.O_RDONLY))
    os.rename("version.tmp", "version")
    if mode != "unportable":
        os.fsync(os.open(".", os.O_RDONLY))
    os.write(table, bytes(1 << 16))
    os.fsync(table)
os.stat("version")
ids = [int(os.pread(table, 16, 4096 + 16 * at)) for at in range(int.from_bytes(os.pread(table, 8, 0), "big"))]

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if body := self.rfile.read(int(self.headers.get("Content-Length", 0))):
            os.pwrite(table, body.rjust(16), 4096 + 16 * len(ids))
            if mode != "no-barrier":
                os.fdatasync(table)
            ids.append(int(body))
            os.pwrite(table, len(ids).to_bytes(8, "big"), 0)
            os.fdatasync(table)
        text = b"" if body else json.dumps(ids).encode()
        self.send_response(200)
        self.send_header("Content-Length", len(text))
        self.end_headers()
        self.wfile.write(text)
    do_POST = do_GET

http.server.HTTPServer(("", 8000), Handler).serve_forever()
"""
SYSTEM = """
command = "python3 -S {here}/server.py {data} MODE"
port = 8000
nodes = 1
rate = 20
operations.add = { request = "POST /", body = "{id}" }
checks.added = { request = "GET /", exactly_once = "add" }
"""


def run_server(directory, mode, nemesis):
    require_fuse()
    (directory / "server.py").write_text(SERVER)
    (directory / "server.toml").write_text(SYSTEM.replace("MODE", mode))
    return get_only_run(run_test(directory, "--system=server.toml", "--time-limit=2", f"--nemesis={nemesis}"))


def test_a_missing_barrier_is_found_and_named(tmp_path):
    found = run_server(tmp_path, "no-barrier", "crash-images:power[duration=300]")
    assert found["outcome"] == "crashed", found["summary"]
    issue = Path(found["path"], "issue.md").read_text()
    assert "No sync of `table` separates the lost data from the later write at offset 0" in issue
    assert "POSIX" not in issue and "splitbrain-nodes" not in issue


def test_the_server_with_all_its_syncs_passes(tmp_path):
    found = run_server(tmp_path, "correct", "crash-images:posix[duration=10]")
    assert found["outcome"] == "valid", found["summary"]


@pytest.mark.parametrize(("variant", "outcome"), [("power", "valid"), ("posix", "crashed")])
def test_a_portability_finding_has_its_own_issue_and_is_red_on_request(tmp_path, variant, outcome):
    seconds = 300 if variant == "posix" else 5
    found = run_server(tmp_path, "unportable", f"crash-images:{variant}[duration={seconds}]")
    assert found["outcome"] == outcome, found["summary"]
    finding = Path(found["path"], "" if variant == "posix" else "portability")
    assert ("portability/issue.md" in found["summary"]) == (variant == "power")
    issue = (finding / "issue.md").read_text()
    assert "rename of `version.tmp` to `version` was undone. No sync of the data directory" in issue
    assert "POSIX permits this state" in issue
    again = run([*SPLITBRAIN, "replay", "--trust", str(finding / "crash.image")], tmp_path)
    assert "the failure returned" in again.stdout
