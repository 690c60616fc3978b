"""What a host cannot do, told before there is a run."""

from __future__ import annotations

import io
from typing import NamedTuple

from splitbrain.harness.worlds.clocks import vdso
from splitbrain.harness.worlds.disk import fuse
from splitbrain.harness.worlds.links import reset
from splitbrain.harness.worlds.ssh import boot, own_clock, shaping


class Lacking(NamedTuple):
    links: list[str]
    """Why it cannot shape them, as `shaping.lacking` tells it."""
    clocks: str | None
    """Why it cannot set them off."""
    disks: str | None
    """Why it can harm none, nor cut its power."""
    resets: str | None
    """Why it cannot reset streams."""


def lacking(own_clock_: bool) -> Lacking:
    """`own_clock_`: whether it is the host's own clock that is to be set."""
    clocks = own_clock.missing() if own_clock_ else vdso.missing()
    return Lacking(list(shaping.lacking()), clocks, fuse.missing(), reset.missing())


def main(control: io.FileIO, own_clock_: bool) -> None:
    boot.say(lacking(own_clock_))
