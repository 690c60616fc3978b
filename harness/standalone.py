"""Starts a scripted cluster without the `cluster` fixture: in any fixture, a script or Hypothesis."""

from __future__ import annotations

import atexit
import gc
import os
import sys
import warnings
import weakref
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from splitbrain import _pytest_setup
from splitbrain.harness import execution, registry, store
from splitbrain.harness.options import WrongOption, rerun, resolve
from splitbrain.harness.scripted import options as scripted_options
from splitbrain.harness.scripted.cluster import ScriptedCluster
from splitbrain.harness.scripted.outcome import describe_outcome, find_unittest_error, note_report
from splitbrain.harness.scripted.session import RunEnded, Session
from splitbrain.harness.store.coverage import format_log_findings, list_untested
from splitbrain.harness.suite import BRIEF, CLUSTERS
from splitbrain.harness.suite.run import OUTCOME, explain_failure, format_warnings, record_outcome
from splitbrain.harness.support.secrecy import Secrets, hide_recent_secrets
from splitbrain.harness.support.terminal import make_printable
from splitbrain.harness.worlds import SetupError


class _SharedFailure(AssertionError):
    """The failure of a cluster that earlier tests have used. The last one's `xfail` does not cover it."""


class _OpenCluster(NamedTuple):
    session: Session
    cluster: weakref.ref[ScriptedCluster]
    test: pytest.Item | None
    """The test whose function has started it."""


_open: list[_OpenCluster] = []
_has_failed_at_exit = False
_ended: list[tuple[str, Path | None, store.Results]] = []
"""The name, directory and results of each run that has ended during pytest's current test."""


def start_cluster(**options: Any) -> ScriptedCluster:
    """Start a cluster, wait until it serves, and return it. Use it in a `with` block, or call its `close`.

        from splitbrain import start_cluster

        with start_cluster(system="proconsul", nodes=3, world="sim") as cluster:
            cluster.client("n1").write("x", 1)
            with cluster.kill("n1"):
                cluster.wait_until(lambda: cluster.client("n2").read("x") == 1)

    The keywords are those of the marker `splitbrain`: the options of a run, with files relative to the
    caller's file. Under pytest, its command line overrides them. Raises SetupError if one is wrong, or if the
    system does not start.

    A cluster that is never closed is judged when its fixture, its test or the program ends.

    Under Hypothesis, the seed is 0 unless you give one, so that an example repeats. Of its simulated
    examples, only those that it reports leave a run in the store.
    """
    __tracebackhide__ = True
    caller = Path(sys._getframe(1).f_globals.get("__file__", "script"))
    try:
        session = _prepare_session(options, caller)
        try:
            _start(session, caller)
        except store.StoreError as error:
            if not (_is_example() and session.test.is_simulated):
                raise
            # The unstored tries of this example had no error, so Hypothesis would call the test flaky.
            session = _prepare_session(options, caller)
            session.is_stored = False
            _start(session, caller, str(error))
    except (WrongOption, registry.UnknownName, execution.MissingDependency, store.StoreError) as error:
        raise SetupError(str(error)) from None
    cluster, test = ScriptedCluster(session), _pytest_setup.running_test
    if test is not None and test.fixtures:  # this follows the fixture's own teardown
        test.fixtures[-1].addfinalizer(partial(session.close, None))
    item = test.item if test is not None and not test.fixtures else None
    _open.append(_OpenCluster(session, weakref.ref(cluster), item))
    atexit.unregister(_close_at_exit)
    atexit.register(_close_at_exit)  # before the handlers that this run has registered
    return cluster


def close_forgotten_clusters(*, is_last: bool = False) -> None:
    """Close the clusters that pytest's running test has dropped. The last test closes all others too."""
    __tracebackhide__ = True
    if (test := _pytest_setup.running_test) is None:
        return
    if any(one.test is test.item for one in _open):
        gc.collect()
    with ExitStack() as closing:
        for one in _open.copy():
            if (is_last and one.session.tests) or (one.test is test.item and not one.cluster()):
                closing.callback(one.session.close, None)


def _close_at_exit() -> None:
    global _has_failed_at_exit
    for one in reversed(_open.copy()):
        try:
            one.session.close(None if hasattr(sys, "ps1") else getattr(sys, "last_value", None))
        except Exception as error:
            _has_failed_at_exit = True
            sys.stderr.write(f"{error}\n")


@atexit.register
def _set_exit_status() -> None:
    """Fail a program whose unclosed cluster has failed. An exception in `atexit` changes no exit status."""
    if _has_failed_at_exit:
        sys.stdout.flush()
        os._exit(1)


def _start(session: Session, caller: Path, store_error: str = "") -> None:
    __tracebackhide__ = True
    session.close = partial(_close, session, caller, store_error)
    try:
        session.start()
    except RunEnded:
        raise SetupError(_explain(session, *session.finish({"unfinished": "no set-up"}))) from None


def _is_example() -> bool:
    return "hypothesis" in sys.modules and bool(sys.modules["hypothesis"].currently_in_test_context())


