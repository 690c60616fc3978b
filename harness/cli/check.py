"""The commands that read histories: `splitbrain check` and `splitbrain export`."""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from collections.abc import Collection
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from splitbrain.harness import limits
from splitbrain.harness.cli import machine_output
from splitbrain.harness.cli._large_files import show_reading_progress
from splitbrain.harness.cli._output import (
    BROKEN_INPUT,
    CommandError,
    print_error,
    print_line,
)
from splitbrain.harness.cli._trust import add_trust_option
from splitbrain.harness.history import BrokenHistory, History, arguments, edn, files, formats
from splitbrain.harness.support.secrecy import Secrets, process

if TYPE_CHECKING:
    from splitbrain.harness.store import Outcome, Results
    from splitbrain.harness.test import Checker

_DEFAULT_MODEL = "cas-register"


def add_check_command(commands: Any) -> None:
    """Add `check` to the subparsers of `splitbrain`."""
    check = commands.add_parser(
        "check",
        description="Check each run or history, and print one verdict per line.",
        epilog="Exit codes: 0 valid or allowed, 1 invalid, 2 unknown, 3 no liveness, 4 a node crashed, "
        "5 setup or fault injection failed, 64 wrong usage, 65 broken input, 70 a bug in splitbrain.",
    )
    check.add_argument(
        "--model",
        help="what to check: a name from docs/reference/workloads.md, or your own subclass of "
        "splitbrain.Model as module:Class (default: the run's own checkers; cas-register or kv for a history "
        "file)",
    )
    check.add_argument(
        "--elle-command",
        metavar="COMMAND",
        help="check transactions with this elle-cli-compatible command instead of elle-py: 'java -jar "
        "elle-cli.jar'",
    )
    check.add_argument(
        "--failed-cas",
        choices=("stated", "dropped", "observed"),
        default="stated",
        help="which failed compare-and-sets have seen another value: those that report a mismatch (stated, "
        "the default), none (dropped) or all (observed)",
    )
    check.add_argument(
        "--initial",
        metavar="VALUE",
        help="the objects' initial value, in EDN or JSON; for registers, a map gives one per key (default: "
        "empty; inferred for registers in external histories)",
    )
    check.add_argument(
        "paths",
        nargs="+",
        type=Path,
        metavar="RUN|STORE|FILE",
        help="a run's directory or report.html, a store, or a history file",
    )
    machine_output.add_json_option(check)
    arguments.add_arguments(check)
    add_trust_option(check, _run_check, "import any code that a run names, and follow its symbolic links")


def add_export_command(commands: Any) -> None:
    """Add `export` to the subparsers of `splitbrain`."""
    export = commands.add_parser(
        "export",
        description="Convert a history to Jepsen's EDN or elle-cli's JSON, for use with other checkers.",
    )
    export.add_argument("path", type=Path, metavar="RUN|FILE", help="a run's directory, or a history file")
    export.add_argument(
        "target",
        type=Path,
        metavar="HISTORY.edn|HISTORY.json",
        help="the output file; its extension selects the format",
    )
    arguments.add_arguments(export)
    add_trust_option(export, _run_export, "follow symbolic links that leave a run")


# --- splitbrain check ----------------------------------------------------------------------------------


