"""The `elle-py` command, which accepts the options and histories of elle-cli and prints the same output.

    elle-py -m MODEL [options] FILE...

For each file, it prints the name, a tab, and `true`, `false` or `unknown`. The reason goes to standard error.
With --verbose or --output=json, it prints the whole analysis as Elle's JSON instead, with splitbrain's
verdict added.

The exit code is 1 if a result is false or the options are wrong, else 2 if one is unknown, and else 0. It is
255 if a file is missing, damaged or over a limit, or if elle-py itself fails, and 141 if the output's reader
has gone.

A file's format is detected from its content (docs/reference/histories.md). --format requires a given one.
"""

from __future__ import annotations

import argparse
import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

from splitbrain._pipes import stop_when_output_closes
from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.harness import limits
from splitbrain.harness.history import BrokenHistory, edn, files, formats
from splitbrain.harness.history.absent_results import describe_absent_results
from splitbrain.harness.history.arguments import add_arguments, build_read_options
from splitbrain.harness.support.kernels.startup import tune_process_for_checking
from splitbrain.harness.support.terminal import make_printable

if TYPE_CHECKING:
    from splitbrain.checkers import Checker
    from splitbrain.checkers.elle.analysis import Analysis
    from splitbrain.checkers.elle.analysis import Options as AnalysisOptions
    from splitbrain.checkers.elle.transactions import Workload
    from splitbrain.harness.history import History
    from splitbrain.harness.verdict import Verdict

WRONG_OPTIONS = 1
FAILED = 255

TRANSACTIONS = ("list-append", "rw-register")
_RESULTS = {"valid": "true", "invalid": "false", "unknown": "unknown"}


