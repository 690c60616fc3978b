"""A run rules out its own load, the system file and the client program before it blames the system."""

import json
import sys
from itertools import accumulate

import pytest

from splitbrain.harness.history import History
from tests.support.commands import SPLITBRAIN, get_only_run, require_programs, run, run_test

pytestmark = pytest.mark.usefixtures("real_processes")

SERVER = """
import itertools, signal, sys, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

mode, values, lock, paused = sys.argv[1], {}, threading.Lock(), []
signal.signal(signal.SIGCONT, lambda *_: paused.append(True))

finished, sessions, reads = [], [], itertools.count()

def work():
    while True:
        time.sleep(0.8 if mode == "queues-slowly" else 0.2)
        finished.extend([*values][len(finished) :][:1])

threading.Thread(target=work).start()

class Handler(BaseHTTPRequestHandler):
    def do_PUT(self):
        values[self.path] = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self.reply(200, "relayed" if mode == "rewords" and paused else 'done <b> token="0123456789"')

    def do_GET(self):
        if mode.startswith("queues"):
            self.reply(200, "\\n".join(finished))
        elif mode == "slow" and self.path.startswith("/r"):
            self.reply(200, "999")
        elif mode == "damages" and paused and self.path in values and next(reads) % 2:
            self.reply(200, "undefined")
        else:
            self.reply(*((200, values[self.path]) if self.path in values else (404, "")))

    def reply(self, status, text):
        if mode == "ends-sessions" and paused:
            sessions.append(self.headers["Session"])
            if sessions.count(self.headers["Session"]) > 25:
                return
        with lock:
            time.sleep(0.1 if mode == "slow" else 600 if mode == "hangs" and paused else 0)
        self.send_response(status)
        self.end_headers()
        self.wfile.write(text.encode())

time.sleep(5 if mode == "starts-slowly" else 0)
ThreadingHTTPServer.request_queue_size = 100
ThreadingHTTPServer(("", 8000), Handler).serve_forever()
"""
CLIENT = """
import json, os, sys, urllib.error, urllib.request

print('{"functions": ["read", "write"]}', flush=True)
is_active = True
for request in map(json.loads, sys.stdin):
    response = {"type": "info", "error": "the client is not active"}
    if is_active and request["f"] in ("read", "write"):
        url = f"http://{request['address']}:8000/{request['key']}"
        body = json.dumps(request["value"]).encode() if request["f"] == "write" else None
        try:
            call = urllib.request.Request(url, body, method="PUT" if body else "GET")
            call.add_header("Session", str(os.getpid()))
            text = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(call, timeout=1.5).read()
            response = {"type": "ok", "value": None if body else json.loads(text)}
        except urllib.error.HTTPError:
            response = {"type": "ok", "value": None}
        except OSError:
            is_active = False
    print(json.dumps({"id": request["id"], **response}), flush=True)
"""
TABLE = """
[http]
read = { request = "GET /{key}", missing = 404 }
write = { request = "PUT /{key}", body = "{value}" }
"""
REGISTER = 'promises = ["register"]\n'
PAUSE = ("--nemesis=pause:all", "--time-limit=6", "--interval=4", "--fault-duration=3", "--seed=1")


def run_server(directory, mode, keys, *options):
    (directory / "server.py").write_text(SERVER)
    command = f'command = "{sys.executable} {{here}}/server.py {mode}"\n'
    (directory / "s.toml").write_text(f"{command}nodes = 1\nport = 8000\n{keys}")
    document = run_test(directory, "--system=s.toml", *options)
    found = get_only_run(document)
    return found, directory / found["path"], document["text"]


def test_a_slow_store_gets_a_low_rate_and_its_failure_shows_the_responses(tmp_path):
    keys = f'recovery = "1s"\n{REGISTER}{TABLE}'
    found, path, text = run_server(tmp_path, "slow", keys, "--nemesis=none", "--time-limit=3")
    assert found["outcome"] == "invalid"
    record = json.loads((path / "test.json").read_text())
    assert record["rate"] < record["capacity"]["rate"] <= 10
    assert f"--rate={record['rate']:g}" in record["command"]
    assert json.loads((path / "scenario.json").read_text())["rate"] == record["rate"]
    for shown in ("load: The system served", "status and response: 200 999", "so check s.toml first"):
        assert shown in text
    assert "so check s.toml first" in run([*SPLITBRAIN, "check", str(path)], tmp_path).stdout
    page = (path / "report.html").read_text()
    assert "<code>200 999</code>" in page
    assert "<code>200 done &lt;b&gt;" in page
    assert "0123456789" not in (path / "history.jsonl").read_text() + text


@pytest.mark.nightly
def test_the_rate_in_the_file_is_kept_and_a_slow_start_extends_the_recovery(tmp_path):
    keys = f"rate = 100\n{REGISTER}{TABLE}"
    found, path, _ = run_server(tmp_path, "starts-slowly", keys, "--nemesis=none", "--time-limit=2")
    record = json.loads((path / "test.json").read_text())
    assert (found["outcome"], record["capacity"]) == ("valid", None)
    assert "--rate=100" in record["command"]
    assert record["said"]["recovery_bound"] >= 25
    assert "that the system took to start" in record["said"]["origins"]["recovery"]


def test_a_client_library_that_has_shut_down_is_restarted(tmp_path):
    (tmp_path / "client.py").write_text(CLIENT)
    keys = f'client = "{sys.executable} {{here}}/client.py"\nrate = 10\n{REGISTER}'
    found, _, text = run_server(tmp_path, "sound", keys, *PAUSE)
    assert found["outcome"] == "valid", text
    assert any("(the client is not active), so it was restarted" in one for one in found["untested"])


