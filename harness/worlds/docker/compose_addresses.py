"""Chooses the addresses at which a Compose project's containers restart.

Docker gives a restarted container the lowest free address, which is often but not always its old one. It
accepts another choice only on a network whose subnet was given at its creation. So a run that needs to choose
creates the project's networks itself, with the subnets that Docker would have taken.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping
from ipaddress import ip_network
from typing import Any

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker.engine import RUN, Engine

_ATTEMPTS = 5
"""Another program may take a subnet in the moment in which it is free."""
_ENDPOINT_SETTINGS = ("Aliases", "DriverOpts", "GwPriority", "Links")


class ContainerAddresses:
    """The addresses that a run's containers are to have on the run's own networks. Thread-safe.

    Methods block, and raise SetupError.
    """

    def __init__(self, engine: Engine, run: str) -> None:
        self._engine = engine
        self._run = run
        self._lock = threading.Lock()
        self._planned: dict[str, dict[str, str]] = {}
        """Each container's address by the network's name."""
        self._used: list[str] = []
        """The addresses that have been planned, with the latest one last."""
        self._mac_addresses: dict[tuple[str, str], str] = {}
        """Those that the project sets, by container and network. Docker may derive others from the IP."""

    def create_networks(self, model: Mapping[str, Any]) -> None:
        """Create the model's networks that have no subnet, and make the model refer to them."""
        networks = model.get("networks", {})
        for key, network in networks.items():
            if not (network.get("external") or (network.get("ipam") or {}).get("config")):
                name = f"{model['name']}_{key}"
                self._create_network(name, network)
                networks[key] = {"name": name, "external": True}

    def _create_network(self, name: str, network: Mapping[str, Any]) -> None:
        api = self._engine.api
        settings = {key: network.get(key) for key in ("driver", "internal", "labels", "enable_ipv6")}
        settings["options"] = {key: str(value) for key, value in network.get("driver_opts", {}).items()}
        for attempts_left in reversed(range(_ATTEMPTS)):
            try:
                with self._engine.translate_errors("make a network"):
                    draft = api.create_network(name, **settings)["Id"]
                    chosen = api.inspect_network(draft)["IPAM"]
                    api.remove_network(draft)
                    api.create_network(name, ipam=chosen, **settings)
                    return
            except SetupError:
                if not attempts_left:
                    raise

    def add_container(self, container: str, service: Mapping[str, Any]) -> None:
        """Note the addresses of a running container, which it keeps until `move`. `service` is its model."""
        api = self._engine.api
        parts = filter(None, (service, *service.get("networks", {}).values()))
        configured = {
            part["mac_address"].lower().replace("-", ":") for part in parts if "mac_address" in part
        }
        with self._lock, self._engine.translate_errors("read a container's addresses"):
            endpoints = api.inspect_container(container)["NetworkSettings"]["Networks"].items()
            self._mac_addresses |= {
                (container, name): one["MacAddress"]
                for name, one in endpoints
                if one["MacAddress"] in configured
            }
            self._planned[container] = {
                name: endpoint["IPAddress"]
                for name, endpoint in endpoints
                if endpoint["IPAddress"] and (api.inspect_network(name)["Labels"] or {}).get(RUN) == self._run
            }
            self._used += self._planned[container].values()

    def move(self, container: str) -> Mapping[str, str]:
        """Choose new addresses for the container's next start, and return them by network."""
        with self._lock, self._engine.translate_errors("choose a new address"):
            planned = self._planned[container]
            for name in planned:
                planned[name] = self._take_free_address(self._engine.api.inspect_network(name))
            return dict(planned)

    def prepare_start(self, container: str) -> None:
        """Give a stopped container its addresses, or new ones if a container that is no node has them now."""
        api = self._engine.api
        with self._lock, self._engine.translate_errors("set a container's address"):
            found, planned = api.inspect_container(container), self._planned[container]
            if found["State"]["Running"]:
                return
            for name in planned:
                network, endpoint = api.inspect_network(name), found["NetworkSettings"]["Networks"][name]
                if planned[name] in _list_taken_addresses(network, container):
                    planned[name] = self._take_free_address(network)
                configured = endpoint.get("IPAMConfig") or {}
                if configured.get("IPv4Address") == planned[name]:
                    continue
                settings = {key: endpoint[key] for key in _ENDPOINT_SETTINGS if key in endpoint}
                settings["IPAMConfig"] = {**configured, "IPv4Address": planned[name]}
                settings["MacAddress"] = self._mac_addresses.get((container, name), "")
                api.disconnect_container_from_network(container, name)
                # The SDK's own method cannot pass all settings.
                request = {"Container": container, "EndpointConfig": settings}
                api._raise_for_status(api._post_json(api._url("/networks/{0}/connect", name), data=request))

    def _take_free_address(self, network: Mapping[str, Any]) -> str:
        """Return a new address from the subnet's end, far from Docker's own choices, or the oldest one."""
        pool = next(one for one in network["IPAM"]["Config"] if "." in one["Subnet"])
        subnet = ip_network(pool["Subnet"], strict=False)
        taken = {pool.get("Gateway") or str(subnet[1]), *(pool.get("AuxiliaryAddresses") or {}).values()}
        taken |= _list_taken_addresses(network)
        taken.update(address for planned in self._planned.values() for address in planned.values())
        count = min(subnet.num_addresses - 2, len(taken) + len(self._used) + 1)
        last_addresses = (str(subnet[-2 - number]) for number in range(count))
        free = [address for address in last_addresses if address not in taken]
        if not free:
            raise SetupError(f"the subnet {subnet} has no free address; give its network a larger one")
        last_uses = {address: number for number, address in enumerate(self._used)}
        self._used.append(min(free, key=lambda address: last_uses.get(address, -1)))
        return self._used[-1]


def _list_taken_addresses(network: Mapping[str, Any], ignored_container: str = "") -> set[str]:
    containers = (network.get("Containers") or {}).items()
    return {one["IPv4Address"].partition("/")[0] for name, one in containers if name != ignored_container}
