"""One bug has one name, two bugs have two, and the names of release 0.3.0 still match.

The logs in written/ imitate those of public bug reports. names-0.3.0.json is the output of that release.
"""

import io
import json
import re

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.harness.log_errors.traces import find_traces
from splitbrain.harness.store import Results
from splitbrain.harness.store.signatures import shows_symptom
from tests.harness.log_errors.naming import ABORT, FAILURE, HERE, STORED, explain

LOGS = {path.stem: path.read_text() for path in HERE.glob("*/*.txt")} | {
    "anyhow": "Error: cannot start\n\nCaused by:\n    0: cannot read /d/7.wal\n    1: short header at 12\n",
    "cascade": "[ERROR] page 7 is torn\n[Note] closing\n[ERROR] no engine\n"
    "[ERROR] no tables\n[ERROR] Aborting\n",
    "unmarked": "2026/01/01 10:00:00 dial 10.0.0.2: connection refused\n"
    "2026/01/01 10:00:01 gap after entry 7\n",
    "quoted": 'F0109 10:49:37.9 1 main.go:7] "Cannot load" err="torn page 7" table="users"\n',
    "advice": "[Note] up\nAssertion failure in file /s/page.cc line 7\nFailing assertion: size > 0\n"
    + "The data may be corrupt.\n" * 40,
    "helper": "panic: assertion failed: tx closed\n\ngoroutine 7 [running]:\ndb._assert(...)\n\t/s/db.go:9\n"
    "db.(*Cursor).seek(0xc01)\n\t/s/cursor.go:15 +0x6f\n",
    "handler": "caught signal 11\n./s(on_crash+0x49)[0x5622]\n/lib/libc.so.6(+0x3c050)[0x7f3a]\n"
    "./s(_ZN5store5applyEPi+0x10)[0x5623]\n",
    "poison": "thread 'a' panicked at log.rs:5:1:\ngap\n"
    "thread 'main' panicked at main.rs:9:1:\nPoisonError { .. }\n",
}
NAMES = {
    "advice": (FAILURE, "assertion “size > 0” failed in page.cc"),
    "anyhow": (FAILURE, "exit status 1, Error: cannot start: short header at"),
    "cascade": (FAILURE, "exit status 1, page is torn"),
    "check-no-frame": (ABORT, "assertion “status.ok()” failed in store::Replica::Apply"),
    "check-numbers": (
        ABORT,
        "assertion “prev_index < log->first_index()” failed in store::Replicator::fill_fields",
    ),
    "dotnet": (FAILURE, "NullReferenceException in Agents.TryLead"),
    "elixir": (FAILURE, "FunctionClauseError in Shop.Cart.handle_info"),
    "erlang-tuple": (FAILURE, "exception in mq_sup.start_queue"),
    "gin-recovered": (FAILURE, "nil pointer dereference in (*Server).create"),
    "glog-fatal": (ABORT, "killed by SIGABRT, unknown opcode in the journal (in store::Replica::Apply)"),
    "go-logger": ("exit status 2", "panic in main.(*Store).commit: commit is out of range"),
    "handler": ("killed by SIGSEGV", "signal 11 in store::apply"),
    "helper": ("exit status 2", "panic in db.(*Cursor).seek: assertion failed: tx closed"),
    "java-disk": ("exited with 1", "IOException in Store.main: No space left on device"),
    "klog-fatal": ("exit status 255", "exit status 255, the lease was lost (in app.Run.func3)"),
    "poison": ("exit status 101", "panic in log.rs:5: gap"),
    "quoted": (FAILURE, "exit status 1, Cannot load: torn page"),
    "rust-hook": (FAILURE, "panic in snap.rs:1359: called `Option::unwrap()` on a `None` value"),
    "structlog": (FAILURE, "KeyError in orders.pay"),
    "unmarked": (FAILURE, "exit status 1, gap after entry"),
}
ROUTINE = [
    "I0109 10:49:38.000000       1 server.go:88] no errors in the last minute",
    "2026-03-04 02:15:00,177 [main] INFO Server - the failure detector has stopped",
    '{"level":"info","msg":"closed the listener"}',
    "ts=2026-03-04T02:15:00Z level=debug msg=tick",
    "2026-03-04T02:15:00Z\tinfo\tcompaction is due",
    "Removing file: Dec 3, 2026, 1:02:03 AM\t/data/log.1",
    '10.0.0.1 - - [04/Mar/2026 02:15:00] "GET /keys/1 HTTP/1.1" 200 -',
    "",
]
NUMBER = r"(\.rs:\d+|signal \d+|> 0)|\b0x[0-9a-f]+|\b\d+"
"""An address or a number. Those of the group are the same in each occurrence of a bug."""


