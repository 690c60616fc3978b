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
import shlex
import zlib
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from splitbrain._pytest_setup import MARKER_HELP
from splitbrain.harness import assembly, registry
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.limits import InvalidSetting
from splitbrain.harness.options import (
    REAL_WORLD,
    TABLE,
    RunOptions,
    WrongOption,
    add_options,
    apply_limit_option,
    list_non_default_arguments,
    read_options,
    rerun,
    resolve,
    validate,
)
from splitbrain.harness.options.fault_plans import format_plan_id
from splitbrain.harness.options.parsing import write_options
from splitbrain.harness.scripted.options import share_command_line
from splitbrain.harness.store import StoreError, TestRecord
from splitbrain.harness.store.fallback import format_fallback_notices
from splitbrain.harness.suite import BRIEF, RUNS, main_job, repeats
from splitbrain.harness.suite.gate import list_stale_warnings, read_gate
from splitbrain.harness.suite.run import OUTCOME, PromiseTestRun
from splitbrain.harness.support.secrecy import Secrets, hide_recent_secrets
from splitbrain.harness.support.terminal import make_printable
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.catalogue import get_world_traits

if TYPE_CHECKING:
    from splitbrain.harness.scripted.cluster import ScriptedCluster
    from splitbrain.harness.suite.depth import SimulatedDepth
    from splitbrain.harness.suite.night import PlannedRun, PytestNightRunner
    from splitbrain.harness.suite.overlap import OverlappingRuns
    from splitbrain.harness.suite.scripted import ScriptedTestRun
    from splitbrain.harness.test import Test

FIXTURE = "splitbrain_promise"
"""The name of the fixture that provides one run. The prefix avoids clashes with other plugins' fixtures."""

_SHORT_NAME = "splitbrain-cluster"
_WORKER_INPUT_KEY = "splitbrain"
"""The key of splitbrain's options in pytest-xdist's `workerinput`."""


def pytest_addoption(parser: pytest.Parser) -> None:
    title = "splitbrain: distributed systems under faults (`splitbrain test --help` groups these options)"
    add_options(parser.getgroup("splitbrain", title).addoption)


def pytest_plugin_registered(plugin: object) -> None:
    """Announce a night before pytest parses its options, which may be wrong."""
    if not isinstance(plugin, pytest.Config):
        return
    arguments = [*map(str, plugin.invocation_params.args)]
    with suppress(ValueError):  # a plugin that is passed to `pytest.main` comes before the configuration
        arguments[:0] = [*plugin.getini("addopts"), *shlex.split(os.environ.get("PYTEST_ADDOPTS", ""))]
    if "--nightly" in arguments:
        from splitbrain.harness.campaigns.night.start import announce_night

        announce_night(arguments)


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
        typed = rerun.reconstruct_pytest_command(arguments, load_plugin=bool(unparsed))
        setattr(config.option, rerun.TYPED, typed)
    cleanup = ExitStack()
    config.add_cleanup(cleanup.close)
    try:
        if not worker:
            repeats.restore_options(config)
        cleanup.enter_context(apply_limit_option(config.option))
        validate.check_nightly_options(config.option)
        options = _add_stored_options(read_options(config.option), cleanup)
    except (InvalidSetting, WrongOption) as error:
        raise pytest.UsageError(make_printable(str(error))) from error
    if worker and options.seed is None:
        options = replace(options, seed=zlib.crc32(worker["testrunuid"].encode()))
    write_options(replace(options, seed=resolve.choose_seed(options)), config.option)
    if not hasattr(config.option, rerun.GIVEN):
        setattr(config.option, rerun.GIVEN, list_non_default_arguments(config.option))
    cleanup.enter_context(share_command_line(config.option))
    if MARKER_HELP not in config.getini("markers"):
        config.addinivalue_line("markers", MARKER_HELP)
    if options.nightly:
        config.stash[_NIGHT] = _plan_night(config)