def _run_check(options: argparse.Namespace) -> int:
    from splitbrain.checkers import catalogue
    from splitbrain.checkers.linearizability.models import UnknownModel
    from splitbrain.harness.run.checking import pick_most_severe_outcome
    from splitbrain.harness.run.compilation_progress import show_compilation_progress
    from splitbrain.harness.store import EXIT_CODES
    from splitbrain.harness.store.coverage import format_coverage_lines, format_log_findings
    from splitbrain.harness.store.errors import format_error_without_store_hint
    from splitbrain.harness.store.fallback import format_fallback_notices, read_fallback

    if options.model is not None or options.initial is not None:
        if _is_custom_model(options.model or _DEFAULT_MODEL):
            sys.path.insert(0, str(Path.cwd()))
        try:
            _build_checker(options)
        except UnknownModel as error:
            raise CommandError(f"{error}; or {', '.join(catalogue.NAMES)}") from error
        except ValueError as error:
            prefix = f"--model={options.model}: " if options.initial is None else ""
            raise CommandError(f"{prefix}{error}") from error
    outcomes: list[Outcome] = []
    broken = False
    for path in options.paths:
        if not path.exists():
            raise CommandError(f"{path}: there is no such file or directory")
        histories = _find_histories(path)
        if not histories:
            broken = True
            print_error(f"{path}: broken: no history.jsonl, history.edn or history.txt in it")
        for history in histories:
            try:
                with (
                    show_compilation_progress("splitbrain check:", sys.stderr),
                    _allow_imports_near(history) if options.trust else nullcontext(),
                ):
                    secrets = _load_secrets(history)
                    results, advice, stored = _run_checkers_on_path(history, options)
                    results = secrets.hide_in(results)
            except _list_input_errors() as error:
                broken = True
                print_error(f"{history}: broken: {format_error_without_store_hint(error) or 'out of memory'}")
                continue
            outcomes.append(results.outcome)
            if options.json:
                machine_output.add_results(options.document, history, results)
            headline, *details = _format_summary_lines(results)
            print_line(f"{history}: {results.outcome}: {headline}")
            if stored is not None and stored.outcome != results.outcome:
                details.insert(0, f"The stored verdict was {stored.outcome}: {secrets.hide(stored.summary)}")
            details += _format_service_lines(history, results)
            details += [*format_coverage_lines(results), *_format_response_lines(history, results)]
            notices = format_fallback_notices([read_fallback(history)])
            for line in (*notices, *details, *format_log_findings(results)):
                print_line(f"  {line}")
            if advice is not None:
                print_error(f"{history}: {advice}")
    return BROKEN_INPUT if broken else EXIT_CODES[pick_most_severe_outcome(outcomes)]


def _load_secrets(history: Path) -> Secrets:
    """Return a stored run's secrets, and hide them in all that is printed. Any other history has none."""
    from splitbrain.harness.store.secret_index import load_secrets

    if not ((directory := history if history.is_dir() else history.parent) / "test.json").is_file():
        return Secrets()
    process.remember_run(directory, secrets := load_secrets(directory))
    return secrets


def _find_run_directory(history: Path) -> Path | None:
    directory = history if history.is_dir() else history.parent
    is_run = (directory / "test.json").is_file() and history in (directory, directory / "history.jsonl")
    return directory if is_run else None


def _format_service_lines(history: Path, results: Results) -> list[str]:
    """Return the lines on a stored run's outages."""
    if (directory := _find_run_directory(history)) is None:
        return []
    from splitbrain.harness.reading.report.overview import read_service_lines  # slow to import

    return read_service_lines(directory, results)


def _format_response_lines(history: Path, results: Results) -> list[str]:
    """Return the summary of a stored run's responses. A history alone has none."""
    if (directory := _find_run_directory(history)) is None:
        return []
    from splitbrain.harness.reading.report.responses import format_response_lines  # slow to import

    return format_response_lines(directory, results)


def _allow_imports_near(history: Path) -> AbstractContextManager[None]:
    from splitbrain.harness.trust import search_path  # slow to import

    return search_path.allow_imports_near_file(history, is_trusted=True)


def _list_input_errors() -> tuple[type[Exception], ...]:
    """Return the exceptions that mean broken input. They are imported only after an error, to save time."""
    from splitbrain.harness.reading.report.embedded_run import NoEmbeddedRun
    from splitbrain.harness.registry import UnknownName
    from splitbrain.harness.store import StoreError
    from splitbrain.harness.trust import TrustRequired
    from splitbrain.nemesis import NemesisError

    of_runs = (StoreError, NoEmbeddedRun, UnknownName, NemesisError, TrustRequired)
    return (BrokenHistory, limits.LimitExceeded, MemoryError, OSError, *of_runs)


def _is_custom_model(model: str) -> bool:
    """Return whether the `--model` value is a user's class, written as `module:Class`."""
    from splitbrain.checkers.catalogue import NAMES
    from splitbrain.checkers.linearizability.models import MODELS

    name, colon, _ = model.partition(":")
    return bool(colon) and name not in (*NAMES, *MODELS, "semaphore")


