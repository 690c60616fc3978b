"""The `splitbrain` command.

    splitbrain test [--nemesis=partition] [--system=...] [any option of pytest's]
    splitbrain night [--budget=TIME] [--resume] [--list] [PLAN] [any option of a run]
    splitbrain check [--model=MODEL] [--initial=VALUE] [--failed-cas=dropped|observed] [--keyed]
                     [--field=FIELD=NAME] [--limit=NAME=VALUE] RUN|STORE|FILE|REPORT...
    splitbrain sweep --seeds=A:B [--workload=a,b] [--nemesis=swarm] [...]
    splitbrain replay [--world=sim|netns] SCENARIO
    splitbrain shrink SCENARIO|SEED [...]
    splitbrain export RUN|FILE HISTORY.edn|HISTORY.json
    splitbrain bugs [SYSTEM]
    splitbrain hosts HOSTS
    splitbrain index [STORE]
    splitbrain serve [--port=PORT] [STORE]
    splitbrain survey [--list] [--short] [--runs=N] [--table=FILE.md] [SYSTEM...]
    splitbrain compare [--store=STORE] A B
    splitbrain clean [--keep=N] [STORE]
    splitbrain clean --machines
    splitbrain --version

Exit codes: 0 valid or allowed, 1 invalid, 2 unknown, 3 no liveness, 4 an agent crashed on its own, 5 set-up
or injection failed, 64 wrong usage, 65 broken input, 70 a bug of splitbrain's own. With several inputs,
broken input first, then the weightiest outcome. Those of `splitbrain test` are pytest's.
"""

from __future__ import annotations

import argparse
import shutil
import signal
import sys
import traceback
from collections.abc import Sequence
from difflib import get_close_matches
from functools import partial
from pathlib import Path
from typing import NoReturn

from splitbrain import __version__
from splitbrain.harness.terminal import printable

USAGE_ERROR = 64
BROKEN_INPUT = 65
OWN_BUG = 70
"""(sysexits.h: EX_SOFTWARE.) Python's own exit code for an exception is that of a broken promise."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line; returns the exit code."""
    words = list(sys.argv[1:] if arguments is None else arguments)
    if words[:1] == ["test"] and not {"-h", "--help"} & set(words):
        return _test(words[1:])
    options = _parser().parse_args(words)
    try:
        code: int = options.run(options)
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    except Exception:
        traceback.print_exc()
        return OWN_BUG
    return code


def _say(line: str) -> None:
    sys.stdout.write(line + "\n")


def _complain(line: str) -> None:
    sys.stderr.write(line + "\n")


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        self.print_usage(sys.stderr)
        self.exit(USAGE_ERROR, f"{self.prog}: {printable(message)}\n")


def _parser() -> argparse.ArgumentParser:
    from splitbrain.harness import options as run_options
    from splitbrain.harness.cli import check

    parser = _Parser(
        prog="splitbrain",
        description="Test a system under faults; judge, export and clean the results of runs; find and "
        "shrink failures in the simulator.",
    )
    parser.add_argument("--version", action="version", version=f"splitbrain {__version__}")
    commands = parser.add_subparsers(required=True, metavar="COMMAND")

    test = commands.add_parser(
        "test",
        help="run the suite, as `pytest harness/` does in a clone",
        epilog="This command also accepts every pytest option.",
    )
    run_options.add_options(test.add_argument)

    from splitbrain.harness.cli import night

    night.add(commands)

    check.add_check(commands)

    from splitbrain.harness.cli import hosts as hosts_command
    from splitbrain.harness.cli import index, simulation, survey

    simulation.add(commands)

    bugs = commands.add_parser("bugs", help="list the known bugs that --bug=NAME puts into a system")
    bugs.add_argument("system", nargs="?", default="proconsul", metavar="SYSTEM", help="(default: proconsul)")
    bugs.set_defaults(run=_bugs)

    check.add_export(commands)
    index.add(commands)
    survey.add(commands)
    hosts_command.add(commands)

    clean = commands.add_parser("clean", help="delete old runs from a store")
    clean.add_argument("--keep", type=int, default=0, metavar="N", help="keep the newest N runs of each test")
    clean.add_argument(
        "--machines",
        action="store_true",
        help="keep the store, and remove the leftovers of killed runs in every world: containers, networks, "
        "rules, images",
    )
    clean.add_argument(
        "--hosts", help="with --machines: clean only these ssh hosts (default: every host that had a run)"
    )
    clean.add_argument("store", nargs="?", type=Path, default=Path("store"), metavar="STORE")
    clean.set_defaults(run=_clean)
    return parser


