"""The pytest plugin: adds the options of a run, generates the tests, and prints their outcomes.

    pytest harness/ --nemesis=partition
    pytest harness/ --system=etcd --workload=register,set --nemesis=partition,kill --time-limit=60

The plugin is opt-in. `harness/conftest.py` loads it, and so does a suite with
`pytest_plugins = ["splitbrain.harness.plugin"]` in its conftest.py. Slow imports are deferred until a run
begins.

Under pytest-xdist, workers do the runs and the controller prints. The controller sends them the options, seed
and command line (`pytest_configure_node`), and receives each outcome in the test's report.
"""

from __future__ import annotations

import os
import zlib
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from splitbrain._compat.autoload import MARKER_HELP
from splitbrain._compat.finder import forward_names
from splitbrain.harness import assembly
from splitbrain.harness.limits import InvalidSetting
from splitbrain.harness.options import NIGHTLY as NIGHTLY  # pytest's import hook bypasses `_compat.finder`
from splitbrain.harness.options import (
    REAL_WORLD,
    TABLE,
    WrongOption,
    add_options,
    apply_limit_option,
    get_option_value,
    list_non_default_arguments,
    rerun,
    resolve,
    validate,
)
from splitbrain.harness.suite.run import OUTCOME, PromiseTestRun

if TYPE_CHECKING:
    from splitbrain.harness.scripted.cluster import ScriptedCluster
    from splitbrain.harness.suite.background import BackgroundRun
    from splitbrain.harness.suite.night import PlannedRun, PytestNightRunner
    from splitbrain.harness.suite.scripted import ScriptedTestRun
    from splitbrain.harness.test import Test

FIXTURE = "splitbrain_promise"
"""The name of the fixture that provides one run. The prefix avoids clashes with other plugins' fixtures."""

_SHORT_NAME = "splitbrain-cluster"
_WORKER_INPUT_KEY = "splitbrain"
"""The key of splitbrain's options in pytest-xdist's `workerinput`."""

# pytest's import hook bypasses the one that forwards moved names.
__getattr__ = forward_names(__name__)


def pytest_addoption(parser: pytest.Parser) -> None:
    add_options(parser.getgroup("splitbrain", "splitbrain: distributed systems under faults").addoption)


def pytest_configure(config: pytest.Config) -> None:
    """Resolve the options that all tests of a session share, so that one seed repeats the whole session."""
    worker = getattr(config, "workerinput", {})
    vars(config.option).update(worker.get(_WORKER_INPUT_KEY, {}))
    # If a conftest.py loads the plugin during collection, pytest has parsed its options without ours.
    unparsed = [option for option in TABLE if not hasattr(config.option, option.destination)]
    for option in unparsed:
        setattr(config.option, option.destination, option.get_default("test"))
    if not hasattr(config.option, rerun.TYPED):
        arguments = list(map(str, config.invocation_params.args))
        setattr(
            config.option,
            rerun.TYPED,
            rerun.reconstruct_pytest_command(arguments, load_plugin=bool(unparsed)),
        )
    cleanup = ExitStack()
    config.add_cleanup(cleanup.close)
    try:
        cleanup.enter_context(apply_limit_option(config.option))
        validate.check_nightly_options(config.option)
    except (InvalidSetting, WrongOption) as error:
        raise pytest.UsageError(str(error)) from error
    if get_option_value(config.option, "seed") is None:
        same = worker["testrunuid"].encode() if worker else os.urandom(4)
        config.option.splitbrain_seed = zlib.crc32(same)
    if not hasattr(config.option, rerun.GIVEN):
        setattr(config.option, rerun.GIVEN, list_non_default_arguments(config.option))
    if MARKER_HELP not in config.getini("markers"):
        config.addinivalue_line("markers", MARKER_HELP)
    if get_option_value(config.option, "nightly"):
        config.stash[_NIGHT] = _plan_night(config)


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    """Send the controller's resolved options to a pytest-xdist worker."""
    options = vars(node.config.option).items()
    node.workerinput[_WORKER_INPUT_KEY] = {
        name: value for name, value in options if name.startswith("splitbrain_")
    }


_HEADER: pytest.StashKey[list[str]] = pytest.StashKey()
_NIGHT: pytest.StashKey[PytestNightRunner] = pytest.StashKey()
_SCRIPTED: pytest.StashKey[ScriptedTestRun] = pytest.StashKey()
_BACKGROUND: pytest.StashKey[BackgroundRun] = pytest.StashKey()
_NO_REAL_WORLD: pytest.StashKey[str | None] = pytest.StashKey()
"""Why this machine cannot run real processes, if the session fell back to the simulator."""