def _prepare_session(keywords: dict[str, Any], caller: Path) -> Session:
    is_example = _is_example()
    is_seeded = is_example or "seed" in keywords
    given = scripted_options.list_given_arguments(with_drawn_seed=not is_seeded)
    keywords = {"seed": 0, **keywords} if is_example else keywords
    options = scripted_options.merge_options(keywords, caller.parent, given, "start_cluster()")
    options = replace(options, seed=resolve.choose_seed(options))
    name, command = Path(sys.argv[0]).stem, [sys.executable, *sys.argv]
    if current := os.environ.get("PYTEST_CURRENT_TEST"):
        test, _, phase = current.rpartition(" ")
        if phase != "(call)":  # a fixture's cluster may serve many tests
            test = test.partition("::")[0]
        name = test.partition("::")[2].removesuffix("::runTest") or Path(test).stem
        seed = [] if is_seeded else [f"--seed={options.seed}"]
        command = [*rerun.reconstruct_pytest_command([test], load_plugin=False), *(given or seed)]
    record = scripted_options.build_record(options, name, command)
    files = {caller, *([running.item.path] if (running := _pytest_setup.running_test) else ())}
    declared = keywords.get(scripted_options.FAULTS)
    session = Session(record, resolve.build_world(options), Path(options.store), declared, files)
    session.has_given_timeout = "op_timeout" in options.given
    session.is_example = is_example
    if is_example:
        context = sys.modules["hypothesis"].control.current_build_context()
        session.is_final = getattr(context, "is_final", True)
    # Shrinking tries hundreds of examples, and a report takes longer than a simulated one.
    session.is_stored = session.is_final or not session.test.is_simulated
    return session


def _close(session: Session, caller: Path, store_error: str, error: BaseException | None) -> None:
    """End the run. Add its report to the `error` that ended the block, or else raise the run's failure."""
    __tracebackhide__ = True
    if session.has_finished:
        return
    if isinstance(error, SystemExit) and not error.code:  # a crash must not end a script with success
        error = None
    error = error or find_unittest_error()
    if (failure := session.examine(error)) is None:
        _finish(session, caller, store_error, error)
        return
    assert _pytest_setup.running_test is not None
    _pytest_setup.running_test.item.addfinalizer(partial(_finish, session, caller, store_error, failure))
    if failure is not error:
        raise failure


def _finish(session: Session, caller: Path, store_error: str, error: BaseException | None) -> None:
    __tracebackhide__ = True
    if session.has_finished:
        return
    outcome = {**describe_outcome(error, caller, session.errors), "test": session.record.name}
    outcome["in fixture"] = os.environ.get("PYTEST_CURRENT_TEST", "").endswith("(teardown)")
    if error is None and isinstance(raised := sys.exception(), Exception):  # it may yet fail the test
        outcome["during"] = type(raised).__name__
    _open[:] = [one for one in _open if one.session is not session]
    directory, results = session.finish(outcome)
    is_discarded = not session.is_final and results.outcome not in (*store.KEPT, *store.FAILED)
    if (_pytest_setup.running_test or "PYTEST_CURRENT_TEST" in os.environ) and not is_discarded:
        _ended.append((session.record.name, directory if session.is_stored else None, results))
    if error is None and session.has_unreported_failure(results):
        raise (_SharedFailure if _has_served_others(session) else AssertionError)(
            f"{_explain(session, directory, results)}\n{store_error}".rstrip()
        )
    if store_error and (failure := error or sys.exception()) is not None:
        failure.add_note(f"no report: {store_error}")
    elif store_error:
        warnings.warn(f"splitbrain: no report: {store_error}", stacklevel=3)
    report = f"report: {directory / 'report.html'}"
    verdict = _make_public(f"{session.record.name}: {results.outcome}: {results.summary}")
    notes = [*format_warnings(results), *format_log_findings(results)]
    if error is None:  # pytest captures the output, but shows warnings
        notes += [verdict] * (results.outcome != "valid" and not session.failure)
        for note in (*notes, *list_untested(results), *scripted_options.describe_ignored_arguments()):
            warnings.warn(_make_public(f"splitbrain: {note}"), stacklevel=3)
    if not session.is_stored:
        return
    if error is None:
        session.terminal.write(f"{verdict}\n{report}\n")
    elif error in session.errors:
        error.args = (_explain(session, directory, results),)
    else:
        error.add_note("\n".join([*map(_make_public, notes), report]))


def update_report(report: pytest.TestReport, item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    """Tell the clusters that a test has used of its failure, and give its last report the worst ended run."""
    note_report(report, item, call)
    if call.excinfo is not None and hasattr(report, "wasxfail") and _has_shared_failure(call.excinfo.value):
        del report.wasxfail
        report.outcome = "failed"
    if call.when != "teardown" or not _ended:
        return
    _ended.sort(key=lambda run: (run[2].outcome in store.FAILED, run[2].outcome != "valid", bool(run[1])))
    (name, directory, results), count = _ended[-1], len(_ended)
    _ended.clear()
    note = f"None of the test's {count} clusters had a worse outcome."
    reason = make_printable(results.summary)
    brief = {"details": [note], "faults": note, "reason": reason, "report": "not stored", "store": ""}
    properties: list[tuple[str, object]] = [(BRIEF, brief), (OUTCOME, [name, results.outcome, ["", note]])]
    if directory is not None and directory.is_dir():
        record_outcome(properties := [], name, directory, results, [note] * (count > 1))
    setattr(report, CLUSTERS, Secrets().hide_in(properties, hide_recent_secrets))


def _has_served_others(session: Session) -> bool:
    test = _pytest_setup.running_test
    return test is not None and bool(session.tests - {test.item.nodeid})


def _has_shared_failure(error: BaseException) -> bool:
    return BaseExceptionGroup("", [error]).subgroup(_SharedFailure) is not None


def _explain(session: Session, directory: Path, results: store.Results) -> str:
    if session.is_stored:
        return hide_recent_secrets(explain_failure(session.record, directory, results))
    return hide_recent_secrets(f"{results.outcome}: {results.summary}")


def _make_public(line: str) -> str:
    """Return a line for the terminal. The plugin, which hides secrets, may not be loaded."""
    return make_printable(hide_recent_secrets(line))
