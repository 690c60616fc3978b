"""Starts a Compose project for one run, and adopts the containers of the services that are nodes.

The hub starts before the project, and removes it when the harness disconnects. Compose itself is killed with
the harness. So nothing is left running, however the run ends.
"""

from __future__ import annotations

import asyncio
import fcntl
import json
import subprocess
import tempfile
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker import images, storage
from splitbrain.harness.worlds.docker.adopted import AdoptedCluster
from splitbrain.harness.worlds.docker.compose_file import (
    Project,
    Replica,
    find_compose_command,
    format_project_name,
)
from splitbrain.harness.worlds.docker.engine import Engine
from splitbrain.harness.worlds.docker.isolation import Isolation
from splitbrain.harness.worlds.guarded import start_guarded
from splitbrain.harness.worlds.node.assertion_files import AssertionFiles
from splitbrain.harness.worlds.real import dial_guard
from splitbrain.harness.worlds.real.threads import run_on_thread

HEALTH_SECONDS = 180.0
"""How long the containers may take to become healthy."""

_LABEL = "com.docker.compose."
_POLL_SECONDS = 0.1
_PROGRESS_SECONDS = 3.0
_RESTARTS_MAX = 5
"""Some services exit until another one is up, and rely on their restart policy. More restarts are a loop."""
_LOG_LINES = 15


