"""Controls one adopted container, as the init controls a regular node. Runs in the hub.

    python -m splitbrain.harness.worlds.docker.supervisor CONTAINER

It handles the requests of `node.init`, and follows that module's rules 3 and 4. The differences are:

    spawn, alone    ignores argv. It takes over the container if that is running (at first, or after a
                    restart policy has restarted it), and otherwise starts it with its original command
    spawn           `docker exec`
    terminate       sends the container's stop signal
    pause           the engine freezes the whole container at once
    kill            the engine kills the container, which also removes its network interfaces
    probe port      opens the socket in the container's network, and again after each restart

The container's output comes from the engine's logs. The supervisor's own exit never affects the container.
Its faults are recorded (`faults`), and the hub undoes them.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, NoReturn

from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.docker.faults import ContainerFaultMarkerFile
from splitbrain.harness.worlds.docker.local import EngineError, LocalEngine
from splitbrain.harness.worlds.node import framing
from splitbrain.harness.worlds.node.link_probe import LinkProbe

_POLL_SECONDS = 0.01
_ENGINE_SECONDS = 0.5
_EXIT_SECONDS = 3.0
_CONFLICT = 409
"""The HTTP status for a request that the container's current state forbids."""
_CANNOT_START = (126, 127)
_UNREACHABLE = 255
"""The exit status of a command whose container is paused or stopped, as `ssh` has for an unreachable host."""


class RequestRejected(Exception):
    """An error for a request that cannot be fulfilled. Its message is sent as the response."""


def main() -> None:
    container = sys.argv[1]
    note = ContainerFaultMarkerFile(container)
    framing.serve(None, lambda control: serve(control, _ContainerSupervisor(container, note, control)))


def serve(control: socket.socket, container: _ContainerSupervisor) -> NoReturn:
    """Handle requests until the harness disconnects, then exit."""
    while True:
        message, fds, _, _ = socket.recv_fds(control, framing.MESSAGE_BYTES_MAX, 2, socket.MSG_CMSG_CLOEXEC)
        if not message:
            os._exit(0)
        try:
            result = container.handle_request(json.loads(message), fds)
        except (RequestRejected, EngineError, OSError) as error:
            container.send({"error": str(error)})
        else:
            container.send({"ok": True, "told": result})
        finally:
            for fd in fds:
                os.close(fd)


