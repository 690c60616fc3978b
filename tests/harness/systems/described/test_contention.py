"""`{group}` and `conflict`, with the manual's booking application on real processes."""

import sys
from itertools import groupby
from types import SimpleNamespace

from splitbrain.harness import generator as gen
from splitbrain.harness.generator.timing import stagger_bursts
from splitbrain.harness.systems.described.system import create_system_from_file
from splitbrain.workloads.invariant import InvariantWorkload
from tests.support.commands import ROOT, get_only_run, run_test
from tests.support.simulated_systems import filter_invocations, simulate_successes

APPLICATION = """
import sys, threading
from collections import Counter
from contextlib import nullcontext, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

log, is_racy = open(sys.argv[1], "ab", 0), sys.argv[2] == "racy"
bookings, lock, rivals = open(sys.argv[1]).read().split(), threading.Lock(), {}

def count():
    return Counter(one.split("/")[2] for one in bookings)

class Api(BaseHTTPRequestHandler):
    def do_PUT(self, status=200):
        self.send_response(status)
        self.end_headers()

    def do_POST(self):
        _, _, group, _, booking = self.path.split("/")
        with nullcontext() if is_racy else lock:
            if not booking.startswith("9"):  # the harness's probes take no seat, and have no rival
                if count()[group] >= 3:
                    return self.do_PUT(409)
                if is_racy:  # waiting for the other requests makes the race independent of load
                    with suppress(threading.BrokenBarrierError):  # the last group may be incomplete
                        rivals.setdefault(group, threading.Barrier(4)).wait(2)
                    rivals[group].abort()
            else:
                self.path = f"/probes/{booking}"
            log.write(f"{self.path}\\n".encode())
            bookings.append(self.path)
        self.do_PUT()

    def do_GET(self):
        self.do_PUT()
        rows = bookings if self.path == "/bookings" else [one for one, n in count().items() if n > 3]
        self.wfile.write("\\n".join(rows).encode())

ThreadingHTTPServer.request_queue_size = 100
ThreadingHTTPServer(("", 8080), Api).serve_forever()
"""
TABLES = (ROOT / "docs/reference/invariants.md").read_text().split("```")[3].removeprefix("toml")


def write_project(directory, mode, tables=TABLES):
    (directory / "app.py").write_text(APPLICATION)
    command = f"{sys.executable} app.py {{data}}/bookings {mode}"
    top = f'service.api.command = "{command}"\nport = 8080\nfailover = "200ms"'
    (directory / "app.toml").write_text(f'{top}{tables}within = "200ms"')


def test_the_operations_of_a_group_start_together(tmp_path):
    write_project(tmp_path, "racy", TABLES.replace("[checks]", 'other.request = "POST /{id}"\n[checks]'))
    workload = InvariantWorkload()
    test = SimpleNamespace(system=create_system_from_file(str(tmp_path / "app.toml")), resumption=None)
    source = stagger_bursts(0.05, workload.get_burst_size(test), gen.limit(40, workload.generator(test)))
    sent = filter_invocations(simulate_successes(source, concurrency=10))
    bursts = [{(op.key, op.value // 10) for op in ops} for _, ops in groupby(sent, lambda op: op.time)]
    assert bursts == [
        {(name, group)} for group, name in enumerate(["book", "other"] * 2, sent[0].value // 10)
    ]


def test_deletions_share_a_third_of_the_ids_and_never_get_one_twice(tmp_path):
    deletions = "".join(f'{name} = {{ request = "DELETE /{{id}}", deletes = "book" }}\n' for name in "ab")
    tables = TABLES.replace(
        "[checks]", f'{deletions}[checks]\nc = {{ request = "GET /", gone = ["a", "b"] }}'
    )
    write_project(tmp_path, "racy", tables)
    test = SimpleNamespace(system=create_system_from_file(str(tmp_path / "app.toml")), resumption=None)
    living, ages = {}, {"a": [], "b": []}
    for op in simulate_successes(
        gen.clients(gen.limit(400, InvariantWorkload().generator(test))), concurrency=5
    ):
        if (op.key, op.type) == ("book", "ok"):
            living[op.value] = op.index
        elif op.key in ages and op.type == "invoke":
            ages[op.key].append(op.index - living.pop(op.value))
    for some in ages.values():
        assert 45 <= len(some) <= 50
        assert min(some) < 20 and max(some) > 200


def test_overbooking_is_found(tmp_path):
    write_project(tmp_path, "racy")
    found = get_only_run(run_test(tmp_path, "--system=app.toml", "--time-limit=2s"))
    assert "The check “overbooked” failed: not empty" in found["symptoms"], found["summary"]


def test_a_class_that_is_sold_out_is_no_outage(tmp_path):
    write_project(tmp_path, "locked", TABLES.replace("{group}", "yoga"))
    faults = "--nemesis=kill", "--interval=0.5", "--fault-duration=0.2"
    document = run_test(tmp_path, "--system=app.toml", "--time-limit=3s", *faults)
    assert get_only_run(document)["outcome"] == "valid", document["text"]
