"""Default implementations of the optional methods of `Cluster`."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, cast

from splitbrain.harness.faults.shape import Link, Shape
from splitbrain.harness.worlds.capabilities import CAPABILITIES
from splitbrain.harness.worlds.cluster import Cluster, CrashStep, DiskCondition
from splitbrain.harness.worlds.errors import InjectionError, SetupError
from splitbrain.harness.worlds.resources import ResourceLimits
from splitbrain.harness.worlds.skew import Skew


class BaseCluster:
    """A base class for clusters that support only some capabilities.

    Each optional fault method raises InjectionError until a subclass overrides it. `wipe` and
    `swap_disks_of_nodes` are implemented with shell commands, and `get_python_command` returns the harness's
    own interpreter.
    """

    def get_python_command(self, node: str) -> Sequence[str]:
        return [sys.executable]

    async def create_client_in_network(
        self, factory: Callable[..., Any], *arguments: Any, at: str | None = None
    ) -> Any:
        raise SetupError(f"{type(self).__name__} cannot {CAPABILITIES['clients']}")

    async def wipe(self, node: str) -> None:
        cluster = cast(Cluster, self)
        empty = ["sh", "-c", 'rm -rf -- "$0" && mkdir "$0"', f"{cluster.get_home_directory(node)}/data"]
        (await cluster.run(node, empty)).check()

    async def swap_disks_of_nodes(self, node: str, other: str) -> None:
        cluster = cast(Cluster, self)
        packed = {}
        for one in (node, other):
            packing = await cluster.run(
                one, ["tar", "--create", f"--directory={cluster.get_home_directory(one)}", "data"]
            )
            packed[one] = packing.check().stdout
        for one, content in ((node, packed[other]), (other, packed[node])):
            await cluster.write(one, "moved.tar", content)
            unpack = 'cd "$0" && mkdir moved && tar --extract --directory=moved --file=moved.tar'
            (await cluster.run(one, ["sh", "-c", unpack, cluster.get_home_directory(one)])).check()
        for one in (node, other):  # only after both copies exist, so that neither can be lost
            replace = 'cd "$0" && rm -rf data && mv moved/data data && rm -r moved moved.tar'
            (await cluster.run(one, ["sh", "-c", replace, cluster.get_home_directory(one)])).check()

    def on_violation(self, callback: Callable[[str], None]) -> None:
        """Ignore the callback: this world does not check invariants."""

    async def power_off(self, node: str) -> None:
        raise make_unsupported_error(self, "power")

    async def set_crash_point(
        self, node: str, step: CrashStep, record: str, sprung: Callable[[], None] | None = None
    ) -> None:
        raise make_unsupported_error(self, "flush trap" if record == "any" else "crash point")

    async def clear_crash_points(self, node: str) -> None:
        """Do nothing: this world has no crash points."""

    async def shape(self, links: Mapping[Link, Shape]) -> None:
        raise make_unsupported_error(self, "loss", "duplication", "delay")

    async def reset_tcp_connections(self, links: Iterable[Link]) -> int:
        raise make_unsupported_error(self, "resets")

    async def apply_resource_limits(self, node: str, scarcity: ResourceLimits) -> None:
        raise make_unsupported_error(self, "little processor", "little memory", "few descriptors")

    async def set_clock(self, node: str, skew: Skew) -> None:
        raise make_unsupported_error(self, "clock offset", "clock rate")

    async def read_clock(self, node: str) -> float | None:
        raise make_unsupported_error(self, "clock reading")

    async def set_disk_condition(self, node: str, condition: DiskCondition) -> None:
        raise make_unsupported_error(
            self, "slow disk", "stalled disk", "full disk", "failing disk", "read-only disk"
        )

    async def has_written_to_disk(self, node: str) -> bool:
        return True

    async def inject_bit_rot(self, node: str, record: str, files: Sequence[str] = ("**",)) -> str | None:
        raise make_unsupported_error(self, "rotten disk")

    async def inject_misdirected_write(
        self, node: str, record: str, files: Sequence[str] = ("**",)
    ) -> str | None:
        raise make_unsupported_error(self, "misdirected disk")


def make_unsupported_error(cluster: object, *capabilities: str) -> InjectionError:
    """Return an InjectionError saying that `cluster` does not support the given capabilities."""
    return InjectionError(
        f"{type(cluster).__name__} cannot {', '.join(CAPABILITIES[one] for one in capabilities)}"
    )
