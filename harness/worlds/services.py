"""What an application's services have in every world: replicas, dependencies and a restart policy."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Literal, Protocol, runtime_checkable

ALL_SERVICES = "*"
"""The value of `--services` that selects every service which keeps running."""


@runtime_checkable
class WorldWithServices(Protocol):
    """A world in which services find each other by name. The harness sets them before it opens a cluster."""

    services: Mapping[str, Sequence[str]]
    """The replicas of each service. Those that are not nodes get a host too."""


def name_replicas(service: str, count: int) -> list[str]:
    """Return the names of a service's replicas. A single one has no number."""
    return [service] if count == 1 else [f"{service}-{number + 1}" for number in range(count)]


@dataclass(frozen=True, slots=True)
class RestartPolicy:
    """When a service that has exited by itself starts again. The conditions are Docker's."""

    condition: Literal["no", "on-failure", "always"] = "no"
    attempts_max: int = 0
    """How many restarts may follow one start. 0 means no limit."""

    def covers(self, returncode: int | None, attempts: int) -> bool:
        """Return whether a process restarts after this exit code, if it has restarted `attempts` times."""
        if self.attempts_max and attempts >= self.attempts_max:
            return False
        return self.condition == "always" or (self.condition == "on-failure" and returncode != 0)


def parse_restart_policy(text: str) -> RestartPolicy:
    """Parse a value of Compose's key `restart`. Raises ValueError."""
    if text in ("always", "unless-stopped"):  # they differ only when the engine itself restarts
        return RestartPolicy("always")
    if match := re.fullmatch(r"on-failure(?::([0-9]{1,9}))?", text):
        return RestartPolicy("on-failure", int(match[1] or 0))
    if text != "no":
        raise ValueError(
            f'must be "no", "always", "unless-stopped", "on-failure" or "on-failure:N", not {text!r}'
        )
    return RestartPolicy()


@dataclass(frozen=True, slots=True)
class Supervision:
    """A replica's restart policy, and the hosts without which it may exit."""

    policy: RestartPolicy
    dependencies: frozenset[str]
    policy_remedy: str = ""
    """How the user sets a policy, as in 'set `restart = "always"` in app.toml'."""
    job_remedy: str = ""
    """How the user declares that it runs only once."""
    start_retries: int = 0
    """How often it starts again after a failure, whatever its policy, because its peers are starting."""


@runtime_checkable
class SupervisingCluster(Protocol):
    """A cluster whose processes can have a restart policy.

    No policy restarts a process between a fault that ends it, such as `kill`, and its next start.
    """

    def supervise(
        self, node: str, supervision: Supervision, start: Callable[[], Awaitable[None]] | None
    ) -> None:
        """Call `start` after each exit that the policy covers. None means that another program restarts.

        A later call changes only the supervision.
        """
        ...

    def get_supervision(self, node: str) -> Supervision | None: ...

    def will_restart(self, node: str) -> bool:
        """Return whether the node's process has exited by itself, and its policy covers that exit."""
        ...


@runtime_checkable
class ClusterWithStopSignals(Protocol):
    """A cluster whose `stop` can send another signal than SIGTERM, or than that of a container's image."""

    def set_stop_signal(self, node: str, name: str) -> None:
        """Make `stop` send the signal with this name, such as "SIGINT"."""
        ...


def close_dependencies(direct: Mapping[str, Set[str]]) -> dict[str, set[str]]:
    """Return what each service needs, directly or through others. `direct` has an entry for each service."""
    closed = {}
    for name in direct:
        found, pending = {name}, [name]
        while pending:
            new = (direct[pending.pop()] & direct.keys()) - found
            found |= new
            pending += new
        closed[name] = found - {name}
    return closed


def find_named_services(texts: Iterable[str], services_by_host: Mapping[str, str]) -> set[str]:
    """Return the services whose host names, in lower case, are words of a command or a variable's value."""
    words = {word for text in texts for word in re.findall(r"\w(?:[\w.-]*\w)?", text.lower())}
    return {services_by_host[word] for word in words & services_by_host.keys()}
