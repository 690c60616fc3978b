"""Classifies every key of the Compose specification by what it can do outside a run.

`isolation` applies the table, and reports a key that it lacks. A key without a table of its own is judged
with all that it contains. Extensions (`x-`) are harmless, because Compose does not act on them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from enum import Enum, auto
from typing import Any, Literal, NamedTuple


class Treatment(Enum):
    """What a run does with a key."""

    HARMLESS = auto()
    """It stays."""
    REPLACED = auto()
    """It gets a private value: storage and networks in `isolation`, and names in `compose_file`."""
    REMOVED = auto()
    """The run does without it."""
    WATCHED = auto()
    """Other programs act on it, so it is removed with a note, unless it is shared (`labels`)."""
    REFUSED = auto()
    """The run does not start, unless it is shared."""
    PRIVILEGE = auto()
    """It stays with a note. It reaches nothing by itself, but a service could use it to change the host."""


def _list_values(value: Any) -> list[str]:
    values = value if isinstance(value, list) else [value]
    return ["true" if one is True else str(one) for one in values if one]


class Rule(NamedTuple):
    """A row of the table."""

    treatment: Treatment
    select: Callable[[Any], list[str]] = _list_values
    """Returns the parts of a value that are refused, or a privilege. The others are harmless."""
    shared_as: Literal["key", "device", "container", "network"] = "key"
    """What `--share` names to allow a refused value."""
    opens_network: bool = False
    """Whether a refused value leads to hosts outside the run."""


def _except(*harmless: str) -> Callable[[Any], list[str]]:
    """Return a selection of the values that begin with none of these."""
    return lambda value: [one for one in _list_values(value) if not one.startswith(harmless)]


_CONFINED_CAPABILITIES = """
    AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE MKNOD NET_ADMIN
    NET_BIND_SERVICE NET_BROADCAST NET_RAW SETFCAP SETGID SETPCAP SETUID SYS_CHROOT SYS_NICE SYS_PTRACE
    SYS_RESOURCE