@pytest.mark.nightly
def test_a_client_program_that_the_workload_does_not_use_is_not_blamed(tmp_path):
    (tmp_path / "client.py").write_text(CLIENT.replace('["read", "write"]', "[]"))
    keys = f'client = "{sys.executable} {{here}}/client.py"\nrate = 10\nrecovery = "5s"\n{REGISTER}{TABLE}'
    found, _, text = run_server(tmp_path, "hangs", keys, *PAUSE, "--op-timeout=1")
    assert found["outcome"] == "no liveness", text
    assert not any("client program" in note for note in found["untested"])


@pytest.mark.nightly
def test_a_restart_of_the_client_does_not_excuse_a_system_that_hangs(tmp_path):
    (tmp_path / "client.py").write_text(CLIENT)
    keys = f'client = "{sys.executable} {{here}}/client.py"\nrate = 10\nrecovery = "5s"\n{REGISTER}'
    found, _, text = run_server(tmp_path, "hangs", keys, *PAUSE, "--op-timeout=1")
    assert found["outcome"] == "no liveness", text
    assert any("it was restarted" in note for note in found["untested"])


@pytest.mark.nightly
def test_restarts_of_the_client_do_not_hide_that_each_session_soon_fails(tmp_path):
    (tmp_path / "client.py").write_text(CLIENT)
    keys = f'client = "{sys.executable} {{here}}/client.py"\nrate = 20\n{REGISTER}'
    found, path, text = run_server(tmp_path, "ends-sessions", f'recovery = "10s"\n{keys}', *PAUSE)
    # The share of answers proves the failure only if the last session has ended too.
    assert found["outcome"] in ("no liveness", "unknown"), text
    problems = json.loads((path / "verdicts.json").read_text())["problems"]
    assert "client-relapsed" in [one["code"] for one in problems]


@pytest.mark.nightly
def test_an_application_that_hangs_gets_one_probe_at_a_time(tmp_path):
    keys = 'recovery = "3s"\n[operations]\norder = { request = "PUT /{id}", body = "1" }\n'
    keys += '[checks]\nbad = { command = "true" }'
    found, path, text = run_server(tmp_path, "hangs", keys, *PAUSE, "--op-timeout=2")
    assert found["outcome"] == "no liveness", text
    probes = [op.type for op in History.read(path / "history.jsonl").ops if op.f == "probe"]
    assert len(probes) >= 4
    waiting = [*accumulate(1 if type_ == "invoke" else -1 for type_ in probes)]
    assert max(waiting) <= 2 and waiting.count(2) <= 1  # a node is asked once more when its time is up


@pytest.mark.nightly
def test_the_capacity_of_an_application_is_that_of_its_workers(tmp_path):
    keys = '[operations]\norder = { request = "PUT /{id}", body = "1" }\n'
    keys += '[checks]\nwithin = "2s"\ndone = { request = "GET /", exactly_once = "order" }'
    found, path, text = run_server(tmp_path, "queues", keys, *PAUSE)
    assert found["outcome"] == "valid", text
    record = json.loads((path / "test.json").read_text())
    assert record["capacity"]["has_backlog"]
    assert record["rate"] < 5


@pytest.mark.nightly
def test_a_slow_worker_is_measured_despite_a_backlog_and_gets_a_longer_run(tmp_path):
    keys = '[operations]\norder = { request = "PUT /{id}", body = "1" }\n'
    keys += '[checks]\nwithin = "2s"\ndone = { request = "GET /", exactly_once = "order" }'
    found, path, text = run_server(tmp_path, "queues-slowly", keys, "--nemesis=pause:all")
    assert found["outcome"] == "valid", text
    record = json.loads((path / "test.json").read_text())
    assert record["capacity"]["has_backlog"]
    assert record["rate"] < 1 < 30 < record["time_limit"]
    assert f"--time-limit={record['time_limit']:g}" in record["command"]
    pauses = [op for op in History.read(path / "history.jsonl").ops if op.f == "start-pause"]
    assert pauses[-1].time > 20e9


@pytest.mark.nightly
def test_values_that_turn_into_a_word_do_not_pass(tmp_path):
    found, _, text = run_server(tmp_path, "damages", f"rate = 30\n{REGISTER}{TABLE}", *PAUSE)
    assert found["outcome"] == "no liveness", text  # half of the reads are never served again
    assert any("may have returned damaged data" in note for note in found["untested"])


@pytest.mark.nightly
def test_a_node_that_only_rewords_its_successes_is_not_blamed(tmp_path):
    keys = f'recovery = "3s"\nrate = 30\n{REGISTER}{TABLE}'
    found, _, text = run_server(tmp_path, "rewords", keys, *PAUSE, "--op-timeout=2")
    assert found["outcome"] == "unknown", text
    assert 'fail = "200 relayed"' in found["summary"]


@pytest.mark.nightly
def test_the_plain_errors_of_dqlite_give_no_false_alarm(tmp_path):
    require_programs("dqlite-demo")
    command = (
        'sh -c \'join=; [ {number} = 1 ] || join="--join {first}:9001"; '
        "exec dqlite-demo --api {address}:{port} --db {address}:9001 --dir {data} $join'"
    )
    table = TABLE.replace("404", '"200 no rows in result set"')
    (tmp_path / "s.toml").write_text(f'command = """{command}"""\nport = 8001\n{REGISTER}{table}')
    document = run_test(tmp_path, "--system=s.toml", "--nemesis=partition", "--time-limit=15")
    assert get_only_run(document)["outcome"] == "valid", document["text"]