@dataclass(frozen=True, slots=True)
class Options:
    """The parsed command line of elle-py."""

    model: str
    files: list[str]
    """The file names as given, which is how the output shows them."""
    format: str | None
    json: bool
    models: tuple[str, ...]
    anomalies: tuple[str, ...]
    cycle_search_timeout: int
    directory: Path | None
    max_plot_bytes: int
    group_size: int
    negative_balances: bool
    total_amount: int | None
    initial: Any
    unwritten_reads: bool = False
    reading: formats.ReadOptions = field(default_factory=formats.ReadOptions)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run elle-py with these arguments, and return the exit code."""
    return stop_when_output_closes(lambda: _run_command(arguments))


def _run_command(arguments: Sequence[str] | None) -> int:
    if arguments is None:
        tune_process_for_checking(may_run_user_code=False)
    parser = _build_parser()
    parsed = parser.parse_args(arguments)
    if parsed.model is None or parsed.help:
        sys.stdout.write(parser.format_help())
        return 0
    options = _parse_options(parser, parsed)
    try:
        with limits.override_limits(parsed.limit):
            results = [_check_file(file, options) for file in options.files]
        return 1 if "false" in results else 2 if "unknown" in results else 0
    except limits.InvalidSetting as error:
        parser.error(str(error))
    except (BrokenHistory, limits.LimitExceeded, OSError) as error:
        _print_error(f"elle-py: {error}")
    except Exception:  # Python's own exit code would mean "false"
        for line in traceback.format_exc().splitlines():
            _print_error(line)
    return FAILED


def _announce_kernel_compilation() -> None:
    from splitbrain.harness.support.kernels.timing import COMPILATION

    COMPILATION.tell = lambda line: _print_error(f"elle-py: {line}")


def _print_error(line: str) -> None:
    sys.stderr.write(make_printable(line) + "\n")


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        self.exit(WRONG_OPTIONS, f"elle-py: {make_printable(message)}\n")


def _build_parser() -> argparse.ArgumentParser:
    parser = _Parser(
        prog="elle-py",
        usage="elle-py -m MODEL [options] FILE...",
        description="Check histories of transactions, and of some other workloads, for anomalies.",
        add_help=False,
    )
    add = parser.add_argument
    add("files", nargs="*", metavar="FILE")
    add(
        "-m",
        "--model",
        choices=[*_CHECKERS, *TRANSACTIONS],
        metavar="MODEL",
        help=", ".join(_list_model_names()),
    )
    add(
        "-f",
        "--format",
        choices=("edn", "json"),
        help="the expected file format (the format is always detected from the content)",
    )
    add("-v", "--verbose", action="store_true", help="print the analysis as JSON")
    add(
        "--output",
        choices=("text", "json"),
        default="text",
        help="the output format; json is the same as --verbose",
    )
    add(
        "--initial",
        metavar="VALUE",
        help="the objects' initial value, in EDN or JSON: one value, or a map by key (default: empty; "
        "inferred for registers)",
    )
    add("-h", "--help", action="store_true", help="show this help and exit")
    elle = parser.add_argument_group("list-append and rw-register")
    add = elle.add_argument
    add(
        "-c",
        "--consistency-models",
        default="strict-serializable",
        metavar="A,B",
        help="the consistency models to check (default: %(default)s)",
    )
    add(
        "-a",
        "--anomalies",
        default="G0",
        metavar="A,B",
        help="additional anomalies to forbid (default: %(default)s)",
    )
    add(
        "-s",
        "--cycle-search-timeout",
        type=int,
        default=1000,
        metavar="MS",
        help="the time limit for searching each strongly connected component (default: %(default)s)",
    )
    add("-d", "--directory", type=Path, help="the directory for explanations and diagrams")
    add(
        "-p",
        "--plot-format",
        choices=("svg", "png"),
        default="svg",
        help="accepted for compatibility; diagrams are always SVG",
    )
    add(
        "-t",
        "--plot-timeout",
        type=int,
        default=5000,
        metavar="MS",
        help="accepted for compatibility and ignored",
    )
    add(
        "-b",
        "--max-plot-bytes",
        type=int,
        default=65536,
        metavar="N",
        help="skip diagrams larger than N bytes (default: %(default)s)",
    )
    add(
        "--allow-unwritten-reads",
        action="store_true",
        help="rw-register: as Elle does, assume that a client outside the history wrote the values that no "
        "transaction wrote",
    )
    others = parser.add_argument_group("other models")
    add = others.add_argument
    add(
        "-g", "--group-size", type=int, default=0, metavar="N", help="long-fork: the number of keys per group"
    )
    add("-n", "--allow-negative-balances", action="store_true", help="bank: allow balances below zero")
    add(
        "-o",
        "--total-amount",
        type=int,
        metavar="N",
        help="bank: the sum of all balances (default: the first read's)",
    )
    add("--max-transfer", type=int, metavar="N", help="bank: accepted for compatibility and ignored")
    add_arguments(parser)
    return parser


def _parse_options(parser: argparse.ArgumentParser, parsed: argparse.Namespace) -> Options:
    from splitbrain.checkers._common.initial_option import validate_initial_option
    from splitbrain.checkers.elle import consistency

    models, anomalies = _split_keywords(parsed.consistency_models), _split_keywords(parsed.anomalies)
    try:
        consistency.find_forbidden_anomalies(models, anomalies)
    except consistency.UnknownModelOrAnomaly as error:
        parser.error(str(error))
    initial = INFER_INITIAL
    if parsed.initial is not None:
        try:
            initial = edn.parse_value(parsed.initial)
            if parsed.model not in ("cas-register", "mutex"):
                names = {"set": "set-final", "counter": "counter-bounds"}
                validate_initial_option(names.get(parsed.model, parsed.model), initial)
        except edn.EdnError as error:
            parser.error(f"--initial={parsed.initial[:80]}: neither EDN nor JSON: {error.why}")
        except ValueError as error:
            parser.error(f"--initial={parsed.initial}: {error}")
    if parsed.plot_format == "png":
        _print_error("elle-py: pictures are written as SVG")
    return Options(
        model=parsed.model,
        files=parsed.files,
        format=parsed.format,
        json=parsed.verbose or parsed.output == "json",
        models=models,
        anomalies=anomalies,
        cycle_search_timeout=parsed.cycle_search_timeout,
        directory=parsed.directory,
        max_plot_bytes=parsed.max_plot_bytes,
        group_size=parsed.group_size,
        negative_balances=parsed.allow_negative_balances,
        total_amount=parsed.total_amount,
        initial=initial,
        unwritten_reads=parsed.allow_unwritten_reads,
        reading=build_read_options(
            parsed, ("read", "write", "cas") if parsed.model == "cas-register" else ()
        ),
    )


def _split_keywords(text: str) -> tuple[str, ...]:
    """Split a comma-separated list of Elle's keywords, and remove their colons."""
    return tuple(name.removeprefix(":") for name in text.split(",") if name)


