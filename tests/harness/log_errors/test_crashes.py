"""The name of a crash, and the effect of a log's errors on a run."""

import json
import shlex
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from splitbrain.harness.campaigns.night.gate import Gate
from splitbrain.harness.history import History
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.reading.judge.restarts import excuse_problem
from splitbrain.harness.records.log_patterns import LogPatterns
from splitbrain.harness.records.standings import KeptRecord
from splitbrain.harness.run.checking import check_history_and_decide_outcome
from splitbrain.harness.run.exits import CrashTracker
from splitbrain.harness.run.problems import Problems, to_problem_record
from splitbrain.harness.store.signatures import list_keys, shows_symptom
from splitbrain.harness.systems.patroni.adapter import Patroni
from splitbrain.harness.worlds import Exit
from tests.support.commands import SPLITBRAIN, get_only_run, run, run_test

SAMPLE = {path.stem: path.read_text() for path in Path(__file__).with_name("samples").iterdir()}
ROUTINE = "2026-03-04 02:15:00,177 INFO: serving\n"
ETCD = '{"level":"error","msg":"lost a peer"}\n' + '{"level":"info","msg":"elected"}\n' * 50
PANIC = "index out of range in main.(*Store).apply"


def get_label(problem):
    excuse = excuse_problem(to_problem_record(problem))
    return excuse.rule if excuse else problem.kind


@pytest.fixture
def report(tmp_path):
    """Return the problems of a node whose processes each write a text, and may end with a status."""

    def report_processes(*processes, patterns=None, **exit_):
        cluster = SimpleNamespace(nodes=["n1", "n2"], exits=[], get_log_path=tmp_path.joinpath)
        tracker, problems = CrashTracker(patterns), Problems()
        for text, status in processes:
            with (tmp_path / "n1").open("a") as log:
                log.write(text)
            if status:
                cluster.exits.append(Exit("n1", status, **{"expected": False, **exit_}))
                tracker.record_exit(cluster, cluster.exits[-1], 1.0)
        tracker.report_crashes(cluster, problems)
        return [
            (get_label(one), one.error and one.error.name, one.error and one.error.count) for one in problems
        ]

    return report_processes


@pytest.mark.parametrize(
    ("text", "status", "name"),
    [
        (SAMPLE["go-index"] + "a dump\n" * 30_000, "exit status 2", PANIC),
        (SAMPLE["redis-assert"], "killed by SIGABRT", "assertion “1 == 2” failed in debug.c"),
        (SAMPLE["redis-segfault"], "killed by SIGSEGV", "crashed by signal: 11 in debugCommand"),
        (
            SAMPLE["java-disk"]
            + ROUTINE * 9
            + "02:15:00 [main] ERROR ServiceUtils - Exiting JVM with code 1\n",
            "exit status 1",
            "IOException in Store.main: No space left on device",
        ),
        (SAMPLE["node-type"], "exit status 1", "TypeError in Store.apply"),
        (SAMPLE["node-disk"], "exit status 1", "Error in store.js:9: ENOSPC: no space left on device, write"),
        (SAMPLE["rust-disk"], "exit status 101", "panic in store.rs:7: Os: No space left on device"),
        (SAMPLE["erlang-boot"], "exit status 1", "exception in store.commit"),
        (
            "02:15:00,177 CRITICAL: system ID mismatch: 7312 != 7390\n" + ROUTINE + ETCD,
            "exit status 1",
            "exit status 1, system ID mismatch",
        ),
        (
            '{"level":"fatal","msg":"cannot open /data/3.wal","error":"crc mismatch"}\n',
            "exit status 1",
            "exit status 1, cannot open crc mismatch",
        ),
        (ROUTINE + ETCD, "exit status 1", "exit status 1"),
        (SAMPLE["java-disk"] + ROUTINE * 40, "exit status 1", "exit status 1"),
        ("ERROR no leader\n", "killed by SIGKILL", "killed by SIGKILL"),
        ("a gap\n\nNode.js v20.20.2\n", "exit status 1", "exit status 1, a gap"),
        ("", "exit status 0", "exit status 0"),
    ],
    ids=lambda value: value if "\n" not in value else "",
)
def test_a_crash_is_named_after_its_cause_and_is_no_finding(report, text, status, name):
    assert report((text, status), patterns=Patroni.log_patterns) == [("crash", name, 1)]


def test_each_process_is_explained_by_its_own_output(report):
    texts = [SAMPLE["go-index"], ROUTINE, SAMPLE["go-index"]]
    problems = report(*((text, "exit status 2") for text in texts))
    assert problems == [("crash", PANIC, 2), ("crash", "exit status 2", 1)]