# --- splitbrain test -----------------------------------------------------------------------------------


def _test(words: Sequence[str]) -> int:
    """The suite, in the current directory, by a command line for pytest."""
    import pytest

    from splitbrain.harness import options as run_options
    from splitbrain.harness.options import rerun

    code = pytest.main([*rerun.alone(), *words])
    if code == pytest.ExitCode.USAGE_ERROR:
        for word in words:
            name = word.partition("=")[0]
            near = get_close_matches(name, [f"--{one}" for one in run_options.names()], 1, 0.8)
            if name.startswith("--") and near and near != [name]:
                _complain(f"splitbrain test: {name}: did you mean {near[0]}?")
    return int(code)


# --- splitbrain bugs -----------------------------------------------------------------------------------


def _bugs(options: argparse.Namespace) -> int:
    from splitbrain.harness import registry

    try:
        found = registry.system(options.system).bugs()
    except registry.UnknownName as error:
        _complain(f"splitbrain bugs: {error}")
        return USAGE_ERROR
    for name, sentence in found.items():
        _say(f"{name}\n    {sentence}")
    if not found:
        _say(f"{options.system} has no known bugs to inject.")
    return 0


# --- splitbrain clean ----------------------------------------------------------------------------------


def _clean(options: argparse.Namespace) -> int:
    from splitbrain.harness import index
    from splitbrain.harness.store import LOCK, file_locks, runs

    if options.machines:
        return _clean_machines(options.hosts)
    if options.hosts is not None:
        _complain("splitbrain clean: --hosts is for --machines; nothing was deleted")
        return USAGE_ERROR
    if not options.store.is_dir():
        _complain(f"splitbrain clean: {options.store}: there is no such folder")
        return USAGE_ERROR
    seen: dict[str, int] = {}
    for directory in runs(options.store):  # the newest first
        test = directory.parent.name
        seen[test] = seen.get(test, 0) + 1
        if seen[test] > options.keep and not file_locks.held(directory / LOCK):  # somebody is at it
            shutil.rmtree(directory)
            _say(f"deleted {directory}")
    for folder in [options.store, *options.store.iterdir()]:
        link = folder / "latest"
        if link.is_symlink() and not link.exists():
            link.unlink()
    if index.exists(options.store):
        index.refresh(options.store, sys.stderr, again=True)  # without links to what is gone
    return 0


def _clean_machines(hosts: str | None) -> int:
    from splitbrain.harness import registry
    from splitbrain.harness.store import EXIT_CODES
    from splitbrain.harness.worlds import Cleanable, Configurable, SetupError

    code = 0
    for name in registry.WORLDS:
        world = registry.world(name)
        if isinstance(world, Cleanable):
            if isinstance(world, Configurable):
                world.tell = partial(_say_of, name)
                if "hosts" in world.options:
                    world.options["hosts"] = hosts
            try:
                for removed in world.clean():
                    _say_of(name, f"removed {removed}")
            except SetupError as error:
                code = EXIT_CODES["setup failed"]
                _complain(f"splitbrain clean: {name}: {error}")
    return code


def _say_of(world: str, text: str) -> None:
    _say(f"{world}: {text}")
