"""A wrapper around the Docker SDK that turns its exceptions into SetupError.

All calls block, so the cluster makes them on threads.
"""

from __future__ import annotations

import io
import os
import platform
import re
import socket
import struct
import tarfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any

from splitbrain.harness import limits
from splitbrain.harness.support import remedies
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker.contexts import read_current_context

RUN = "splitbrain.run"
"""The label on all of a run's containers and networks. Its value is the run's name."""
ADOPTED = "splitbrain.adopted"
"""The label on the hub of adopted containers. Its value lists their ids."""
IMAGE = "splitbrain.image"
"""The label on all images that splitbrain builds."""
OPT_OUT = {"traefik.enable": "false"}
"""The label that hides a container from Traefik, which by default also routes to one without labels."""
HUB = "hub"
"""The role of the hub, which is the first container of a run to start and the last to exit."""
BRIDGE_NAME = "com.docker.network.bridge.name"
"""The option of a network that names its interface on the engine's host."""

_DEFAULT_URL = "unix:///var/run/docker.sock"
_TIMEOUT_SECONDS = 120.0
_WAIT_SECONDS = 2.0
_HEADER = struct.Struct(">BxxxL")
"""The header of each frame on an attached stream: stdout or stderr, and the length."""
_STDERR = 2
_CHUNK_BYTES = 1 << 16
_CONFLICT = 409
"""The HTTP status for a request that the object's current state forbids."""


