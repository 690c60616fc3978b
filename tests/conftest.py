"""Settings of all tests: which run side by side, which only at night, and which again as root."""

from __future__ import annotations

import gc
import importlib
import os
import signal
import sys
import threading
import time
from collections import Counter
from contextlib import ExitStack, suppress
from fnmatch import fnmatchcase
from functools import cache
from itertools import compress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import HealthCheck, Phase, settings

from splitbrain.harness.support.kernels import dispatch
from splitbrain.harness.workers import capacity
from tests.support import campaigns, capabilities, durations, failed_files, parts, privileges, skips, tiers

HERE = Path(__file__).parent
BEGAN = time.monotonic()

GROUPS = (
    "checkers/elle/*",
    "checkers/*",
    "harness/worlds/docker/test_compose* harness/worlds/docker/test_isolation.py",
    "harness/worlds/docker/*",
    "harness/worlds/kubernetes/*",
    "harness/worlds/ssh/test_ssh.py harness/worlds/ssh/test_left.py",
    "harness/worlds/ssh/*",
    "harness/reading/report/test_browser.py",
    "harness/reading/index/test_browser.py",
    "harness/reading/index/test_bugs.py",
    "harness/reading/index/test_links.py",
    "harness/run/test_codes.py",
    "harness/simulation/test_sweep.py",
    "impl/commands/test_commands.py",
    "impl/commands/test_watches.py",
    "impl/http/test_real_client.py",
    "test_layers.py",
)
"""The patterns of files that one worker runs, because they share something that is slow to start or compile.
A file belongs to its first match. Groups run first, and the other tests fill the gaps."""


# Agents and whole runs are started hundreds of times. Where no bytecode is kept (containers like to say so),
# each of them compiles its sources again.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

# A worker holds all test modules and Numba's compiler, and each full collection has to scan them.
gc.set_threshold(50_000)
os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")  # its threads spin in every process that loads NumPy

# A shell makes its background jobs ignore Ctrl-C, which some tests send.
if (
    signal.getsignal(signal.SIGINT) == signal.SIG_IGN
    and threading.current_thread() is threading.main_thread()
):
    signal.signal(signal.SIGINT, signal.default_int_handler)

NIGHTLY = "SPLITBRAIN_NIGHTLY"

WORKERS_MAX = 16
"""Each worker imports all tests, so more of them only cost time and memory."""
WORKER_BYTES = 500 << 20

INTERPRETER_SECONDS = 600
TIMEOUT_SECONDS = campaigns.examples(600, 360_000)
"""The limit of one test. It only ends a hang, so at night it grows with the slice of the campaigns."""

settings.register_profile(
    "splitbrain",
    # How long an example takes says more of the machine than of the code: tests run side by side.
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    # By day a change answers for itself alone: the examples are always the same. The night looks further.
    derandomize=NIGHTLY not in os.environ,
    # The tracer of the phase `explain` reads files, and the simulator's refusal would hide the failure.
    phases=set(Phase) - {Phase.explain},
)
settings.load_profile("splitbrain")


def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """For `-n auto`: a test that runs a cluster waits for half of its time, and the quick tier has few."""
    cores = capacity.count_usable_cores()
    wanted = cores + 1 if config.getoption("tier", None) == "quick" else 2 * cores
    return max(2, int(min(wanted, WORKERS_MAX, capacity.read_available_memory_bytes() / WORKER_BYTES)))


def pytest_addoption(parser):
    parser.addoption("--tier", choices=("quick",), help="run only the tests of tests/quick.txt")
    parser.addoption("--part", metavar="K/N", help="run the Kth of N equal parts of the tests")
    parser.addoption(
        "--gate",
        action="store_true",
        help="run the tests that are fast, new or in tests/gate.txt, and --part",
    )
    parser.addoption("--record-durations", metavar="FILE", help="append each test's time to this file")
    parser.addoption("--keep-failed", metavar="DIRECTORY", help="copy the files of failed tests there")
    parser.addoption("--listed-skips", action="store_true", help="fail a skip that tests/skips.txt lacks")


