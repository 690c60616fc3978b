"""Connects a scripted test to pytest: its options, its outcome and its report."""

from __future__ import annotations

import os
import re
import sys
import traceback
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest

from splitbrain.harness import assembly, execution, registry, store
from splitbrain.harness.history import History
from splitbrain.harness.night.gate import Gate
from splitbrain.harness.options import (
    TABLE,
    RunOptions,
    WrongOption,
    parse_run_options,
    read_options,
    rerun,
    resolve,
    validate,
)
from splitbrain.harness.scripted.cluster import ScriptedCluster, WaitTimeout
from splitbrain.harness.scripted.session import TIME_LIMIT_SECONDS, RunEnded, Session
from splitbrain.harness.second_try import add_share
from splitbrain.harness.store.spec import IDLE, PROJECT_FIELDS
from splitbrain.harness.suite.gate import read_gate_or_exit
from splitbrain.harness.suite.run import explain_failure, record_outcome, xfail_if_open
from splitbrain.harness.systems.described import is_system_file
from splitbrain.harness.worlds.catalogue import get_world_traits
from splitbrain.harness.worlds.world import PrivateEntry, WorldWithPrivateDirectories

MARKER = "splitbrain"

_WITHOUT_ADAPTER = "splitbrain.harness.systems.described.system:DescribedSystem"
_OF_GENERATED_RUNS = (
    "nemesis",
    "interval",
    "fault-duration",
    "moment",
    "upgrade-to",
    "speed",
    "stop-on-violation",
)
"""The options that a scripted test has no use for. Other tests of the session may."""
_OF_SESSIONS = ("nightly", "plan", "budget", "again", "trust")
_IGNORED = tuple(f"--{name}" for name in ("workload", "time-limit", *_OF_GENERATED_RUNS, *_OF_SESSIONS))
"""The command line's options that are only for the session's other tests."""
_FAILURE_MAX = 2000


@dataclass(frozen=True)
class Variation:
    """How a further try of a test differs from the first (`harness.suite.scripted_tries`)."""

    share: tuple[str, ...] = ()
    store: str | None = None
    note: str = ""


@dataclass(frozen=True)
class EndedTry:
    """The run of a test's latest try."""

    record: store.TestRecord
    directory: Path
    results: store.Results
    private_entries: tuple[PrivateEntry, ...]
    missing_path: str | None
    """The path of the FileNotFoundError that ended the test."""


VARIATION: pytest.StashKey[Variation] = pytest.StashKey()
ENDED: pytest.StashKey[EndedTry] = pytest.StashKey()


class ScriptedTestRun:
    """The run behind one use of the `cluster` fixture."""

    def __init__(self, item: pytest.Item) -> None:
        """Start the cluster. The test fails with one message if that is impossible."""
        self._item = item
        try:
            self._session = _prepare_session(item)
        except (WrongOption, registry.UnknownName) as error:
            raise pytest.fail.Exception(f"splitbrain: {error}", pytrace=False) from None
        gate = read_gate_or_exit(item.config, self._session.record.system)
        self._session.review = partial(_review, gate, self._session.record)
        self.cluster = ScriptedCluster(self._session)
        try:
            self._session.start()
        except RunEnded:
            failure = self.finish(None)
        except (execution.MissingDependency, store.StoreError) as error:
            failure = f"splitbrain: {error}"
        else:
            return
        pytest.fail(failure or "the run ended before the test began", pytrace=False)

    def finish(self, error: BaseException | None) -> str | None:
        """End the run, and return a message if it has failed. `error` is what the test has raised.

        An open failure ends the test as an expected failure. Only the first call has an effect.
        """
        if self._session.has_finished:
            return None
        directory, results = self._session.finish(
            {**_describe_outcome(error, self._item.path), "test": self._item.name}
        )
        ignored = [
            word for word in getattr(self._item.config.option, rerun.GIVEN) if word.startswith(_IGNORED)
        ]
        notes = [f"a scripted test ignores {' '.join(ignored)}"] if ignored else []
        notes += filter(None, [self._item.stash.get(VARIATION, Variation()).note])
        world = self._session.world
        entries = world.private_entries if isinstance(world, WorldWithPrivateDirectories) else ()
        self._item.stash[ENDED] = EndedTry(
            self._session.record, directory, results, tuple(entries), _find_missing_path(error)
        )
        record_outcome(self._item.user_properties, self._session.record.name, directory, results, notes)
        has_counted_assertion = any(
            found.checker == "script" and found.valid == "invalid" for found in results.verdicts
        )
        if error is None or isinstance(error, RunEnded) or has_counted_assertion:
            xfail_if_open(results)
        return (
            None
            if results.outcome in store.KEPT
            else explain_failure(self._session.record, directory, results)
        )


def _review(gate: Gate, record: store.TestRecord, history: History, results: store.Results) -> bool:
    results.standings = [
        msgspec.structs.replace(standing, obstacle="the test chooses its own faults")
        if standing.is_unchecked
        else standing
        for standing in gate.list_standings(record, history, results)
    ]
    return True


