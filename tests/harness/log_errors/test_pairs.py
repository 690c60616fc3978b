"""Written logs in common formats: pairs of two bugs, pairs of one bug, and findings."""

import io

import pytest

from splitbrain.harness.log_errors.causes import find_cause
from splitbrain.harness.log_errors.traces import find_traces


def go(message, *frames):
    stack = "".join(
        f"{frame}(0xc0001a2000, {{0x1a2b3c0, 0x3}})\n\t/src/a.go:{40 + n} +0x1a5\n"
        for n, frame in enumerate(frames)
    )
    return f"panic: {message}\n\ngoroutine 187 [running]:\n{stack}"


def etcd(caller):
    bolt = [
        f"go.etcd.io/bbolt.{name}"
        for name in ("_assert", "(*Cursor).seek", "(*Bucket).Bucket", "(*Tx).Bucket")
    ]
    return go("assertion failed: tx closed", *bolt, f"go.etcd.io/etcd/server/v3/mvcc/backend.{caller}")


def java(error):
    return (
        f'Exception in thread "main" {error}\n'
        "\tat org.acme.Log.load(Log.java:88)\n"
        "\tat org.acme.Main.main(Main.java:9)\n"
    )


def python(error):
    return (
        f'Traceback (most recent call last):\n  File "/app/wal.py", line 31, in load\n    read()\n{error}\n'
    )


def mysql(message):
    return (
        f"2024-05-01T10:00:00.123456Z 0 [ERROR] [MY-012153] [InnoDB] [FATAL] {message}\n"
        "2024-05-01T10:00:00.123499Z 0 [ERROR] [MY-013183] [InnoDB] Assertion failure: ut0ut.cc:532 "
        "thread 140213\n"
        "InnoDB: We intentionally generate a memory trap.\n10:00:00 UTC - mysqld got signal 6 ;\n"
    )


def postgres(message):
    return (
        f"2024-05-01 10:00:00.123 UTC [71] PANIC:  {message}\n"
        "2024-05-01 10:00:00.200 UTC [1] LOG:  startup process (PID 71) was terminated by signal 6: Aborted\n"
        "2024-05-01 10:00:00.201 UTC [1] LOG:  database system is shut down\n"
    )


def zap(level, message, error=""):
    return (
        f'{{"level":"{level}","ts":"2024-05-01T10:00:00.1Z","caller":"etcdmain/etcd.go:204",'
        f'"msg":"{message}","error":"{error}"}}\n'
    )


def rust(message):
    return (
        "thread 'main' panicked at src/log.rs:41:9:\n"
        f"{message}\n"
        "note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace\n"
    )


def node(message):
    return (
        "/app/db.js:4\n"
        "  throw e;\n"
        "  ^\n\n"
        f"Error: {message}\n"
        "    at open (/app/db.js:4:9)\n"
        "    at Module._compile (node:internal/modules/cjs/loader:1256:14)\n\n"
        "Node.js v18.19.0\n"
    )


