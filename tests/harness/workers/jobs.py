"""Jobs for the tests of pools. Workers import them by name."""

import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

from splitbrain.harness.workers.expectation import expect
from splitbrain.harness.workers.pool import Job


class Unreadable:
    def __reduce__(self):
        return int, ("no number",)


class ReportPid(Job):
    then: str = "return"

    def run(self, send_update):
        send_update(os.getpid())
        if self.then == "kill":
            os.kill(os.getpid(), signal.SIGKILL)
        elif self.then == "raise":
            raise ValueError("planted")
        elif self.then == "exit":
            sys.exit(0)
        elif self.then == "garble":
            send_update(Unreadable())
        elif self.then == "hang":
            time.sleep(3600)


class Print(Job):
    text: str
    is_last: bool = False

    def run(self, send_update):
        print(self.text, flush=True)
        send_update(os.getpid())

    def is_process_reusable(self):
        return not self.is_last


class CleanUp(Job):
    path: Path

    def run(self, send_update):
        try:
            send_update(os.getpid())
            time.sleep(3600)
        finally:
            signal.signal(signal.SIGINT, signal.SIG_IGN)
            self.path.touch()


class CountInterrupts(Job):
    """Writes how many interrupts came with the first one. Later ones are held off, as by a clean-up."""

    path: Path

    def run(self, send_update):
        reader, writer = os.pipe()
        os.set_blocking(writer, False)
        signal.signal(signal.SIGINT, lambda *_: None)
        signal.set_wakeup_fd(writer)  # gets a byte for each signal, also if Python merges their handlers
        send_update(os.getpid())
        first = os.read(reader, 1)
        expect(60, "in the test", is_cleaning_up=True)
        time.sleep(0.2)
        signal.set_wakeup_fd(-1)
        os.close(writer)
        self.path.write_text(str(len(first + os.read(reader, 9))))


class Stick(Job):
    """Starts a program in a session of its own, and never ends."""

    is_spinning: bool

    def run(self, send_update):
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        program = subprocess.Popen(["sleep", "3600"], start_new_session=True)
        send_update((os.getpid(), program.pid))
        expect(0, "in the test")
        if self.is_spinning:
            re.match(r"(a+)+$", "a" * 99 + "b")  # holds the interpreter's lock
        program.wait()


class Overrun(Job):
    """Is past its cut-off from the start, and blocks until a file exists."""

    until: Path
    is_cleaning_up: bool
    cutoff_seconds = 0.0

    def run(self, send_update):
        send_update(os.getpid())
        expect(3600, "in the test", is_cleaning_up=self.is_cleaning_up)
        while not self.until.exists():
            time.sleep(0.05)


class Work(Job):
    """Announces `expected` seconds, and works until a file exists."""

    until: Path
    expected: float
    is_spinning: bool = False

    def run(self, send_update):
        send_update(os.getpid())
        expect(self.expected, "in the test")
        while not self.until.exists():
            if not self.is_spinning:
                time.sleep(0.05)
        send_update("done")


def preload_nothing(job):
    pass
