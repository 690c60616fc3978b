"""Reads a Compose file with Docker's own Compose, and adapts its project to one run.

A run's project must disturb neither another run nor the user's own copy of the stack. So it publishes no
ports, and its containers, networks and volumes get names of their own. The names that they had stay valid
as host names.
"""

from __future__ import annotations

import copy
import hashlib
import json
import os
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from splitbrain.harness.worlds import ASSERTIONS_VARIABLE, SetupError
from splitbrain.harness.worlds.docker.engine import IMAGE, RUN

ASSERTIONS_FILE = "current.jsonl"
_ASSERTIONS_MOUNT = "/splitbrain-assertions"
_CONFIG_SECONDS = 60.0
_NOT_STORAGE = ("/etc/", "/run/", "/var/run/", "/dev/", "/sys/", "/proc/")


class Replica(NamedTuple):
    """One container of a service. Compose numbers them from 1."""

    service: str
    number: int


@dataclass(frozen=True)
class Project:
    """A Compose project, with its variables, includes and relative paths resolved."""

    file: str
    """The Compose file, as the user named it."""
    model: Mapping[str, Any]
    """The output of `docker compose config`."""
    has_variables: bool
    """Whether the run's settings have overridden any of the file's variables."""

    @property
    def directory(self) -> Path:
        return Path(self.file).absolute().parent

    @property
    def services(self) -> Mapping[str, Any]:
        found: Mapping[str, Any] = self.model.get("services") or {}
        return found

    def select_nodes(self, services: str | None) -> dict[str, Replica]:
        """Return the container of each node, by the node's name. Raises SetupError.

        `services` is the value of `--services`. A node has the name of its service, and a number if the
        service has several replicas.
        """
        nodes = {}
        for name in self._list_node_services(services):
            if (mode := self.services[name].get("network_mode")) is not None:
                raise SetupError(
                    f"{self.file}: the links of {name} cannot be cut, because it has `network_mode: {mode}`; "
                    "put it on a network of the project"
                )
            count = _count_replicas(self.services[name])
            if count == 0:
                raise SetupError(f"{self.file}: {name} has no replicas; leave it out of --services")
            for number in range(1, count + 1):
                nodes[name if count == 1 else f"{name}-{number}"] = Replica(name, number)
        return nodes

    def _list_node_services(self, services: str | None) -> Sequence[str]:
        known = ", ".join(self.services)
        if services is None:
            sources = {json.dumps([one.get("image"), one.get("build")]) for one in self.services.values()}
            if len(sources) != 1:
                raise SetupError(f"{self.file}: say which services are nodes with --services; it has {known}")
            return list(self.services)
        names = [name.strip() for name in services.split(",")]
        for name in names:
            if name not in self.services:
                near = get_close_matches(name, self.services, 1)
                hint = f" (did you mean {near[0]}?)" if near else ""
                raise SetupError(f"{self.file} has no service {name!r}{hint}; it has {known}")
            if names.count(name) > 1:
                raise SetupError(f"--services={services}: names {name} twice")
        return names

    def list_outside_storage(self) -> list[str]:
        """Return the paths and the names of volumes outside the project to which its services can write."""
        found = []
        for service in self.services.values():
            for mount in (one for one in service.get("volumes") or () if not one.get("read_only")):
                source = mount.get("source", "")
                volume = (self.model.get("volumes") or {}).get(source) or {}
                device = (volume.get("driver_opts") or {}).get("device", "tmpfs")
                if mount["type"] == "bind" and not source.startswith(_NOT_STORAGE):
                    found.append(source)
                elif volume.get("external") or device != "tmpfs":
                    found.append(volume["name"] if volume.get("external") else device)
        return list(dict.fromkeys(found))

    def find_shared_resource(self) -> str | None:
        """Describe something that two runs of the project would share, or return None if there is nothing."""
        if storage := self.list_outside_storage():
            return f"it can write to {storage[0]}"
        for name, service in self.services.items():
            if service.get("network_mode") == "host":
                return f"{name} uses the host's network"
        for name, network in (self.model.get("networks") or {}).items():
            if (network.get("ipam") or {}).get("config"):
                return f"the network {name} has fixed addresses"
        return None

    def adapt_to_run(self, run: str, assertions: Mapping[str, Path]) -> dict[str, Any]:
        """Return the project's model for the run called `run`.

        `assertions` has, by service, the directory into which its Antithesis SDK is to write.
        """
        model = copy.deepcopy(dict(self.model))
        model["name"] = format_project_name(run)
        self._rename_built_images(model["services"])
        for name, service in model["services"].items():
            self._adapt_service(name, service)
            service["labels"] = {**service.get("labels", {}), RUN: run}
            if name in assertions:
                source = str(assertions[name]).replace("$", "$$")
                mount = {"type": "bind", "source": source, "target": _ASSERTIONS_MOUNT}
                service["volumes"] = [*service.get("volumes", ()), mount]
                output = {ASSERTIONS_VARIABLE: f"{_ASSERTIONS_MOUNT}/{ASSERTIONS_FILE}"}
                service["environment"] = {**service.get("environment", {}), **output}
        for network in model.get("networks", {}).values():
            network.pop("external", None)  # its DNS would mix the run's containers with the user's own
        for resource in [*model.get("networks", {}).values(), *model.get("volumes", {}).values()]:
            if not resource.get("external"):
                resource.pop("name", None)
                resource["labels"] = {**resource.get("labels", {}), RUN: run}
        return model

    def _adapt_service(self, name: str, service: dict[str, Any]) -> None:
        for key in ("ports", "profiles", "logging"):  # the harness reads the engine's own logs
            service.pop(key, None)
        former_name = service.pop("container_name", f"{self.model['name']}-{name}-1")
        for network, attachment in (
            service.get("networks", {}).items() if _count_replicas(service) == 1 else ()
        ):
            aliases = [*(attachment or {}).get("aliases", ()), former_name]
            service["networks"][network] = {**(attachment or {}), "aliases": aliases}

    def _rename_built_images(self, services: Mapping[str, Any]) -> None:
        """Name each image after how it is built, unless building it is just what the user's Compose would do.

        Otherwise each run would leave an image behind, and runs with other build arguments would replace each
        other's image, or the user's own.
        """
        for name, service in services.items():
            if "build" not in service or (
                "image" in service and not (self.has_variables and "args" in service["build"])
            ):
                continue
            digest = hashlib.sha256(json.dumps([name, service["build"]], sort_keys=True).encode()).hexdigest()
            former, service["image"] = service.get("image"), f"splitbrain-compose:{digest[:12]}"
            service["build"] |= {"tags": [], "labels": {**service["build"].get("labels", {}), IMAGE: ""}}
            for other in services.values():
                if "build" not in other and other.get("image") == former:
                    other["image"] = service["image"]