"""
"""Docker's default capabilities, and those that act on the container's own namespaces and processes."""


def _select_capabilities(names: list[str]) -> list[str]:
    return [one for one in names if one.upper().removeprefix("CAP_") not in _CONFINED_CAPABILITIES.split()]


def _select_device_paths(devices: list[Any]) -> list[str]:
    sources = (one.partition(":")[0] if isinstance(one, str) else one["source"] for one in devices)
    return [one for one in sources if one.startswith("/")]  # any other is the CDI name of an accelerator


def _select_containers(sources: list[str]) -> list[str]:
    return [one.split(":")[1] for one in sources if one.startswith("container:")]


def _select_host_gateway(hosts: Any) -> list[str]:
    return ["host-gateway"] * ("host-gateway" in str(hosts))  # a list or a mapping, depending on the version


def _classify(rule: Rule, keys: str) -> dict[str, Rule]:
    return dict.fromkeys(keys.split(), rule)


_HARMLESS, _REPLACED, _REMOVED = map(Rule, (Treatment.HARMLESS, Treatment.REPLACED, Treatment.REMOVED))
_WATCHED, _PRIVILEGE = map(Rule, (Treatment.WATCHED, Treatment.PRIVILEGE))
_select_outside_namespace = _except("none", "private", "shareable", "service:")

KEYS: Mapping[str, Mapping[str, Rule]] = {
    "project": {
        **_classify(_HARMLESS, "configs include models networks secrets services version volumes"),
        "name": _REPLACED,
    },
    "services": {
        **_classify(
            _HARMLESS,
            """attach blkio_config build cap_drop command cpu_count cpu_percent cpu_period cpu_quota
            cpu_rt_period cpu_rt_runtime cpu_shares cpus cpuset depends_on deploy develop dns dns_opt
            dns_search domainname entrypoint expose extends external_links gpus group_add healthcheck hostname
            init isolation links mac_address mem_limit mem_reservation mem_swappiness memswap_limit networks
            oom_kill_disable oom_score_adj pids_limit platform post_start pre_start pre_stop pull_policy
            pull_refresh_after read_only restart runtime scale shm_size stdin_open stop_grace_period
            stop_signal storage_opt sysctls tmpfs tty ulimits user working_dir""",
        ),
        **_classify(_REPLACED, "configs container_name environment image secrets volumes"),
        # Compose has merged the files into `environment` and `labels`. The harness reads the engine's logs.
        **_classify(_REMOVED, "env_file label_file logging ports profiles"),
        **_classify(_WATCHED, "annotations labels"),
        **_classify(Rule(Treatment.REFUSED, _select_outside_namespace), "ipc pid"),
        "network_mode": Rule(Treatment.REFUSED, _select_outside_namespace, opens_network=True),
        "extra_hosts": Rule(Treatment.REFUSED, _select_host_gateway, opens_network=True),
        "models": Rule(Treatment.REFUSED, list, opens_network=True),
        "provider": Rule(Treatment.REFUSED, lambda provider: [provider["type"]], opens_network=True),
        "use_api_socket": Rule(Treatment.REFUSED),
        "devices": Rule(Treatment.REFUSED, _select_device_paths, "device"),
        "volumes_from": Rule(Treatment.REFUSED, _select_containers, "container"),
        **_classify(_PRIVILEGE, "cgroup_parent device_cgroup_rules privileged userns_mode uts"),
        "cap_add": Rule(Treatment.PRIVILEGE, _select_capabilities),
        "cgroup": Rule(Treatment.PRIVILEGE, _except("private")),
        "credential_spec": Rule(Treatment.PRIVILEGE, list),
        "security_opt": Rule(Treatment.PRIVILEGE, _except("no-new-privileges")),
    },
    "services.build": {
        **_classify(
            _HARMLESS,
            """additional_contexts args cache_from context dockerfile dockerfile_inline extra_hosts isolation
            no_cache no_cache_filter platforms provenance pull sbom secrets shm_size target ulimits""",
        ),
        "tags": _REPLACED,
        "cache_to": _REMOVED,
        "labels": _WATCHED,
        **_classify(_PRIVILEGE, "entitlements privileged"),
        "ssh": Rule(Treatment.PRIVILEGE, lambda keys: list(map(str, keys))),
        "network": Rule(Treatment.PRIVILEGE, _except("default", "none")),
    },
    "services.deploy": {
        **_classify(
            _HARMLESS,
            "endpoint_mode mode placement replicas resources restart_policy rollback_config update_config",
        ),
        "labels": _WATCHED,
    },
    **{
        f"services.{hook}": {
            **_classify(_HARMLESS, "command environment image per_replica user working_dir"),
            "privileged": _PRIVILEGE,
        }
        for hook in ("pre_start", "post_start", "pre_stop")
    },
    "services.networks": _classify(
        _HARMLESS,
        """aliases driver_opts gw_priority interface_name ipv4_address ipv6_address link_local_ips mac_address
        priority""",
    ),
    "services.volumes": {
        **_classify(_HARMLESS, "consistency image read_only target tmpfs volume"),
        **_classify(_REPLACED, "bind source type"),
    },
    "services.volumes.volume": {**_classify(_HARMLESS, "nocopy subpath"), "labels": _WATCHED},
    "networks": {
        **_classify(_HARMLESS, "attachable enable_ipv4 enable_ipv6 internal ipam"),
        **_classify(_REPLACED, "driver_opts external name"),
        "labels": _WATCHED,
        "driver": Rule(
            Treatment.REFUSED,
            lambda driver: [driver] * (driver not in ("bridge", "overlay")),
            "network",
            opens_network=True,
        ),
    },
    "networks.ipam": {
        **_classify(_HARMLESS, "config options"),
        "driver": Rule(Treatment.PRIVILEGE, _except("default")),
    },
    "volumes": {**_classify(_REPLACED, "driver driver_opts external name"), "labels": _WATCHED},
    # Without Swarm, these are only files in a container. `isolation` checks that `file` is no socket.
    "secrets": _classify(
        _HARMLESS, "driver driver_opts environment external file labels name template_driver"
    ),
    "configs": _classify(_HARMLESS, "content environment external file labels name template_driver"),
    "models": _classify(_HARMLESS, "context_size model name runtime_flags"),
}
"""The rule for each key, by the path of the mapping that has the key."""

_BY_NAME = ("services", "networks", "volumes", "secrets", "configs", "models", "services.networks")
"""The paths at which the user's own names come before the keys."""


class Entry(NamedTuple):
    """One key of a project."""

    section: str
    """The top-level key above it, or "project"."""
    owner: str
    """The name of its service, network, volume and so on."""
    path: str
    """The keys from the owner down to it, as in `deploy.labels`."""
    holder: dict[str, Any]
    """The mapping that has the key."""
    rule: Rule | None
    """None for an unknown key."""

    @property
    def key(self) -> str:
        return self.path.rpartition(".")[2]

    @property
    def subject(self) -> str:
        """The owner, as a sentence names it."""
        if self.section == "project":
            return "the project"
        return self.owner if self.section == "services" else f"{self.section[:-1]} {self.owner}"


def list_entries(model: dict[str, Any]) -> list[Entry]:
    """Return the keys of the output of `docker compose config`, with their rules."""
    entries = list(_walk("project", "", "", model))
    for section in filter(KEYS.__contains__, model):
        for owner, holder in model[section].items():
            entries += _walk(section, owner, "", holder)
    return entries


def _walk(section: str, owner: str, prefix: str, holder: Any) -> Iterator[Entry]:
    table = KEYS[f"{section}.{prefix}".rstrip(".")]
    for key, value in holder.items() if isinstance(holder, dict) else ():
        if value is None or key.startswith("x-"):
            continue
        yield Entry(section, owner, prefix + key, holder, table.get(key))
        if (path := f"{section}.{prefix}{key}") in KEYS:
            parts = value.values() if path in _BY_NAME else value if isinstance(value, list) else [value]
            for part in parts:
                yield from _walk(section, owner, f"{prefix}{key}.", part)