class ComposeCluster(AdoptedCluster):
    """A `Cluster` of the containers of a Compose project, which `Docker.open` creates for one run."""

    def __init__(
        self,
        engine: Engine,
        own: images.Image,
        run_name: str,
        directory: Path,
        project: Project,
        replicas: Mapping[str, Replica],
        *,
        has_assertions: bool,
    ) -> None:
        """Prepare a cluster whose nodes are the keys of `replicas`."""
        super().__init__(engine, own, run_name, list(replicas), directory, ())
        self._project = project
        self._replicas = replicas
        self._others: dict[str, str] = {}
        """The container of each service that is not a node."""
        self._spared: list[str] = []
        self._contacted: set[str] = set()
        """The nodes and services to which the harness has connected."""
        self._lock = ExitStack()
        self._has_assertions = has_assertions
        self._assertions: dict[str, AssertionFiles] = {}
        """The SDKs' output of each service."""

    # --- Up and down

    async def boot(self) -> None:
        self._make_directories()
        if self._has_assertions:
            self._keep_assertions()
        await self._await_exclusive_use()
        isolation = await run_on_thread(self._project.isolate)
        if shared := isolation.shared_storage:
            await run_on_thread(storage.check_storage_is_idle, self._engine, self._project.file, shared)
        await self._start_hub_with_engine_socket((), self.run_name)
        await run_on_thread(self._copy_and_report, isolation)
        await self._start_project(isolation)
        containers = await self._await_healthy_containers()
        self._named = [containers.pop(replica)["Id"] for replica in self._replicas.values()]
        await self._find_containers()
        for node, found in self._found.items():  # the supervisors copy only what follows
            self.get_log_path(node).write_bytes(await run_on_thread(self._read_output, found.id))
        await self._adopt_containers()
        for replica, container in containers.items():
            if replica.number == 1:
                self._add_other_service(replica.service, container)

    async def _await_exclusive_use(self) -> None:
        """Wait until no other run uses the project, if two runs would share files or addresses."""
        if (shared := self._project.find_shared_resource()) is None:
            return
        file = self._lock.enter_context(self._project.files[0].open("rb"))
        has_told = False
        while True:
            with suppress(BlockingIOError):
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return
            if not has_told:
                self.tell(f"waiting for another run of {self._project.file}, because {shared}")
                has_told = True
            await asyncio.sleep(_POLL_SECONDS)

    def _copy_and_report(self, isolation: Isolation) -> None:
        """Make the private copies. Say what the run uses, on the terminal and in `isolation.txt`."""
        notes = [f"Compose files: {', '.join(map(str, self._project.files))}", *isolation.notes]
        if isolation.copies:
            directory, copied = storage.make_private_copies(
                self._engine, self._own, self.run_name, isolation.copies, self._find_store()
            )
            isolation.redirect_mounts(directory)
            notes += copied
        (self._directory / "isolation.txt").write_text("".join(f"{note}\n" for note in notes))
        for note in notes:
            self.tell(note)

    def _find_store(self) -> Path:
        """Return the directory with the harness's own output, which is often beside the Compose file."""
        nodes = self._directory.resolve()
        store = nodes.parents[2] if (nodes.parent / "test.json").exists() else nodes  # STORE/NAME/TIME/nodes
        return nodes if self._project.directory.resolve().is_relative_to(store) else store

    async def _start_project(self, isolation: Isolation) -> None:
        """Run `docker compose up`, and report its progress."""
        assertions = {service: files.output_directory for service, files in self._assertions.items()}
        command = [
            *find_compose_command(),
            *("--ansi=never", f"--project-name={format_project_name(self.run_name)}"),
            *(f"--project-directory={self._project.directory}", "--file=-", "up", "--detach", "--build"),
        ]
        log = self._directory / "compose.log"
        # The model may hold secrets, so its file has no name.
        with tempfile.TemporaryFile() as model, log.open("wb") as output:
            model.write(json.dumps(self._project.adapt_to_run(self.run_name, assertions, isolation)).encode())
            model.seek(0)
            with start_guarded(
                command, env=self._engine.environment, stdin=model, stdout=output, stderr=subprocess.STDOUT
            ) as compose:
                told = time.monotonic()
                while compose.poll() is None:
                    await asyncio.sleep(_POLL_SECONDS)
                    if time.monotonic() - told > _PROGRESS_SECONDS:
                        told = time.monotonic()
                        self.tell(f"compose: {_read_last_line(log)}")
        if compose.returncode:
            for replica, container in (await run_on_thread(self._inspect_project)).items():
                if container["State"]["Status"] != "created":
                    await run_on_thread(
                        self._check_readiness, replica, container
                    )  # its error has the container's log
            raise SetupError(f"{self._project.file} does not start: {_read_last_line(log)} (log: {log})")

    async def _await_healthy_containers(self) -> dict[Replica, Any]:
        """Wait until every container is healthy, and return their descriptions. Raises SetupError."""
        began = told = time.monotonic()
        while True:
            containers = await run_on_thread(self._inspect_project)
            waiting = [
                replica
                for replica, container in containers.items()
                if not await run_on_thread(self._check_readiness, replica, container)
            ]
            if not waiting:
                return containers
            if time.monotonic() - began > HEALTH_SECONDS:
                why = f"is not healthy after {HEALTH_SECONDS:g} s"
                raise await run_on_thread(self._describe_failure, waiting[0], containers[waiting[0]], why)
            if time.monotonic() - told > _PROGRESS_SECONDS:
                told = time.monotonic()
                self.tell(f"waiting for the health check of {', '.join(one.service for one in waiting)}")
            await asyncio.sleep(2 * _POLL_SECONDS)

    def _inspect_project(self) -> dict[Replica, Any]:
        label = f"{_LABEL}project={format_project_name(self.run_name)}"
        with self._engine.translate_errors("list the project's containers"):
            return {
                Replica(one["Labels"][f"{_LABEL}service"], int(one["Labels"][f"{_LABEL}container-number"])): (
                    self._engine.api.inspect_container(one["Id"])
                )
                for one in self._engine.api.containers(all=True, filters={"label": label})
            }

    def _check_readiness(self, replica: Replica, container: Any) -> bool:
        """Return whether the container is up and healthy. Raises SetupError if it never will be."""
        state = container["State"]
        health = (state.get("Health") or {}).get("Status", "healthy")
        if state["Status"] == "exited" or container["RestartCount"] >= _RESTARTS_MAX:
            if (
                state["ExitCode"] == 0
                and state["Status"] == "exited"
                and replica not in self._replicas.values()
            ):
                return True  # a task that runs once, such as a migration
            raise self._describe_failure(replica, container, f"has exited with status {state['ExitCode']}")
        if state["Status"] == "running" and health == "unhealthy":
            output = " ".join(state["Health"]["Log"][-1]["Output"].split())[:200]
            raise self._describe_failure(
                replica, container, f"fails its health check: {output or 'no output'}"
            )
        return bool(state["Status"] == "running" and health == "healthy")

    def _describe_failure(self, replica: Replica, container: Any, what: str) -> SetupError:
        lines = self._read_output(container["Id"]).decode(errors="replace").splitlines()[-_LOG_LINES:]
        log = "".join(f"\n  {replica.service}| {line[:400]}" for line in lines)
        return SetupError(f"{self._project.file}: {replica.service} {what}{log}")

    def _read_output(self, container: str) -> bytes:
        try:
            with self._engine.translate_errors("read a container's output"):
                return bytes(self._engine.api.logs(container))
        except SetupError as error:
            return f"({error})\n".encode()

    def _add_other_service(self, service: str, container: Any) -> None:
        """Make a service that is not a node known to `address` and `connect`, such as a proxy."""
        self._others[service] = container["Id"]
        if container["State"]["Running"]:
            self._spared.append(service)
        networks = sorted(
            container["NetworkSettings"]["Networks"].values(),
            key=lambda one: one["NetworkID"] != self._network,
        )
        if networks and networks[0]["IPAddress"]:
            self._addresses[service] = networks[0]["IPAddress"]
            self._located.add(service)
            dial_guard.forbid_connections(f"{self._addresses[service]}.")

    def list_spared_services(self) -> Sequence[str]:
        """Return the running services that are not nodes."""
        return sorted(self._spared)

    def _check_has_address(self, node: str) -> None:
        if node not in self._found and node not in self._located:
            running = ", ".join(self._addresses)
            raise SetupError(f"{self._project.file} has no running service {node!r}; it has {running}")
        super()._check_has_address(node)
        self._contacted.add(node)

    async def close(self) -> None:
        try:
            others, self._others = self._others, {}
            for service, container in others.items():
                with suppress(OSError):
                    (self._directory / service).mkdir(exist_ok=True)
                    (self._directory / service / "log").write_bytes(
                        await run_on_thread(self._read_output, container)
                    )
            for service in others.keys() & self._contacted:
                if await run_on_thread(self._read_container_status, others[service]) != "running":
                    raise SetupError(
                        f"{service}, which clients use, stopped during the run: see nodes/{service}/log"
                    )
        finally:
            with self._lock:
                await super().close()

    # --- Assertions

    def enable_assertions(self) -> None:
        """Do nothing: the containers got their variable when they were created."""

    def _keep_assertions(self) -> None:
        for service in self._project.services:
            try:
                files = AssertionFiles(self._directory / service / "assertions")
            except OSError as error:
                raise SetupError(f"--assertions: those of {service} cannot be collected: {error}") from error
            self._assertions[service] = files
            self._lock.callback(files.close)

    async def _prepare_assertion_output(self, node: str) -> Mapping[str, str]:
        return {}

    async def read_assertion_output(self, node: str) -> Sequence[bytes]:
        return self._assertions[self._replicas[node].service].read()

    async def read_other_assertion_output(self) -> Mapping[str, Sequence[bytes]]:
        nodes = {replica.service for replica in self._replicas.values()}
        others = {name: files.read() for name, files in self._assertions.items() if name not in nodes}
        return {**others, **await super().read_other_assertion_output()}


def _read_last_line(log: Path) -> str:
    lines = log.read_text(errors="replace").strip().splitlines()
    return lines[-1].strip() if lines else "no output yet"