# Each case: the exit status, two logs, and a word that the first log's name must have.
TWO_BUGS = {
    "java": (
        1,
        java("java.io.IOException: Checksum mismatch at 44"),
        java("java.io.IOException: Missing snapshot for epoch 3"),
        "IOException",
    ),
    "python": (
        1,
        python("wal.Corrupt: bad checksum in record 4"),
        python("wal.Corrupt: gap after record 4"),
        "Corrupt",
    ),
    "mysql": (
        -6,
        mysql("Semaphore wait has lasted > 600 seconds."),
        mysql("Unable to read page 4 into the buffer pool"),
        "Semaphore",
    ),
    "postgres": (
        1,
        postgres("could not locate a valid checkpoint record"),
        postgres("WAL contains references to invalid pages"),
        "checkpoint",
    ),
    "zap": (
        1,
        zap("fatal", "discovery failed", "wal: crc mismatch"),
        zap("fatal", "discovery failed", "snap: snapshot not found"),
        "crc",
    ),
    "node": (1, node("manifest is empty"), node("lock is held"), "manifest"),
    "rust": (
        101,
        rust("called `Result::unwrap()` on an `Err` value: BadChecksum"),
        rust("called `Result::unwrap()` on an `Err` value: MissingSegment"),
        "log.rs",
    ),
    "logrus": (
        1,
        'time="2024-05-01T10:00:00Z" level=fatal msg="cannot start" error="bad magic"\n',
        'time="2024-05-01T10:00:00Z" level=fatal msg="cannot start" error="index is missing"\n',
        "magic",
    ),
}
ONE_BUG = {
    "mysql": (
        -6,
        mysql("Unable to read page 4"),
        "[ERROR] Lost a client\n" + mysql("Unable to read page 71"),
        "read page",
    ),
    "value": (1, python("db.NotFound: alice"), python("db.NotFound: bob"), "NotFound"),
    "etcd": (
        2,
        etcd("(*baseReadTx).UnsafeRange"),
        zap("warn", "slow fdatasync") + etcd("(*baseReadTx).UnsafeRange") + zap("info", "closed"),
        "tx closed",
    ),
    "lsn": (
        1,
        postgres("invalid record length at 0/1A2B3C8"),
        postgres("invalid record length at A/FF00D0"),
        "record length",
    ),
    "member": (
        2,
        go("unknown member 8e9e05c52164694d", "main.apply"),
        go("unknown member fd422379fda50e48", "main.apply"),
        "unknown member",
    ),
    "java": (
        1,
        java("java.io.IOException: Bad segment /d/n1/00.log of orders-1"),
        java("java.io.IOException: Bad segment /d/n2/17.log of orders-12")
        + "[2024-05-01 10:00:00,123] INFO shut down completed (kafka.Server)\n",
        "IOException",
    ),
    "key": (
        1,
        python("KeyError: 'alice'"),
        python("KeyError: ('bob', 4)") + "INFO:     Shutting down\n",
        "KeyError",
    ),
    "nats": (
        1,
        "[7] 2024/05/01 10:00:00.123456 [FTL] Corrupt state of peer 10.0.0.1:6222 after 1.5s\n",
        "[91] 2024/05/02 11:00:00.123456 [FTL] Corrupt state of peer [fd00::a]:6222 after 2m3s\n"
        "[91] 2024/05/02 11:00:00.223456 [INF] Server Exiting..\n",
        "Corrupt state",
    ),
    "glog": (
        255,
        "F0501 10:00:00.123456 7 v.go:81] lost replicas [1 2 3] of key=apple\n",
        "F0502 10:00:00.123456 9 v.go:81] lost replicas [4] of key=pear\n"
        "I0502 10:00:00.223456 9 s.go:8] stopped\n",
        "lost replicas",
    ),
    "redis": (
        1,
        "7:M 01 May 2024 10:00:00.123 # Bad file format reading the append only file "
        "appendonly.aof.1.incr.aof\n",
        "9:S 02 Jun 2024 10:00:00.123 # Bad file format reading the append only file "
        "appendonly.aof.12.incr.aof\n"
        "9:S 02 Jun 2024 10:00:00.124 * Removing the pid file.\n",
        "Bad file format",
    ),
    "pino": (
        1,
        '{"level":60,"time":1714557600,"msg":"order 550e8400-e29b-41d4-a716-446655440000 has balance -5"}\n',
        '{"level":60,"time":1714557601,'
        '"msg":"order abcdefab-face-4abc-beef-46655440abcd has balance 7.5"}\n'
        '{"level":30,"time":1714557602,'
        '"msg":"closed with 0 errors"}\n',
        "balance",
    ),
}
# Each case: a log, and its number of findings.
FINDINGS = {
    "recovered": (zap("info", "recovered from panic", "tx closed"), 1),
    "statement": ("10:00:00 UTC [7] LOG:  statement: SELECT 'a panic: b'\n", 0),
    "check": ("E0501 10:00:00.123456 7 log.cc:81] Check failed: ready\n", 1),
    "etcd": (zap("info", "received signal; shutting down") + etcd("(*batchTx).unsafePut"), 1),
    "info-json": (zap("info", "panic: assertion failed: tx closed"), 1),
    "info-text": (
        "2024-05-01T10:00:00.123Z [INFO]  plugin: panic: runtime error: index out of range [3] with "
        "length 2\n",
        1,
    ),
    "http": (
        "2024/05/01 10:00:00 http: panic serving 10.0.0.1:4312: connection reset\n"
        "goroutine 7 [running]:\n"
        "main.handle(0x1)\n"
        "\t/src/a.go:4 +0x1\n",
        1,
    ),
    "setting": (
        "2024-05-01 10:00:00 INFO restart on panic: true\n"
        "2024-05-01 10:00:00 INFO installed the panic handler\n",
        0,
    ),
    "health": (
        "2024-05-01T10:00:00.123Z [WARN]  agent: health check failed: connection refused\n"
        "2024-05-01 10:00:00 ERROR Check failed: dial tcp 10.0.0.1:80: i/o timeout\n",
        0,
    ),
    "request": ('10.0.0.1 - - [01/May/2024:10:00:00 +0000] "GET /panic HTTP/1.1" 404 12\n', 0),
    "assert": ("worker: log.c:41: append: Assertion `conn->closed == 0' failed.\n", 1),
}


def name_crashes(code, *logs):
    status = "killed by SIGABRT" if code < 0 else f"exit status {code}"
    return [
        find_cause(io.BytesIO(log.encode()), 0, status, "n1", ["n1"], lambda line: False).error.name
        for log in logs
    ]


@pytest.mark.parametrize("case", TWO_BUGS)
def test_two_bugs_have_two_names(case):
    *crashes, word = TWO_BUGS[case]
    first, second = name_crashes(*crashes)
    assert first != second
    assert word in first


@pytest.mark.parametrize("case", ONE_BUG)
def test_one_bug_has_one_name(case):
    *crashes, word = ONE_BUG[case]
    first, second = name_crashes(*crashes)
    assert first == second
    assert word in first


@pytest.mark.parametrize("case", FINDINGS)
def test_panics_and_assertions_are_findings(case):
    log, count = FINDINGS[case]
    assert len([one.message for one in find_traces(io.BytesIO(log.encode())) if one.is_finding()]) == count
