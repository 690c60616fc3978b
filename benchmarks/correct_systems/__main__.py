"""The benchmark's command line."""

from __future__ import annotations

import argparse
import signal
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from benchmarks import correct_systems
from benchmarks.correct_systems.programs import PROGRAMS, WORK, Program
from benchmarks.correct_systems.results import format_counts, hunt_once
from benchmarks.known_bugs.hunts import SPLITBRAIN
from benchmarks.known_bugs.releases import InstallError
from benchmarks.unseen_bugs.__main__ import SEED
from splitbrain.harness.store import StoreError


def check(program: Program, root: Path) -> bool:
    """Perform a short run without faults, and return whether it is valid. Raises InstallError."""
    program.install()
    # The hunt's own store must have nothing that it could learn from.
    directory = root / "without-faults" / program.name
    directory.mkdir(parents=True, exist_ok=True)
    log = Path(f"{directory}.txt")
    options = [*program.options, "--nemesis=none", "--time-limit=3", f"--store={directory}"]
    with log.open("wb") as output:
        code = subprocess.run(
            [*SPLITBRAIN, "test", *options], stdout=output, stderr=output, check=False
        ).returncode
    print(f"{program}: {f'exit {code}; see {log}' if code else 'valid'}", flush=True)
    return code == 0


def run_pass(programs: Sequence[Program], root: Path, *options: str) -> None:
    """Hunt on each system in turn, and print the results. Raises InstallError and StoreError."""
    results = []
    for program in programs:
        results.append(hunt_once(program, root, *options))
        print(f"{program}: {results[-1].format()}", flush=True)
    print(format_counts(results), flush=True)


def _build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        "python -m benchmarks.correct_systems",
        description=correct_systems.__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    subparsers = parser.add_subparsers(dest="step", required=True)
    steps = {name: subparsers.add_parser(name) for name in ("install", "check", "hunt")}
    for name, step in steps.items():
        if name != "install":
            step.add_argument("store", type=Path, help="the directory of one pass")
        step.add_argument("names", nargs="*", metavar="NAME", help="the systems; default: all")
        step.add_argument("--work", type=Path, default=WORK, help="where to install; default: %(default)s")
    steps["hunt"].add_argument("--seed", type=int, default=SEED, help="default: %(default)s")
    return parser


def main() -> None:
    parser = _build_parser()
    options = parser.parse_args()
    known = {program.system: replace(program, work=options.work.resolve()) for program in PROGRAMS}
    if unknown := [name for name in options.names if name not in known]:
        parser.error(f"there is no system {unknown[0]}; choose from {', '.join(known)}")
    programs = [known[name] for name in dict.fromkeys(options.names or known)]
    if options.step == "install":
        for program in programs:
            program.install()
            print(f"{program}: {program.directory}", flush=True)
    elif options.step == "check":
        if failed := [str(program) for program in programs if not check(program, options.store.resolve())]:
            sys.exit(f"not valid without faults: {', '.join(failed)}")
    else:
        run_pass(programs, options.store.resolve(), f"--seed={options.seed}")


if __name__ == "__main__":
    # A shell script's background job ignores SIGINT, and so would the hunts that this process must stop.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        main()
    except (InstallError, StoreError) as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("stopped by Ctrl-C; run the command again to continue")