# --- One file ------------------------------------------------------------------------------------------


def _check_file(file: str, options: Options) -> str:
    """Check one file, and print and return the result. Raises BrokenHistory, OSError."""
    if options.format is not None:
        _require_file_format(file, options.format)
    _announce_kernel_compilation()
    warnings: list[str] = []
    try:
        verdict, analysis = (
            _check_transactions(file, options, warnings)
            if options.model in TRANSACTIONS
            else _check_non_transactional_model(file, options)
        )
    except MemoryError:
        _print_error(f"{file}: out of memory")
        verdict, analysis = None, {"valid?": "unknown", "error": "out of memory"}
    result = "unknown" if verdict is None else _RESULTS[verdict.valid]
    if options.json:
        import json

        sys.stdout.write(json.dumps(analysis, indent=1) + "\n")
    else:
        sys.stdout.write(f"{make_printable(file)} \t {result}\n")
        if verdict is not None and (result != "true" or "provided" in verdict.details):
            _print_error(f"{file}: {verdict.summary}")
            for evidence in verdict.evidence[:1]:
                _print_error(f"  {evidence.summary}")
    sys.stdout.flush()
    for warning in warnings:
        _print_error(warning)
    return result


def _require_file_format(file: str, wanted: str) -> None:
    """Raise BrokenHistory if the file is not in the format `wanted`."""
    path = files.resolve_history_path(Path(file))
    if not path.is_file():  # a pipe cannot be read twice
        return
    with files.open_seekable(path) as opened:
        head = opened.read(1 << 16)
        # UTF-16 and UTF-32 have zero bytes, and can only be converted whole.
        head = files.convert_to_utf8(path, head + opened.read()) if 0 in head else files.normalize(head)
    is_empty = b"".join(head.split()) in (b"", b"[]")  # an empty history is valid in both formats
    is_json = formats.detect_format(head, formats.ReadOptions()).name == "json"
    if not is_empty and is_json != (wanted == "json"):
        raise BrokenHistory(file, 1, f"not {wanted.upper()}: {head[:40]!r}")


def _check_transactions(file: str, options: Options, warnings: list[str]) -> tuple[Verdict, dict[str, Any]]:
    from splitbrain.checkers.elle import analysis, artifacts
    from splitbrain.checkers.elle.transactions import NotTransactions, from_history
    from splitbrain.harness.verdict import Verdict

    chosen = analysis.Options(
        options.models,
        options.anomalies,
        options.cycle_search_timeout,
        options.initial,
        options.unwritten_reads,
    )
    history = formats.read_with_options(file, options.reading)
    warnings += history.warnings
    doubts = (describe_absent_results(history),) if len(history.absent_results) else ()
    try:
        workload: Workload = "list-append" if options.model == "list-append" else "rw-register"
        transactions, tied = from_history(history), history if history.by_time else None
        del history  # it takes more memory than the transactions and their analysis
        found = analysis.analyse(transactions, workload, chosen)
        if found.valid == "invalid" and tied is not None:
            found = _reanalyse_with_ties_reordered(tied, workload, chosen, found)
        found = replace(found, doubts=found.doubts + doubts)
    except NotTransactions as error:
        verdict = Verdict(checker="transactions", valid="unknown", summary=f"Not judged: {error}.")
        return verdict, _verdict_to_elle_json(verdict)
    if options.directory is not None:
        many = len(options.files) > 1
        artifacts.write_anomaly_artifacts(
            found, options.directory / Path(file).stem if many else options.directory, options.max_plot_bytes
        )
    return found.to_verdict(), artifacts.to_elle_json(found)