# --- Collection ----------------------------------------------------------------------------------------


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Parametrize a test that uses `splitbrain_promise` with each selected workload, or each run of a
    night."""
    if "cluster" in metafunc.fixturenames and not metafunc._arg2fixturedefs.get("cluster"):
        manager = metafunc.config.pluginmanager
        if not manager.has_plugin(_SHORT_NAME):
            manager.register(_ShortName(), _SHORT_NAME)
    if FIXTURE not in metafunc.fixturenames:
        return
    if get_option_value(metafunc.config.option, "nightly"):
        tests = list(metafunc.config.stash[_NIGHT].tests)
        metafunc.parametrize(FIXTURE, tests, ids=tests, indirect=True)
        return
    plans = _list_workload_nemesis_pairs(metafunc.config)
    metafunc.parametrize(FIXTURE, plans, ids=["-".join(plan) for plan in plans], indirect=True)


def _plan_night(config: pytest.Config) -> PytestNightRunner:
    """Plan this session's night. Raises UsageError if the options or the plan are invalid."""
    from splitbrain.harness.night.plan import PlanError
    from splitbrain.harness.suite.night import PytestNightRunner

    if hasattr(config, "workerinput") or getattr(config.option, "numprocesses", None):
        raise pytest.UsageError("--nightly already runs in parallel: leave out -n")
    try:
        return PytestNightRunner(config)
    except PlanError as error:
        raise pytest.UsageError(str(error)) from error


def pytest_unconfigure(config: pytest.Config) -> None:
    if _NIGHT in config.stash:
        config.stash[_NIGHT].close()


def pytest_collection_modifyitems(config: pytest.Config, items: Sequence[pytest.Item]) -> None:
    """Validate the options before any test runs.

    pytest would show a UsageError from `pytest_generate_tests` as a collection error, so it is raised here.
    """
    if any(FIXTURE in getattr(item, "fixturenames", ()) for item in items):
        if get_option_value(config.option, "nightly"):
            config.stash[_HEADER] = config.stash[_NIGHT].format_header_lines()
            return
        check_session_options(config)
        if not hasattr(config, "workerinput"):
            config.stash[_HEADER] = _format_header_lines(config)


def check_session_options(config: pytest.Config) -> None:
    """Choose the world, and raise UsageError if the runs cannot have these options. Only the first call
    does."""
    if _NO_REAL_WORLD in config.stash or get_option_value(config.option, "nightly"):
        return
    config.stash[_NO_REAL_WORLD] = resolve.choose_world(config.option)
    if not hasattr(config, "workerinput"):
        _check_options(config)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_node_collection_finished(node: Any, ids: Sequence[str]) -> None:
    """Validate the options and print the header in the pytest-xdist controller, which collects no tests."""
    config: pytest.Config = node.config
    plans = {"-".join(plan) for plan in _list_workload_nemesis_pairs(config)}
    if _HEADER in config.stash or not any(plan in one.partition("[")[2] for one in ids for plan in plans):
        return
    check_session_options(config)
    config.stash[_HEADER] = _format_header_lines(config)
    terminal: Any = config.pluginmanager.getplugin("terminalreporter")
    for line in ["", *config.stash[_HEADER]]:
        terminal.write_line(line)


def _list_workload_nemesis_pairs(config: pytest.Config) -> list[tuple[str, str]]:
    return [
        (workload, get_option_value(config.option, "nemesis"))
        for workload in _list_selected_workloads(config)
    ]


def _list_selected_workloads(config: pytest.Config) -> list[str]:
    from splitbrain import workloads
    from splitbrain.harness import registry

    asked = get_option_value(config.option, "workload")
    if asked is not None:
        return workloads.named(asked)
    description = resolve.read_system_file(config.option)
    built_in = registry.DEFAULT_WORKLOADS.get(get_option_value(config.option, "system"), workloads.DEFAULT)
    return list((description and description.promises) or built_in)