def _validate_stored_run(path: Path) -> None:
    """Raise StoreError if a newer release wrote the run at `path`, or if a symbolic link leads out of the
    run, or if it is of a kind that has no history.

    `path` is a run's directory or its history.jsonl. Other paths are not checked.
    """
    from splitbrain.harness.store import StoreError, check_directory_formats, paths, run_directory

    directory = path.parent if path.name == "history.jsonl" else path
    if os.path.lexists(directory / "test.json"):
        paths.require_safe_directory_entries(directory)
        check_directory_formats(directory)
        if not (directory / "history.jsonl").exists():
            record = run_directory.read_test_record(directory)
            if why := run_directory.explain_absent_history(record):
                raise StoreError(why)


def _format_summary_lines(results: Results) -> list[str]:
    """Return the lines to print for a check's results.

    The first line is the summary. The transaction checker's first anomaly follows on a second line.
    """
    if len(results.verdicts) != 1 or results.problems:
        return [results.summary]
    [verdict] = results.verdicts
    summary = verdict.summary if verdict.checker in verdict.summary.lower() else results.summary
    return [summary, *(one.summary for one in verdict.evidence[:1] if verdict.checker == "transactions")]


def _find_histories(path: Path) -> list[Path]:
    """Return the runs or history files at a path, which may be a store."""
    if not path.is_dir() or (path / "history.jsonl").exists():
        return [path]
    return files.find_runs(path) or [*path.glob("report.html")]


def _build_checker(
    options: argparse.Namespace, default: str = _DEFAULT_MODEL, *, is_own_run: bool = False
) -> Checker:
    """Build the checker that `--model` selects. Raises UnknownModel or ValueError.

    `is_own_run` means that splitbrain recorded the history, so every key is known to have started empty.
    """
    from splitbrain.checkers._common.values import INFER_INITIAL
    from splitbrain.checkers.absent_results import AbsentResultWrapper
    from splitbrain.checkers.catalogue import build_checker_by_name, validate_initial_option
    from splitbrain.checkers.coarse_clocks import TiedTimestampWrapper
    from splitbrain.checkers.linearizability.linearizable import Linearizable
    from splitbrain.checkers.linearizability.models import build_model_by_name
    from splitbrain.checkers.versions.stale_reads import StaleReads

    name = options.model or default
    initial = None if is_own_run else INFER_INITIAL
    if options.initial is not None:
        try:
            initial = edn.parse_value(options.initial)
        except edn.EdnError as error:
            raise ValueError(
                f"--initial={options.initial[:80]}: neither EDN nor JSON: {error.why}"
            ) from error
    checker: Checker | None = build_checker_by_name(name, options.elle_command, initial)
    if checker is None:
        model = build_model_by_name(name)
        if options.initial is not None:
            try:
                model.with_initial_value(initial)
            except ValueError as error:
                raise ValueError(f"--initial={options.initial}: {name}: {error}") from error
        checker = Linearizable(name, options.failed_cas, initial=initial, is_generated=is_own_run)
    elif options.initial is not None:
        try:
            validate_initial_option(name, initial)
        except ValueError as error:
            raise ValueError(f"--initial={options.initial}: {error}") from error
    if isinstance(checker, Linearizable | StaleReads) and not _is_custom_model(name):
        checker = replace(checker, needs_observation=True)
    return AbsentResultWrapper(TiedTimestampWrapper(checker), tolerates_polls=name == "kafka")


def _list_supported_operations(model: str) -> Collection[str]:
    """Return the operations that a linearizability model supports, such as "read" and "write".

    The result is empty if `model` names another type of checker.
    """
    from splitbrain.checkers.catalogue import NAMES
    from splitbrain.checkers.linearizability.models import build_model_by_name

    return () if model.partition(":")[0] in NAMES else build_model_by_name(model).functions


def _lacks_values(history: History) -> bool:
    """Return whether the history has writes, but no client's event has a value."""
    if {"write", "put", "append", "enqueue", "push", "insert"}.isdisjoint(history.fs):
        return False
    events = (history.ops[at] for at in range(len(history)))
    return all(op.value in (None, "") for op in events if isinstance(op.process, int))


