"""The pytest entry point. It loads `splitbrain.harness.plugin` for a session that uses it, and for no other.

A session uses the plugin if a test has its fixture or marker, or if the command line has one of its options
and nothing else defines that option. Other sessions get no option, no fixture and no output from splitbrain.
The entries of `kept-failures/` are collected without the plugin (`splitbrain.harness.suite.kept`).
"""

from __future__ import annotations

import argparse
import os
import re
import sys
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from splitbrain import _pytest_setup
from splitbrain._pytest_setup import MARKER, MARKER_HELP, stop_assertion_rewriting

_FIXTURE = "splitbrain_promise"
_KEPT_DIRECTORY, _KEPT_FILE = "kept-failures", "failure.toml"  # importing them would load the harness
_STANDALONE = "splitbrain.harness.standalone"
_RUNS = {"splitbrain_brief", "splitbrain_clusters"}
_RUN_NAME = re.compile(r"latest|\d{8}T\d{6}(-\d+)?")

stop_assertion_rewriting()


@pytest.hookimpl(wrapper=True)
def pytest_load_initial_conftests(
    early_config: pytest.Config, parser: pytest.Parser, args: list[str]
) -> Generator[None, Any, Any]:
    """Load splitbrain's pytest plugin if the command line uses one of its options.

    This happens after the test suite and the other plugins have declared their options, so an option that
    they define does not load the plugin.
    """
    stop_assertion_rewriting()  # each session of a process installs a new import hook
    result = yield
    if is_loaded(early_config.pluginmanager):
        return result
    unknown = {word.partition("=")[0] for word in parser.parse_known_and_unknown_args(args)[1]}
    if unknown:
        from splitbrain.harness.options import list_option_names

        if ours := sorted(unknown & {f"--{name}" for name in list_option_names()}):
            with _explain_option_conflicts(f"{ours[0]} is an option"):
                load(early_config.pluginmanager)
                parser.parse_known_args([])  # some versions of pytest notice a conflict only here
    return result


def pytest_configure(config: pytest.Config) -> None:
    """Declare the marker, which pytest looks up before the test that has it can load the plugin."""
    if MARKER_HELP not in config.getini("markers"):
        config.addinivalue_line("markers", MARKER_HELP)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Load splitbrain's pytest plugin when the first test that has its fixture or marker is collected."""
    if plugin := _load_if_used(metafunc.definition, metafunc.fixturenames):
        plugin.pytest_generate_tests(metafunc)  # pytest listed this hook's implementations before the load


def pytest_itemcollected(item: pytest.Item) -> None:
    """Do the same for a method of a `TestCase`, for which pytest generates no tests."""
    _load_if_used(item, getattr(item, "fixturenames", ()))


def _load_if_used(test: pytest.Item, fixtures: Sequence[str]) -> Any:
    causes = [f"{name} is a fixture" for name in (_FIXTURE, "splitbrain_cluster") if name in fixtures]
    if test.get_closest_marker(MARKER) is not None:
        causes.append(f"{MARKER} is a marker")
    if not causes or is_loaded(test.config.pluginmanager):
        return None
    with _explain_option_conflicts(causes[0]):
        return load(test.config.pluginmanager)


@pytest.hookimpl(wrapper=True)
def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> Generator[None, Any, Any]:
    """Skip the runs of a store, unless the command line names the store or a part of it."""
    if not _is_stored_run(collection_path):
        return (yield)
    if collection_path.name == "latest" or not _is_store_named(collection_path, config):
        yield
        return True
    before = config.option.collect_in_virtualenv
    config.option.collect_in_virtualenv = True  # see `harness.store.marking.hide_from_pytest`
    try:
        return (yield)
    finally:
        config.option.collect_in_virtualenv = before


def _is_stored_run(path: Path) -> bool:
    if not _RUN_NAME.fullmatch(path.name) or not os.path.isfile(path / "test.json"):
        return False
    from splitbrain.harness.store.ownership import is_own_file

    return is_own_file(path / "test.json")


def _is_store_named(run: Path, config: pytest.Config) -> bool:
    if config.args_source != pytest.Config.ArgsSource.ARGS:
        return False
    named = (Path(os.path.abspath(config.invocation_params.dir / word)) for word in config.args)
    return any(path in run.parents[:2] for path in named)


