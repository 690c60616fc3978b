"""What a report says that a power cut has lost, against what the restarted process finds."""

import json
import sys
from pathlib import Path

from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.reading.report.fault_spans import list_fault_spans
from tests.support.commands import get_only_run, run_test
from tests.support.privileges import require_fuse

NODE = """
import http.server, json, os, sys, uuid
os.chdir(sys.argv[1])
print(json.dumps({name: open(name, "rb").read().count(b"x") for name in os.listdir()}), flush=True)
for name in os.listdir():
    os.unlink(name)
log, old, other = (os.open(name, os.O_CREAT | os.O_WRONLY) for name in ("7.log", "old", "other"))
os.fsync(other)
os.write(log, b"x" * 41_000)
os.rename("old", "new")

class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(str(uuid.uuid4().int >> 70).encode())

http.server.HTTPServer(("", 8080), Handler).serve_forever()
"""
SYSTEM = f"""
command = "{sys.executable} -I {{here}}/node.py {{data}}"
nodes = 3
port = 8080
promises = ["ids"]
[http.generate_unique_id]
request = "POST /ids"
"""


def test_each_node_lacks_exactly_what_its_power_cut_reports(tmp_path):
    require_fuse()
    (tmp_path / "node.py").write_text(NODE)
    (tmp_path / "ids.toml").write_text(SYSTEM)
    options = ("--nemesis=power:all", "--interval=2", "--time-limit=4", "--rate=20")
    directory = Path(get_only_run(run_test(tmp_path, "--system=ids.toml", *options))["path"])
    history = History.read(directory / "history.jsonl")
    losses, sentence = (
        list_injected_faults(history)[0].record.losses,
        list_fault_spans(history, ())[0].sentence,
    )
    assert [*losses] == ["n1", "n2", "n3"]
    for node, loss in losses.items():
        lines = (directory / "nodes" / node / "log").read_text().splitlines()
        found = [json.loads(line) for line in lines if line.startswith("{")][1]
        lost = 41_000 - found["7.log"]
        assert loss.files == (("7.log", lost),) * bool(lost)
        assert loss.undone == (("rename", "old", "new"),) * ("old" in found)
        assert found["7.log"] or "41 kB of `7.log` that were not yet synced" in sentence
        assert "new" in found or "the unsynced rename of `old` to `new`" in sentence
