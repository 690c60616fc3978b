"""The helper's pauses, in a pid namespace that stands in for a pod."""

import sys

from tests.support.commands import run

FORK_AND_EXIT = """
import os
while os.fork() == 0:
    os.write(1, b".")
os._exit(0)
"""
PAUSE_REPEATEDLY = """
import asyncio, os, signal, subprocess, sys, time
from splitbrain.harness.worlds.kubernetes.processes import PodProcesses

async def main():
    processes, forks = PodProcesses(), 0
    processes._own_group = ""  # all processes share one control group here
    for _ in range(20):
        while os.fstat(marks).st_size < forks + 3:
            await asyncio.sleep(0.001)
        processes.hold()
        forks = os.fstat(marks).st_size
        time.sleep(0.01)
        assert os.fstat(marks).st_size == forks
        processes.release()

assert os.getpid() == 1
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
marks = os.memfd_create("forks")  # a write that waits for a busy disk would end during the pause
subprocess.Popen([sys.executable, "-S", "-c", sys.argv[1]], stdout=marks)
asyncio.run(main())
"""


def test_a_process_cannot_escape_a_pause_by_forking_and_exiting(tmp_path):
    alone = ["unshare", "--map-root-user", "--pid", "--kill-child", "--mount-proc"]
    done = run([*alone, sys.executable, "-c", PAUSE_REPEATEDLY, FORK_AND_EXIT], tmp_path)
    assert done.returncode == 0, done.stderr
