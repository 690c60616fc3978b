"""Skips the tests that need more than this machine or user has, and lists them for a second run.

A test of something that only root may do calls `require_root`. The other guards are optional, because
capabilities.py skips a test that fails for lack of what the product needs. They save the time until it fails.

If SPLITBRAIN_ROOT_TESTS names a file, the id of each test whose reason to skip contains "needs root" is
appended to it, and `pytest @FILE` runs exactly those.
"""

import os
import re
import sys
from pathlib import Path

import pytest

from tests.support.durations import get_test_id

LIST = "SPLITBRAIN_ROOT_TESTS"
CAPABLE = "SPLITBRAIN_CAPABLE_MACHINE"
"""If this variable is set, a test that lacks a capability fails, unless root can run it."""
_REASON = "needs root"
_NO_NETNS = "needs real processes: "
_ADMIN_CAPABILITIES = {"CAP_NET_ADMIN": 12, "CAP_SYS_ADMIN": 21}


def is_root():
    return hasattr(os, "geteuid") and os.geteuid() == 0


def describe_missing_root(purpose):
    return f"{_REASON}: {purpose}"


def describe_missing_real_processes(why):
    return _NO_NETNS + why.partition("\n")[0]


def require_root(purpose):
    """Skip unless this is root. `purpose` says what the test does that an ordinary user may not."""
    __tracebackhide__ = True
    if not is_root():
        pytest.skip(describe_missing_root(purpose))
    if lacking := _list_missing_admin_capabilities():
        _skip_for_capability(f"{purpose}: root lacks {' and '.join(lacking)} here")


def _list_missing_admin_capabilities():
    """Return what an unprivileged container withholds from its root (capabilities(7))."""
    if sys.platform != "linux":
        return list(_ADMIN_CAPABILITIES)
    effective = int(re.search(r"CapEff:\s*(\w+)", Path("/proc/self/status").read_text())[1], 16)
    return [name for name, bit in _ADMIN_CAPABILITIES.items() if not effective >> bit & 1]


def require_real_processes():
    """Skip unless this machine can run the netns world."""
    __tracebackhide__ = True
    from splitbrain.harness.worlds.netns.cluster import Netns

    if (why := Netns().find_setup_problem()) is not None:
        _skip_for_capability(describe_missing_real_processes(why))


def require_fuse():
    """Skip unless the netns world can cut power and break disks, for which it mounts a FUSE file system."""
    __tracebackhide__ = True
    if (why := _explain_missing_capability("power")) is not None:
        if not is_root():
            pytest.skip(describe_missing_root(why))
        _skip_for_capability(why)


def require_syscall_faults():
    """Skip unless the netns world can watch system calls, which depends on the kernel and not on the user."""
    __tracebackhide__ = True
    if (why := _explain_missing_capability("write trap")) is not None:
        _skip_for_capability(why)


def require_clock_faults():
    """Skip unless the netns world can skew clocks, which needs x86-64."""
    __tracebackhide__ = True
    if (why := _explain_missing_capability("clock offset")) is not None:
        _skip_for_capability(why)


def _explain_missing_capability(name):
    from splitbrain.harness.worlds.netns.cluster import Netns

    require_real_processes()
    return Netns().explain_missing_capabilities().get(name)


def _skip_for_capability(reason):
    __tracebackhide__ = True
    if CAPABLE in os.environ:
        pytest.fail(f"{CAPABLE} is set, but: {reason}")
    pytest.skip(reason)


def record(item, report):
    """Append a test to root's list if it has skipped for lack of root."""
    if isinstance(report.longrepr, tuple) and LIST in os.environ and _REASON in report.longrepr[2]:
        append_test_id(os.environ[LIST], item)


def append_test_id(path, item):
    with open(path, "a") as file:
        file.write(f"{get_test_id(item)}\n")


def summarize_missing_real_processes(skipped_reports):
    """Return a line that counts the tests that have skipped for lack of real processes, or None."""
    reasons = [report.longrepr[2].partition(_NO_NETNS)[2] for report in skipped_reports]
    reasons = list(filter(None, reasons))
    return f"{len(reasons)} tests need real processes, and were skipped: {reasons[0]}" if reasons else None