def _reanalyse_with_ties_reordered(
    history: History, workload: Workload, options: AnalysisOptions, analysis: Analysis
) -> Analysis:
    """Check that the violation in `analysis` does not depend on the order of events with equal timestamps.

    The history is analysed again with such events reordered. Return the analysis to report. Its verdict is
    `unknown` if the violation can be neither confirmed nor dismissed.
    """
    from splitbrain.checkers.coarse_clocks import UNDECIDED, confirm_in_any_order
    from splitbrain.checkers.elle.analysis import analyse
    from splitbrain.checkers.elle.transactions import from_history

    def analyse_reordered_history(history: History) -> Analysis:
        return analyse(from_history(history), workload, options)

    sure, _ = confirm_in_any_order(analyse_reordered_history, history, analysis)
    return replace(analysis, cases={}, doubts=(UNDECIDED,)) if sure is None else sure


def _check_non_transactional_model(file: str, options: Options) -> tuple[Verdict, dict[str, Any]]:
    from splitbrain.checkers.absent_results import AbsentResultWrapper
    from splitbrain.checkers.coarse_clocks import TiedTimestampWrapper
    from splitbrain.harness.verdict import Verdict

    history = formats.read_with_options(file, options.reading)
    for warning in history.warnings:
        _print_error(warning)
    checker = AbsentResultWrapper(TiedTimestampWrapper(_CHECKERS[options.model](options)))
    try:
        verdict = checker.check(history)
    except Exception as error:  # continue with the other files
        summary = f"The checker itself failed: {type(error).__name__}: {error}"
        trace = {"traceback": traceback.format_exc()}
        verdict = Verdict(
            checker=checker.name, valid="unknown", outcome="test", summary=summary, details=trace
        )
    return verdict, _verdict_to_elle_json(verdict)


def _verdict_to_elle_json(verdict: Verdict) -> dict[str, Any]:
    import msgspec

    valid: Any = {"valid": True, "invalid": False}.get(verdict.valid, "unknown")
    return {"valid?": valid, "verdict": msgspec.to_builtins(verdict)}


# --- The other models ----------------------------------------------------------------------------------


def _build_bank_checker(options: Options) -> Checker:
    from splitbrain.checkers.bank import Bank

    return Bank(options.total_amount, options.negative_balances)


def _build_cas_register_checker(options: Options) -> Checker:
    from splitbrain.checkers.linearizability.linearizable import Linearizable

    return Linearizable("cas-register", initial=options.initial, needs_observation=True)


def _build_comments_checker(options: Options) -> Checker:
    from splitbrain.checkers.comments import Comments

    return Comments()


def _build_counter_checker(options: Options) -> Checker:
    from splitbrain.checkers.counter import Counter

    return Counter(options.initial)


def _build_long_fork_checker(options: Options) -> Checker:
    from splitbrain.checkers.long_fork import LongFork

    return LongFork(options.group_size)


def _build_mutex_checker(options: Options) -> Checker:
    from splitbrain.checkers.linearizability.linearizable import Linearizable

    return Linearizable("mutex", initial=options.initial)


def _build_sequential_checker(options: Options) -> Checker:
    from splitbrain.checkers.sequential import Sequential

    return Sequential()


def _build_set_checker(options: Options) -> Checker:
    from splitbrain.checkers.set import Set

    return Set(options.initial)


def _build_set_full_checker(options: Options) -> Checker:
    from splitbrain.checkers.set_full import SetFull

    return SetFull(initial=options.initial)


_CHECKERS: Mapping[str, Callable[[Options], Checker]] = {
    "bank": _build_bank_checker,
    "cas-register": _build_cas_register_checker,
    "comments": _build_comments_checker,
    "counter": _build_counter_checker,
    "long-fork": _build_long_fork_checker,
    "mutex": _build_mutex_checker,
    "sequential": _build_sequential_checker,
    "set": _build_set_checker,
    "set-full": _build_set_full_checker,
}


def _list_model_names() -> list[str]:
    return sorted([*_CHECKERS, *TRANSACTIONS])