def _add_stored_options(options: RunOptions, cleanup: ExitStack) -> RunOptions:
    """Apply `--again`. Until `cleanup`, modules near a trusted run can be imported. Raises WrongOption."""
    if options.again is None:
        if options.trust:
            raise WrongOption("--trust: it has no effect without --again")
        return options
    from splitbrain.harness.execution.restoration import restore_run
    from splitbrain.harness.options import stored
    from splitbrain.harness.trust.search_path import allow_imports_near_file

    try:
        directory = stored.find_run(options.again, options.store)
    except WrongOption:
        try:
            restored = restore_run(Path(os.path.expanduser(options.again)))
        except StoreError as error:
            raise WrongOption(f"--again: {error}") from error
        directory = stored.find_run(str(restored), options.store)
    cleanup.enter_context(allow_imports_near_file(directory, is_trusted=options.trust))
    # A worker of pytest-xdist reads the run too, and the link `latest` moves with the first new run.
    return replace(stored.add_options_of_run(options, directory), again=str(directory))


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
_OVERLAP: pytest.StashKey[OverlappingRuns | None] = pytest.StashKey()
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
    if _NIGHT in metafunc.config.stash:
        tests = list(metafunc.config.stash[_NIGHT].tests)
        metafunc.parametrize(FIXTURE, tests, ids=tests, indirect=True)
        return
    plans = _list_workload_nemesis_pairs(metafunc.config)
    metafunc.parametrize(FIXTURE, plans, ids=_format_test_id, indirect=True)


