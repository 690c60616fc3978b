"""Does to one adopted container what a node's init does on a node of ours. Lives in the hub.

    python -m splitbrain.harness.worlds.docker.supervisor CONTAINER

The requests are those of `node.init`, and so are rules 3 and 4 there. What differs:

    spawn, alone    the container's own program, whatever was named: taken over if it runs (at first, and
                    after a crash from which a restart policy has brought it back), and else started as it was
    spawn           `docker exec`
    terminate       the signal that stops this container
    pause           the engine freezes the container, all at once
    kill            the engine kills the container, and with it goes its network

What the container says is followed by the engine's logs. It is never stopped or harmed by the end of this
process: what was done to it is noted (`faults`), and the hub undoes it.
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
from typing import Any, NoReturn

from splitbrain.harness.worlds.docker.faults import Note
from splitbrain.harness.worlds.docker.local import EngineError, LocalEngine
from splitbrain.harness.worlds.node import framing

_POLL_SECONDS = 0.01
_ENGINE_SECONDS = 0.5
_CONFLICT = 409
"""The engine's status where a container is not in the state for it."""
_CANNOT_START = (126, 127)
_UNREACHABLE = 255
"""Exit statuses, as of shells and of `ssh`."""


class Refused(Exception):
    """The request cannot be fulfilled; the message goes back as the answer."""


def main() -> None:
    container = sys.argv[1]
    note = Note(container)
    framing.serve(None, lambda control: serve(control, _Container(container, note, control)))


def serve(control: socket.socket, container: _Container) -> NoReturn:
    """Answer requests until the harness is gone."""
    while True:
        message, fds, _, _ = socket.recv_fds(control, framing.MESSAGE_BYTES_MAX, 2, socket.MSG_CMSG_CLOEXEC)
        if not message:
            os._exit(0)
        try:
            container.handle(json.loads(message), fds)
        except (Refused, EngineError, OSError) as error:
            container.send({"error": str(error)})
        else:
            container.send({"ok": True})
        finally:
            for fd in fds:
                os.close(fd)


