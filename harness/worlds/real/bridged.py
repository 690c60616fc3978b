"""The link faults of the worlds whose nodes share a bridge: `netns` and `docker`."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from splitbrain.harness.worlds import InjectionError, Link, Shape
from splitbrain.harness.worlds.real.control import ControlChannel, encode_shapes, to_numbered_links
from splitbrain.harness.worlds.real.disk_faults import DiskFaultCluster


class BridgedCluster(DiskFaultCluster):
    """A cluster in which one helper process, the hub, cuts and shapes all links."""

    _hub: ControlChannel | None = None

    async def cut(self, links: Iterable[Link]) -> None:
        numbered = to_numbered_links(links, self._number_link_ends())
        ports = list(self._probe_ports.values())
        await self._send_request_to_hub({"op": "cut", "links": numbered, "probe ports": ports})

    async def count_dropped_packets(self) -> int:
        return int(await self._get_hub().send_request_for_result({"op": "dropped"}))

    async def shape(self, links: Mapping[Link, Shape]) -> None:
        encoded = encode_shapes(self._scale_shapes_to_real_time(links), self._number_link_ends())
        await self._send_request_to_hub({"op": "shape", "shapes": encoded})

    async def _send_request_to_hub(self, message: Mapping[str, Any], fds: Sequence[int] = ()) -> list[int]:
        return await self._get_hub().request(message, fds)

    def _get_hub(self) -> ControlChannel:
        if self._hub is None:
            raise InjectionError("the world is closed")
        return self._hub