def test_a_panic_that_was_survived_does_not_name_a_later_crash(report):
    problems = report((SAMPLE["go-http"] * 2 + ROUTINE * 9 + "bad flag\n", "exit status 2"))
    assert problems == [("crash", "exit status 2, bad flag", 1), ("logged", PANIC, 2)]


@pytest.mark.parametrize(("sample", "kind"), [("signal", "tracer"), ("unlock", "crash"), ("nil", "crash")])
def test_only_a_failure_of_the_runtime_is_blamed_on_the_tracer(report, sample, kind):
    assert [one[0] for one in report((SAMPLE[f"go-{sample}"], "exit status 2"), was_held=True)] == [kind]


def test_patterns_fail_the_run_and_hide_findings_but_no_crash(report):
    patterns = LogPatterns(fail="^bad sum", ignore=["repaired", r"in Store\.propose", "apply"])
    text = "bad sum\n\x1b[31mbad sum\nbad sum, repaired\n" + SAMPLE["java-null"] + SAMPLE["go-index"]
    problems = report((text, "exit status 2"), patterns=patterns)
    assert problems == [
        ("crash", PANIC, 1),
        ("ignored-log", "NullPointerException in Store.propose", 1),
        ("violation", "A log matches “^bad sum”", 2),
        ("ignored-log", "A log matches “^bad sum”", 1),
    ]


@pytest.mark.parametrize(
    ("frame", "kinds"), [("propose", ["ignored-log"]), ("other", ["logged", "violation"])]
)
def test_an_error_that_is_ignored_by_name_does_not_fail_the_run(report, frame, kinds):
    patterns = LogPatterns(fail="NullPointerException", ignore=rf"in Store\.{frame}")
    assert [one[0] for one in report((SAMPLE["java-null"], None), patterns=patterns)] == kinds


def test_a_flood_of_different_errors_is_counted(report):
    problems = report(("".join(SAMPLE["go-index"].replace("apply", f"f{n}") for n in range(50)), None))
    assert [count for _, _, count in problems] == [1] * 20 + [30]


def test_a_flood_of_exceptions_hides_no_panic(report):
    flood = "".join(SAMPLE["java-null"].replace("propose", f"f{n}") for n in range(25))
    assert ("logged", PANIC, 1) in report((flood + SAMPLE["go-http"], None))


@pytest.mark.parametrize(
    ("text", "status", "returncode", "names"),
    [
        ("panic: assertion failed: tx closed\n", "exit status 2", 2, ["panic: assertion failed: tx closed"]),
        ("panic: server stopped\n\ngorout", "killed by SIGKILL", -9, ["panic: server stopped"]),
        (SAMPLE["c-assert"], "killed by SIGABRT", -6, ["assertion “index < 3” failed in commit"]),
        (ROUTINE, "killed by SIGSEGV", -11, ["killed by SIGSEGV, while stopping"]),
        (ROUTINE, "killed by SIGTERM", -15, []),
    ],
)
def test_a_failure_during_a_stop_or_a_kill_is_a_finding(report, text, status, returncode, names):
    assert report((text, status), expected=True, returncode=returncode) == [
        ("logged", one, 1) for one in names
    ]


SLF4J = 'SLF4J: Failed to load class "org.slf4j.impl.StaticLoggerBinder".\n'


def crash_after_start(tmp_path, healthy, failed, expected_symptom=""):
    """Return the results of a run whose node logged `healthy` in the set-up, and `failed` after a kill."""
    cluster = SimpleNamespace(nodes=["n1"], exits=[], get_log_path=tmp_path.joinpath)
    tracker, problems = CrashTracker(), Problems()
    tracker.expected_symptom = expected_symptom
    (tmp_path / "n1").write_text(healthy)
    tracker.record_healthy_start(cluster)
    tracker.record_exit(cluster, Exit("n1", "killed by SIGKILL", expected=True), 1.0)
    (tmp_path / "n1").write_text(healthy + failed)
    tracker.record_exit(cluster, Exit("n1", "exit status 1", expected=False), 2.0)
    tracker.report_crashes(cluster, problems)
    return check_history_and_decide_outcome(History([]), [], [*problems])


