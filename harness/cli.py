"""The `splitbrain` command.

    splitbrain test [--nemesis=partition] [--system=...] [any option of pytest's]
    splitbrain night [--budget=TIME] [--resume] [--list] [PLAN] [any option of a run]
    splitbrain check [--model=MODEL] [--initial=VALUE] [--failed-cas=dropped|observed] [--keyed]
                     RUN|STORE|FILE|REPORT...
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

Exit codes: 0 valid or allowed, 1 invalid, 2 unknown, 3 no liveness, 4 an agent crashed on its own, 5 set-up
or injection failed, 64 wrong usage, 65 broken input, 70 a bug of splitbrain's own. With several inputs,
broken input first, then the weightiest outcome. Those of `splitbrain test` are pytest's.
"""

from __future__ import annotations

import argparse
import shutil
import signal
import sys
import tempfile
import traceback
from collections.abc import Sequence
from difflib import get_close_matches
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

if TYPE_CHECKING:
    from splitbrain.harness.store import Outcome, Results
    from splitbrain.harness.test import Checker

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
        self.exit(USAGE_ERROR, f"{self.prog}: {message}\n")


def _parser() -> argparse.ArgumentParser:
    from splitbrain.harness import command_line

    parser = _Parser(
        prog="splitbrain",
        description="Test a system under faults; judge, export and clean the results of runs; find and "
        "shrink failures in the simulator.",
    )
    commands = parser.add_subparsers(required=True, metavar="COMMAND")

    test = commands.add_parser(
        "test",
        help="run the suite, as `pytest harness/` does in a clone",
        epilog="This command also accepts every pytest option.",
    )
    command_line.add_options(test.add_argument)

    from splitbrain.harness.night import command_line as night

    night.add(commands)

    check = commands.add_parser(
        "check", help="check stored runs or external histories; print one verdict per line"
    )
    check.add_argument(
        "--model",
        help="the model or checker to use: a name from docs/checkers.md, or your own as module:Class "
        "(default: the run's own checkers; cas-register for a history file)",
    )
    check.add_argument(
        "--elle-command",
        metavar="COMMAND",
        help="check transactions with this elle-cli-compatible command instead of elle-py: 'java -jar "
        "elle-cli.jar'",
    )
    check.add_argument(
        "--failed-cas",
        choices=("dropped", "observed"),
        default="dropped",
        help="the meaning of a failed compare-and-set: no information (dropped), or that the register had "
        "a different value (observed)",
    )
    check.add_argument(
        "--keyed", action="store_true", help="values are [key value] tuples of jepsen.independent"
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
        help="a run's folder or report, a store, or a history",
    )
    check.set_defaults(run=_check)

    from splitbrain.harness import survey
    from splitbrain.harness.index import command_line as index
    from splitbrain.harness.simulation import command_line as simulation
    from splitbrain.harness.worlds.ssh import hosts_command

    simulation.add(commands)

    bugs = commands.add_parser("bugs", help="list the known bugs that --bug=NAME puts into a system")
    bugs.add_argument("system", nargs="?", default="proconsul", metavar="SYSTEM", help="(default: proconsul)")
    bugs.set_defaults(run=_bugs)

    export = commands.add_parser("export", help="write a history as Jepsen's EDN or elle-cli's JSON")
    export.add_argument("path", type=Path, metavar="RUN|FILE", help="a run's folder, or a history")
    export.add_argument(
        "target",
        type=Path,
        metavar="HISTORY.edn|HISTORY.json",
        help="the output file; its extension selects the format",
    )
    export.set_defaults(run=_export)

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

    from splitbrain.harness import command_line

    code = pytest.main([*command_line.alone(), *words])
    if code == pytest.ExitCode.USAGE_ERROR:
        for word in words:
            name = word.partition("=")[0]
            near = get_close_matches(name, [f"--{one}" for one in command_line.names()], 1, 0.8)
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


# --- splitbrain check ----------------------------------------------------------------------------------


def _check(options: argparse.Namespace) -> int:
    from splitbrain.checkers import catalogue
    from splitbrain.checkers.linearizability.models import UnknownModel
    from splitbrain.harness import registry
    from splitbrain.harness.history import BrokenHistory
    from splitbrain.harness.judge import weightiest
    from splitbrain.harness.progress import kernels_told
    from splitbrain.harness.report.carried import NothingCarried
    from splitbrain.harness.store import EXIT_CODES, StoreError
    from splitbrain.nemesis import NemesisError

    if options.model is not None or options.initial is not None:
        sys.path.insert(0, str(Path.cwd()))  # where one's own model is likely to be
        try:
            _checker(options)
        except UnknownModel as error:
            return _wrong(f"{error}; or {', '.join(catalogue.NAMES)}")
        except ValueError as error:
            return _wrong(f"--model={options.model}: {error}" if options.initial is None else str(error))
    outcomes: list[Outcome] = []
    broken = False
    for path in options.paths:
        if not path.exists():
            return _wrong(f"{path}: there is no such file or folder")
        histories = _histories(path)
        if not histories:
            broken = True
            _complain(f"{path}: broken: no history.jsonl in it")
        for history in histories:
            try:
                with kernels_told("splitbrain check:", sys.stderr):
                    results = _judge(history, options)
            except (
                BrokenHistory,
                StoreError,
                NothingCarried,
                registry.UnknownName,
                NemesisError,
                OSError,
            ) as error:
                broken = True
                _complain(f"{history}: broken: {error}")
                continue
            outcomes.append(results.outcome)
            _say(f"{history}: {results.outcome}: {_headline(results)}")
    return BROKEN_INPUT if broken else EXIT_CODES[weightiest(outcomes)]


