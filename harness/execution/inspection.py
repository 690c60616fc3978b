"""Keeps a cluster running after a violation, so that the user can inspect it."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable

from splitbrain.harness.worlds import Cluster, ClusterWithShell


async def pause_for_cluster_inspection(
    broken: str, cluster: Cluster, print_line: Callable[[str], None], terminal: int
) -> None:
    """Keep the cluster running after a violation until the user presses Enter, so that it can be inspected.

    First print, through `print_line`, the violation (`broken`), each node's state, and the commands that open
    a shell on the nodes. Do not wait if the nodes have no shell, or if the file descriptor `terminal` is not
    a terminal.
    """
    print_line(f"Stopped at the first violation, {broken}")
    for node in cluster.nodes:
        state = "running" if cluster.is_process_running(node) else "not running"
        print_line(f"  {node}  {cluster.address(node)}  {state}  {cluster.get_home_directory(node)}")
    if not isinstance(cluster, ClusterWithShell):
        print_line("This world's nodes cannot be entered; their logs are in those directories.")
        return
    for node in cluster.nodes:
        print_line(f"  a shell on {node}: {cluster.build_shell_command(node)}")
    if not os.isatty(terminal):
        print_line("Standard input is not a terminal, so the cluster is shut down now.")
        return
    print_line("The cluster stays as it is, with its faults, until you press Enter or Ctrl-C.")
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