def pytest_collect_file(file_path: Path, parent: pytest.Collector) -> pytest.Collector | None:
    if file_path.name != _KEPT_FILE or file_path.parent.parent.name != _KEPT_DIRECTORY:
        return None
    from splitbrain.harness.suite.kept import KeptFile

    return KeptFile.from_parent(parent, path=file_path)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol() -> Generator[None, Any, Any]:
    outer = _pytest_setup.running_test  # a test may run a session of its own
    try:
        return (yield)
    finally:
        _pytest_setup.running_test = outer


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    _pytest_setup.running_test = _pytest_setup.RunningTest(item, sys.stdout, [])


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(request: pytest.FixtureRequest) -> Generator[None, Any, Any]:
    __tracebackhide__ = True
    fixtures = _pytest_setup.running_test.fixtures if _pytest_setup.running_test else []
    fixtures.append(request)
    try:
        return (yield)
    finally:
        fixtures.pop()


@pytest.hookimpl(trylast=True)
def pytest_runtest_call() -> None:
    """Judge the clusters that the test has dropped without closing them."""
    __tracebackhide__ = True
    if standalone := sys.modules.get(_STANDALONE):
        standalone.close_forgotten_clusters()


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(nextitem: pytest.Item | None) -> None:
    """Do the same after its teardown. The last test closes all clusters, while it can still fail."""
    __tracebackhide__ = True
    if standalone := sys.modules.get(_STANDALONE):
        standalone.close_forgotten_clusters(is_last=nextitem is None)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None, Any, Any]:
    """Report the runs of `start_cluster`, which needs no plugin."""
    report = yield
    if standalone := sys.modules.get(_STANDALONE):
        standalone.update_report(report, item, call)
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_terminal_summary(terminalreporter: Any, exitstatus: int) -> Generator[None, Any, Any]:
    """Print the kept failures, and the runs if this process has not loaded the plugin."""
    result = yield
    reports = [
        report
        for outcome in ("passed", "failed", "xfailed")
        for report in terminalreporter.stats.get(outcome, ())
        if isinstance(report, pytest.TestReport) and report.location[0].endswith(_KEPT_FILE)
    ]
    if reports:
        from splitbrain.harness.suite.kept import write_summary

        write_summary(terminalreporter, reports)
    has_runs = any(_RUNS & vars(report).keys() for some in terminalreporter.stats.values() for report in some)
    if has_runs and not is_loaded(terminalreporter.config.pluginmanager):
        from splitbrain.harness.suite import summary

        summary.write_summary(terminalreporter, exitstatus)
    return result


@contextmanager
def _explain_option_conflicts(cause: str) -> Generator[None, None, None]:
    try:
        yield
    except (ValueError, argparse.ArgumentError) as error:
        raise pytest.UsageError(
            f"{cause} of splitbrain, but this suite or another plugin also defines one of splitbrain's "
            f"options ({error}): rename that option, or use `splitbrain test`"
        ) from None


@pytest.hookimpl(wrapper=True)
def pytest_report_header() -> Generator[None, list[Any], list[Any]]:
    """Remove splitbrain from the "plugins:" line of pytest's header."""
    results = yield
    for lines in results:
        if isinstance(lines, list):
            lines[:] = [kept for line in lines for kept in _remove_splitbrain_from_header(line)]
    return results


def _remove_splitbrain_from_header(line: object) -> list[object]:
    if not isinstance(line, str) or not line.startswith("plugins: "):
        return [line]
    others = [
        one for one in line.removeprefix("plugins: ").split(", ") if not re.match(r"splitbrain-\d", one)
    ]
    return [f"plugins: {', '.join(others)}"] if others else []


def is_loaded(manager: pytest.PytestPluginManager) -> bool:
    """Return whether the plugin is registered."""
    return hasattr(manager.get_plugin("splitbrain.harness.plugin"), _FIXTURE)


def load(manager: pytest.PytestPluginManager) -> Any:
    """Register the plugin and return it; None if `-p no:splitbrain.harness.plugin` forbids that."""
    from splitbrain.harness import plugin

    return plugin if manager.register(plugin, plugin.__name__) else None