def pytest_configure(config: pytest.Config) -> None:
    # With the usual budget, the order of the tests would decide which ones use compiled code.
    if config.getoption("tier", None) == "quick":
        stack = ExitStack()
        stack.enter_context(dispatch.extend_interpreter_budget(INTERPRETER_SECONDS))
        config.add_cleanup(stack.close)
        os.environ[dispatch.BUDGET_VARIABLE] = str(INTERPRETER_SECONDS)
        # Hypothesis would parse every loaded module for constants, in each worker. That is slow, and makes
        # the examples depend on what the worker has run before. The night does use the constants.
        with suppress(ImportError):
            from hypothesis.internal.conjecture import providers

            providers.is_local_module_file = lambda path: False
        config.option.loadscopereorder = False  # pytest-xdist would leave a file with one long test for last
    else:
        dispatch.disable_interpreter()  # child processes do interpret
    config.pluginmanager.register(capabilities.SkipWithoutCapability())
    if path := config.getoption("record_durations", None):
        config.pluginmanager.register(durations.DurationRecorder(path))
    if directory := config.getoption("keep_failed", None):
        config.pluginmanager.register(failed_files.KeepFailedFiles(directory))
    if config.getoption("listed_skips", False):
        config.pluginmanager.register(skips.FailUnlistedSkips())
    config.addinivalue_line(
        "markers", f"nightly(keep=0): needs {NIGHTLY}=1, except for its first `keep` cases"
    )
    config.addinivalue_line("markers", "alone: measures time or the machine: nothing else runs beside it")


