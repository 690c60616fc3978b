"""Keeps a cluster running after a violation, so that the user can inspect it."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable

from splitbrain.harness.worlds import Cluster, ClusterWithShell


async def keep_cluster_running_for_inspection(
    broken: str, cluster: Cluster, say: Callable[[str], None], terminal: int
) -> None:
    """Keep the cluster running after a violation until the user presses Enter, so that it can be inspected.

    First print, through `say`, the violation (`broken`), each node's state, and the commands that open a
    shell on the nodes. Do not wait if the nodes have no shell, or if the file descriptor `terminal` is not a
    terminal.
    """
    say(f"Stopped at the first violation, {broken}")
    for node in cluster.nodes:
        state = "running" if cluster.running(node) else "not running"
        say(f"  {node}  {cluster.address(node)}  {state}  {cluster.home(node)}")
    if not isinstance(cluster, ClusterWithShell):
        say("This world's nodes cannot be entered; their logs are in those directories.")
        return
    for node in cluster.nodes:
        say(f"  a shell on {node}: {cluster.enter(node)}")
    if not os.isatty(terminal):
        say("Standard input is not a terminal, so the cluster is shut down now.")
        return
    say("The cluster stays as it is, with its faults, until you press Enter or Ctrl-C.")
    await _wait_for_enter_key(terminal)


async def _wait_for_enter_key(terminal: int) -> None:
    loop = asyncio.get_running_loop()
    pressed = asyncio.Event()

    def on_terminal_input() -> None:
        os.read(terminal, 4096)
        pressed.set()

    loop.add_reader(terminal, on_terminal_input)
    try:
        await pressed.wait()
    finally:
        loop.remove_reader(terminal)