class _Container:
    def __init__(self, name: str, note: Note, control: socket.socket) -> None:
        self._name = name
        self._note = note
        self._control = control
        self._engine = LocalEngine()
        self._life: threading.Thread | None = None
        """Follows what the container's program says, up to its end."""
        self._asked = False
        """Whether that end was asked for."""
        self._ended_at: str | None = None
        self._commands: dict[int, int] = {}
        """Process ids on the engine's machine, by the ids of their requests."""

    def send(self, message: dict[str, Any]) -> None:
        try:
            self._control.send(json.dumps(message).encode())
        except OSError:
            os._exit(0)  # the harness is gone

    def handle(self, request: dict[str, Any], fds: list[int]) -> None:
        match request["op"]:
            case "spawn" if request["alone"]:
                self._start(request["id"], fds[0])
            case "spawn":
                self._run(request, fds)
            case "terminate":
                self._end(self._engine.inspect_container(self._name)["Config"].get("StopSignal") or "SIGTERM")
            case "kill" if "id" in request:
                self._kill_command(request["id"])
            case "kill":
                self._end("SIGKILL")
                if self._life is not None:
                    self._life.join()
            case "pause":
                state = self._state()
                if not state["Paused"]:
                    self._note.write(state["StartedAt"])
                    self._engine.pause(self._name)
            case "resume":
                if self._state()["Paused"]:
                    self._engine.unpause(self._name)
                    self._note.clear()
            case op:
                raise Refused(f"unknown request {op!r}")

    def _state(self) -> Any:
        return self._engine.inspect_container(self._name)["State"]

    # --- The container's own program

    def _start(self, number: int, log: int) -> None:
        state = self._state()
        if self._asked and state["Running"]:
            raise Refused(
                "the harness had stopped it, and another tool has restarted it: turn that tool off during a "
                "run"
            )
        if not state["Running"]:
            self._engine.start(self._name)
        self._note.clear()
        self._asked = False
        container, end = self._engine.inspect_container(self._name), self._engine.watch(self._name)
        life = (number, os.dup(log), container, end)
        self._life = threading.Thread(target=self._follow, args=life, daemon=True)
        self._life.start()

    def _end(self, signal_name: str) -> None:
        state = self._state()
        if not state["Running"]:
            return
        self._asked = True
        self._note.write(state["StartedAt"])
        try:
            self._engine.kill(self._name, signal_name)
        except EngineError as error:
            if error.status_code != _CONFLICT:
                raise
            self._asked = False  # it has just ended by itself

    def _follow(self, number: int, log: int, container: Any, end: Callable[[], int]) -> None:
        try:
            terminal = container["Config"]["Tty"]
            for data in self._engine.logs(self._name, terminal=terminal, since=self._ended_at):
                _write(log, data)
        except (EngineError, OSError) as error:
            _write(log, f"(nothing can be heard of this container: {error})\n".encode())
        self._ended_at = f"{time.time():.9f}"
        status = self._status(end)
        os.close(log)
        # It ran when it was found, and is to run in the end, also if it has crashed.
        self._note.write(container["State"]["StartedAt"])
        self._tell_end(number, status, self._asked)

    def _status(self, end: Callable[[], int]) -> int:
        """How it ended, also if the engine is started again meanwhile."""
        while True:
            try:
                return end()
            except OSError:
                time.sleep(_ENGINE_SECONDS)
            try:
                end = self._engine.watch(self._name)
            except EngineError:
                return 128 + signal.SIGKILL  # somebody has removed it
            except OSError:
                pass  # the engine is not back yet

    # --- Commands

    def _run(self, request: dict[str, Any], fds: list[int]) -> None:
        try:
            made = self._engine.exec_create(self._name, request["argv"], request["user"] or "0")
            output = self._engine.exec_start(made)
        except EngineError as error:
            if error.status_code != _CONFLICT:
                raise
            # Paused or dead it runs nothing. That is no mistake of who asks: `ssh` tells it so, too.
            _write(fds[1], f"{error}\n".encode())
            self._tell_end(request["id"], _UNREACHABLE, asked=False)
            return
        while not (state := self._engine.exec_inspect(made))["Pid"] and state["ExitCode"] is None:
            time.sleep(_POLL_SECONDS)
        if not state["Pid"] and state["ExitCode"] in _CANNOT_START:
            raise Refused(b"".join(data for _, data in output).decode(errors="replace").strip())
        self._commands[request["id"]] = state["Pid"]
        outlets = {1: os.dup(fds[0]), 2: os.dup(fds[1])}
        threading.Thread(
            target=self._await_command, args=(request["id"], made, output, outlets), daemon=True
        ).start()

    def _kill_command(self, number: int) -> None:
        try:
            if (pid := self._commands.get(number)) is not None:
                os.killpg(pid, signal.SIGKILL)
        except ProcessLookupError:
            pass  # it has just ended

    def _await_command(
        self, number: int, made: str, output: Iterator[tuple[int, bytes]], outlets: dict[int, int]
    ) -> None:
        for stream, data in output:
            _write(outlets[stream], data)
        while (status := self._engine.exec_inspect(made)["ExitCode"]) is None:
            time.sleep(_POLL_SECONDS)
        for outlet in outlets.values():
            os.close(outlet)
        del self._commands[number]
        self._tell_end(number, status, asked=False)

    def _tell_end(self, number: int, status: int, asked: bool) -> None:
        self.send({"ended": number, "status": _wait_status(status), "asked": asked, "left": []})


def _wait_status(status: int) -> int:
    """As wait(2) has it. The engine tells an end by a signal as shells do: 128 and its number."""
    return status - 128 if status - 128 in signal.valid_signals() else status << 8


def _write(fd: int, data: bytes) -> None:
    while data:
        data = data[os.write(fd, data) :]


if __name__ == "__main__":
    main()
