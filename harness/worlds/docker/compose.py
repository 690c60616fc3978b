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
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

from splitbrain.harness import limits
from splitbrain.harness.support.terminal import make_printable
from splitbrain.harness.worlds import CommandResult, InjectionError, SetupError, make_unsupported_error
from splitbrain.harness.worlds.capabilities import NEW_ADDRESS
from splitbrain.harness.worlds.docker import images, labels, storage
from splitbrain.harness.worlds.docker.adopted import AdoptedCluster, describe_container, inspect_containers
from splitbrain.harness.worlds.docker.compose_addresses import ContainerAddresses
from splitbrain.harness.worlds.docker.compose_dependencies import list_dependencies
from splitbrain.harness.worlds.docker.compose_file import (
    Project,
    Replica,
    find_compose_command,
    format_project_name,
)
from splitbrain.harness.worlds.docker.compose_mounts import MountTranslator
from splitbrain.harness.worlds.docker.compose_networks import check_subnets_are_free
from splitbrain.harness.worlds.docker.engine import Engine
from splitbrain.harness.worlds.docker.isolation import Isolation
from splitbrain.harness.worlds.docker.own_container import find_own_container, locate_on_engine
from splitbrain.harness.worlds.guarded import start_guarded
from splitbrain.harness.worlds.node.assertion_files import AssertionFiles
from splitbrain.harness.worlds.real.control import NodeHandle
from splitbrain.harness.worlds.real.threads import run_on_thread
from splitbrain.harness.worlds.services import Supervision

HEALTH_SECONDS = 180.0
"""How long the containers may take to become healthy."""