@pytest.mark.parametrize("log", NAMES)
@settings(max_examples=15, deadline=None)
@given(random=st.randoms(use_true_random=True), routine=st.lists(st.sampled_from(ROUTINE), max_size=25))
def test_a_name_survives_other_numbers_and_routine_lines(log, random, routine):
    def change(number):
        if number[0].startswith("0x"):
            return f"0x{random.getrandbits(48):012x}"
        return number[1] or "".join(random.choices("123456789", k=len(number[0])))

    status, name = NAMES[log]
    assert explain(LOGS[log], status).name == name
    assert explain(re.sub(NUMBER, change, LOGS[log]) + "\n".join(routine), status).name == name


@pytest.mark.parametrize(
    ("log", "words"),
    [
        *(
            ("anyhow", "short"),
            ("cascade", "torn"),
            ("quoted", "torn"),
            ("advice", "page"),
            ("handler", "apply"),
        ),
        *(("klog-fatal", "lease"), ("klog-fatal", "Run"), ("glog-fatal", "opcode"), ("glog-fatal", "Apply")),
        *(("rust-hook", "snap"), ("rust-hook", "None"), ("helper", "seek"), ("helper", "closed")),
        *(("check-no-frame", "Apply"), ("check-numbers", "prev"), ("go-logger", "range")),
    ],
)
def test_another_message_or_frame_is_another_bug(log, words):
    status, name = NAMES[log]
    assert explain(LOGS[log].replace(words, "other"), status).name == name.replace(words, "other") != name


@pytest.mark.parametrize("log", sorted(path.stem for path in HERE.glob("written/*")))
def test_only_a_programming_error_is_a_finding(log):
    traces = find_traces(io.BytesIO(LOGS[log].encode()))
    names = [one.to_record("n1", ()).name for one in traces if one.is_finding()]
    assert names == ([] if log in ("erlang-nodedown", "glog-fatal", "klog-fatal") else [NAMES[log][1]])


def test_a_fatal_line_is_found_before_a_long_dump():
    status, name = NAMES["klog-fatal"]
    dump = "\ngoroutine 9 [select]:\napp.watch(0xc01)\n\t/src/app/watch.go:7 +0x8b\n" * 5_000
    assert explain(LOGS["klog-fatal"] + dump, status).name == name


def test_each_crash_knows_its_former_name():
    for log, names in json.loads((HERE / "names-0.3.0.json").read_text()).items():
        errors = {status: explain(LOGS[log], status, has_former_names=True) for status in names}
        assert {status: one.former_name or one.name for status, one in errors.items()} == names


def test_the_symptom_of_an_older_script_matches():
    results = msgspec.json.decode((STORED / "verdicts.json").read_bytes(), type=Results)
    assert shows_symptom(results, "An agent crashed: exit status 255, created by")
    assert not shows_symptom(results, "An agent crashed: exit status 255, another")


def test_a_hint_belongs_to_the_error_before_it():
    lines = 'FATAL:  lock file "a.pid" is empty', "HINT:  It is the remnant of a crash.", "LOG:  shut down"
    error = explain(
        "".join(f"2027-01-01 10:45:48.637 UTC [2] {line}\n" for line in lines), FAILURE, has_former_names=True
    )
    assert error.name == "exit status 1, lock file is empty"
    assert error.previous_name == "exit status 1, HINT: It is the remnant of a crash"
    assert "HINT" in error.excerpt and error.last_entries.endswith("shut down")