def _check_options(config: pytest.Config) -> None:
    """Raise UsageError if the options are invalid, or if this machine cannot run them."""
    from splitbrain.harness import execution, registry
    from splitbrain.nemesis import NemesisError

    try:
        validate.validate_options(config.option)
        for number, (workload, nemesis) in enumerate(_list_workload_nemesis_pairs(config)):
            test = _build_test(config, workload, nemesis)
            if number == 0 and (
                missing := execution.find_missing_run_dependency(test, resolve.build_world(config.option))
            ):
                raise pytest.UsageError(missing)
            unpromised = assembly.explain_missing_promise(test)
            if resolve.read_system_file(config.option) is not None and not test.system.promises(test.options):
                file = get_option_value(config.option, "system")
                raise pytest.UsageError(
                    f'{file}: it promises nothing; add a line like promises = ["register"]'
                )
            if unpromised and get_option_value(config.option, "workload") not in (None, "all"):
                # The user named this workload, and could mistake a skip for a pass.
                raise pytest.UsageError(f"--workload={workload}: {unpromised}")
    except (WrongOption, registry.UnknownName, NemesisError) as error:
        raise pytest.UsageError(str(error)) from error


def _build_test(config: pytest.Config, workload: str, nemesis: str) -> Test:
    return assembly.build_test(resolve.build_test_record(config.option, workload, nemesis))


# --- One run -------------------------------------------------------------------------------------------


@pytest.fixture
def splitbrain_promise(request: pytest.FixtureRequest) -> PromiseTestRun | PlannedRun:
    """Provide one run: a workload under the selected nemesis. Call its `run()` method.

        def test_my_system(splitbrain_promise):
            splitbrain_promise.run()

    The test is skipped, with the reason, if the system makes no promise for the workload. If `--workload`
    named that workload, the session has already stopped with a usage error.
    """
    config: pytest.Config = request.config
    if get_option_value(config.option, "nightly"):
        from splitbrain.harness.suite.night import PlannedRun

        return PlannedRun(config.stash[_NIGHT], request.param, request)
    workload, nemesis = request.param
    record = resolve.build_test_record(config.option, workload, nemesis)
    test = assembly.build_test(record)
    if test.promise is None:
        pytest.skip(f"skipped: {assembly.explain_missing_promise(test)}")
    reason = config.stash.get(_NO_REAL_WORLD, None)
    if reason is not None:
        record.skipped[f"world {REAL_WORLD}"] = f"simulated instead: {reason}"
    if request.node is request.session.items[0]:
        _start_background_run(config, request.session.items)
    background = config.stash.get(_BACKGROUND, None) if request.node is request.session.items[-1] else None
    return PromiseTestRun(
        config, record, test, request.node.user_properties, _list_selected_workloads(config), background
    )


def _start_background_run(config: pytest.Config, items: Sequence[pytest.Item]) -> None:
    """Start the last test's run now, if it can overlap with the others."""
    from splitbrain.harness.suite.background import BackgroundRun, can_overlap_runs

    last = items[-1]
    if not can_overlap_runs(config, items) or not isinstance(last, pytest.Function):
        return
    pair: Any = last.callspec.params[FIXTURE]
    record = resolve.build_test_record(config.option, *pair)
    with suppress(OSError):  # the run then has its turn like the others
        run = config.stash[_BACKGROUND] = BackgroundRun(
            record, Path(get_option_value(config.option, "store"))
        )
        config.add_cleanup(run.close)


# --- A scripted test -------------------------------------------------------------------------------------


@pytest.fixture
def splitbrain_cluster(request: pytest.FixtureRequest) -> Iterator[ScriptedCluster]:
    """Provide a running cluster, into which the test injects faults itself (`splitbrain.ScriptedCluster`).

    The marker `splitbrain` takes the options of the run as keywords.
    """
    from splitbrain.harness.suite.scripted import ScriptedTestRun

    run = request.node.stash[_SCRIPTED] = ScriptedTestRun(request.node)
    yield run.cluster
    run.finish(RuntimeError("the test was not called"))


class _ShortName:
    """A plugin with the fixture `cluster`. It is loaded on demand, so that it replaces no other of that
    name."""

    @pytest.fixture
    def cluster(self, splitbrain_cluster: ScriptedCluster) -> ScriptedCluster:
        return splitbrain_cluster


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any, Any]:
    """End a scripted test's run as part of the test, so that its checkers can fail the test."""
    __tracebackhide__ = True
    try:
        result = yield
    except BaseException as error:
        if _SCRIPTED in item.stash:
            item.stash[_SCRIPTED].finish(error)
        raise
    if _SCRIPTED in item.stash and (failure := item.stash[_SCRIPTED].finish(None)) is not None:
        pytest.fail(failure, pytrace=False)
    return result


