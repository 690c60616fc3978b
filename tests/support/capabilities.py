"""A pytest plugin that reports a failed test as skipped if it used a capability that this machine lacks.

So a test needs no guard for namespaces, libnftables, /dev/fuse, clocks, `--speed`, goroutines, faults at
system calls or a browser that starts.

Rules
-----
1. A test uses a capability if it, one of its fixtures, or a Python that they start calls a function in the
   table of startup/sitecustomize.py. Running `unshare` counts too. No message is read.
2. Every test runs, and one that passes has passed. So the tests of refusals and fallbacks run everywhere.
3. After a failure, a new process asks the product's own probes about the machine. What a test has patched or
   forbidden does not reach that process. If a probe crashes, the failure stands.
4. A bug in a probe could hide tests. With SPLITBRAIN_CAPABLE_MACHINE set, only the lack of root excuses one.

If SPLITBRAIN_CAPABILITY_TESTS names a directory, its files `namespaces` and `architecture` get the ids of the
tests that depend on those. restricted.py imitates a machine without them.
"""

import json
import os
import subprocess
import sys
import tempfile
from collections import defaultdict
from functools import cache, wraps
from pathlib import Path

import pytest

from tests.support import privileges
from tests.support.startup import sitecustomize
from tests.support.startup.sitecustomize import BROWSER, CLOCKS, DISKS, NAMESPACES, SPEED, SYSCALLS

LISTS = "SPLITBRAIN_CAPABILITY_TESTS"

_ROOT = Path(__file__).parents[2]
_STARTUP = os.path.dirname(sitecustomize.__file__)
_ENVIRONMENT = {**os.environ, "PYTHONPATH": str(_ROOT)}
_PROBE = (sys.executable, "-m", "tests.support.capabilities")
_PROBE_SECONDS = 300
_POPEN = subprocess.Popen


class SkipWithoutCapability:
    def __init__(self):
        descriptor, self._path = tempfile.mkstemp(prefix="capability-uses-")
        os.fchmod(descriptor, 0o622)  # some tests start processes as another user
        os.close(descriptor)
        self._uses = set()
        """Of the current test."""
        self._fixture_uses = defaultdict(set)
        """Of the fixtures that outlive a test, by name."""
        self._has_skipped = False
        self._patches = pytest.MonkeyPatch()
        self._patches.setenv(sitecustomize.VARIABLE, self._path)
        self._patches.setattr(_POPEN, "__init__", _watch_children(_POPEN.__init__))
        sitecustomize.watch_product()

    def pytest_unconfigure(self):
        self._patches.undo()
        os.unlink(self._path)

    def _read_new_uses(self):
        with open(self._path, "r+") as file:  # a run may have replaced the file with its client's copy
            new = set(file.read().splitlines())
            file.truncate(0)
        self._uses |= new
        return new

    def pytest_runtest_logstart(self):
        self._read_new_uses()
        self._uses, self._has_skipped = set(), False

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef):
        self._read_new_uses()
        try:
            return (yield)
        finally:
            if fixturedef.scope != "function":
                self._fixture_uses[fixturedef] = self._read_new_uses()

    @pytest.hookimpl(wrapper=True, trylast=True)
    def pytest_runtest_makereport(self, item):
        report = yield
        self._read_new_uses()
        for fixture, uses in self._fixture_uses.items():
            if uses and fixture.argname in item.fixturenames and item.nodeid.startswith(fixture.baseid):
                self._uses |= uses
        if report.failed and (reason := _find_reason_to_skip(self._uses)):
            if self._has_skipped:  # the teardown of what could not be set up
                report.outcome, report.longrepr = "passed", None
            else:
                report.outcome = "skipped"
                report.longrepr = (str(item.path), (item.location[1] or 0) + 1, f"Skipped: {reason}")
                self._has_skipped = True
        if report.when == "teardown" and self._uses and LISTS in os.environ:
            for name in _name_lists(self._uses):
                privileges.append_test_id(Path(os.environ[LISTS], name), item)
        return report


