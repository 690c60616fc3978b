"""Reads a Compose file with Docker's own Compose, and adapts its project to one run.

A run's project must disturb neither another run nor the user's own copy of the stack. So it publishes no
ports, and its containers, networks and volumes get names of their own. The names that they had stay valid
as host names. `isolation` replaces its storage and its networks, and drops its labels.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from difflib import get_close_matches
from functools import cache, cached_property
from pathlib import Path
from typing import Any, NamedTuple

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker.compose_config import run_with_limits
from splitbrain.harness.worlds.docker.compose_networks import close_networks, warn_of_outside_hosts
from splitbrain.harness.worlds.docker.compose_sources import Sources, find_sources
from splitbrain.harness.worlds.docker.engine import IMAGE, OPT_OUT, RUN
from splitbrain.harness.worlds.docker.isolation import Isolation
from splitbrain.harness.worlds.node.assertion_files import build_sdk_environment
from splitbrain.harness.worlds.services import ALL_SERVICES, name_replicas

_ASSERTIONS_MOUNT = "/splitbrain-assertions"


class Replica(NamedTuple):
    """One container of a service. Compose numbers them from 1."""

    service: str
    number: int


@dataclass(frozen=True)
class Project:
    """A Compose project, with its variables, includes and relative paths resolved."""

    file: str
    """The Compose file, several of them or their directory, as the user named it."""
    model: Mapping[str, Any]
    """The output of `docker compose config`."""
    share: Sequence[str] = ()
    """The user's resources that the run may use in place."""
    secret_variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The run's settings from which secrets and configs are made. Compose reads those only at the start."""
    is_closed: bool = False
    """Whether egress is denied."""

    @cached_property
    def files(self) -> Sequence[Path]:
        return find_sources(self.file).files

    @property
    def directory(self) -> Path:
        return self.files[0].parent

    @property
    def services(self) -> Mapping[str, Any]:
        found: Mapping[str, Any] = self.model.get("services") or {}
        return found

    def select_nodes(self, services: str | None) -> dict[str, Replica]:
        """Return the container of each node, by the node's name. Raises SetupError.

        `services` is the value of `--services`. A node has the name of its service, and a number if the
        service has several replicas.
        """
        nodes: dict[str, Replica] = {}
        for name in self._list_node_services(services):
            if (mode := self.services[name].get("network_mode")) is not None:
                raise SetupError(
                    f"{self.file}: the links of {name} cannot be cut, because it has `network_mode: {mode}`; "
                    "put it on a network of the project"
                )
            if not (replicas := self.list_replicas(name)):
                raise SetupError(f"{self.file}: {name} has no replicas; leave it out of --services")
            nodes |= replicas
        return nodes

    def list_replicas(self, service: str) -> dict[str, Replica]:
        """Return a service's containers by their names in a run."""
        names = name_replicas(service, _count_replicas(self.services[service]))
        return {name: Replica(service, number) for number, name in enumerate(names, 1)}

    def explain_unfit_services(self) -> dict[str, str]:
        """Return why services cannot get faults, by their names."""
        reasons = {}
        for name, service in self.services.items():
            if "network_mode" in service:
                reasons[name] = "has no network of its own"
            if not _count_replicas(service):
                reasons[name] = "has no replicas"
            for other, dependency in service.get("depends_on", {}).items():
                # An optional dependency may be absent, because of its profile.
                if other in self.services and dependency.get("condition") == "service_completed_successfully":
                    reasons[other] = "runs once"
        return reasons

    def list_replicas_with_fixed_addresses(self) -> list[str]:
        """Return the replicas of the services that the file gives an address, or a shared network."""
        names = {one.removeprefix("network:") for one in self.share}
        networks = self.model.get("networks", {}).items()
        shared = {key for key, one in networks if one.get("external") and names & {key, one.get("name")}}
        fixed: list[str] = []
        for name, service in self.services.items():
            keys = {key for attachment in service.get("networks", {}).values() for key in attachment or ()}
            if keys & {"ipv4_address", "ipv6_address"} or shared.intersection(service.get("networks", ())):
                fixed += self.list_replicas(name)
        return fixed

    def has_one_image(self, services: Iterable[str]) -> bool:
        """Return whether these services all have the same image, or the same build."""
        chosen = (self.services[name] for name in services)
        return len({json.dumps([one.get("image"), one.get("build")]) for one in chosen}) == 1

    def _list_node_services(self, services: str | None) -> Sequence[str]:
        known = ", ".join(self.services)
        if services == ALL_SERVICES:
            unfit = self.explain_unfit_services()
            return [name for name in self.services if name not in unfit] or list(self.services)
        if services is None:
            if not self.has_one_image(self.services):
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

    def isolate(self) -> Isolation:
        """Return the project without the user's data and networks. Raises SetupError."""
        return Isolation(self.file, self.directory, self.model, self.share, is_closed=self.is_closed)

    def list_warnings(self) -> list[str]:
        """Return a sentence for each host outside the project that a service's variables name, and for
        each hook that this machine's Compose skips."""
        skipped_hooks = [
            f"{name}: `{hook}` does not run, because it needs Docker Compose 2.30 or later"
            for name, service in self.services.items()
            for hook in ("post_start", "pre_stop")
            if service.get(hook) and not _has_hooks()
        ]
        return [*warn_of_outside_hosts(self.model, is_closed=self.is_closed), *skipped_hooks]

    def list_outside_storage(self) -> list[str]:
        """Return the paths and the names of volumes outside the project to which its services can write."""
        return self.isolate().shared_storage

    def find_shared_resource(self) -> str | None:
        """Describe something that two runs of the project would share, or return None if there is nothing."""
        if storage := self.list_outside_storage():
            return f"it can write to {storage[0]}"
        if self.share:
            return f"it shares {self.share[0]}"
        for name, network in (self.model.get("networks") or {}).items():
            if (network.get("ipam") or {}).get("config"):
                return f"the network {name} has fixed addresses"
        return None

    def adapt_to_run(
        self, run: str, assertions: Mapping[str, Path], isolation: Isolation | None = None
    ) -> dict[str, Any]:
        """Return the project's model for the run called `run`.

        `assertions` has, by service, the directory into which its Antithesis SDK is to write. `isolation` is
        the result of `isolate`, with its mounts redirected to the copies. Its model is changed in place.
        """
        isolation = isolation or self.isolate()
        model = isolation.model
        model["name"] = format_project_name(run)
        self._rename_built_images(model["services"])
        for name, service in model["services"].items():
            self._adapt_service(name, service)
            opt_out = OPT_OUT if name in isolation.hidden else {}
            service["labels"] = {**service.get("labels", {}), **opt_out, RUN: run}
            if name in assertions:
                source = str(assertions[name]).replace("$", "$$")
                mount = {"type": "bind", "source": source, "target": _ASSERTIONS_MOUNT}
                service["volumes"] = [*service.get("volumes", ()), mount]
                output = build_sdk_environment(_ASSERTIONS_MOUNT)
                service["environment"] = {**service.get("environment", {}), **output}
        for resource in [*model.get("networks", {}).values(), *model.get("volumes", {}).values()]:
            if not resource.get("external"):
                resource["labels"] = {**resource.get("labels", {}), RUN: run}
        if self.is_closed:
            close_networks(model, run)
        return model

    def _adapt_service(self, name: str, service: dict[str, Any]) -> None:
        former_name = service.pop("container_name", f"{self.model['name']}-{name}-1")
        for network, attachment in (
            service.get("networks", {}).items() if _count_replicas(service) == 1 else ()
        ):
            aliases = [*(attachment or {}).get("aliases", ()), former_name]
            service["networks"][network] = {**(attachment or {}), "aliases": aliases}

    def _rename_built_images(self, services: Mapping[str, Any]) -> None:
        """Name each image after how it is built.

        Otherwise a run would replace the user's own image with the present state of its sources, or leave an
        image behind each time.
        """
        for name, service in services.items():
            if "build" not in service:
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
                return [os.path.abspath(program), *words]
    raise SetupError(
        "--compose needs Docker Compose 2 or later: install Docker's docker-compose-plugin, or put "
        "conda-forge's docker-compose on PATH"
    )