class Engine:
    """A client of the Docker engine.

    Like the `docker` command, it connects to DOCKER_HOST, or else to the context that DOCKER_CONTEXT names,
    or else to the current context. The constructor raises SetupError if the engine is unusable. Most methods
    raise SetupError if the engine refuses their request.
    """

    def __init__(self) -> None:
        try:
            import docker
        except ModuleNotFoundError as error:
            remedy = remedies.suggest_python_install("docker")
            raise SetupError(f"the docker world needs the Docker SDK: {remedy}") from error
        self._errors = docker.errors
        self._snapshots: dict[str, str] = {}
        """The image that `take_snapshot` has made of each container."""
        self._snapshot_lock = threading.Lock()
        self.environment = dict(os.environ)
        """The environment in which Docker's own commands use this engine."""
        context = None if os.environ.get("DOCKER_HOST") else read_current_context()
        if context is None:
            self.url: str = os.environ.get("DOCKER_HOST") or _DEFAULT_URL
            self.environment.pop("DOCKER_CONTEXT", None)
            self.environment["DOCKER_HOST"] = self.url
        else:
            self.url = context.url
            self.environment.pop("DOCKER_HOST", None)
            self.environment["DOCKER_CONTEXT"] = context.name
        timeout = limits.get_setup_timeout(_TIMEOUT_SECONDS)
        try:
            if self.socket_path is not None:
                # The SDK leaks a socket whenever it fails to connect.
                with socket.socket(socket.AF_UNIX) as probe:
                    probe.connect(self.socket_path)
            if context is None:
                self.api: Any = docker.from_env(timeout=timeout, environment=self.environment).api
            else:
                tls = docker.tls.TLSConfig(**context.tls) if context.tls else False
                self.api = docker.APIClient(self.url, "auto", timeout=timeout, tls=tls)
        except (docker.errors.DockerException, OSError) as error:
            raise SetupError(_describe_unreachable_engine(self.url, str(error))) from error
        try:
            self._check_platform()
        except SetupError:
            self.close()
            raise

    @property
    def socket_path(self) -> str | None:
        """The path at which the harness reaches the engine, or None if it uses the network."""
        return self.url.removeprefix("unix://") if self.url.startswith("unix://") else None

    def close(self) -> None:
        """Remove the snapshots, and close the API client. Attached streams stay open. Idempotent."""
        while self._snapshots:
            with suppress(OSError):  # also the SDK's APIError; `splitbrain clean --machines` tries again
                self.remove_image(self._snapshots.popitem()[1])
        self.api.close()

    def _check_platform(self) -> None:
        """Raise SetupError unless the engine has this machine's OS and architecture.

        They must match because this machine's programs are copied into the containers.
        """
        with self.translate_errors("report its version"):
            there = self.api.version()
        here = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
        if (there["Os"], there["Arch"]) != (platform.system().lower(), here):
            raise SetupError(
                f"the Docker engine at {self.url} runs {there['Os']} on {there['Arch']}, and this machine is "
                f"{platform.system()} on {here}: the harness puts programs of its own into each node, so run "
                "it on a machine like the engine's"
            )

    @contextmanager
    def translate_errors(self, what: str) -> Iterator[None]:
        """Convert the Docker SDK's exceptions in the block to SetupError.

        `what` names the attempted action in the error message, such as "write to n1".
        """
        began = time.monotonic()
        try:
            yield
        except self._errors.DockerException as error:
            why = getattr(error, "explanation", None) or str(error)
            raise SetupError(self.format_engine_error(what, why)) from error
        except OSError as error:  # includes the exceptions of requests
            remedy = f"; {limits.SETUP_REMEDY}" if time.monotonic() - began >= _TIMEOUT_SECONDS else ""
            raise SetupError(f"the Docker engine at {self.url} does not answer: {error}{remedy}") from error

    def format_engine_error(self, what: str, why: str) -> str:
        """Return the error message for a failed Docker request, with a remedy if the cause is known.

        `what` is the attempted action, and `why` is the engine's explanation.
        """
        if "no space left on device" in why:
            return (
                f"the disk of the Docker engine at {self.url} is full, and it cannot {what}: docker system "
                "df shows the usage"
            )
        return f"the Docker engine at {self.url} cannot {what}: {why}"

    def remove_network(self, name: str) -> bool:
        """Remove a network, and return whether it existed.

        Its containers must have exited. A busy engine may still list them, so they are disconnected first.
        """
        try:
            for ended in (self.api.inspect_network(name).get("Containers") or {}).values():
                with suppress(self._errors.APIError):
                    self.api.disconnect_container_from_network(ended["Name"], name, force=True)
            self.api.remove_network(name)
        except self._errors.NotFound:
            return False
        return True

    def is_not_found_error(self, error: object) -> bool:
        """Return whether `error` is the Docker SDK's NotFound exception."""
        return isinstance(error, self._errors.NotFound)

    def is_rootless_before(self, major_version: int) -> bool:
        """Return whether the engine is a rootless Docker that is older than this version."""
        with self.translate_errors("report its version"):
            options, version = self.api.info().get("SecurityOptions") or (), self.api.version()
        is_docker = any(one["Name"] == "Engine" for one in version.get("Components") or ())
        major = version["Version"].partition(".")[0]
        return is_docker and "name=rootless" in options and major.isdigit() and int(major) < major_version

    # --- Images

    def has_image(self, name: str) -> bool:
        try:
            with self.translate_errors(f"look for the image {name}"):
                self.api.inspect_image(name)
        except SetupError as error:
            if self.is_not_found_error(error.__cause__):
                return False
            raise
        return True

    def inspect_image(self, name: str) -> Mapping[str, Any]:
        with self.translate_errors(f"find the image {name}"):
            found: Mapping[str, Any] = self.api.inspect_image(name)
            return found

    def pull(self, name: str, report: Callable[[str], None]) -> None:
        repository, _, tag = name.partition("@") if "@" in name else name.rpartition(":")
        if not repository or "/" in tag:
            repository, tag = name, "latest"
        missing = f"get the image {name}, which it does not have (docker load brings one without a registry)"
        with self.translate_errors(missing):
            error = None
            for event in self.api.pull(repository, tag, stream=True, decode=True):
                error = event.get("error", error)
                report(" ".join(filter(None, (event.get("id"), event.get("status"), event.get("progress")))))
            if error is not None:
                raise self._errors.DockerException(error)

    def build(
        self, name: str, context: IO[bytes], dockerfile: str, labels: Mapping[str, str]
    ) -> Iterator[Mapping[str, Any]]:
        """Build an image from a tar archive, and yield the engine's progress events."""
        with self.translate_errors(f"build the image {name}"):
            yield from self.api.build(
                fileobj=context,
                custom_context=True,
                dockerfile=dockerfile,
                tag=name,
                labels=dict(labels),
                rm=True,
                forcerm=True,
                decode=True,
            )

    def take_snapshot(self, container: str) -> str:
        """Return an image of a container's files as they are at the first call. It lasts until `close`."""
        with self._snapshot_lock, self.translate_errors("make an image of the harness's own container"):
            if container not in self._snapshots:
                made = self.api.commit(container, pause=False, conf={"Labels": {IMAGE: ""}})
                self._snapshots[container] = made["Id"]
            return self._snapshots[container]

    def remove_image(self, name: str) -> bool:
        """Remove an image, and return False if a container still uses it. Raises the SDK's errors."""
        try:
            self.api.remove_image(name)
        except self._errors.APIError as error:
            if error.status_code != _CONFLICT:
                raise
            return False
        return True

    # --- Containers

    def start_container(
        self, run: str, role: str, image: str, command: Sequence[str], **settings: Any
    ) -> AttachedStreams:
        """Create and start a container, and return its attached standard streams.

        When the streams are closed, the container exits and is removed. `settings` are passed to the SDK's
        `create_container`, and `settings["host"]` to `create_host_config`.
        """
        labels = {RUN: run, **settings.pop("labels", {}), **OPT_OUT}
        host = {"auto_remove": True, "log_config": {"type": "none", "config": {}}, **settings.pop("host", {})}
        name = format_resource_name(run, role)
        with self.translate_errors(f"start the container {name}"):
            made = self.api.create_container(
                image,
                name=name,
                labels=labels,
                entrypoint=list(command),
                user="0:0",
                stdin_open=True,
                healthcheck={"test": ["NONE"]},
                host_config=self.api.create_host_config(**host),
                **settings,
            )["Id"]
            attached = None
            try:
                streams = {"stdin": 1, "stdout": 1, "stderr": 1, "stream": 1}
                attached = AttachedStreams(made, self.api.attach_socket(made, streams))
                self.api.start(made)
            except BaseException:
                self.remove_container(made)
                if attached is not None:
                    attached.close_and_wait()
                raise
        return attached

    def start_command(self, container: str, command: Sequence[str]) -> AttachedStreams:
        """Start a command in a running container, and return its attached standard streams.

        Closing the streams closes the command's stdin.
        """
        with self.translate_errors(f"run {command[0]} in a container"):
            made = self.api.exec_create(container, list(command), stdin=True)["Id"]
            return AttachedStreams(container, self.api.exec_start(made, socket=True))

    def get_archive(self, container: str, path: str) -> tarfile.TarFile:
        """Return a file or directory of the container, running or not, as a tar archive. Raises the SDK's
        errors."""
        chunks, _ = self.api.get_archive(container, path)
        return tarfile.open(fileobj=io.BytesIO(b"".join(chunks)))

    def await_exit(self, container: str) -> None:
        """Wait until the container has stopped or does not exist."""
        self._await_condition(container, "not-running")

    def await_removal(self, container: str) -> None:
        """Wait until a container that has exited, or is about to, has been removed."""
        self._await_condition(container, "removed")

    def _await_condition(self, container: str, condition: str) -> None:
        """Wait in short requests. The engine may never answer one that arrives during the removal."""
        with suppress(self._errors.NotFound):
            while True:
                try:
                    self.api.wait(container, timeout=_WAIT_SECONDS, condition=condition)
                    return
                except self._errors.APIError:
                    raise
                except OSError:  # a timeout, unless the next request fails too
                    if self.api.inspect_container(container)["State"]["Status"] == "dead":
                        return

    def remove_container(self, container: str) -> None:
        """Kill and remove the container, and wait until it is gone."""
        try:
            self.api.remove_container(container, v=True, force=True)
        except self._errors.NotFound:
            return
        except self._errors.APIError as error:
            if error.status_code != _CONFLICT:  # it is being removed already
                raise
        self.await_removal(container)


