"""Pid 1 of a node's container. It runs `node.init`, with the harness on its standard streams.

    python -m splitbrain.harness.worlds.docker.node HOME [disk]

`disk` enables disk and power faults (`node.power`).

Its greeting has the index of its interface's veth peer, and its own MAC address. The hub identifies the node
by these.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

from splitbrain.harness.worlds.node import framing, init
from splitbrain.harness.worlds.node.power import PowerAndDiskFaults


def main() -> None:
    """Run the node's init process in a container, until the harness disconnects. The container then exits."""
    home, *disk = sys.argv[1:]
    os.makedirs(f"{home}/data", exist_ok=True)
    os.chdir(home)
    interface = Path("/sys/class/net/eth0")
    port = int((interface / "iflink").read_text()), (interface / "address").read_text().strip()
    faults = PowerAndDiskFaults("data") if disk else None
    framing.serve(port, lambda control: init.serve(control, init.chown_home_and_spawn_as_user, faults))


if __name__ == "__main__":
    main()