def _has_hooks() -> bool:
    """Return whether Compose runs lifecycle hooks. Debian's 2.26 accepts their keys, and ignores them."""
    done = subprocess.run([*find_compose_command(), "version", "--short"], capture_output=True, check=False)
    version = re.match(rb"v?(\d+)\.(\d+)", done.stdout)
    return version is None or (int(version[1]), int(version[2])) >= (2, 30)


def read_project(
    file: str,
    variables: Mapping[str, str],
    services: str | None = None,
    share: str | None = None,
    egress: str | None = None,
) -> Project:
    """Read and validate a Compose project, without contacting the engine. Raises SetupError.

    `variables` override the environment in the files' `${NAME}` expressions. The other arguments are the
    values of the options. As in Compose, a service that is named runs whatever its profiles are.
    """
    sources = find_sources(file)
    versions = tuple(one.stat().st_mtime_ns for one in sources.files)
    environment = tuple({**os.environ, **variables}.items())

    def read(*arguments: str) -> str:
        return _run_compose(file, sources, versions, environment, arguments)

    model = json.loads(read("config", "--format=json"))
    active = list(model.get("services") or ())
    absent = set(_split_list(services)).difference(active, [ALL_SERVICES])
    if absent and (inactive := absent.intersection(read("--profile=*", "config", "--services").split())):
        model = json.loads(read("config", "--format=json", "--", *active, *sorted(inactive)))
    if not model.get("services"):
        raise SetupError(f"{file}: it has no services; set COMPOSE_PROFILES if they all have profiles")
    named = {one.get("environment") for key in ("secrets", "configs") for one in model.get(key, {}).values()}
    secret_variables = {name: value for name, value in variables.items() if name in named}
    return Project(file, model, _split_list(share), secret_variables, egress != "allow")


def _split_list(text: str | None) -> list[str]:
    return list(filter(None, map(str.strip, (text or "").split(","))))


@cache
def _run_compose(
    file: str,
    sources: Sources,
    modified_ns: tuple[int, ...],
    environment: tuple[tuple[str, str], ...],
    arguments: tuple[str, ...],
) -> str:
    files = [] if sources.found_in else [f"--file={one}" for one in sources.files]
    command = [*find_compose_command(), *files, *arguments]
    return run_with_limits(file, command, sources.found_in, dict(environment))
