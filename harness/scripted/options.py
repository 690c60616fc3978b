"""Turns the keywords of a scripted test, and pytest's command line, into the record of its run."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness import assembly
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
from splitbrain.harness.records.spec import IDLE, PROJECT_FIELDS, name_test_run
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.store import TestRecord
from splitbrain.harness.store.redaction import hide_parameters
from splitbrain.harness.support.secrecy import hide_recent_secrets
from splitbrain.harness.worlds.catalogue import get_world_traits

TIME_LIMIT_SECONDS = 3600.0
"""The default limit of a test's length."""
FAULTS = "faults"
"""The keyword for the faults that the world is set up for. It is no option of a run."""

_WITHOUT_ADAPTER = "splitbrain.harness.systems.described.system:DescribedSystem"
_OF_GENERATED_RUNS = ("nemesis", "interval", "fault-duration", "moment", "speed")
"""The options that a scripted test has no use for. Other tests of the session may."""
_OF_SESSIONS = ("nightly", "plan", "budget", "again", "trust")
_IGNORED = tuple(f"--{name}" for name in ("workload", "time-limit", *_OF_GENERATED_RUNS, *_OF_SESSIONS))
"""The command line's options that are only for the session's other tests."""

_command_lines: list[Any] = []
"""The parsed options of the pytest sessions that are running in this process, the innermost last."""


@contextmanager
def share_command_line(parsed: Any) -> Iterator[None]:
    """Within a block, apply the options that pytest has `parsed` to each scripted test's cluster."""
    _command_lines.append(parsed)
    try:
        yield
    finally:
        _command_lines.pop()


def list_given_arguments(*, with_drawn_seed: bool = True) -> list[str]:
    """Return the options of pytest's command line that apply to a scripted test."""
    has_seed = with_drawn_seed or any("seed" in read_options(one).given for one in _command_lines[-1:])
    left_out = _IGNORED if has_seed else (*_IGNORED, "--seed=")
    return [word for word in _list_all_arguments() if not word.startswith(left_out)]


def describe_ignored_arguments() -> list[str]:
    """Return a note on the options of pytest's command line that do not apply, if there are any."""
    ignored = [word for word in _list_all_arguments() if word.startswith(_IGNORED)]
    return [f"a scripted test ignores {' '.join(ignored)}"] if ignored else []


def _list_all_arguments() -> list[str]:
    return [word for parsed in _command_lines[-1:] for word in getattr(parsed, rerun.GIVEN)]


def merge_options(keywords: Mapping[str, Any], directory: Path, given: Sequence[str], who: str) -> RunOptions:
    """Return the options of a test: its keywords, overridden by the `given` words. Raises WrongOption.

    Files are relative to `directory`. `who` names the receiver of the keywords in an error.
    """
    named = {name.replace("_", "-"): value for name, value in keywords.items() if name != FAULTS}
    words = [word for name, value in named.items() for word in _format_keyword(name, value, directory, who)]
    if named.keys() & PROJECT_FIELDS or any(read_options(one).project for one in _command_lines[-1:]):
        words.insert(0, f"--system={_WITHOUT_ADAPTER}")
    options, why_simulated = resolve.fill_in_world(parse_run_options([*words, *given]))
    if why_simulated is not None:  # threads and `time.sleep` mean something else there
        raise WrongOption(f"a scripted test needs real processes, or else --world=sim: {why_simulated}")
    if not ((traits := get_world_traits(options.world)).has_processes or traits.is_simulated):
        raise WrongOption(f"a scripted test needs real processes: leave out --world={options.world}")
    validate.validate_options(replace(options, nemesis="upgrade") if options.upgrade_to else options)
    return options


def build_record(options: RunOptions, name: str, command: Sequence[str]) -> TestRecord:
    """Return the record of the test `name`, which `command` repeats. Raises WrongOption or UnknownName."""
    workload = options.workload or IDLE
    record = resolve.build_test_record(options, workload, "none")
    if (why := assembly.explain_missing_promise(assembly.build_test(record))) is not None:
        raise WrongOption(f"workload={workload}: {why}")
    return msgspec.structs.replace(
        record,
        name=name_test_run(hide_parameters(name, hide_recent_secrets)),
        time_limit=options.time_limit or TIME_LIMIT_SECONDS,
        extends_time_limit=False,
        command=[
            hide_parameters(word, hide_recent_secrets) if "::" in word else word
            for word in command
            if not word.startswith("--store=")
        ],
    )


def _format_keyword(name: str, value: Any, directory: Path, who: str) -> list[str]:
    """Return the command-line words for one keyword."""
    options = {
        option.name: option for option in TABLE if option.name not in (*_OF_GENERATED_RUNS, *_OF_SESSIONS)
    }
    if name == "nemesis":
        raise WrongOption(
            f"{who} has no keyword 'nemesis'; write `with cluster.fault({value!r}):` in the test"
        )
    if name not in options:
        known = ", ".join([FAULTS, *options]).replace("-", "_")
        raise WrongOption(f"{who} has no keyword {name!r}; there are {known}")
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