_LABEL = "com.docker.compose."
_POLL_SECONDS = 0.1
_PROGRESS_SECONDS = 3.0
_RESTARTS_MAX = 5
"""Some services exit until another one is up, and rely on their restart policy. More restarts are a loop."""
_LOG_LINES = 15
_CLOSED_NOTE = "egress is denied: a service that needs a host outside the run needs --egress=allow"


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
        self._dependencies = list_dependencies(project)
        self._container_addresses = ContainerAddresses(engine, run_name)
        self._left_to_engine: set[str] = set()
        """The nodes whose restart policy the engine would not hand over."""
        self._others: dict[str, str] = {}
        """The container of each replica that is not a node. Those that run are in `_found` too."""
        self._other_hosts: dict[str, NodeHandle] = {}
        """The supervisors of those in which a command has run."""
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
        self.launch_log.project_files = self._project.files
        await self._await_exclusive_use()
        isolation = await run_on_thread(self._project.isolate)
        own = await run_on_thread(find_own_container, self._engine)
        translator = MountTranslator(own, self._project.file, self._project.directory)
        translator.translate_project(isolation)
        assertions = {
            service: Path(translator.translate_output(files.output_directory))
            for service, files in self._assertions.items()
        }
        await run_on_thread(self._check_for_conflicts, isolation)
        await self._start_hub_with_engine_socket((), self.run_name)
        if self._project.is_closed:
            await self._deny_egress_to_host()
        await run_on_thread(self._copy_and_report, isolation, translator)
        await self._start_project(isolation, assertions)
        containers = await self._await_healthy_containers()
        self._named = [containers.pop(replica)["Id"] for replica in self._replicas.values()]
        await self._find_containers()
        for node, found in self._found.items():  # the supervisors copy only what follows
            self.get_log_path(node).write_bytes(await run_on_thread(self._read_output, found.id))
            if self._may_vanish:
                model = self._project.services[self._replicas[node].service]
                await run_on_thread(self._container_addresses.add_container, found.id, model)
        await self._adopt_containers()
        for service in self._project.services:
            for name, replica in self._project.list_replicas(service).items():
                if replica in containers:
                    await self._add_other_replica(name, containers[replica])

    async def _find_containers(self) -> None:
        """Look up the nodes. Tiers may share no network, so clients join the one with the most nodes."""
        try:
            found = await run_on_thread(inspect_containers, self._engine, self._named)
        except SetupError:
            # A container without a health check may have exited since it counted as up. Its log says why.
            for replica, container in (await run_on_thread(self._inspect_project)).items():
                await run_on_thread(self._check_readiness, replica, container)
            raise
        self._found = dict(zip(self.nodes, found, strict=True))
        counts = Counter(network for one in found for network in one.networks.items())
        self._network, _ = min(counts, key=lambda network: (-counts[network], network[1]))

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

    def _check_for_conflicts(self, isolation: Isolation) -> None:
        """Raise SetupError if the run would collide with what the user has on the engine."""
        file, services = self._project.file, isolation.model["services"]
        if shared := isolation.shared_storage:
            storage.check_storage_is_idle(self._engine, file, shared)
        if labelled := {name: services[name] for name in isolation.labelled_for_project}:
            labels.check_labels_are_unused(self._engine, file, labelled)
        check_subnets_are_free(self._engine, file, isolation.model)

    def _copy_and_report(self, isolation: Isolation, translator: MountTranslator) -> None:
        """Make the private copies, and say what the run uses."""
        notes = [f"Compose files: {', '.join(map(str, self._project.files))}", *isolation.notes]
        if isolation.copies:
            store = Path(locate_on_engine(translator.own, str(self._find_store())))
            directory, copied = storage.make_private_copies(
                self._engine, self._own, self.run_name, isolation.copies, store
            )
            isolation.redirect_mounts(directory)
            notes += copied
        self._report([*notes, *[_CLOSED_NOTE] * self._project.is_closed, *self._project.list_warnings()])

    def _report(self, notes: Sequence[str]) -> None:
        """Print the notes, and add them to `isolation.txt`."""
        with (self._directory / "isolation.txt").open("a", encoding="utf-8") as file:
            for note in map(make_printable, notes):
                file.write(f"{note}\n")
                self.tell(note)

    def _find_store(self) -> Path:
        """Return the directory with the harness's own output, which is often beside the Compose file."""
        nodes = self._directory.resolve()
        store = nodes.parents[2] if (nodes.parent / "test.json").exists() else nodes  # STORE/NAME/TIME/nodes
        return nodes if self._project.directory.resolve().is_relative_to(store) else store

    async def _start_project(self, isolation: Isolation, assertions: Mapping[str, Path]) -> None:
        """Get the images, and then run `docker compose up`. Only the images show what containers inherit."""
        model = self._project.adapt_to_run(self.run_name, assertions, isolation)
        services = model["services"]
        if any("build" in service for service in services.values()):
            await self._run_compose(model, "build")
        if pulled := await run_on_thread(self._list_services_to_pull, services):
            await self._run_compose(model, "pull", "--", *pulled)
        await run_on_thread(self._mask_images, isolation)
        for service in services.values():
            if service.get("pull_policy") in ("always", "build") or "build" in service:
                service.pop("pull_policy", None)  # or Compose would get the image again
        if self._may_vanish:
            await run_on_thread(self._container_addresses.create_networks, model)
        await self._run_compose(model, "up", "--detach")

    def _list_services_to_pull(self, services: Mapping[str, Any]) -> list[str]:
        """Return the services whose image is missing, or is always pulled.

        `docker compose pull` ignores a period such as `daily`, so that refresh is left to `up`.
        """
        built = {service["image"] for service in services.values() if "build" in service}
        return [
            name
            for name, service in services.items()
            if "image" in service and service["image"] not in built
            if service.get("pull_policy") == "always" or not self._engine.has_image(service["image"])
        ]

    def _mask_images(self, isolation: Isolation) -> None:
        for name, service in isolation.model["services"].items():
            if "image" not in service or not self._engine.has_image(service["image"]):
                continue  # Compose explains why, if the service needs one
            if note := isolation.mask_image(name, self._engine.inspect_image(service["image"])):
                self._report([note])

    async def _run_compose(self, model: Mapping[str, Any], *arguments: str) -> None:
        """Run a command of Compose on the run's project, and report its progress. Raises SetupError."""
        command = [
            *find_compose_command(),
            *("--ansi=never", f"--project-name={format_project_name(self.run_name)}"),
            *(f"--project-directory={self._project.directory}", "--file=-", *arguments),
        ]
        environment = {**self._engine.environment, **self._project.secret_variables}
        log = self._directory / "compose.log"
        # The model may hold secrets, so its file has no name.
        with tempfile.TemporaryFile() as file, log.open("ab") as output:
            file.write(json.dumps(model).encode())
            file.seek(0)
            with start_guarded(
                command, env=environment, stdin=file, stdout=output, stderr=subprocess.STDOUT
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
        timeout = limits.get_setup_timeout(HEALTH_SECONDS)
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
            if time.monotonic() - began > timeout:
                why = f"is not healthy after {timeout:g} s ({limits.SETUP_REMEDY})"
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
        health = (state.get("Health") or {}).get("Status") or "healthy"  # Podman's is empty without a check
        if state["Status"] == "exited" or container["RestartCount"] >= _RESTARTS_MAX:
            if (
                state["ExitCode"] == 0
                and state["Status"] == "exited"
                and replica not in self._replicas.values()
            ):
                return True  # a task that runs once, such as a migration
            remedy = "; if it runs only once, list the others under `services`" * (state["ExitCode"] == 0)
            what = f"has exited with status {state['ExitCode']}{remedy}"
            raise self._describe_failure(replica, container, what)
        if state["Status"] == "running" and health == "unhealthy":
            output = " ".join(state["Health"]["Log"][-1]["Output"].split())[:200]
            raise self._describe_failure(
                replica, container, f"fails its health check: {output or 'no output'}"
            )
        return bool(state["Status"] == "running" and health == "healthy")

    def _describe_failure(self, replica: Replica, container: Any, what: str) -> SetupError:
        output = self._read_output(container["Id"])
        node = next((name for name, one in self._replicas.items() if one == replica), replica.service)
        (path := self.get_log_path(node)).parent.mkdir(exist_ok=True)
        path.write_bytes(output)  # logs are followed only once all services are ready
        lines = output.decode(errors="replace").splitlines()[-_LOG_LINES:]
        log = "".join(f"\n  {replica.service}| {line[:400]}" for line in lines)
        closed = f" ({_CLOSED_NOTE})" * self._project.is_closed
        return SetupError(f"{self._project.file}: {replica.service} {what}{closed}{log}")

    def _read_output(self, container: str) -> bytes:
        try:
            with self._engine.translate_errors("read a container's output"):
                return bytes(self._engine.api.logs(container))
        except SetupError as error:
            return f"({error})\n".encode()

    # --- Restart policies

    async def _apply_restart_policy(self, node: str) -> None:
        """Take the restarts over from the engine, which hides brief lives and waits for up to a minute."""
        found, service = self._found[node], self._replicas[node].service
        if found.restart_policy.condition != "no" and not await run_on_thread(self._remove_policy, found.id):
            self._left_to_engine.add(node)
        remedy = f"give {service} `restart: unless-stopped` in {self._project.file}"
        start = None if node in self._left_to_engine else partial(self.start_again, node)
        supervision = Supervision(
            found.restart_policy, self._dependencies[node], remedy, "list the others under `services`"
        )
        self.supervise(node, supervision, start)

    def _remove_policy(self, container: str) -> bool:
        with suppress(SetupError), self._engine.translate_errors("change a restart policy"):
            self._engine.api.update_container(container, restart_policy={"Name": "no"})
            return True
        return False

    def _is_restarted_by_engine(self, node: str) -> bool:
        return node in self._left_to_engine

    # --- Silent kills and new addresses

    async def _vanish(self, node: str, steps: Sequence[str] = ()) -> None:
        """Disconnect the container, and kill it. Its connections end with its network namespace."""
        if pid := (await run_on_thread(self._inspect_container_of_node, node))["State"]["Pid"]:
            await self._send_request_to_hub({"op": "unplug", "pid": pid})
        await self.kill(node)

    async def move_to_new_address(self, node: str) -> None:
        if NEW_ADDRESS not in self.capabilities:
            raise make_unsupported_error(self, NEW_ADDRESS)
        await self._hold_down(node)
        try:
            addresses = await run_on_thread(self._container_addresses.move, self._found[node].id)
        except SetupError as error:
            raise InjectionError(f"{node} cannot get a new address: {error}") from error
        if (network := self._get_main_network(node)) not in addresses:
            raise InjectionError(f"{node} cannot get a new address on {network}; remove that from --share")
        await self._vanish(node)
        self._set_address(node, addresses[network])

    async def _start_container_again(self, node: str) -> None:
        if self._may_vanish and not self.is_process_running(node):
            self._close_own_connections(node)
            await run_on_thread(self._container_addresses.prepare_start, self._found[node].id)
        await super()._start_container_again(node)

    # --- Services that are not nodes

    async def _add_other_replica(self, name: str, container: Any) -> None:
        self._others[name] = container["Id"]
        if container["State"]["Running"]:
            self._found[name] = describe_container(container)
            self._record_address(name, container)
            await self._save_log(name, container["Id"])  # for an error during the set-up

    async def _save_log(self, name: str, container: str) -> None:
        with suppress(OSError):
            self.get_log_path(name).parent.mkdir(exist_ok=True)
            self.get_log_path(name).write_bytes(await run_on_thread(self._read_output, container))

    def list_spared_services(self) -> Sequence[str]:
        """Return the running replicas that are not nodes."""
        return sorted(self._found.keys() - self.nodes)

    def _find_host(self, name: str) -> str:
        """Return the replica with this name, or a service's first one. Raises SetupError."""
        for host in (name, f"{name}-1"):
            if host in self._found:
                return host
        raise SetupError(
            f"{self._project.file} has no running service {name!r}; it has {', '.join(self._found)}"
        )

    def address(self, node: str) -> str:
        if (host := self._find_host(node)) not in self._addresses:
            raise SetupError(
                f"{self._project.file}: {host} has no address; put it on a network of the project"
            )
        return super().address(host)

    def get_log_path(self, node: str) -> Path:
        return self._directory / node / "log"

    def is_process_running(self, node: str) -> bool:
        return node in self._found if node in self._others else super().is_process_running(node)

    async def run(
        self, node: str, argv: Sequence[str], timeout: float = 10.0, user: str | None = None
    ) -> CommandResult:
        if (host := self._find_host(node)) in self.nodes:
            return await super().run(host, argv, timeout, user)
        async with self._starts.setdefault(host, asyncio.Lock()):
            if host not in self._other_hosts:
                end = await run_on_thread(self._start_supervisor, host)
                self._other_hosts[host] = NodeHandle(host, end.socket, lambda record: None)
        return await self._other_hosts[host].run(argv, {}, timeout, user)

    def _check_has_address(self, node: str) -> None:
        if (host := self._find_host(node)) in self.nodes:
            super()._check_has_address(host)
        self._contacted.add(host)

    async def close(self) -> None:
        try:
            while self._other_hosts:
                self._other_hosts.popitem()[1].close()
            others, self._others = self._others, {}
            for service, container in others.items():
                await self._save_log(service, container)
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