@pytest.mark.parametrize(
    ("healthy", "failed", "name"),
    [
        (SLF4J, SLF4J, ""),
        (SLF4J, f"WARN unable to load the snapshot\n{SLF4J}", ", unable to load the snapshot"),
        ("12:00:01 ERROR no plugin 7 found\n", "12:03:44 ERROR no plugin 8 found\n", ""),
        ("INFO serving\n", SLF4J, ", Failed to load class"),
        ("ERROR cannot open /etc/extra.conf\n", "ERROR cannot open /data/wal\n", ", cannot open"),
    ],
)
def test_a_line_of_a_healthy_start_is_no_cause(tmp_path, healthy, failed, name):
    assert list_keys(crash_after_start(tmp_path, healthy, failed)) == [f"crash:exit status 1{name}"]


def test_a_crash_that_was_kept_under_a_line_of_its_start_still_matches(tmp_path):
    results, old = crash_after_start(tmp_path, SLF4J, SLF4J), "crash:exit status 1, Failed to load class"
    assert shows_symptom(results, old)
    assert not shows_symptom(results, "crash:exit status 1, disk full")
    record = resolve.build_test_record(parse_run_options(["--world=sim", "--seed=1"]), "set", "none")
    for key, status in ((old, "open"), ("crash:exit status 1, disk full", "new")):
        gate = Gate([KeptRecord(name="zk", system="zk", status="open", keys=(key,), needs=((),))])
        assert [one.status for one in gate.list_standings(record, History([]), results)] == [status]


def test_a_crash_gets_its_former_names_only_if_its_run_is_to_repeat_one(tmp_path):
    log = 'FATAL:  lock file "a.pid" is empty\nHINT:  It is the remnant of a crash.\nLOG:  shut down\n'
    log = "".join(f"2027-01-01 10:45:48.637 UTC [2] {line}" for line in log.splitlines(keepends=True))
    old = "An agent crashed: exit status 1, HINT: It is the remnant of a crash"
    assert shows_symptom(crash_after_start(tmp_path, "", log, old), old)
    for symptom in "", "crash:exit status 1, lock file is empty", "Stale reads":
        [crash] = crash_after_start(tmp_path, "", log, symptom).problems
        assert (crash.error.former_name, crash.error.previous_name) == ("", "")


def test_a_finding_is_still_ignored_by_its_former_name(report):
    problems = report(
        (SAMPLE["rust-index"] * 3, None), patterns=LogPatterns(ignore=r"^panic in store\.rs:1$")
    )
    assert [(rule, count) for rule, _, count in problems] == [("ignored-log", 3)]


def test_a_flood_of_ignored_errors_hides_no_other(report):
    flood = "".join(SAMPLE["go-index"].replace("apply", f"known{n}") for n in range(25))
    problems = report((flood + SAMPLE["go-http"], None), patterns=LogPatterns(ignore="known"))
    assert ("logged", PANIC, 1) in problems


SERVER = """
import http.server, logging
values = {}
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        key, _, value = self.path.partition("?")
        if value:
            values[key] = value
        self.send_response_only(200 if key in values else 404)
        self.end_headers()
        self.wfile.write(values.get(key, "").encode())
try:
    values["<b>"]
except KeyError:
    logging.exception("no snapshot")
http.server.HTTPServer(("", 8080), Handler).serve_forever()
"""
SYSTEM = f"""
command = "{shlex.quote(sys.executable)} server.py"
nodes = 1
port = 8080
promises = ["register"]
http.read = {{ request = "GET /{{key}}", missing = 404 }}
http.write = {{ request = "GET /{{key}}?{{value}}" }}
"""


@pytest.mark.parametrize(
    ("table", "outcome"),
    [("", "valid"), pytest.param("logs.fail = ['no snap']", "invalid", marks=pytest.mark.nightly)],
)
def test_a_real_run_shows_its_finding_everywhere(tmp_path, table, outcome):
    (tmp_path / "server.py").write_text(SERVER)
    (tmp_path / "store.toml").write_text(SYSTEM + table)
    document = run_test(tmp_path, "--system=store.toml", "--nemesis=none", "--time-limit=1s")
    found = get_only_run(document)
    assert found["outcome"] == outcome, document["text"]
    assert [one["name"] for one in found["log_findings"]] == ["KeyError in server.<module>"]
    assert "KeyError in server.&lt;module&gt;" in (tmp_path / found["report"]).read_text()
    title = "KeyError in server.<module>" if outcome == "valid" else "KeyError: '<b>' (in server.<module>)"
    line = f"error in a log: {title}; at nodes/n1/log:2"
    assert line in document["text"]
    again = run([*SPLITBRAIN, "check", "--json", found["report"]], tmp_path)
    assert line in again.stderr
    assert json.loads(again.stdout)["runs"][0]["outcome"] == outcome
