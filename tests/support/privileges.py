"""Skips the tests that need more than this machine or user has, and lists them for a second run.

A test that starts real processes uses the fixture `real_processes`, and a helper `require_real_processes`.
For a privilege, a test or better its fixture calls `require_root` or `require_fuse`.

If SPLITBRAIN_ROOT_TESTS names a file, the id of each test whose reason to skip contains "needs root" is
appended to it, and `pytest @FILE` runs exactly those. SPLITBRAIN_SKIPPED_TESTS gets every skipped test.
"""

import os

import pytest

LIST = "SPLITBRAIN_ROOT_TESTS"
_REASON = "needs root"
_NO_NETNS = "needs real processes: "


def is_root():
    return hasattr(os, "geteuid") and os.geteuid() == 0


def require_root(purpose):
    """Skip unless this is root. `purpose` says what the test does that an ordinary user may not."""
    __tracebackhide__ = True
    if not is_root():
        pytest.skip(f"{_REASON}: {purpose}")


def require_real_processes():
    """Skip unless this machine can run the netns world."""
    __tracebackhide__ = True
    from splitbrain.harness.worlds.netns.cluster import Netns

    if (why := Netns().find_setup_problem()) is not None:
        pytest.skip(_NO_NETNS + why.partition("\n")[0])


def require_fuse():
    """Skip unless the netns world can cut power and break disks, for which it mounts a FUSE file system."""
    __tracebackhide__ = True
    if (why := _explain_missing_capability("power")) is not None:
        require_root(why)
        pytest.skip(why)


def require_syscall_faults():
    """Skip unless the netns world can watch system calls, which depends on the kernel and not on the user."""
    __tracebackhide__ = True
    if (why := _explain_missing_capability("write trap")) is not None:
        pytest.skip(why)


def _explain_missing_capability(name):
    from splitbrain.harness.worlds.netns.cluster import Netns

    require_real_processes()
    return Netns().explain_missing_capabilities().get(name)


def record(item, report):
    """Append a skipped test to the lists."""
    if not isinstance(report.longrepr, tuple):
        return
    for variable, reason in ((LIST, _REASON), ("SPLITBRAIN_SKIPPED_TESTS", "")):
        if variable in os.environ and reason in report.longrepr[2]:
            with open(os.environ[variable], "a") as file:
                # pytest-xdist adds the group to `item.nodeid`.
                file.write(f"{item.parent.nodeid}::{item.name}\n")


def summarize_missing_real_processes(skipped_reports):
    """Return a line that counts the tests that `require_real_processes` has skipped, or None."""
    reasons = [report.longrepr[2].partition(_NO_NETNS)[2] for report in skipped_reports]
    reasons = list(filter(None, reasons))
    return f"{len(reasons)} tests need real processes, and were skipped: {reasons[0]}" if reasons else None