def _find_missing_path(error: BaseException | None) -> str | None:
    if isinstance(error, FileNotFoundError) and isinstance(error.filename, str | bytes | os.PathLike):
        return os.path.realpath(os.fsdecode(error.filename))
    return None


def _describe_outcome(error: BaseException | None, file: Path) -> dict[str, Any]:
    """Return the value of `script-end`. Only a failed assertion is evidence against the system."""
    if error is None:
        return {"failure": None}
    is_aborted = isinstance(error, pytest.xfail.Exception) or str(error).startswith(
        "Timeout"
    )  # pytest-timeout
    if isinstance(error, AssertionError) or (isinstance(error, pytest.fail.Exception) and not is_aborted):
        text = re.sub(r"\x1b\[[\d;]*m", "", str(error)).partition("\n +  where")[0] or "an assertion failed"
        for frame in [one for one in traceback.extract_tb(error.__traceback__) if one.filename == str(file)][
            -1:
        ]:
            text = f"At {file.name}:{frame.lineno}: {text}\n(the line is `{frame.line}`)"
        return {
            "failure": text[:_FAILURE_MAX],
            "timeout": isinstance(error, WaitTimeout),
        }
    return {"unfinished": f"{type(error).__name__}: {error}"[:_FAILURE_MAX]}


def _prepare_session(item: pytest.Item) -> Session:
    """Raises WrongOption or UnknownName."""
    options, why_simulated = resolve.fill_in_world(_merge_options(item))
    if not get_world_traits(world_name := options.world).has_processes:
        raise WrongOption(
            f"a scripted test needs real processes: {why_simulated or f'leave out --world={world_name}'}"
        )
    validate.validate_options(options)
    workload = options.workload or IDLE
    record = resolve.build_test_record(options, workload, "none")
    if (why := assembly.explain_missing_promise(assembly.build_test(record))) is not None:
        raise WrongOption(f"workload={workload}: {why}")
    given = [word for word in _list_applicable_arguments(item) if not word.startswith("--store=")]
    name = f"{os.path.relpath(item.path)}::{item.nodeid.partition('::')[2]}"
    record = msgspec.structs.replace(
        record,
        name=re.sub(r"[^\w.-]+", "-", item.name).strip("-")[:100],
        time_limit=options.time_limit or TIME_LIMIT_SECONDS,
        extends_time_limit=False,
        command=[*rerun.reconstruct_pytest_command([name], load_plugin=False), *given],
    )
    variation = item.stash.get(VARIATION, Variation())
    if variation.share:
        options = replace(options, share=add_share(options.share, variation.share))
        command = [word for word in record.command if not word.startswith("--share=")]
        record = msgspec.structs.replace(
            record, share=options.share, command=[*command, f"--share={options.share}"]
        )
    return Session(record, resolve.build_world(options), Path(variation.store or options.store), sys.stdout)


def _merge_options(item: pytest.Item) -> RunOptions:
    """Return the options of the test's markers, overridden by those of the command line."""
    marked: dict[str, Any] = {}
    for marker in reversed(list(item.iter_markers(MARKER))):
        if marker.args:
            raise WrongOption(f'the marker takes keywords, as in @pytest.mark.{MARKER}(system="etcd")')
        marked |= {name.replace("_", "-"): value for name, value in marker.kwargs.items()}
    words = [
        word for name, value in marked.items() for word in _format_keyword(name, value, item.path.parent)
    ]
    if marked.keys() & PROJECT_FIELDS or read_options(item.config.option).project:
        words.insert(0, f"--system={_WITHOUT_ADAPTER}")
    return parse_run_options([*words, *_list_applicable_arguments(item)])


def _list_applicable_arguments(item: pytest.Item) -> list[str]:
    return [word for word in getattr(item.config.option, rerun.GIVEN) if not word.startswith(_IGNORED)]


def _format_keyword(name: str, value: Any, directory: Path) -> list[str]:
    """Return the command-line words for one keyword of the marker. Its files are relative to `directory`."""
    options = {
        option.name: option for option in TABLE if option.name not in (*_OF_GENERATED_RUNS, *_OF_SESSIONS)
    }
    if name not in options:
        raise WrongOption(
            f"the marker has no keyword {name!r}; there are {', '.join(options).replace('-', '_')}"
        )
    if name in PROJECT_FIELDS and isinstance(value, list | tuple):
        value = [os.path.relpath(directory / one) for one in value]
    elif name in PROJECT_FIELDS or (name == "system" and is_system_file(str(value))):
        value = os.path.relpath(directory / value)
    if isinstance(value, dict):
        value = [f"{key}={one}" for key, one in value.items()]
    if options[name].kind == "repeated" and isinstance(value, str):
        value = [value]
    elif options[name].kind == "value" and isinstance(value, list | tuple):
        value = ",".join(map(str, value))
    return options[name].format_arguments(value)