def _headline(results: Results) -> str:
    """The summary; of transactions with the first anomaly, and without a checker's name that it says
    itself."""
    if len(results.verdicts) != 1 or results.problems:
        return results.summary
    [verdict] = results.verdicts
    said = verdict.summary if verdict.checker in verdict.summary.lower() else results.summary
    shown = [one.summary for one in verdict.evidence[:1] if verdict.checker == "transactions"]
    return "\n  ".join([said, *shown])


def _wrong(message: str) -> int:
    _complain(f"splitbrain check: {message}")
    return USAGE_ERROR


def _histories(path: Path) -> list[Path]:
    """The run folders and files that an argument means."""
    if not path.is_dir() or (path / "history.jsonl").exists():
        return [path]
    return sorted(file.parent for file in path.glob("**/history.jsonl"))


def _checker(options: argparse.Namespace, *, ours: bool = False) -> Checker:
    """What --model means, of a run of the harness's own or of somebody else's history. Raises UnknownModel,
    ValueError."""
    from splitbrain.checkers._values import FOUND_OUT
    from splitbrain.checkers.catalogue import checker_named, holding
    from splitbrain.checkers.coarse_clocks import CoarseClocks
    from splitbrain.checkers.linearizability.linearizable import Linearizable
    from splitbrain.checkers.linearizability.models import model_named
    from splitbrain.harness.history import edn

    name = options.model or "cas-register"
    initial = None if ours else FOUND_OUT
    if options.initial is not None:
        try:
            initial = edn.value(options.initial)
        except edn.EdnError as error:
            raise ValueError(f"--initial={options.initial}: neither EDN nor JSON: {error.why}") from error
    checker: Checker | None = checker_named(name, options.elle_command, initial)
    if checker is None:
        model = model_named(name)
        if options.initial is not None:
            try:
                model.beginning(initial)
            except ValueError as error:
                raise ValueError(f"--initial={options.initial}: {name}: {error}") from error
        checker = Linearizable(name, options.failed_cas, initial=initial)
    elif options.initial is not None:
        try:
            holding(name, initial)
        except ValueError as error:
            raise ValueError(f"--initial={options.initial}: {error}") from error
    return CoarseClocks(checker)


def _judge(path: Path, options: argparse.Namespace) -> Results:
    """Judge one run, history or report."""
    from splitbrain.harness.report import carried

    if path.suffix != ".html":
        return _judge_stored(path, options)
    with tempfile.TemporaryDirectory() as folder:
        carried.unpack(path, Path(folder))
        return _judge_stored(Path(folder), options, stranger=True)


def _judge_stored(path: Path, options: argparse.Namespace, *, stranger: bool = False) -> Results:
    """Judge one run or history; a run that was killed before it was judged gets its results now.

    `stranger`: it may be one's: then nothing that it names is imported.
    """
    from splitbrain.harness import index, registry, store
    from splitbrain.harness.assembly import checkers_of, test_of
    from splitbrain.harness.history import formats
    from splitbrain.harness.judge import conclude, judge

    history = formats.read(path, keyed=options.keyed, keep=True)
    for warning in history.warnings:
        _complain(warning)
    ours = (path / "test.json").exists()
    if options.model is not None or options.initial is not None or not ours:
        return judge(history, [_checker(options, ours=ours)], [])
    record = store.read_test(path)
    try:
        test = test_of(record, told=stranger)
    except registry.UnknownName:
        if record.said is None:
            raise
        test = test_of(record, told=True)  # the adapter is elsewhere
    checkers, safety_only = checkers_of(test), test.nemesis.safety_only
    try:
        earlier = store.read_results(path)
    except FileNotFoundError:
        results = conclude(path, history, checkers, [], safety_only)
        if index.exists(root := path.resolve().parents[1]):
            index.refresh(root, sys.stderr)
        return results
    return judge(history, checkers, earlier.problems, safety_only)


# --- splitbrain export ---------------------------------------------------------------------------------


def _export(options: argparse.Namespace) -> int:
    from splitbrain.harness.history import BrokenHistory, formats

    write = formats.WRITERS.get(options.target.suffix)
    if write is None:
        _complain(f"splitbrain export: {options.target}: the name must end in {' or '.join(formats.WRITERS)}")
        return USAGE_ERROR
    try:
        history = formats.read(options.path)
    except FileNotFoundError as error:
        _complain(f"splitbrain export: {error.filename}: there is no such file or folder")
        return USAGE_ERROR
    except (BrokenHistory, OSError) as error:
        _complain(f"{options.path}: broken: {error}")
        return BROKEN_INPUT
    try:
        write(history, options.target)
    except OSError as error:
        _complain(f"splitbrain export: {options.target}: cannot be written: {error.strerror}")
        return USAGE_ERROR
    for warning in history.warnings:
        _complain(warning)
    _say(f"{options.target}: {len(history)} events")
    return 0


# --- splitbrain clean ----------------------------------------------------------------------------------


def _clean(options: argparse.Namespace) -> int:
    from splitbrain.harness import index, locks
    from splitbrain.harness.store import LOCK, runs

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
        if seen[test] > options.keep and not locks.held(directory / LOCK):  # somebody is at it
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


if __name__ == "__main__":
    sys.exit(main())
