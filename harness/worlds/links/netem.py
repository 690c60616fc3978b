"""Shapes outgoing packets with netem, the kernel's network emulator, through iproute2's `tc`.

Not every kernel has netem. An interface gets a default queue, and one queue per shape. A shape with a rate or
jitter gets one queue per link, because its packets wait for each other. Packets are assigned to queues by the
bridge's rules (`links.bridge`) or by filters (`ssh.shaping`).

Queues that another program installed are never touched: an interface that has any refuses ours. Removing a
queue drops the packets in it, like pulling a cable.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import tempfile
import zlib
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.faults.shape import Shape
from splitbrain.harness.worlds.shapes import QUEUE_SECONDS

SHAPES_MAX = 15
"""The most shapes per interface: sch_prio has 16 bands, and one is the default queue."""
_PACKETS_MAX = 100_000
"""The packet limit of a queue. It is high because overflow would cause loss that no fault asked for."""
_PACKETS_MIN, _PACKET_BYTES = 10, 1500
"""The smallest queue of a rate-limited link, and the assumed packet size: netem counts packets, not bytes."""
_ANY_RATE = "100gbit"
_TABLE_ENTRIES = 4096
"""The number of entries in a delay distribution table. The kernel draws one for each packet."""
_DEVIATIONS, _UNIT = 4, 8192
"""The range of a distribution table in standard deviations, and the table value of one deviation."""


def find_tc() -> str | None:
    """Return the path of `tc`, which is often outside an ordinary user's PATH."""
    return shutil.which("tc") or shutil.which("tc", path="/usr/local/sbin:/usr/sbin:/sbin")


def explain_why_unavailable() -> str | None:
    """Return why netem is unavailable, or None if it works.

    Call this only in a private network namespace, because the test installs a queue on the loopback
    interface.
    """
    if find_tc() is None:
        return "tc (package iproute2) is not installed"
    return None if is_supported_on("lo") else "the kernel has no netem"


def is_supported_on(interface: str) -> bool:
    """Return whether a netem queue can be installed on the interface."""
    queues = NetemQueues(make_qdisc_handle("try"))
    queues.add(interface, {"latency_ms": 1.0}, "")
    try:
        queues.install()
    except OSError:
        return False
    remove_queues(queues.handle)
    return True


def make_qdisc_handle(name: str) -> str:
    """Hash `name` to a qdisc handle for `tc`.

    The same name always gives the same handle, so that the queues can be found and removed later.
    """
    return f"{zlib.crc32(name.encode()) % 0x7FFF + 1:x}"


def get_default_class_id(handle: str) -> str:
    """Return the `tc` class id of the default queue, which passes packets without loss or delay."""
    return f"{handle}:1"


class NetemQueues:
    """A set of netem queues for one or more interfaces, built with `add` and then installed with
    `install`."""

    def __init__(self, handle: str) -> None:
        self.handle = handle
        self.interfaces: dict[str, list[tuple[Shape, str]]] = {}
        """The queues of each interface, as (shape, link). The link is "" for a shared queue."""

    def add(self, interface: str, fields: Mapping[str, Any], link: str) -> str:
        """Add a queue for one link on `interface`, and return its `tc` class id. `install` puts it into
        effect.

        `fields` describes the queue's loss, delay and so on, as keyword arguments of `worlds.Shape`. Links
        with equal shapes share a queue. With a rate limit or jitter, each distinct `link` gets its own queue
        instead.
        """
        shape = Shape(**fields)
        wanted = shape, link if shape.rate_kbit or shape.jitter_ms else ""
        shapes = self.interfaces.setdefault(interface, [])
        if wanted not in shapes:
            shapes.append(wanted)
        return f"{self.handle}:{shapes.index(wanted) + 2:x}"

    def install(self, filters: Sequence[str] = ()) -> None:
        """Install the queues in the kernel, in place of any earlier ones that have the same qdisc handle.

        `filters` are additional `tc` commands to run. Raises OSError on failure, and then leaves no queue
        installed.
        """
        remove_queues(self.handle)
        try:
            _run_tc([*self._generate_tc_commands(), *filters])
        except OSError:
            remove_queues(self.handle)
            raise

    def _generate_tc_commands(self) -> Iterator[str]:
        for interface, shapes in self.interfaces.items():
            if len(shapes) > SHAPES_MAX:
                raise OSError(f"{interface} can have {SHAPES_MAX} shapes at a time, and not {len(shapes)}")
            add = f"qdisc add dev {interface}"
            bands = f"bands {len(shapes) + 1} priomap {' '.join(['0'] * 16)}"
            yield f"{add} root handle {self.handle}: prio {bands}"
            yield f"{add} parent {get_default_class_id(self.handle)} pfifo limit {_PACKETS_MAX}"
            for number, (shape, _) in enumerate(shapes, 2):
                yield f"{add} parent {self.handle}:{number:x} netem {_format_netem_arguments(shape)}"