@pytest.hookimpl(tryfirst=True)
def pytest_collection(session):
    """Let each worker of the quick tier import a different part of its files first.

    Without cached bytecode, all of them would rewrite the assertions of the same file at the same time.
    """
    config = session.config
    if (
        hasattr(config, "workerinput")
        and config.getoption("tier", None) == "quick"
        and _has_all_tests(config)
    ):
        count = config.workerinput["workercount"]
        number = int(config.workerinput["workerid"].removeprefix("gw")) % count
        names = list(tiers.read_quick_tier())
        for name in names[len(names) * number // count : len(names) * (number + 1) // count]:
            with suppress(Exception, pytest.skip.Exception):  # the collection reports it
                importlib.import_module("tests." + name.removesuffix(".py").replace("/", "."))


def _has_all_tests(config):
    return [(config.invocation_params.dir / path).resolve() for path in config.args] == [HERE.resolve()]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    privileges.record(item, report)
    return report


def pytest_terminal_summary(terminalreporter, config):
    if config.getoption("tier", None) == "quick" and _has_all_tests(config):
        reports = [*terminalreporter.stats.get("passed", ()), *terminalreporter.stats.get("", ())]
        if note := tiers.describe_overrun(time.monotonic() - BEGAN, reports):
            terminalreporter.write_line(note, yellow=True)
    if line := privileges.summarize_missing_real_processes(terminalreporter.stats.get("skipped", ())):
        terminalreporter.write_line(line, yellow=True)


@pytest.fixture(scope="session")
def real_processes():
    """Skip the test unless this machine can run the netns world."""
    privileges.require_real_processes()


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_teardown(item, nextitem):
    """Collect the garbage of tests that may leave files open, or its ResourceWarning fails a later test."""
    try:
        return (yield)
    finally:
        if _may_leave_files_open(item) and not (nextitem and _may_leave_files_open(nextitem)):
            gc.collect()


@pytest.fixture(autouse=True, scope="session")
def _compile_each_kernel_once(request, tmp_path_factory):
    with pytest.MonkeyPatch.context() as monkeypatch:
        if hasattr(request.config, "workerinput"):
            from tests.support.compilation import share_compilation  # a single small test needs no Numba

            share_compilation(monkeypatch, tmp_path_factory.getbasetemp().parent)
        yield


@pytest.fixture(autouse=True, scope="session")
def _start_inner_sessions_without_anyio():
    """Spare each pytest that a test starts the import of Trio, which AnyIO's plugin finds beside Selenium."""
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setenv("PYTEST_ADDOPTS", "-pno:anyio", prepend=" ")
        yield


@pytest.fixture(autouse=True, scope="session")
def _give_inner_sessions_their_own_directory(tmp_path_factory):
    """A pytest session ends by deleting older sessions' directories. This suite's can take a minute."""
    tmp_path_factory.getbasetemp()  # this session's stays in the usual place
    with TemporaryDirectory(ignore_cleanup_errors=True) as root, pytest.MonkeyPatch.context() as monkeypatch:
        os.chmod(root, 0o1777)  # some inner sessions belong to another user
        monkeypatch.setenv("PYTEST_DEBUG_TEMPROOT", root)
        yield


@pytest.fixture(autouse=True)
def _forget_temporary_modules(request):
    """Unload the modules in a test's `tmp_path`: a later test may write another one of the same name."""
    directory = str(request.getfixturevalue("tmp_path")) if "tmp_path" in request.fixturenames else None
    before = set(sys.modules) if directory else None
    yield
    if directory:
        for name in set(sys.modules) - before:
            if (getattr(sys.modules[name], "__dict__", {}).get("__file__") or "").startswith(directory):
                del sys.modules[name]


def _may_leave_files_open(item):
    return any("PytestUnraisable" in mark.args[0] for mark in item.iter_markers("filterwarnings"))


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Skip the files outside `--tier`, `--part` or `-m alone` without importing them, which takes a while."""
    if config.getoption("tier", None) and collection_path.match("test_*.py"):
        return collection_path.relative_to(HERE).as_posix() not in tiers.read_quick_tier() or None
    part = _get_part(config)
    if part and not config.getoption("gate", False) and collection_path.match("test_*.py"):
        file = collection_path.relative_to(HERE.parent).as_posix()
        if parts.find_part(file, part[1]) != part[0]:
            return True
    if config.option.markexpr != "alone" or collection_path.suffix != ".py":
        return None
    text = collection_path.read_text()
    return not any(marking in text for marking in ("pytest.mark.alone", "mark_conformance_checks")) or None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    tier = config.getoption("tier", None)
    cases: Counter[str] = Counter()
    for item in items:
        if (name := _get_test_file_name(item.path)) is None:
            continue
        item.add_marker(pytest.mark.timeout(TIMEOUT_SECONDS))
        if group := _find_group(name):
            item.add_marker(pytest.mark.xdist_group(group))
        elif tier == "quick" and not item.get_closest_marker("xdist_group"):
            # Its files are short, and each further worker would repeat their fixtures and lazy imports.
            item.add_marker(pytest.mark.xdist_group(name))
        is_required = not tier and parts.is_in_gate_list(durations.get_test_id(item))
        if (nightly := item.get_closest_marker("nightly")) and NIGHTLY not in os.environ:
            function = item.nodeid.partition("[")[0]
            cases[function] += 1
            if cases[function] > nightly.kwargs.get("keep", 0) and not is_required:
                item.add_marker(pytest.mark.skip(reason=f"takes long: {NIGHTLY}=1 runs it"))
    selected = _select(config, items)
    config.hook.pytest_deselected(items=list(set(items).difference(selected)))
    items[:] = sorted(selected, key=_rank)


def _select(config, items):
    if config.getoption("tier", None):
        return [item for item in tiers.select(items) if not item.get_closest_marker("alone")]
    is_gate, part = config.getoption("gate", False), _get_part(config)
    test_ids = [durations.get_test_id(item) for item in items]
    if is_gate and _has_all_tests(config) and (unmatched := parts.list_unmatched_gate_lines(test_ids)):
        raise pytest.UsageError(f"tests/gate.txt: no test begins with {unmatched[0]}")
    chosen = (parts.is_selected(test_id, part, is_gate=is_gate) for test_id in test_ids)
    return list(compress(items, chosen))


def _get_part(config):
    text = config.getoption("part", None)
    return parts.parse_part(text) if text else None


def _rank(item):
    """Return a key that sorts the groups first, after the quick tier's one long test."""
    is_main_job = item.config.getoption("tier", None) and item.path.name == "test_promises_kept.py"
    is_grouped = any(mark.args[0] in GROUPS for mark in item.iter_markers("xdist_group"))
    return not is_main_job, not is_grouped


@cache
def _get_test_file_name(path):
    return path.relative_to(HERE).as_posix() if path.is_relative_to(HERE) else None


@cache
def _find_group(name):
    return next((group for group in GROUPS if any(fnmatchcase(name, one) for one in group.split())), None)