def _plan_night(config: pytest.Config) -> PytestNightRunner:
    """Plan this session's night. Raises UsageError if the options or the plan are invalid."""
    from splitbrain.harness.campaigns.night.plan import PlanError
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


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Validate the options before any test runs.

    pytest would show a UsageError from `pytest_generate_tests` as a collection error, so it is raised here.
    """
    if postponed := repeats.list_postponed(config, items):
        items[:] = [item for item in items if item not in postponed]
        config.hook.pytest_deselected(items=postponed)
    if any(map(_is_scripted, items)) and not hasattr(config, "workerinput"):
        read_gate(config, read_options(config.option).system)
    if any(FIXTURE in getattr(item, "fixturenames", ()) for item in items):
        if _NIGHT in config.stash:
            config.stash[_HEADER] = config.stash[_NIGHT].format_header_lines()
            return
        check_session_options(config)
        if not hasattr(config, "workerinput"):
            config.stash[_HEADER] = _format_header_lines(config)


def check_session_options(config: pytest.Config) -> None:
    """Choose the world, and raise UsageError if the runs cannot have these options. Only the first call
    does."""
    if _NO_REAL_WORLD in config.stash or _NIGHT in config.stash:
        return
    config.stash[_NO_REAL_WORLD] = resolve.choose_world(config.option)
    if not hasattr(config, "workerinput"):
        read_gate(config, read_options(config.option).system)
        _check_options(read_options(config.option))


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_node_collection_finished(node: Any, ids: Sequence[str]) -> None:
    """Validate the options and print the header in the pytest-xdist controller, which collects no tests."""
    config: pytest.Config = node.config
    plans = {_format_test_id(plan) for plan in _list_workload_nemesis_pairs(config)}
    if _HEADER in config.stash or not any(plan in one.partition("[")[2] for one in ids for plan in plans):
        return
    check_session_options(config)
    config.stash[_HEADER] = _format_header_lines(config)
    terminal: Any = config.pluginmanager.getplugin("terminalreporter")
    for line in ["", *config.stash[_HEADER]]:
        terminal.write_line(line)


def _list_workload_nemesis_pairs(config: pytest.Config) -> list[tuple[str, str]]:
    options = read_options(config.option)
    names = main_job.list_tests(options) or _list_selected_workloads(options)
    return [(name, options.nemesis) for name in names]


def _format_test_id(pair: tuple[str, str]) -> str:
    return f"{pair[0]}-{format_plan_id(pair[1])}"


def _list_selected_workloads(options: RunOptions) -> list[str]:
    from splitbrain import workloads

    asked = options.workload
    if asked is not None:
        return workloads.parse_workload_names(asked)
    if main_job.is_main_job(options):
        return [name for name in main_job.list_tests(options) if name not in main_job.SIMULATED_DEPTHS]
    if (description := resolve.read_system_file(options)) is not None:
        return list(description.promises or workloads.DEFAULT)
    with suppress(registry.UnknownName):  # `_check_options` reports it
        return list(registry.get_default_workloads(options.system) or workloads.DEFAULT)
    return list(workloads.DEFAULT)


def _check_options(options: RunOptions) -> None:
    """Raise UsageError if the options are invalid, or if this machine cannot run them."""
    from splitbrain.harness import execution

    try:
        validate.validate_options(options)
        for number, workload in enumerate(_list_selected_workloads(options)):
            test = _build_test(options, workload, options.nemesis)
            if number == 0 and (
                missing := execution.find_missing_run_dependency(test, resolve.build_world(options))
            ):
                raise pytest.UsageError(missing)
            unpromised = assembly.explain_missing_promise(test)
            if resolve.read_system_file(options) is not None and not test.system.promises(test.options):
                file = options.system
                raise pytest.UsageError(
                    f'{file}: it promises nothing; add a line like promises = ["register"]'
                )
            if unpromised and options.workload not in (None, "all"):
                # The user named this workload, and could mistake a skip for a pass.
                raise pytest.UsageError(f"--workload={workload}: {unpromised}")
    except (WrongOption, registry.UnknownName) as error:
        raise pytest.UsageError(str(error)) from error
    except NemesisError as error:  # it may be about a fault that only the simulator lacks
        notices = format_fallback_notices([resolve.get_fallback_cause(options)])
        raise pytest.UsageError("\n".join([str(error), *notices])) from error


def _build_test(options: RunOptions, workload: str, nemesis: str) -> Test:
    return assembly.build_test(resolve.build_test_record(options, workload, nemesis))


# --- One run -------------------------------------------------------------------------------------------


@pytest.fixture
def splitbrain_promise(request: pytest.FixtureRequest) -> PromiseTestRun | PlannedRun | SimulatedDepth:
    """Provide one run: a workload under the selected nemesis. Call its `run()` method.

        def test_my_system(splitbrain_promise):
            splitbrain_promise.run()

    The test is skipped, with the reason, if the system makes no promise for the workload. If `--workload`
    named that workload, the session has already stopped with a usage error. A workload that it did not name
    is also skipped if `--time-limit` is too short for it.
    """
    config: pytest.Config = request.config
    if _NIGHT in config.stash:
        from splitbrain.harness.suite.night import PlannedRun

        return PlannedRun(config.stash[_NIGHT], request.param, request)
    if len(items := request.session.items) > 1 and _OVERLAP not in config.stash:
        config.stash[_OVERLAP] = _plan_overlapping_runs(config, items)
    if (overlap := config.stash.get(_OVERLAP, None)) and request.session.testsfailed:
        overlap.note_failed_test()
    if (depth := request.param[0]) in main_job.SIMULATED_DEPTHS:
        from splitbrain.harness.suite.depth import SimulatedDepth, explain_missing_seeds

        if reason := explain_missing_seeds(config, depth):
            pytest.skip(f"skipped: {reason}")
        return SimulatedDepth(request.node, depth, overlap)
    record = _build_record(config, *request.param)
    test = assembly.build_test(record)
    if test.promise is None:
        pytest.skip(f"skipped: {assembly.explain_missing_promise(test)}")
    return PromiseTestRun(request.node, record, test, overlap)


def _build_record(config: pytest.Config, workload: str, nemesis: str) -> TestRecord:
    record = main_job.build_test_record(read_options(config.option), workload, nemesis)
    if (reason := config.stash.get(_NO_REAL_WORLD, None)) is not None:
        record.skipped[f"world {REAL_WORLD}"] = f"simulated instead: {reason}"
    return record


def _plan_overlapping_runs(config: pytest.Config, items: Sequence[Any]) -> OverlappingRuns | None:
    """Give the runs of all tests to a pool, if they can overlap."""
    from splitbrain.harness.suite.depth import explain_missing_seeds
    from splitbrain.harness.suite.job import RunJob, preload_modules
    from splitbrain.harness.suite.overlap import OverlappingRuns, can_overlap, create_pool
    from splitbrain.harness.suite.seeds import SeedJob

    if not can_overlap(config, items):
        return None
    options = read_options(config.option)
    pairs = [item.callspec.params[FIXTURE] for item in items]
    depths = [name for name, _ in pairs if name in main_job.SIMULATED_DEPTHS]
    records = (_build_record(config, *pair) for pair in pairs if pair[0] not in depths)
    promised = (record for record in records if assembly.build_test(record).promise is not None)
    jobs = [RunJob(record, options, config.option.verbose < 1) for record in promised]
    depths = [depth for depth in depths if explain_missing_seeds(config, depth) is None]
    seeds = SeedJob(options, depths, repeats.get_failed_turns(config)) if depths else None
    pool = create_pool(options, len(items), partial(preload_modules, jobs[0]) if jobs else None)
    if pool is None:
        return None
    stops = config.option.maxfail == 1
    runs = OverlappingRuns(pool, jobs, seeds, stops_at_first_failure=stops)
    if stops:  # pytest would leave out the tests of runs that have failed at the same time
        config.option.maxfail = 0
    config.add_cleanup(runs.close)
    return runs


# --- A scripted test -------------------------------------------------------------------------------------


@pytest.fixture
def splitbrain_cluster(request: pytest.FixtureRequest) -> Iterator[ScriptedCluster]:
    """Provide a running cluster, into which the test injects faults itself (`splitbrain.ScriptedCluster`).

    The marker `splitbrain` takes the options of the run as keywords.
    """
    from splitbrain.harness.suite.scripted import ScriptedTestRun

    run = request.node.stash[_SCRIPTED] = ScriptedTestRun(request.node)
    yield run.cluster
    run.close()


class _ShortName:
    """A plugin with the fixture `cluster`. It is loaded on demand, so that it replaces no other of that
    name."""

    @pytest.fixture
    def cluster(self, splitbrain_cluster: ScriptedCluster) -> ScriptedCluster:
        return splitbrain_cluster


def _is_scripted(item: pytest.Item) -> bool:
    names = getattr(item, "fixturenames", ())
    has_short_name = "cluster" in names and item.config.pluginmanager.has_plugin(_SHORT_NAME)
    return has_short_name or "splitbrain_cluster" in names


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any, Any]:
    """End a scripted test's run as part of the test, so that its checkers can fail the test."""
    __tracebackhide__ = True
    try:
        result = yield
    except BaseException as error:
        if _SCRIPTED in item.stash:
            item.stash[_SCRIPTED].end_test(error)
        raise
    if _SCRIPTED in item.stash:
        item.stash[_SCRIPTED].end_test(None)
    return result