def _choose_default_model(history: History) -> str:
    """Return the name of the model to use when `--model` is not given.

    The default is the register model. The `kv` model is chosen instead if the history has `get` operations,
    and `kv` supports all its operations. That does not apply to a history with only `get` and `put`, because
    those were renamed to `read` and `write` when the file was loaded.
    """
    functions = {history.fs[f] for f in set(history.operations.f.tolist())} if "get" in history.fs else set()
    return "kv" if functions and functions <= set(_list_supported_operations("kv")) else _DEFAULT_MODEL


def _suggest_model(history: History, model: str) -> str | None:
    from splitbrain.checkers.linearizability.models import MODELS
    from splitbrain.harness.cli._advice import suggest_model_option

    return suggest_model_option(
        history, model, {name: _list_supported_operations(name) for name in (*MODELS, model)}
    )


class _Checked(NamedTuple):
    results: Results
    advice: str | None = None
    """Another `--model`, if the chosen one does not suit the history."""
    stored: Results | None = None
    """The run's verdicts.json, if it was checked with its own checkers."""


def _run_checkers_on_path(path: Path, options: argparse.Namespace) -> _Checked:
    """Check the run directory, history file or HTML report at `path`."""
    if path.suffix.lower() not in (".html", ".htm") or path.is_dir():
        return _check_run_or_history(path, options)
    from splitbrain.harness.reading.report import embedded_run

    with tempfile.TemporaryDirectory() as directory:
        embedded_run.unpack_run_files(path, Path(directory))
        return _check_run_or_history(Path(directory), options, untrusted=not options.trust)


def _check_run_or_history(path: Path, options: argparse.Namespace, *, untrusted: bool = False) -> _Checked:
    """Check a stored run or a history file.

    If `untrusted` is set, do not import any module that the run's test.json names.
    """
    from splitbrain.harness.run.checking import check_history_and_decide_outcome

    _validate_stored_run(path)
    is_own_run = (path / "test.json").exists() and (path / "history.jsonl").exists()
    uses_model = options.model is not None or options.initial is not None or not is_own_run
    functions = _list_supported_operations(options.model or _DEFAULT_MODEL) if uses_model else ()
    is_built_in = uses_model and not _is_custom_model(options.model or _DEFAULT_MODEL)
    reading = arguments.build_read_options(options, functions, is_model_built_in=is_built_in)
    with show_reading_progress(sys.stderr) as show:
        history = formats.read_with_options(path, reading, keep=True, on_progress=show)
    for warning in history.warnings:
        print_error(warning)
    if uses_model:
        if is_own_run and options.failed_cas == "stated" and not _judges_mismatches(path):
            options = argparse.Namespace(**vars(options) | {"failed_cas": "dropped"})
        default = _choose_default_model(history) if options.initial is None else _DEFAULT_MODEL
        results = check_history_and_decide_outcome(
            history, [_build_checker(options, default, is_own_run=is_own_run)], []
        )
        is_pass = results.outcome == "valid" or len(history.absent_results)
        if is_pass and is_built_in and _lacks_values(history):
            from splitbrain.harness.cli._advice import AlwaysUnknownChecker

            checker = AlwaysUnknownChecker("no operation has a value, so nothing was compared")
            advice = "record what was written and read, or name its field with --field=value=NAME"
            return _Checked(check_history_and_decide_outcome(history, [checker], []), advice)
        if results.outcome == "invalid" and options.model is None and not is_own_run:
            from splitbrain.harness.cli._advice import (
                AlwaysUnknownChecker,
                suggest_model_for_non_register_history,
            )

            if doubt := suggest_model_for_non_register_history(history):
                advice = f"{doubt}, or --model={default} for a register"
                return _Checked(
                    check_history_and_decide_outcome(history, [AlwaysUnknownChecker()], []), advice
                )
        if results.outcome == "invalid":
            from splitbrain.harness.cli._advice import explain_violation

            def passes(model: str) -> bool:
                other = argparse.Namespace(**vars(options) | {"model": model})
                return _build_checker(other).check(history).valid == "valid"

            return _Checked(
                results, explain_violation(history, options.model or default, results.verdicts[0], passes)
            )
        is_unknown = results.outcome == "unknown"
        return _Checked(results, _suggest_model(history, options.model or default) if is_unknown else None)
    return _check_stored_run(path, history, untrusted=untrusted, own_code_only=not options.trust)


