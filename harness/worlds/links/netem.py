"""The kernel's netem: an interface loses, doubles, damages and delays what it sends. Not every kernel has it.

An interface gets a queue for each shape, beside the ordinary one, and for each link of a shape that packets
of one link have to wait for each other. What goes where is chosen by others: rules
of the bridge (`worlds.bridge`), or filters (`ssh.shaping`). Queues of somebody else's are not touched: an
interface that has any refuses ours. What waits in one of ours when it goes is lost, as on a cable that is
pulled.

`tc` is the way to it, of the package iproute2.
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

from splitbrain.harness.worlds.shapes import QUEUE_SECONDS, Shape

SHAPES_MAX = 15
"""Of an interface: sch_prio has so many queues beside the ordinary one."""
_PACKETS_MAX = 100_000
"""Of what a queue holds; the kernel drops the rest, and nobody would have asked for that."""
_PACKETS_MIN, _PACKET_BYTES = 10, 1500
"""Of what waits for a slow link: netem counts packets, whatever their size."""
_ANY_RATE = "100gbit"
_CHANCES = 4096
"""In a table of delays, of which the kernel draws one for each packet."""
_DEVIATIONS, _UNIT = 4, 8192
"""How far such a table reaches, and its number for one of them."""


def missing() -> str | None:
    """Why links cannot be shaped by it here; None if they can. It is tried out on the loopback interface of
    this network, which is to be nobody else's."""
    if shutil.which("tc") is None:
        return "tc (package iproute2) is not installed"
    return None if works("lo") else "the kernel has no netem"


def works(interface: str) -> bool:
    """Whether the interface takes such queues."""
    queues = Queues(handle_of("try"))
    queues.of(interface, {"latency_ms": 1.0}, "")
    try:
        queues.put_up()
    except OSError:
        return False
    take_down(queues.handle)
    return True


def handle_of(name: str) -> str:
    """That of all queues of this name's, by which they are found again."""
    return f"{zlib.crc32(name.encode()) % 0x7FFF + 1:x}"


def ordinary(handle: str) -> str:
    """The queue beside those of shapes."""
    return f"{handle}:1"


class Queues:
    """Those that interfaces are to have."""

    def __init__(self, handle: str) -> None:
        self.handle = handle
        self.interfaces: dict[str, list[tuple[Shape, str]]] = {}
        """The shapes of each, and whose they are alone."""

    def of(self, interface: str, fields: Mapping[str, Any], link: str) -> str:
        """The interface's queue for packets that are shaped so (fields of `worlds.Shape`).

        `link`: tells the link from others whose packets go there as well.
        """
        shape = Shape(**fields)
        wanted = shape, link if shape.rate_kbit or shape.jitter_ms else ""
        shapes = self.interfaces.setdefault(interface, [])
        if wanted not in shapes:
            shapes.append(wanted)
        return f"{self.handle}:{shapes.index(wanted) + 2:x}"

    def put_up(self, filters: Sequence[str] = ()) -> None:
        """Make them, in place of all others of this handle. `filters`: in `tc`'s words.

        Raises OSError: nothing is shaped then.
        """
        take_down(self.handle)
        try:
            _tc([*self._commands(), *filters])
        except OSError:
            take_down(self.handle)
            raise

    def _commands(self) -> Iterator[str]:
        for interface, shapes in self.interfaces.items():
            if len(shapes) > SHAPES_MAX:
                raise OSError(f"{interface} can have {SHAPES_MAX} shapes at a time, and not {len(shapes)}")
            add = f"qdisc add dev {interface}"
            bands = f"bands {len(shapes) + 1} priomap {' '.join(['0'] * 16)}"
            yield f"{add} root handle {self.handle}: prio {bands}"
            yield f"{add} parent {ordinary(self.handle)} pfifo limit {_PACKETS_MAX}"
            for number, (shape, _) in enumerate(shapes, 2):
                yield f"{add} parent {self.handle}:{number:x} netem {_words(shape)}"


def take_down(handle: str) -> None:
    """Remove these queues, wherever there are any. Raises OSError."""
    while interfaces := _interfaces(handle):
        try:
            _tc([f"qdisc del dev {interface} root" for interface in sorted(interfaces)])
        except OSError:
            if _interfaces(handle) == interfaces:  # and none of them has gone by itself
                raise


def _interfaces(handle: str) -> set[str]:
    """Those that have such queues."""
    if shutil.which("tc") is None:
        return set()
    said = subprocess.run(["tc", "-json", "qdisc", "show"], capture_output=True, check=False).stdout
    return {one["dev"] for one in json.loads(said or b"[]") if one["handle"] == f"{handle}:"}


def _words(shape: Shape) -> str:
    """netem's for it. A packet may have the luck to be late and come twice: netem draws for each.

    Raises OSError for what it cannot do together.
    """
    limit, words = _PACKETS_MAX, f"loss {shape.lost:.4%} duplicate {shape.twice:.4%}"
    if shape.corrupted:
        words += f" corrupt {shape.corrupted:.4%}"
    late = shape.late if shape.delay_ms_max else 0.0
    if (shape.rate_kbit or shape.jitter_ms) and (late or shape.twice):
        raise OSError("netem lets nothing overtake where a link has a rate, or jitter in order")
    if late:
        # (netem takes no table without a delay.)
        deviation = shape.delay_ms_max / _DEVIATIONS
        words += f" delay {max(shape.latency_ms, 0.001):.3f}ms {deviation:.3f}ms distribution {_table(late)}"
    elif shape.jitter_ms:
        half = shape.jitter_ms / 2  # without a table, delays are up to so much more or less
        words += f" delay {shape.latency_ms + half:.3f}ms {half:.3f}ms"
    elif shape.latency_ms:
        words += f" delay {shape.latency_ms:.3f}ms"
    if shape.rate_kbit:
        waiting_seconds = QUEUE_SECONDS + (shape.latency_ms + shape.jitter_ms) / 1000
        limit = max(_PACKETS_MIN, round(shape.rate_kbit * 1000 / 8 / _PACKET_BYTES * waiting_seconds))
        words += f" rate {shape.rate_kbit:.3f}kbit"
    elif shape.jitter_ms:
        words += f" rate {_ANY_RATE}"  # only with one do packets keep their order
    return f"limit {limit} {words}"


def _table(late: float) -> str:
    """The name of a table: most are in time, and so many of all are later, anything up to the most."""
    return f"late{round(late * _CHANCES)}"


def _tc(commands: Sequence[str]) -> None:
    if not commands:
        return
    text = "\n".join(commands) + "\n"
    with tempfile.TemporaryDirectory() as folder:
        for name, number in set(re.findall(r"distribution (late(\d+))", text)):
            late = int(number)
            delays = [_DEVIATIONS * _UNIT * i // late for i in range(late)] + [0] * (_CHANCES - late)
            Path(folder, f"{name}.dist").write_text("\n".join(map(str, delays)))
        done = subprocess.run(
            ["tc", "-batch", "-"],
            input=text,
            env={**os.environ, "TC_LIB_DIR": folder},
            capture_output=True,
            text=True,
            check=False,
        )
    if done.returncode:
        raise OSError(f"tc refuses: {done.stderr.strip()}")
