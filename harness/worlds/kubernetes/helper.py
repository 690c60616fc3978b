"""The helper: an ephemeral container, the files that it gets, and the harness's connection to its agent.

The image needs only a shell and BusyBox's tools. Python, libnftables and iptables come from this machine.

The system's image needs nothing, except `cat` for a password in a file that a variable names. Kubernetes
lists the helper among a pod's containers until the pod is replaced.
"""

from __future__ import annotations

import asyncio
import io
import itertools
import json
import math
import os
import platform
import shlex
import shutil
import socket
import subprocess
import sysconfig
import tarfile
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import Any

from splitbrain import ROOT
from splitbrain.harness import limits
from splitbrain.harness.support.waiting import Polls, wait_until
from splitbrain.harness.worlds import InjectionError, SetupError
from splitbrain.harness.worlds.kubernetes import pods
from splitbrain.harness.worlds.kubernetes.api import Api, ApiError, ExecStream
from splitbrain.harness.worlds.kubernetes.session import HEARTBEAT_SECONDS, LEASE_SECONDS, Session
from splitbrain.harness.worlds.kubernetes.tunnel import Tunnel, TunnelledConnection
from splitbrain.harness.worlds.real import bundle
from splitbrain.harness.worlds.real.bundle import PREFIX

DEFAULT_IMAGE = "busybox:1.37"
START_SECONDS = 300
"""How long a pod or a helper may take to start. It may have to pull an image."""

_RESPONSE_SECONDS = 30.0
_RESCUE_SECONDS = 60
_RECONNECT_SECONDS = 0.2
_SILENCE_SECONDS = 4 * HEARTBEAT_SECONDS
_IMPORT = f"import sys; sys.path.insert(0, sys.argv.pop(1)); from {__package__} import agent; "
_WATCHDOG = f"""
trap '' TERM; mkdir -p {PREFIX}; cd {PREFIX}
while [ $((left -= 1)) -gt 0 ] && [ ! -e ended ] && [ ! -e healed ]; do
    sleep 1; rm alive 2>/dev/null && left={LEASE_SECONDS + 10}
done
[ -e ended ] || [ -e healed ] || {{ kill -KILL $(cat pid); sleep 1; }}
[ -e healed ] || tools/agent heal
cd /; rm -rf {PREFIX}
"""
"""The helper's main process, which heals if the agent hangs or is killed. It ignores SIGTERM, so that faults
last through the grace period of a deleted pod. The kubelet would keep the files as long as the pod."""
_RECONNECTION = f"""
set -e; cd {PREFIX}; [ ! -e healed ]; mkfifo $$.in $$.out; kill -USR1 $(cat pid)
exec 3<&0; cat <&3 >$$.in 2>/dev/null & exec cat $$.out
"""


def describe_helper(name: str, image: str, script: str | None = None) -> dict[str, Any]:
    """Return the patch that adds a helper to a pod. It has no target, because it would die with it."""
    if script is None:
        script = f"left={limits.scale_silence_timeout(START_SECONDS):.0f}{_WATCHDOG}"
    rights = {
        "runAsUser": 0,
        "runAsNonRoot": False,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"], "add": ["NET_ADMIN", "NET_RAW", "KILL"]},
    }
    container = {"name": name, "image": image, "command": ["sh", "-c", script], "securityContext": rights}
    return {"spec": {"ephemeralContainers": [container]}}


async def add_helper(api: Api, pod: Any, patch: Mapping[str, Any]) -> None:
    """Apply a patch of `describe_helper` to the pod, and never to a successor with its name."""
    path = f"pods/{pod['metadata']['name']}/ephemeralcontainers"
    await asyncio.to_thread(
        api.request, "PATCH", path, {**patch, "metadata": {"uid": pod["metadata"]["uid"]}}
    )


async def start_agent(
    api: Api, get_pod: Callable[[], Any], name: str, image: str, on_end: Callable[[], None] = lambda: None
) -> AgentConnection:
    """Add a helper to a pod, and begin to upload its agent. Raises SetupError.

    `get_pod` returns the pod's latest description.
    """
    pod_name = get_pod()["metadata"]["name"]
    pods.check_pod_is_confined(get_pod()["spec"])
    await add_helper(api, get_pod(), describe_helper(name, image))
    timeout = limits.get_setup_timeout(START_SECONDS)
    if not await wait_until(lambda: _is_running(get_pod(), name), timeout):
        raise SetupError(f"pod {pod_name} got no helper within {timeout:g} s; {limits.SETUP_REMEDY}")
    execute = partial(api.execute, pod_name, name, stdin=True)
    stream = await asyncio.to_thread(execute, build_agent_command())
    return AgentConnection(pod_name, stream, partial(execute, ["sh", "-c", _RECONNECTION]), on_end)


