"""A node's init reports whether its process is paused."""

import os
import signal
import subprocess
import sys

import pytest

from splitbrain.harness.worlds.node import init


@pytest.mark.parametrize(("states", "is_paused"), [("TT", True), ("TR", True), ("SR", False), ("D", None)])
def test_a_thread_that_has_just_left_a_flush_does_not_hide_a_pause(monkeypatch, states, is_paused):
    monkeypatch.setattr(init, "_list_threads", lambda: [(str(os.getpid()), "", state) for state in states])
    node = init._InitProcess(control=None, spawn_as=None, faults=None)
    assert node._is_paused(os.getpid()) is is_paused


def test_a_signal_that_no_thread_has_received_is_pending():
    code = "import signal; signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1]); print(); input()"
    with subprocess.Popen(
        [sys.executable, "-uc", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as child:
        child.stdout.readline()
        child.send_signal(signal.SIGUSR1)
        pending = [one for one in (signal.SIGUSR1, signal.SIGSTOP) if init._is_signal_pending(child.pid, one)]
        child.communicate(b"\n")
    assert pending == [signal.SIGUSR1]