def _judges_mismatches(run: Path) -> bool:
    from splitbrain.harness import store

    judging = store.read_test_record(run).judging
    return judging is not None and judging.judges_mismatches


def _check_stored_run(path: Path, history: History, *, untrusted: bool, own_code_only: bool) -> _Checked:
    """Check a run's history with the run's own checkers. Write verdicts.json if a kill prevented that."""
    from splitbrain.harness import store
    from splitbrain.harness.checker_assembly import build_checkers
    from splitbrain.harness.reading import index
    from splitbrain.harness.reading.harms.findings import add_harms
    from splitbrain.harness.reading.results import write_results_and_report
    from splitbrain.harness.recheck import load_stored_run
    from splitbrain.harness.run.checking import check_history_and_decide_outcome, copy_run_observations
    from splitbrain.harness.run.harm_context import build_harm_context
    from splitbrain.harness.run.problems import Problem
    from splitbrain.harness.run.speed import list_speed_problems
    from splitbrain.harness.store import file_locks
    from splitbrain.harness.store.unfinished import list_unfinished_problems
    from splitbrain.harness.store.upgrade.runs import add_error_codes

    history = add_error_codes(store.read_test_record(path), history)
    run = load_stored_run(path, untrusted=untrusted, own_code_only=own_code_only)
    checkers = build_checkers(run, history)
    safety_only = run.judging.safety_only
    faster = list_speed_problems(run.options.speed)
    try:
        earlier = store.read_results(path)
    except FileNotFoundError:
        problems: list[Problem | store.ProblemRecord] = [*list_unfinished_problems(path), *faster]
        results = check_history_and_decide_outcome(history, checkers, problems, safety_only)
        results = add_harms(results, history, build_harm_context(run), path)
        if file_locks.is_held(path / store.LOCK):  # the run goes on, and will write its own results
            return _Checked(results)
        results = write_results_and_report(path, results)
        if index.exists(root := path.resolve().parents[1]):
            index.update_or_print_error(root, sys.stderr)
        return _Checked(results)
    problems = [*earlier.problems, *earlier.tolerated, *faster]
    results = check_history_and_decide_outcome(history, checkers, problems, safety_only)
    copy_run_observations(earlier, results)
    return _Checked(add_harms(results, history, build_harm_context(run), path), stored=earlier)


# --- splitbrain export ---------------------------------------------------------------------------------


def _run_export(options: argparse.Namespace) -> int:
    from splitbrain.harness.store import StoreError

    write = formats.WRITERS.get(options.target.suffix)
    if write is None:
        raise CommandError(f"{options.target}: the name must end in {' or '.join(formats.WRITERS)}")
    try:
        _validate_stored_run(options.path)
        history = formats.read_with_options(options.path, arguments.build_read_options(options))
    except FileNotFoundError as error:
        raise CommandError(f"{error.filename}: there is no such file or directory") from error
    except (BrokenHistory, limits.LimitExceeded, MemoryError, OSError, StoreError) as error:
        print_error(f"{options.path}: broken: {str(error) or 'out of memory'}")
        return BROKEN_INPUT
    if options.target.exists() and options.target.samefile(history.source):
        raise CommandError(f"{options.target}: this is the input; choose another name")
    try:
        write(history, options.target)
    except OSError as error:
        raise CommandError(f"{options.target}: cannot be written: {error.strerror}") from error
    except TypeError as error:  # EDN's maps may have keys that JSON's cannot
        options.target.unlink()
        raise CommandError(f"{options.target}: cannot be written as JSON, only as EDN: {error}") from error
    for warning in history.warnings:
        print_error(warning)
    print_line(f"{options.target}: {len(history)} events")
    return 0