def _is_running(pod: Any, name: str) -> bool:
    status = pods.get_statuses(pod, "ephemeralContainer").get(name, {"state": {}})
    pods.check_image(pod, status)
    if pods.is_leaving(pod) or "terminated" in status["state"]:
        raise SetupError(
            f"the helper of pod {pod['metadata']['name']} has ended; --helper-image must have BusyBox's tools"
        )
    return "running" in status["state"]


async def continue_processes(api: Api, pod: Any, name: str, image: str) -> None:
    """Send SIGCONT to all processes of the pod from a new helper. Raises SetupError."""
    await add_helper(api, pod, describe_helper(name, image, "kill -CONT -1"))
    fields = f"metadata.name={pod['metadata']['name']}"
    async for _ in Polls(_RESCUE_SECONDS, 1):
        for found in (await asyncio.to_thread(api.request, "GET", "pods", fieldSelector=fields))["items"]:
            state = pods.get_statuses(found, "ephemeralContainer").get(name, {}).get("state", {})
            if state.get("terminated", {}).get("exitCode") == 0:
                return
    raise SetupError(f"its container {name} has not succeeded within {_RESCUE_SECONDS} s")


def build_agent_command() -> list[str]:
    """Return the command that unpacks the archive from its input, writes a newline, and runs the agent."""
    script = f"""
        mkdir -p {PREFIX}; cd {PREFIX}; trap 'touch ended' EXIT; set -e
        head -c {len(build_archive())} >archive; tar -xzof archive; rm archive
        [ $(uname -m) = {platform.machine()} ] || {{ echo "run the harness on $(uname -m) too" >&2; exit; }}
        echo; sh -c 'echo $$ >pid; exec tools/agent'
    """
    return ["sh", "-c", script]


def find_program(name: str) -> str | None:
    """Return the path of a program, which may be outside an ordinary user's PATH."""
    return shutil.which(name, path=os.pathsep.join([*os.get_exec_path(), "/usr/sbin", "/sbin"]))


def find_iptables() -> list[str]:
    """Return the iptables program and the extensions that shaping needs, or [] if this machine lacks them."""
    libraries = (f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}", "/usr/lib64", "/usr/lib")
    for directory in (Path(one, "xtables") for one in libraries):
        if directory.is_dir() and (program := find_program("xtables-nft-multi")):
            names = ("standard", "NFQUEUE", "mark", "tcp", "udp")
            return [program, *(str(directory / f"libxt_{name}.so") for name in names)]
    return []


@cache
def build_archive() -> bytes:
    """Return the agent with the files that it loads, as a compressed archive. Raises SetupError."""
    python, iptables = bundle.find_python_executable(), find_iptables()
    code = _IMPORT + (
        "import encodings.idna, encodings.ascii; "
        "print(*(getattr(one, name, '') for one in [*sys.modules.values()] "
        "for name in ('__file__', '__cached__')), sep='\\n')"
    )
    listed = subprocess.check_output([python, "-I", "-S", "-c", code, ROOT], text=True).splitlines()
    # OpenSSL would be a third of the archive, and Python works without it.
    modules = [one for one in listed if os.path.isfile(one) and not Path(one).name.startswith("_ssl.")]
    try:
        files = [python, bundle.find_libnftables(), os.__file__, *modules, *iptables]
        loader, libraries = bundle.find_libraries(files)
    except bundle.MissingFileError as error:
        raise SetupError(str(error)) from error
    directories = ":".join(sorted({PREFIX + os.path.dirname(one) for one in {*libraries, files[1]}}))
    load = [PREFIX + loader, "--library-path", directories]
    tools = {"agent": [*load, PREFIX + python, "-I", "-S", "-c", f"{_IMPORT}agent.main()", f"{PREFIX}{ROOT}"]}
    for name in ("iptables", "iptables-restore", "ip6tables", "ip6tables-restore") if iptables else ():
        extensions = f"XTABLES_LIBDIR={PREFIX}{os.path.dirname(iptables[1])}"
        tools[name] = ["env", extensions, *load, PREFIX + iptables[0], name]
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w:gz", compresslevel=1, format=tarfile.GNU_FORMAT) as tar:
        bundle.add_files_to_tar(tar, ".", [*files, *sorted(libraries)])
        for name, argv in tools.items():
            script = f'#!/bin/sh\nexport PATH={PREFIX}/tools:$PATH\nexec {shlex.join(argv)} "$@"\n'.encode()
            member = tarfile.TarInfo(f"tools/{name}")
            member.size, member.mode = len(script), 0o755
            tar.addfile(member, io.BytesIO(script))
    return archive.getvalue()