# --- Output ----------------------------------------------------------------------------------------------


def pytest_report_collectionfinish(config: pytest.Config) -> list[str]:
    """Return the header that describes the collected runs, if there are any."""
    return config.stash.get(_HEADER, [])


def _format_header_lines(config: pytest.Config) -> list[str]:
    from splitbrain.harness.test import get_online_checkers
    from splitbrain.harness.worlds import SetupError

    system, world, seed, store_path = (
        get_option_value(config.option, name) for name in ("system", "world", "seed", "store")
    )
    lines = [f"splitbrain: {system} in world {world}, seed {seed}, results in {Path(store_path).resolve()}"]
    places = resolve.list_user_specified_hosts(config.option)
    if (compose := get_option_value(config.option, "compose")) is not None:
        lines.append(f"splitbrain: each run starts {compose}; its nodes are {', '.join(places or ())}")
        if get_option_value(config.option, "setting") and resolve.read_system_file(config.option) is None:
            lines.append(
                "splitbrain: --setting affects only the clients, the promises and Compose's variables"
            )
    elif places is not None:
        named = zip(resolve.list_node_names(config.option), places, strict=False)
        lines.append(f"splitbrain: {', '.join(f'{node} is {place}' for node, place in named)}")
    if compose is None and resolve.is_using_running_cluster(config.option):
        setting = (
            ", and --setting affects only its clients" if get_option_value(config.option, "setting") else ""
        )
        lines.append(
            f"splitbrain: {system} runs there already: its adapter does not install, "
            f"start or initialize it{setting}"
        )
    with suppress(SetupError):  # the run reports it
        shaped_by = _build_test(config, *_list_workload_nemesis_pairs(config)[0]).get_traffic_shaper_name(
            resolve.build_world(config.option)
        )
        lines += [f"splitbrain: links are shaped by {shaped_by}"] * (shaped_by is not None)
    if get_option_value(config.option, "nemesis") == "none":
        lines.append("splitbrain: no faults; add some with --nemesis=partition,kill,pause")
    if (unused := validate.explain_ignored_timing_option(config.option)) is not None:
        lines.append(f"splitbrain: {unused}")
    reason = config.stash.get(_NO_REAL_WORLD, None)
    if reason is not None:
        lines.append(f"splitbrain: simulated, since this machine cannot do {REAL_WORLD}: {reason}")
    if get_option_value(config.option, "stop_on_violation"):
        lines += [
            f"splitbrain: {name} cannot be checked during the run{stale}: it is checked at the end"
            for name in _list_selected_workloads(config)
            for test in [_build_test(config, name, "none")]
            for stale in ["" if test.requires_fresh_reads else " where reads may be stale"]
            if not get_online_checkers(test)
        ]
    unpromised = {
        name: assembly.explain_missing_promise(_build_test(config, name, "none"))
        for name in _list_selected_workloads(config)
    }
    skipped = {name: why for name, why in unpromised.items() if why is not None}
    skipped.update(_build_test(config, *_list_workload_nemesis_pairs(config)[0]).nemesis.skipped)
    return lines + [f"splitbrain: skipping {name}: {why}" for name, why in skipped.items()]


def pytest_terminal_summary(terminalreporter: Any) -> None:
    reports = [report for some in terminalreporter.stats.values() for report in some]
    outcomes = [
        value
        for report in reports
        if getattr(report, "when", None) == "call"
        for name, value in report.user_properties
        if name == OUTCOME
    ]
    skipped = [
        (report.nodeid.split("[")[-1].rstrip("]"), report.longrepr[2].removeprefix("Skipped: "))
        for report in terminalreporter.stats.get("skipped", [])
        if "::test_promise[" in report.nodeid
    ]
    if not outcomes and not skipped:
        return
    terminalreporter.section("splitbrain")
    width = max(len(name) for name, *_ in [*outcomes, *skipped])
    for name, outcome, lines in outcomes:
        colour = {"valid": "green", "allowed": "cyan", "unknown": "yellow"}.get(outcome, "red")
        terminalreporter.write(f"{name:<{width}}  ")
        terminalreporter.write(f"{outcome:<16}", **{colour: True})
        terminalreporter.write(f"  {lines[0]}\n")
        for line in lines[1:]:
            terminalreporter.write(f"{'':<{width}}  {line}\n")
    for name, reason in skipped:
        terminalreporter.write(f"{name:<{width}}  {reason}\n", yellow=True)