def _watch_children(start_process):
    """Wrap `Popen.__init__`, so that a child finds sitecustomize.py even if a test replaces PYTHONPATH.

    The wrapper also notes a call of unshare(1).
    """

    @wraps(start_process)
    def start(process, args, *arguments, env=None, **keywords):
        given = os.environ if env is None else env
        path = os.fspath(given.get("PYTHONPATH", ""))
        if sitecustomize.VARIABLE in given and _STARTUP not in path:
            env = {**given, "PYTHONPATH": f"{path}{os.pathsep}{_STARTUP}" if path else _STARTUP}
        if isinstance(args, list | tuple) and "unshare" in args:
            sitecustomize.note([NAMESPACES])
        start_process(process, args, *arguments, env=env, **keywords)

    return start


def _name_lists(uses):
    from splitbrain.harness.faults.file_calls import SYSCALL_CAPABILITIES
    from splitbrain.harness.worlds.capabilities import GOROUTINE_HOLD
    from splitbrain.harness.worlds.real.cluster import CLOCK_CAPABILITIES

    if NAMESPACES in uses:
        yield "namespaces"
    if uses & {SPEED, GOROUTINE_HOLD, *CLOCK_CAPABILITIES, *SYSCALL_CAPABILITIES}:
        yield "architecture"


def _find_reason_to_skip(uses):
    if not uses:
        return None
    missing = _probe_in_new_process(BROWSER in uses)
    for name in sorted(uses & missing.keys(), key=lambda name: (name != NAMESPACES, name)):
        if name == NAMESPACES:
            reason = privileges.describe_missing_real_processes(missing[name])
        elif missing[name] == missing.get(DISKS) and not privileges.is_root():
            return privileges.describe_missing_root(missing[name])
        else:
            reason = missing[name]
        if privileges.CAPABLE not in _ENVIRONMENT:
            return reason
    return None


@cache
def _probe_in_new_process(with_browser):
    command = [*_PROBE, BROWSER] if with_browser else _PROBE
    with _POPEN(command, env=_ENVIRONMENT, cwd=_ROOT, stdout=subprocess.PIPE) as probe:
        try:
            output, _ = probe.communicate(timeout=_PROBE_SECONDS)
        except subprocess.TimeoutExpired:
            probe.kill()
            return {}
    return json.loads(output) if probe.returncode == 0 else {}


def _explain_missing_capabilities(with_browser):
    """Return the reason for each capability that this machine lacks."""
    from splitbrain.harness.worlds.netns.cluster import Netns

    reasons = {NAMESPACES: Netns().find_setup_problem()}
    if sys.platform == "linux":  # some tests use these on their own children, without namespaces
        from splitbrain.harness.worlds.clocks import faster, vdso
        from splitbrain.harness.worlds.node import syscalls

        if reasons[NAMESPACES] is not None and not _is_hub_refused():
            sys.exit(reasons[NAMESPACES])
        reasons[CLOCKS] = vdso.explain_why_unavailable()
        reasons[SPEED] = reasons[CLOCKS] or faster.explain_why_unavailable()
        reasons[SYSCALLS] = syscalls.explain_why_unavailable()
    if reasons[NAMESPACES] is None:
        reasons |= Netns().explain_missing_capabilities()
    if with_browser:
        reasons[BROWSER] = _explain_why_no_browser_starts()
    return {name: reason for name, reason in reasons.items() if reason is not None}


def _is_hub_refused():
    """Return whether the hub itself reports a refusal. The product also gives up on a slow or crashed hub."""
    command = [sys.executable, "-m", sitecustomize.HUB, "probe"]
    probe = subprocess.run(command, capture_output=True, check=False)
    return probe.returncode != 0 and probe.stdout != b""


def _explain_why_no_browser_starts():
    from selenium.common import WebDriverException

    from tests.support import screenshot

    if (missing := screenshot.find_missing_dependency()) is not None:
        return missing
    try:
        with screenshot.start_browser():
            return None
    except WebDriverException as error:
        return f"Chromium does not start here: {error.msg}"


if __name__ == "__main__":
    print(json.dumps(_explain_missing_capabilities(BROWSER in sys.argv)))