class AttachedStreams:
    """The standard streams of a program in a container."""

    def __init__(self, container: str, raw: Any) -> None:
        self.container = container
        self._raw = raw
        """A reference that keeps the SDK's connection from being closed, whatever its transport."""
        self._socket = getattr(raw, "_sock", raw)
        self._socket.settimeout(None)
        self._received = b""
        self.log: Path | None = None
        """The file to which the program's stderr is appended, if any."""
        self.stderr_tail = b""
        """The last 4 KiB of the program's stderr."""

    def read(self, count: int) -> bytes:
        """Read exactly `count` bytes of the program's stdout. Raises EOFError if it has ended."""
        while len(self._received) < count:
            kind, length = _HEADER.unpack(self._recv_exactly(_HEADER.size))
            data = self._recv_exactly(length)
            if kind == _STDERR:
                self._record_stderr(data)
            else:
                self._received += data
        data, self._received = self._received[:count], self._received[count:]
        return data

    def read_line(self) -> bytes:
        """Read one line of the program's stdout, including the newline."""
        line = b""
        while not line.endswith(b"\n"):
            line += self.read(1)  # do not read ahead: another reader may take over
        return line

    def write(self, data: bytes) -> None:
        self._socket.sendall(data)

    def close(self) -> None:
        """Send EOF to the program, and unblock a `read` on another thread. Idempotent."""
        _shut_down_socket(self._socket)

    def close_and_wait(self) -> None:
        """Close the stream, and wait until the program has closed it too."""
        self.close()
        try:
            while True:
                self.read(1)
        except (EOFError, OSError):
            # The SDK's response flushes the socket's file when it is closed or collected, so it goes first.
            if (response := getattr(self._raw, "_response", None)) is not None:
                response.close()
            self._socket.close()
            self._raw.close()

    def open_relay_socket(self) -> socket.socket:
        """Return a socket that is connected to the program's standard streams.

        Two background threads copy the socket's data to the program's stdin, and its stdout to the socket.
        """
        ours, theirs = socket.socketpair()
        theirs_too = theirs.dup()
        threading.Thread(target=self._copy_socket_to_stdin, args=(theirs,), daemon=True).start()
        threading.Thread(target=self._copy_stdout_to_socket, args=(theirs_too,), daemon=True).start()
        return ours

    def _copy_socket_to_stdin(self, sock: socket.socket) -> None:
        with sock:
            try:
                while data := sock.recv(_CHUNK_BYTES):
                    self.write(data)
            except OSError:
                pass  # reset, or the program has exited; the other thread reports it
            self.close()

    def _copy_stdout_to_socket(self, sock: socket.socket) -> None:
        with sock:
            try:
                while True:
                    data = self.read(max(1, len(self._received)))
                    sock.sendall(data + self.read(len(self._received)))
            except (EOFError, OSError):
                pass
            # Unblock the other thread's `recv` on the same socket.
            _shut_down_socket(sock)
        self.close_and_wait()

    def _recv_exactly(self, count: int) -> bytes:
        data = b""
        while len(data) < count:
            more = self._socket.recv(count - len(data))
            if not more:
                raise EOFError
            data += more
        return data

    def _record_stderr(self, data: bytes) -> None:
        self.stderr_tail = (self.stderr_tail + data)[-4096:]
        if self.log is not None:
            with self.log.open("ab") as file:
                file.write(data)


def format_resource_name(run: str, role: str) -> str:
    """Return the Docker name of one of a run's containers, or of its network: "splitbrain-RUN-ROLE".

    `role` says which one is meant, for example "n1" or "hub".
    """
    return f"splitbrain-{run}-{role}"


def format_bridge_name(run: str) -> str:
    """Return the name of a run's bridge on the engine's host, or the prefix of the names of several."""
    return f"sb-{run}"


def _shut_down_socket(sock: socket.socket) -> None:
    try:
        sock.shutdown(socket.SHUT_RDWR)
    except OSError:
        pass  # the peer has already closed it


def _describe_unreachable_engine(url: str, why: str) -> str:
    if "Permission denied" in why:
        return f"this user may not use the Docker engine at {url}: {remedies.suggest_docker_group()}"
    # The SDK's message nests those of three libraries. The operating system's reason comes last.
    reasons = re.findall(r"(?:Error\(\d+, '|\[Errno \d+\] )([^')\"]+)", why)
    return (
        f"no Docker engine answers at {url} ({reasons[-1] if reasons else why}): "
        f"{remedies.suggest_docker_engine()}, or set DOCKER_HOST"
    )
