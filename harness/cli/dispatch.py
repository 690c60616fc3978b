"""Parses the command line, runs its subcommand, and turns errors into exit codes."""

from __future__ import annotations

import argparse
import pkgutil
import sys
import traceback
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from difflib import get_close_matches
from pathlib import Path
from typing import Any, NoReturn

from splitbrain import __version__
from splitbrain._pipes import stop_when_output_closes
from splitbrain.harness.cli import machine_output
from splitbrain.harness.cli._help import (
    FIRST_STEPS,
    INTRODUCTIONS,
    CommandParser,
    Commands,
    GroupedCommandsFormatter,
    introduce_commands,
)
from splitbrain.harness.cli._output import (
    BROKEN_INPUT,
    INTERNAL_ERROR,
    INTERRUPTED,
    USAGE_ERROR,
    CommandError,
    escape_unencodable_output,
    print_error,
    print_line,
    print_lines,
)
from splitbrain.harness.limits import InvalidSetting, override_limits
from splitbrain.harness.support.kernels.startup import tune_process_for_checking
from splitbrain.harness.support.terminal import make_printable
from splitbrain.harness.workers.interrupts import stop_on_sigterm

_BISECT_ABORT = 128
_READERS = ("serve", "compare")
_RUNNERS = ("test", "night", "hunt", "sweep", "replay", "shrink", "keep", "survey")
"""The commands that have nodes to stop, and partial results to save."""

_DECLARATIONS = {
    "starters:add_init_command": ("init",),
    "doctor:add_doctor_command": ("doctor",),
    "dispatch:_add_test_command": ("test",),
    "night:add_night_command": ("night",),
    "hunt:add_hunt_command": ("hunt",),
    "check:add_check_command": ("check",),
    "simulation:add_simulation_commands": ("sweep", "replay", "shrink"),
    "keep:add_keep_command": ("keep",),
    "dispatch:_add_bugs_command": ("bugs",),
    "check:add_export_command": ("export",),
    "index:add_index_commands": ("index", "serve", "compare"),
    "survey:add_survey_command": ("survey",),
    "hosts:add_hosts_command": ("hosts",),
    "clean:add_clean_command": ("clean",),
}
"""The functions of this package that add subcommands to the parser, with the names that they add."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line, and return the exit code."""
    escape_unencodable_output()
    words = sys.argv[1:] if arguments is None else arguments
    dispatch = _dispatch_for_bisection if "--bisect" in words else _dispatch
    with stop_on_sigterm() if words and words[0] in _RUNNERS else nullcontext():
        return stop_when_output_closes(lambda: dispatch(arguments))


def _dispatch_for_bisection(arguments: Sequence[str] | None) -> int:
    """Make an error end `git bisect run`, which would take its usual exit code for a bad commit."""
    try:
        code = _dispatch(arguments)
    except SystemExit as error:  # from the parser
        code = USAGE_ERROR if error.code else 0
    return _BISECT_ABORT if code in (USAGE_ERROR, BROKEN_INPUT, INTERNAL_ERROR) else code


def _dispatch(arguments: Sequence[str] | None) -> int:
    words = list(sys.argv[1:] if arguments is None else arguments)
    if words[:1] == ["test"] and not {"-h", "--help"} & set(words):
        return _run_test_command(words[1:], is_own_process=arguments is None)
    if words[:1] in (["night"], ["hunt"]):
        from splitbrain.harness.campaigns.night.start import announce_night

        announce_night(words[1:])
    if is_check_process := arguments is None and words[:1] == ["check"]:
        tune_process_for_checking()
    options = _build_parser(words).parse_args(words)
    if is_check_process and not options.trust and ":" not in (options.model or ""):
        tune_process_for_checking(may_run_user_code=False)
    with machine_output.collect_document(getattr(options, "json", False)) as options.document:
        options.document["exit_code"] = code = _run_command(words[0], options)
    return code


def _run_test_command(words: Sequence[str], *, is_own_process: bool) -> int:
    from splitbrain.harness.cli._preloading import preload_for_runs

    with preload_for_runs(words) if is_own_process else nullcontext():
        from splitbrain.harness.cli.pytest_session import run_test_command

        return run_test_command(words)


def _apply_limits(options: argparse.Namespace) -> AbstractContextManager[None]:
    if "limit" in options:  # a command that reads histories; the options of runs are slow to import
        return override_limits(options.limit)
    from splitbrain.harness.options import apply_limit_option

    return apply_limit_option(options)


@contextmanager
def _explain_store(name: str, options: argparse.Namespace) -> Iterator[None]:
    """Say before a command if the default store is not the usual one, and after it what was not written."""
    root = getattr(options, "store", None) or getattr(options, "splitbrain_store", None)
    if root is None:
        yield
        return
    from splitbrain.harness.store import location

    if Path(root) == location.find_default_store():
        for notice in location.explain_default_store(Path(root)):
            print_error(f"splitbrain {name}: {notice}")
    try:
        yield
    finally:
        if name not in _READERS:
            for notice in location.explain_blocked_files(Path(root)):
                print_error(f"splitbrain {name}: {notice}")


