"""Show four states that a power cut can leave, from which a ZooKeeper server does not start.

    python3 zookeeper_power_cut.py '/path/to/zookeeper/lib/*'

It needs kazoo and strace, and runs one server on 127.0.0.1. The exit code is 1 if a start failed.
"""

# ruff: noqa: T201

import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager, suppress
from pathlib import Path

from kazoo.client import KazooClient

CONFIG = """dataDir=data
clientPortAddress=127.0.0.1
clientPort=42181
admin.enableServer=false
snapCount=20
snapshot.compression.method=gz
"""
JAVA = ["java", "-XX:-UsePerfData", "-cp", sys.argv[1]]
SLOW_DELETES = ["strace", "-fo", "trace", "--seccomp-bpf", "--trace=unlink", "--inject=unlink:delay_exit=20s"]


@contextmanager
def run_server(setting="", tracer=()):
    Path("zoo.cfg").write_text(CONFIG + setting)
    command = [*tracer, *JAVA, "org.apache.zookeeper.server.quorum.QuorumPeerMain", "zoo.cfg"]
    with open("output", "w") as output:
        server = subprocess.Popen(command, stdout=output, stderr=output, start_new_session=True)
    try:
        yield
    finally:
        with suppress(ProcessLookupError):
            os.killpg(server.pid, signal.SIGKILL)
        server.wait()


def restart(setting="", tracer=()):
    """Return "starts", or the exception that ended the server."""
    with run_server(setting, tracer):
        for _ in range(600):
            time.sleep(0.1)
            output = Path("output").read_text()
            if "Using checkIntervalMs" in output:
                return "starts"
            if found := re.search(r"exiting abnormally\n(.+)\n", output):
                return found[1]
    sys.exit("the server neither started nor failed")


def list_files(kind):
    return sorted(Path("data/version-2").glob(f"{kind}.*"), key=lambda one: int(one.name.split(".")[1], 16))


def tear(snapshots):
    for snapshot in snapshots:
        snapshot.write_bytes(snapshot.read_bytes()[:-20])


def torn_snapshots_without_purge():
    tear(list_files("snapshot")[1:])
    return restart()


def purge_before_start():
    tear(list_files("snapshot")[-3:])
    purge = [*JAVA, "org.apache.zookeeper.server.PurgeTxnLog", "data", "-n", "3"]
    subprocess.run(purge, capture_output=True, check=True)
    return restart()


def purge_during_start():
    """The purge deletes in directory order. The replay fails if that order begins with an inner log."""
    tear(list_files("snapshot")[1:])
    return restart("autopurge.purgeInterval=1", SLOW_DELETES)


def cut_while_log_rolls():
    """The second log has reached the disk, but not the last record of the first."""
    first, _, *later = list_files("log")
    for file in (*later, *list_files("snapshot")[1:]):
        file.unlink()
    content, last, end = first.read_bytes(), 0, 16
    while length := int.from_bytes(content[end + 8 : end + 12], "big"):
        last, end = end, end + 13 + length  # a checksum, a length, the transaction and an end mark
    first.write_bytes(content[:last].ljust(len(content), b"\0"))
    return restart()


def torn_log_header():
    Path("data/version-2/log.fff").write_bytes(b"ZK")
    return restart()


def main():
    with run_server():
        time.sleep(3)
        client = KazooClient("127.0.0.1:42181")
        client.start(60)
        for number in range(300):
            client.create(f"/{number}")
        client.stop()
    shutil.copytree("data", "intact")
    results = []
    for case in (
        *(torn_snapshots_without_purge, purge_before_start, purge_during_start),
        *(cut_while_log_rolls, torn_log_header),
    ):
        shutil.rmtree("data")
        shutil.copytree("intact", "data")
        results.append(case())
        print(f"{case.__name__}: {results[-1]}", flush=True)
    return set(results) != {"starts"}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        sys.exit(main())
