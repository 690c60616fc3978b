"""Forks hubs from a process that has imported what they need, for a pool's clusters or those of a command.

A new interpreter spends half a processor second on those imports, which is a third of a crash image's check.
The hubs get the environment that the server had at its start.

A request has only file descriptors: a socket for the response, the hub's log, and the control sockets of the
hub and its nodes. The hub responds with its id and a pidfd. It exits when its control socket closes. The
server exits when the process that started it and all forks of that are gone, which kills any remaining hub.
A request without control sockets starts the world's probe, whose report goes to the log.
"""

from __future__ import annotations

import gc
import importlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from splitbrain.harness.worlds import linux

_DESCRIPTORS_MAX = 253
"""The kernel's limit for one message."""
_RESPONSE_SECONDS = 60.0
_MODULES = ("pyroute2", "splitbrain.harness.worlds.links.bridge", "splitbrain.harness.worlds.node.power")
"""What a hub imports only when it needs it."""


class ForkedHub:
    """A handle on a hub's outer process, with a part of `subprocess.Popen`'s interface."""

    def __init__(self, pid: int, pidfd: int) -> None:
        self.pid, self.pidfd = pid, pidfd

    def kill(self) -> None:
        if not self._has_exited(0):  # else its id may be reused
            with suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGKILL)

    def wait(self) -> None:
        """Wait for the exit, and release the handle."""
        self._has_exited(None)
        os.close(self.pidfd)

    def _has_exited(self, milliseconds: int | None) -> bool:
        poller = select.poll()
        poller.register(self.pidfd, select.POLLIN)
        return bool(poller.poll(milliseconds))


class HubServer:
    """A handle on the server process. Forks of its creator may use it at the same time."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        """Start the server. Raises OSError."""
        self._requests, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            self.process = subprocess.Popen(
                [sys.executable, "-P", "-m", __name__],
                env=environment,
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )

    def fork(self, log: int, controls: Sequence[int]) -> ForkedHub | None:
        """Start a hub, or return None if the server cannot take the request. Raises OSError."""
        response, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with response:
            with theirs, suppress(OSError):  # the response then stays empty
                socket.send_fds(self._requests, [b"fork"], [theirs.fileno(), log, *controls])
            response.settimeout(_RESPONSE_SECONDS)
            pid, pidfds, _, _ = socket.recv_fds(response, 32, 1)
        return ForkedHub(int(pid), pidfds[0]) if pidfds else None

    def probe(self, timeout: float) -> list[Any] | None:
        """Return the list that the world's probe reports, or None after any failure."""
        try:
            features: list[Any] = json.loads(self._read_probe_line(timeout))
        except (OSError, ValueError):
            return None
        return features

    def _read_probe_line(self, timeout: float) -> bytes:
        ours, theirs = socket.socketpair()
        with ours, ours.makefile("rb") as output:
            with theirs:
                forked = self.fork(theirs.fileno(), ())
            if forked is None:
                raise OSError("the server is gone")
            try:
                ours.settimeout(timeout)
                return output.readline()
            finally:
                forked.kill()
                forked.wait()

    def close(self) -> None:
        """Stop the server, and any remaining hub."""
        self._requests.close()
        self.process.kill()
        self.process.wait()


def _serve_requests() -> None:
    gc.disable()  # imports leave little garbage
    from splitbrain.harness.worlds.netns import hub
    from splitbrain.harness.worlds.node.init import MESSAGE_BYTES_MAX

    for name in _MODULES:
        importlib.import_module(name)
    gc.freeze()  # a collection in a hub would copy every page that holds an object
    gc.enable()
    server = os.getpid()
    response, log, *controls = _fork_for_each_request()
    os.setsid()
    with open(os.devnull) as nothing:
        for number, descriptor in enumerate((nothing.fileno(), log, log)):
            os.dup2(descriptor, number)
    with socket.socket(fileno=response) as channel:
        socket.send_fds(channel, [b"%d" % os.getpid()], [pidfd := linux.pidfd_open(os.getpid())])
    os.close(pidfd)
    os.close(log)
    if not controls:
        hub.report_supported_features()
    control_fd, *node_fds = controls
    control = socket.socket(fileno=control_fd)
    request = json.loads(control.recv(MESSAGE_BYTES_MAX))
    for node, descriptor in zip(request["nodes"], node_fds, strict=True):
        node["fd"] = descriptor
    hub.boot_and_serve(control, server, request["nodes"], request["hosts"])


def _fork_for_each_request() -> list[int]:
    """Return only in a fork, with its request's descriptors."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps the hubs
    with socket.socket(fileno=os.dup(0)) as requests:
        while descriptors := socket.recv_fds(requests, 32, _DESCRIPTORS_MAX)[1]:
            if os.fork() == 0:
                signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                return descriptors
            for descriptor in descriptors:
                os.close(descriptor)
    sys.exit()


if __name__ == "__main__":
    _serve_requests()
