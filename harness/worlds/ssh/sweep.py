"""Removes all of splitbrain's files and rules from a host, and lists them as JSON. Fails if a run is using
it."""

from __future__ import annotations

import contextlib
import io
import os

from splitbrain.harness.worlds.ssh import boot, firewall, node, watchdog


def main(control: io.FileIO, arguments: None) -> None:
    watchdog.acquire_host_lock("clean")
    if os.path.exists(watchdog.HOMES):
        try:
            watchdog.lock_homes_directory()
        except OSError as error:
            raise watchdog.HostUnavailableError(str(error)) from None
    runs = firewall.list_runs()
    for run in runs:
        node.heal(run)
    removed = [f"cuts of run {run}" for run in runs]
    for directory in (watchdog.HOMES, boot.CACHE, watchdog.RUN_DIRECTORY):
        if os.path.exists(directory):
            watchdog.empty_directory(directory)
            with contextlib.suppress(OSError):  # a mount point stays
                os.rmdir(directory)
            removed.append(directory)
    boot.send_json(removed)