def _run_command(name: str, options: argparse.Namespace) -> int:
    try:
        with _apply_limits(options), _explain_store(name, options):
            return int(options.run(options))
    except KeyboardInterrupt:
        return INTERRUPTED
    except Exception as error:
        return _report_error(name, error, options)


def _report_error(name: str, error: Exception, options: argparse.Namespace) -> int:
    """Print the error that ended a command, and return the exit code. Only now are its types imported."""
    from splitbrain.harness.campaigns.night.plan import PlanError
    from splitbrain.harness.faults.plan import NemesisError
    from splitbrain.harness.options import WrongOption, fault_plans, read_options
    from splitbrain.harness.reading.confirmation import RerunsCannotStart
    from splitbrain.harness.registry import UnknownName
    from splitbrain.harness.scenarios.model import BrokenScenario
    from splitbrain.harness.store import StoreError
    from splitbrain.harness.trust import TrustRequired
    from splitbrain.harness.workers.dask import DaskClusterUnavailable
    from splitbrain.harness.worlds import SetupError

    of_usage = (WrongOption, InvalidSetting, UnknownName, NemesisError, PlanError, DaskClusterUnavailable)
    if isinstance(error, CommandError):
        code = error.code
    elif isinstance(error, BrokenScenario | StoreError | TrustRequired):
        code = BROKEN_INPUT
    elif isinstance(error, of_usage):
        code = USAGE_ERROR
    else:
        traceback.print_exception(error)
        return INTERNAL_ERROR
    text = f"splitbrain {name}: {fault_plans.describe_with_plan_line(error, read_options(options).nemesis)}"
    # A world's error may quote a program's output. Any other line break comes from the input, and is escaped.
    for line in text.splitlines() if isinstance(error.__cause__, SetupError | RerunsCannotStart) else [text]:
        print_error(line)
    return code


class _ArgumentParser(CommandParser):
    def error(self, message: str) -> NoReturn:
        self.print_usage(sys.stderr)
        self.exit(USAGE_ERROR, f"{self.prog}: {make_printable(message)}\n")

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> tuple[Any, list[str]]:
        """Reject a misspelled option here. argparse would leave that to a parser that lacks our options."""
        options, unknown = super().parse_known_args(args, namespace)
        for name in (word.partition("=")[0] for word in unknown if word.startswith("--")):
            for near in get_close_matches(name, self._option_string_actions, 1, 0.7):
                self.error(f"unrecognized arguments: {' '.join(unknown)}; did you mean {near}?")
        return options, unknown


def _build_parser(words: Sequence[str] = ("completion",)) -> argparse.ArgumentParser:
    """Build the parser of a command line. Only its own command gets options, since their imports are slow."""
    parser = _ArgumentParser(
        prog="splitbrain",
        description="Run a distributed system under faults, such as partitions, kills and power cuts, and "
        "check that it keeps its promises. Its nodes are real processes, or run in a simulator.",
        epilog=FIRST_STEPS,
        formatter_class=GroupedCommandsFormatter,
    )
    parser.add_argument("--version", action="version", version=f"splitbrain {__version__}")
    commands = parser.add_subparsers(title="commands", required=True, metavar="COMMAND", action=Commands)
    chosen = next((word for word in words if not word.startswith("-")), None)
    for function, names in _DECLARATIONS.items():
        if chosen in (*names, "completion"):
            pkgutil.resolve_name(f"{__package__}.{function}")(commands)
    if chosen == "completion":
        from splitbrain.harness.cli import starters

        starters.add_completion_command(commands, parser)
    introduce_commands(commands.choices)
    for name in INTRODUCTIONS:
        if name not in commands.choices:
            commands.add_parser(name)
    return parser


def _add_test_command(commands: Any) -> None:
    from splitbrain.harness import options as run_options

    test = commands.add_parser(
        "test",
        description="Run each workload against the system under the selected faults, check its history, "
        "and write a report into the store. In a clone of the repository, `pytest harness/` does the same.",
        epilog="This command also accepts every pytest option, and returns pytest's exit codes.",
    )
    machine_output.add_json_option(test)
    run_options.add_option_groups(test, "test")


# --- splitbrain bugs -----------------------------------------------------------------------------------


def _add_bugs_command(commands: Any) -> None:
    bugs = commands.add_parser(
        "bugs",
        description="List the deliberate bugs that --bug=NAME can inject into a system.",
    )
    bugs.add_argument(
        "system",
        nargs="?",
        default="proconsul",
        metavar="SYSTEM",
        help="the system's name (default: proconsul)",
    )
    bugs.set_defaults(run=_run_bugs_command)


def _run_bugs_command(options: argparse.Namespace) -> int:
    from splitbrain.harness import registry

    found = registry.create_system(options.system).list_deliberate_bugs()
    for name, sentence in found.items():
        print_lines(f"{name}\n    {sentence}")
    if not found:
        print_line(f"{options.system} has no known bugs to inject.")
    return 0