def format_project_name(run: str) -> str:
    return f"splitbrain-{run}"


def _count_replicas(service: Mapping[str, Any]) -> int:
    return int(service.get("scale", (service.get("deploy") or {}).get("replicas", 1)))


def find_compose_command() -> Sequence[str]:
    """Return the command that runs Compose v2 or later. Raises SetupError."""
    return _find_compose_command(os.environ.get("PATH", os.defpath))


@cache
def _find_compose_command(path: str) -> Sequence[str]:
    for name, *words in (("docker", "compose"), ("docker-compose",)):
        if (program := shutil.which(name, path=path)) is not None:
            done = subprocess.run([program, *words, "version", "--short"], capture_output=True, check=False)
            if done.returncode == 0 and not done.stdout.startswith(b"1."):
                return [program, *words]
    raise SetupError(
        "--compose needs Docker Compose 2 or later: install Docker's docker-compose-plugin, or put "
        "conda-forge's docker-compose on PATH"
    )


def read_project(file: str, variables: Mapping[str, str]) -> Project:
    """Read and validate a Compose file, without contacting the engine. Raises SetupError.

    `variables` override the environment in the file's `${NAME}` expressions.
    """
    path = Path(file)
    if not path.is_file():
        raise SetupError(f"--compose={file}: there is no such file")
    return _read_project(file, path.resolve(), path.stat().st_mtime_ns, tuple(variables.items()))


@cache
def _read_project(file: str, path: Path, modified_ns: int, variables: tuple[tuple[str, str], ...]) -> Project:
    command = [*find_compose_command(), f"--file={os.path.abspath(file)}", "config", "--format=json"]
    try:
        done = subprocess.run(
            command,
            env={**os.environ, **dict(variables)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_CONFIG_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise SetupError(f"{file}: Compose has not read it within {_CONFIG_SECONDS:g} s") from None
    if done.returncode:
        lines = [
            line for line in done.stderr.decode(errors="replace").splitlines() if "level=warn" not in line
        ]
        raise SetupError(f"{file}: Compose rejects it: {' '.join(map(str.strip, lines)).strip()}")
    project = Project(file, json.loads(done.stdout), bool(variables))
    for name, service in project.services.items():
        if any(one.startswith("container:") for one in service.get("volumes_from") or ()):
            raise SetupError(
                f"{file}: {name} takes the volumes of a container outside the project; give it its own"
            )
    if not project.services:
        raise SetupError(f"{file}: it has no services; set COMPOSE_PROFILES if they all have profiles")
    return project