class AgentConnection:
    """The harness's end of the tunnel to one pod. Threads send the heartbeats, so a busy loop loses none."""

    def __init__(
        self, pod: str, stream: ExecStream, reconnect: Callable[[], ExecStream], on_end: Callable[[], None]
    ) -> None:
        """`stream` belongs to the command of `build_agent_command`."""
        self._pod = pod
        self._stream = stream
        self._reconnect = reconnect
        self._is_closed = False
        self._heard = math.inf
        """When the present stream last had data. An agent sends no heartbeats while it starts."""
        self.reconnections = 0
        self._loop = asyncio.get_running_loop()
        self._session = Session(lambda *frame: self._loop.call_soon_threadsafe(self._handle_frame, *frame))
        self._tunnel = Tunnel(self._session.send)
        self._ids = itertools.count(1)
        self._responses: dict[int, asyncio.Future[Any]] = {}
        self.ended: asyncio.Future[None] = self._loop.create_future()
        self.ended.add_done_callback(lambda _: on_end())
        threading.Thread(target=self._serve, daemon=True).start()
        self._interrupt_silent_stream()

    async def request(self, message: Mapping[str, Any], seconds: float = _RESPONSE_SECONDS) -> Any:
        """Return the result of a request. Raises InjectionError."""
        try:
            async with asyncio.timeout(limits.scale_silence_timeout(seconds)):
                return await self._exchange(next(self._ids), message)
        except OSError as error:
            why = error.strerror or f"its helper is silent; {limits.SILENCE_REMEDY}"
            raise InjectionError(f"pod {self._pod}: {why}") from error

    async def connect(self, address: str, port: int, local: socket.socket) -> None:
        """Connect from within the pod, and relay to the socket `local`, which it takes. Raises OSError."""
        channel = next(self._ids)
        protocol = TunnelledConnection(self._tunnel, channel)
        transport, _ = await self._loop.create_connection(lambda: protocol, sock=local)
        try:
            await self._exchange(channel, {"op": "connect", "to": [address, port]})
        except BaseException:
            transport.abort()
            raise

    async def close(self) -> None:
        """Have the agent undo its faults, and wait for its exit."""
        self._tunnel.send(0, json.dumps({"id": next(self._ids), "op": "exit"}).encode())
        await asyncio.wait([self.ended], timeout=LEASE_SECONDS)
        self._is_closed = True
        self._stream.interrupt()

    async def _exchange(self, number: int, message: Mapping[str, Any]) -> Any:
        response = self._responses[number] = self._loop.create_future()
        try:
            self._tunnel.send(0, json.dumps({"id": number, **message}).encode())
            await asyncio.wait([response, self.ended], return_when=asyncio.FIRST_COMPLETED)
        finally:
            del self._responses[number]
        if not response.done():
            why = self._stream.error_output or "the connection broke, and could not be restored in time"
            raise OSError(None, f"its helper has ended: {why}")
        if "error" in (result := response.result()):
            raise OSError(result["errno"], result["error"])
        return result["told"]

    def _handle_frame(self, channel: int, data: bytes) -> None:
        if channel:
            self._tunnel.deliver(channel, data)
        elif (response := json.loads(data))["id"] in self._responses:
            self._responses[response["id"]].set_result(response)

    def _serve(self) -> None:
        with suppress(RuntimeError):  # the event loop is closed
            with suppress(EOFError):
                self._stream.write(build_archive())
                self._stream.read(1)  # until then, `head` could swallow a frame
                while True:
                    self._session.serve(self._read, self._stream.write)
                    self._restore_connection()
            self._loop.call_soon_threadsafe(self._tunnel.close)
            self._loop.call_soon_threadsafe(self.ended.set_result, None)

    def _read(self, count: int) -> bytes:
        data = self._stream.read(count)
        self._heard = time.monotonic()
        return data

    def _interrupt_silent_stream(self) -> None:
        """Notice a connection that was dropped without a reset. A timeout would race with TLS's writer."""
        if time.monotonic() - self._heard > _SILENCE_SECONDS:
            self._stream.interrupt()
        if not self.ended.done():
            self._loop.call_later(HEARTBEAT_SECONDS, self._interrupt_silent_stream)

    def _restore_connection(self) -> None:
        """Replace a broken stream. Raises EOFError if the agent has ended, or its lease has."""
        while self._stream.exit_code is None and self._session.lease_seconds > 0:
            time.sleep(_RECONNECT_SECONDS)
            if self._is_closed or self._loop.is_closed():
                break
            with suppress(ApiError):
                stream = self._reconnect()
                self._heard, self._stream = time.monotonic(), stream
                self.reconnections += 1
                return
        raise EOFError
