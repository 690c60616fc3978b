"""Tests which faults a host supports. Runs on the host, before a run."""

from __future__ import annotations

import io
from typing import NamedTuple

from splitbrain.harness.worlds.clocks import vdso
from splitbrain.harness.worlds.disk import fuse
from splitbrain.harness.worlds.links import reset
from splitbrain.harness.worlds.ssh import boot, own_clock, shaping


class Lacking(NamedTuple):
    """The reasons why a host does not support each kind of fault."""

    links: list[str]
    """Why each shaping mechanism is unavailable (see `shaping.lacking`)."""
    clocks: str | None
    """Why clock faults are unavailable, or None."""
    disks: str | None
    """Why disk and power faults are unavailable, or None."""
    resets: str | None
    """Why connection resets are unavailable, or None."""


def lacking(own_clock_: bool) -> Lacking:
    """Test this host. `own_clock_` selects setting the host's clock, instead of skewing single processes."""
    clocks = own_clock.missing() if own_clock_ else vdso.missing()
    return Lacking(list(shaping.lacking()), clocks, fuse.missing(), reset.missing())


def main(control: io.FileIO, own_clock_: bool) -> None:
    boot.say(lacking(own_clock_))