def remove_queues(handle: str) -> None:
    """Remove the netem queues with the qdisc handle `handle` from all interfaces. Raises OSError."""
    while interfaces := _find_interfaces_with_qdisc(handle):
        try:
            _run_tc([f"qdisc del dev {interface} root" for interface in sorted(interfaces)])
        except OSError:
            if (
                _find_interfaces_with_qdisc(handle) == interfaces
            ):  # retry only if an interface vanished meanwhile
                raise


def _find_interfaces_with_qdisc(handle: str) -> set[str]:
    """Return the network interfaces that have a qdisc with the given handle."""
    if (tc := find_tc()) is None:
        return set()
    output = subprocess.run([tc, "-json", "qdisc", "show"], capture_output=True, check=False).stdout
    return {one["dev"] for one in json.loads(output or b"[]") if one["handle"] == f"{handle}:"}


def _format_netem_arguments(shape: Shape) -> str:
    """Return the `tc` arguments that make netem apply the loss, delay and other impairments in `shape`.

    Raises OSError for a combination that netem does not support. netem applies each impairment independently,
    so a packet may be both delayed and duplicated.
    """
    if shape.is_held_or_trickling:
        raise OSError("netem cannot hold packets")
    limit, arguments = _PACKETS_MAX, f"loss {shape.lost:.4%} duplicate {shape.twice:.4%}"
    if shape.corrupted:
        arguments += f" corrupt {shape.corrupted:.4%}"
    late = shape.late if shape.delay_ms_max else 0.0
    if (shape.rate_kbit or shape.jitter_ms) and (late or shape.twice):
        raise OSError("netem cannot combine late or duplicated packets with a rate limit or jitter")
    if late:
        # netem accepts a distribution table only with a nonzero delay.
        deviation = shape.delay_ms_max / _DEVIATIONS
        arguments += f" delay {max(shape.latency_ms, 0.001):.3f}ms {deviation:.3f}ms"
        arguments += f" distribution {_format_delay_table_name(late)}"
    elif shape.jitter_ms:
        half = shape.jitter_ms / 2  # without a table, the delay is uniform within +/- half
        arguments += f" delay {shape.latency_ms + half:.3f}ms {half:.3f}ms"
    elif shape.latency_ms:
        arguments += f" delay {shape.latency_ms:.3f}ms"
    if shape.rate_kbit:
        waiting_seconds = QUEUE_SECONDS + (shape.latency_ms + shape.jitter_ms) / 1000
        limit = max(_PACKETS_MIN, round(shape.rate_kbit * 1000 / 8 / _PACKET_BYTES * waiting_seconds))
        arguments += f" rate {shape.rate_kbit:.3f}kbit"
    elif shape.jitter_ms:
        arguments += f" rate {_ANY_RATE}"  # netem preserves packet order only if a rate is set
    return f"limit {limit} {arguments}"


def _format_delay_table_name(delayed_fraction: float) -> str:
    """Return the file name of the netem distribution table that delays `delayed_fraction` of all packets."""
    return f"late{round(delayed_fraction * _TABLE_ENTRIES)}"


def _run_tc(commands: Sequence[str]) -> None:
    if not commands:
        return
    text = "\n".join(commands) + "\n"
    with tempfile.TemporaryDirectory() as directory:
        for name, number in set(re.findall(r"distribution (late(\d+))", text)):
            late = int(number)
            delays = [_DEVIATIONS * _UNIT * i // late for i in range(late)] + [0] * (_TABLE_ENTRIES - late)
            Path(directory, f"{name}.dist").write_text("\n".join(map(str, delays)))
        done = subprocess.run(
            [find_tc() or "tc", "-batch", "-"],
            input=text,
            env={**os.environ, "TC_LIB_DIR": directory},
            capture_output=True,
            text=True,
            check=False,
        )
    if done.returncode:
        raise OSError(f"tc refuses: {done.stderr.strip()}")