class _ContainerSupervisor:
    def __init__(self, name: str, note: ContainerFaultMarkerFile, control: socket.socket) -> None:
        self._name = name
        self._note = note
        self._control = control
        self._engine = LocalEngine()
        self._follower: threading.Thread | None = None
        """The thread that copies the container's output to the log, and then reports its exit."""
        self._asked = False
        """Whether the harness requested the container's exit."""
        self._ended_at: str | None = None
        self._commands: dict[int, int] = {}
        """The pids of running commands on the engine's host, by request id."""
        self._probe: LinkProbe | None = None

    def send(self, message: dict[str, Any]) -> None:
        try:
            self._control.send(json.dumps(message).encode())
        except OSError:
            os._exit(0)  # the harness is gone

    def handle_request(self, request: dict[str, Any], fds: list[int]) -> object:
        match request["op"]:
            case "spawn" if request["alone"]:
                self._start_container(request["id"], fds[0])
            case "spawn":
                self._start_command(request, fds)
            case "terminate":
                own = self._engine.inspect_container(self._name)["Config"].get("StopSignal")
                self._send_signal(request.get("signal") or own or "SIGTERM")
            case "kill" if "id" in request:
                self._kill_command(request["id"])
            case "kill":
                self._send_signal("SIGKILL")
                if self._follower is not None:
                    self._follower.join()
            case "pause":
                self._pause_container()
            case "resume":
                if self._inspect_container_state()["Paused"]:
                    self._engine.unpause(self._name)
                    self._note.clear()
            case "is paused":
                return self._inspect_container_state()["Paused"]
            case "probe port":
                return self._open_probe(self._inspect_container_state()["Pid"])
            case "send probes" if self._probe is not None:
                self._probe.send(request["token"], request["sender"], request["to"], request["count"])
            case "receive probes" if self._probe is not None:
                return self._probe.receive(request["token"])
            case op:
                raise RequestRejected(f"unknown request {op!r}")
        return None

    def _open_probe(self, pid: int) -> int:
        """Move the probe into the network of the process `pid`, and return its port. Raises OSError."""
        old = self._probe
        with open(f"/proc/{pid}/ns/net", "rb") as network, ThreadPoolExecutor(1) as thread:
            thread.submit(linux.setns, network.fileno(), linux.CLONE_NEWNET).result()
            self._probe = thread.submit(LinkProbe, old.port if old else 0).result()
        if old is not None:
            old.close()
        return self._probe.port

    def _inspect_container_state(self) -> Any:
        return self._engine.inspect_container(self._name)["State"]

    # --- The container's main process

    def _start_container(self, process_id: int, log: int) -> None:
        state = self._inspect_container_state()
        if self._asked and state["Running"]:
            raise RequestRejected(
                "the harness had stopped it, and another tool has restarted it: turn that tool off during a "
                "run"
            )
        if state.get("Restarting"):  # the engine is waiting to restart it, and would ignore a start
            with suppress(EngineError):
                self._engine.kill(self._name)
        if state.get("Restarting") or not state["Running"]:
            self._engine.start(self._name)
        self._note.clear()
        self._asked = False
        container, end = self._engine.inspect_container(self._name), self._engine.watch_for_exit(self._name)
        life = (process_id, os.dup(log), container, end)
        self._follower = threading.Thread(target=self._copy_logs_until_exit, args=life, daemon=True)
        self._follower.start()
        if self._probe is not None:
            with suppress(OSError):  # it has exited again; otherwise the audit reports its silent links
                self._open_probe(container["State"]["Pid"])

    def _pause_container(self) -> None:
        state = self._inspect_container_state()
        if state["Paused"]:
            return
        self._note.write(state["StartedAt"])
        try:
            self._engine.pause(self._name)
        except EngineError:
            if self._follower is not None:  # if it has just exited, the harness must learn that first
                self._follower.join(_EXIT_SECONDS)
            raise

    def _send_signal(self, signal_name: str) -> None:
        state = self._inspect_container_state()
        if not state["Running"]:
            return
        self._asked = True
        self._note.write(state["StartedAt"])
        try:
            self._engine.kill(self._name, signal_name)
        except EngineError as error:
            if error.status_code != _CONFLICT:
                raise
            self._asked = False  # it has just exited by itself

    def _copy_logs_until_exit(
        self, process_id: int, log: int, container: Any, end: Callable[[], int]
    ) -> None:
        try:
            terminal = container["Config"]["Tty"]
            for data in self._engine.stream_logs(self._name, terminal=terminal, since=self._ended_at):
                _write_all(log, data)
        except (EngineError, OSError) as error:
            _write_all(log, f"(the container's output cannot be read: {error})\n".encode())
        self._ended_at = f"{time.time():.9f}"
        status = self._await_exit_status(end)
        os.close(log)
        # Record crashes too: the container was running when it was adopted, so it must be restarted.
        self._note.write(container["State"]["StartedAt"])
        self._report_exit(process_id, status, self._asked)

    def _await_exit_status(self, end: Callable[[], int]) -> int:
        """Wait for the container to exit, and return its exit status.

        `end` is the function that does the waiting, from `LocalEngine.watch_for_exit`. If the Docker engine
        restarts meanwhile, the wait is started again.
        """
        while True:
            try:
                return end()
            except OSError:
                time.sleep(_ENGINE_SECONDS)
            try:
                end = self._engine.watch_for_exit(self._name)
            except EngineError:
                return 128 + signal.SIGKILL  # the container was removed
            except OSError:
                pass  # the engine is not back yet

    # --- Commands

    def _start_command(self, request: dict[str, Any], fds: list[int]) -> None:
        try:
            exec_id = self._engine.exec_create(self._name, request["argv"], request["user"] or "0")
            output = self._engine.exec_start(exec_id)
        except EngineError as error:
            if error.status_code != _CONFLICT:
                raise
            # A paused or stopped container runs nothing. Report that as `ssh` would, not as a caller's error.
            _write_all(fds[1], f"{error}\n".encode())
            self._report_exit(request["id"], _UNREACHABLE, was_requested=False)
            return
        while not (state := self._engine.exec_inspect(exec_id))["Pid"] and state["ExitCode"] is None:
            time.sleep(_POLL_SECONDS)
        if not state["Pid"] and state["ExitCode"] in _CANNOT_START:
            raise RequestRejected(b"".join(data for _, data in output).decode(errors="replace").strip())
        self._commands[request["id"]] = state["Pid"]
        outlets = {1: os.dup(fds[0]), 2: os.dup(fds[1])}
        threading.Thread(
            target=self._copy_command_output_until_exit,
            args=(request["id"], exec_id, output, outlets),
            daemon=True,
        ).start()

    def _kill_command(self, process_id: int) -> None:
        try:
            if (pid := self._commands.get(process_id)) is not None:
                os.killpg(pid, signal.SIGKILL)
        except ProcessLookupError:
            pass  # it has just exited

    def _copy_command_output_until_exit(
        self, process_id: int, exec_id: str, output: Iterator[tuple[int, bytes]], output_fds: dict[int, int]
    ) -> None:
        for stream, data in output:
            _write_all(output_fds[stream], data)
        while (status := self._engine.exec_inspect(exec_id)["ExitCode"]) is None:
            time.sleep(_POLL_SECONDS)
        for outlet in output_fds.values():
            os.close(outlet)
        del self._commands[process_id]
        self._report_exit(process_id, status, was_requested=False)

    def _report_exit(self, process_id: int, status: int, was_requested: bool) -> None:
        self.send(
            {"ended": process_id, "status": _to_wait_status(status), "asked": was_requested, "left": []}
        )


def _to_wait_status(status: int) -> int:
    """Convert the engine's exit code, which is 128 + N after signal N, to a wait(2) status."""
    return status - 128 if status - 128 in signal.valid_signals() else status << 8


def _write_all(fd: int, data: bytes) -> None:
    while data:
        data = data[os.write(fd, data) :]


if __name__ == "__main__":
    main()
