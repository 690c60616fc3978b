"""The `splitbrain` command.

    splitbrain init compose|command|client|pytest [DIRECTORY]
    splitbrain doctor
    splitbrain test [--nemesis=partition] [--system=...] [any option of pytest's]
    splitbrain night [--budget=TIME] [--resume] [--list] [PLAN] [any option of a run]
    splitbrain hunt [--budget=TIME] [--trials=N] [--resume] [any option of a run]
    splitbrain check [--model=MODEL] [--initial=VALUE] [--failed-cas=dropped|observed] [--keyed]
                     [--field=FIELD=NAME] [--limit=NAME=VALUE] RUN|STORE|FILE|REPORT...
    splitbrain sweep --seeds=A:B [--workload=a,b] [--nemesis=swarm] [...]
    splitbrain replay [--world=sim|netns] SCENARIO
    splitbrain shrink RUN|SCENARIO|SEED [...]
    splitbrain export RUN|FILE HISTORY.edn|HISTORY.json
    splitbrain bugs [SYSTEM]
    splitbrain hosts HOSTS
    splitbrain index [STORE]
    splitbrain serve [--port=PORT] [STORE]
    splitbrain survey [--list] [--short] [--runs=N] [--table=FILE.md] [SYSTEM...]
    splitbrain compare [--store=STORE] A B
    splitbrain clean [--keep=N] [STORE]
    splitbrain clean --machines
    splitbrain completion bash|zsh|tcsh
    splitbrain --version

Exit codes: 0 valid or allowed, 1 invalid, 2 unknown, 3 no liveness, 4 an agent crashed on its own, 5 set-up
or injection failed, 64 wrong usage, 65 broken input, 70 a bug of splitbrain's own. With several inputs,
broken input takes priority, then the most severe outcome. `splitbrain test` returns pytest's exit codes.
"""

from __future__ import annotations

import argparse
import signal
import sys
import traceback
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import NoReturn

from splitbrain import __version__
from splitbrain.harness.cli import machine_output
from splitbrain.harness.cli._help import FIRST_STEPS, GroupedCommandsFormatter
from splitbrain.harness.cli._output import BROKEN_INPUT as BROKEN_INPUT
from splitbrain.harness.cli._output import INTERNAL_ERROR as OWN_BUG
from splitbrain.harness.cli._output import USAGE_ERROR as USAGE_ERROR
from splitbrain.harness.cli._output import print_error, print_line
from splitbrain.harness.kernels.startup import tune_process_for_checking
from splitbrain.harness.limits import InvalidSetting
from splitbrain.harness.terminal import make_printable


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line, and return the exit code."""
    words = list(sys.argv[1:] if arguments is None else arguments)
    if words[:1] == ["test"] and not {"-h", "--help"} & set(words):
        from splitbrain.harness.cli.pytest_session import run_test_command

        return run_test_command(words[1:])
    if arguments is None and words[:1] == ["check"]:
        tune_process_for_checking()
    options = _build_parser(is_check=words[:1] == ["check"]).parse_args(words)
    with machine_output.collect_document(getattr(options, "json", False)) as options.document:
        options.document["exit_code"] = code = _run_command(words[0], options)
    return code


def _apply_run_limits(name: str, options: argparse.Namespace) -> AbstractContextManager[None]:
    if name == "check":  # it applies its own `--limit`, and the options of runs are slow to import
        return nullcontext()
    from splitbrain.harness.options import apply_limit_option

    return apply_limit_option(options)


def _run_command(name: str, options: argparse.Namespace) -> int:
    try:
        with _apply_run_limits(name, options):
            code: int = options.run(options)
    except InvalidSetting as error:
        print_error(make_printable(f"splitbrain {name}: {error}"))
        return USAGE_ERROR
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    except Exception:
        traceback.print_exc()
        return OWN_BUG
    return code


class _ArgumentParser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        self.print_usage(sys.stderr)
        self.exit(USAGE_ERROR, f"{self.prog}: {make_printable(message)}\n")


def _build_parser(*, is_check: bool = False) -> argparse.ArgumentParser:
    """Build the parser. With `is_check`, it has only `check`: loading the others would double its time."""
    from splitbrain.harness.cli import check

    parser = _ArgumentParser(
        prog="splitbrain",
        description="Test a distributed system under faults, check the recorded histories, and find and "
        "shrink failures in a deterministic simulator.",
        epilog=FIRST_STEPS,
        formatter_class=GroupedCommandsFormatter,
    )
    parser.add_argument("--version", action="version", version=f"splitbrain {__version__}")
    commands = parser.add_subparsers(title="commands", required=True, metavar="COMMAND")
    if is_check:
        check.add_check_command(commands)
        return parser
    from splitbrain.harness import options as run_options
    from splitbrain.harness.cli import clean, doctor, hosts, hunt, index, night, simulation, starters, survey

    starters.add_init_command(commands)
    doctor.add_doctor_command(commands)

    test = commands.add_parser(
        "test",
        usage="%(prog)s [options]",
        help="run workloads against a system under faults, and check the results",
        description="Run each workload against the system under the selected faults, check its history, "
        "and write a report into the store. In a clone of the repository, `pytest harness/` does the same.",
        epilog="This command also accepts every pytest option, and returns pytest's exit codes.",
    )
    machine_output.add_json_option(test)
    run_options.add_option_groups(test, "test")

    night.add_night_command(commands)
    hunt.add_hunt_command(commands)

    check.add_check_command(commands)

    simulation.add_simulation_commands(commands)

    bugs = commands.add_parser(
        "bugs",
        help="list the known bugs that --bug=NAME can inject",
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

    check.add_export_command(commands)
    index.add_index_commands(commands)
    survey.add_survey_command(commands)
    hosts.add_hosts_command(commands)

    clean.add_clean_command(commands)
    starters.add_completion_command(commands, parser)
    return parser


# --- splitbrain bugs -----------------------------------------------------------------------------------


def _run_bugs_command(options: argparse.Namespace) -> int:
    from splitbrain.harness import registry

    try:
        found = registry.create_system(options.system).list_deliberate_bugs()
    except registry.UnknownName as error:
        print_error(f"splitbrain bugs: {error}")
        return USAGE_ERROR
    for name, sentence in found.items():
        print_line(f"{name}\n    {sentence}")
    if not found:
        print_line(f"{options.system} has no known bugs to inject.")
    return 0
