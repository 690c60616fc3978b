"""Skips the tests that need a privilege which this user lacks, and lists them for a second run as root.

A test, or better the fixture that it shares with others, calls `require_root` or `require_fuse`. If
SPLITBRAIN_ROOT_TESTS names a file, the id of each test whose reason to skip contains "needs root" is appended
to it, and `pytest @FILE` runs exactly those.
"""

import os

import pytest

LIST = "SPLITBRAIN_ROOT_TESTS"
_REASON = "needs root"


def is_root():
    return hasattr(os, "geteuid") and os.geteuid() == 0


def require_root(purpose):
    """Skip unless this is root. `purpose` says what the test does that an ordinary user may not."""
    __tracebackhide__ = True
    if not is_root():
        pytest.skip(f"{_REASON}: {purpose}")


def require_fuse():
    """Skip unless the netns world can cut power and break disks, for which it mounts a FUSE file system."""
    __tracebackhide__ = True
    if (why := _fuse_missing()) is not None:
        require_root(why)
        pytest.skip(why)


def require_syscall_faults():
    """Skip unless the netns world can watch system calls, which depends on the kernel and not on the user."""
    __tracebackhide__ = True
    from splitbrain.harness.worlds.netns.cluster import Netns

    world = Netns()
    if (
        why := world.find_setup_problem() or world.explain_missing_capabilities().get("write trap")
    ) is not None:
        pytest.skip(why)


def _fuse_missing():
    from splitbrain.harness.worlds.netns.cluster import Netns

    world = Netns()
    return world.find_setup_problem() or world.explain_missing_capabilities().get("power")


def record(item, report):
    """Append the test to the list if it skipped for lack of a privilege."""
    if LIST not in os.environ or not isinstance(report.longrepr, tuple) or _REASON not in report.longrepr[2]:
        return
    with open(os.environ[LIST], "a") as file:
        file.write(f"{item.parent.nodeid}::{item.name}\n")  # pytest-xdist adds the group to `item.nodeid`