# --- Output ----------------------------------------------------------------------------------------------


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Hide the runs' secrets in a test's report, from which pytest makes its output and its JUnit file."""
    report = yield
    if _SCRIPTED in item.stash:
        from splitbrain.harness.scripted.outcome import note_report

        note_report(report, item, call)
    if isinstance(report.longrepr, tuple):  # a skip
        report.longrepr = (*report.longrepr[:2], hide_recent_secrets(report.longrepr[2]))
    else:
        _hide_in_traceback(report.longrepr)
    for name in {"sections", "user_properties", "wasxfail"} & vars(report).keys():
        setattr(report, name, Secrets().hide_in(getattr(report, name), hide_recent_secrets))
    if briefs := [value for name, value in report.user_properties if name == BRIEF]:
        setattr(report, BRIEF, briefs)
        runs: list[Any] = [value for name, value in report.user_properties if name == OUTCOME]
        setattr(report, RUNS, runs)
        report.user_properties = [pair for pair in report.user_properties if pair[0] not in (BRIEF, OUTCOME)]
        for name, outcome, lines in runs:
            report.user_properties.append((OUTCOME, "\n".join([f"{name}: {outcome}", *lines])))
    if FIXTURE in getattr(item, "fixturenames", ()) or _is_scripted(item):
        repeats.remember_result(item, report)
    return report


def _hide_in_traceback(part: object) -> None:
    """Change the texts in pytest's representation of a failure, which is a tree of plain objects."""
    if isinstance(part, list | tuple):
        for one in part:
            _hide_in_traceback(one)
    elif type(part).__module__.startswith("_pytest."):
        for name, value in [*getattr(part, "__dict__", {}).items()]:
            _hide_in_traceback(value)
            if name != "style":
                vars(part)[name] = Secrets().hide_in(value, hide_recent_secrets)


