"""Makes the kernel send the pages that programs have changed through `mmap` to the disk."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from contextlib import suppress

from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.disk import backing

_CLONE_FILES = 0x400


def start_writeback(mount: str, device: int, count_writes: Callable[[], int]) -> threading.Thread:
    """Return a thread that ends once the pages have arrived, or the disk has lost power.

    `device` is the mount's FUSE descriptor, and `count_writes` counts the writes of mapped pages so far.
    """

    def write_back() -> None:
        with suppress(OSError):
            # Only closing the device ends a wait for a dead server, so this thread must not keep it open.
            linux.unshare(_CLONE_FILES)
            os.close(device)
            root = os.open(mount, os.O_RDONLY)  # closed with the thread's own table
            count = count_writes()
            backing.sync_file_system(root)
            os.fstatvfs(root)  # older kernels only queue the writes, and this request lines up behind them
            while count != count_writes():
                count = count_writes()
                os.fstatvfs(root)

    thread = threading.Thread(target=write_back, name="writeback", daemon=True)
    thread.start()
    return thread