def pytest_report_collectionfinish(config: pytest.Config) -> list[str]:
    """Return the header that describes the collected runs, if there are any."""
    return config.stash.get(_HEADER, [])


def _format_header_lines(config: pytest.Config) -> list[str]:
    from splitbrain.harness.test import get_online_checkers

    options = read_options(config.option)
    system, world, seed, store_path = options.system, options.world, options.seed, options.store
    if description := get_world_traits(world).description:
        world = f"{world} ({description})"
    lines = [f"splitbrain: {system} in world {world}, seed {seed}"]
    if not main_job.is_main_job(options):  # its output must fit a screen, and ends with the store's index
        lines[0] += f", results in {Path(store_path).resolve()}"
    selected = _list_selected_workloads(options)
    first = _build_test(options, selected[0], options.nemesis)
    without_faults = {name: _build_test(options, name, "none") for name in selected}
    places = resolve.list_user_specified_hosts(options)
    if (project := options.project) is not None:
        lines.append(f"splitbrain: each run starts {project}; its nodes are {', '.join(places or ())}")
        if options.setting and resolve.read_system_file(options) is None:
            lines.append(
                "splitbrain: --setting affects only the clients, the promises and Compose's variables"
            )
    elif places is not None:
        named = zip(resolve.list_node_names(options), places, strict=False)
        if aliases := [f"{node} is {place}" for node, place in named if node != place]:
            lines.append(f"splitbrain: {', '.join(aliases)}")
    if project is None and resolve.is_using_running_cluster(options):
        setting = ", and --setting affects only its clients" if options.setting else ""
        lines.append(
            f"splitbrain: {system} runs there already: its adapter does not install, "
            f"start or initialize it{setting}"
        )
    with suppress(SetupError):  # the run reports it
        shaped_by = first.get_traffic_shaper_name(resolve.build_world(options))
        lines += [f"splitbrain: links are shaped by {shaped_by}"] * (shaped_by is not None)
    if options.nemesis == "none":
        lines.append("splitbrain: no faults; add some with --nemesis=partition,kill,pause")
    if (unused := validate.explain_ignored_timing_option(options)) is not None:
        lines.append(f"splitbrain: {unused}")
    reason = config.stash.get(_NO_REAL_WORLD, None)
    if reason is not None:
        lines.append(f"splitbrain: simulated, since this machine cannot do {REAL_WORLD}: {reason}")
    if options.stop_on_violation:
        lines += [
            f"splitbrain: {name} cannot be checked during the run{stale}: it is checked at the end"
            for name, test in without_faults.items()
            for stale in ["" if test.requires_fresh_reads else " where reads may be stale"]
            if not get_online_checkers(test)
        ]
    unpromised = {name: assembly.explain_missing_promise(test) for name, test in without_faults.items()}
    skipped = {name: why for name, why in unpromised.items() if why is not None}
    skipped.update(first.nemesis.skipped)
    return lines + [f"splitbrain: skipping {name}: {why}" for name, why in skipped.items()]


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_terminal_summary(terminalreporter: Any, exitstatus: int) -> Generator[None, Any, Any]:
    """Print the runs after pytest's own list of failures, so that the outcome comes last."""
    from splitbrain.harness.suite.summary import hide_pytests_failures, shorten_failures, write_summary

    shorten_failures(terminalreporter)
    hide_pytests_failures(terminalreporter)
    result = yield
    for line in list_stale_warnings(terminalreporter.config):
        terminalreporter.write_line(line, yellow=True)
    write_summary(terminalreporter, exitstatus)
    return result
