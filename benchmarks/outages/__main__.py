"""The benchmark's command line."""

from __future__ import annotations

import argparse
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from benchmarks import outages
from benchmarks.known_bugs.hunts import SPLITBRAIN, Hunt, HuntError
from benchmarks.known_bugs.releases import InstallError
from benchmarks.outages import report
from benchmarks.outages.bugs import BUGS, SIDES
from benchmarks.outages.releases import WORK, Installation, list_installations
from benchmarks.unseen_bugs.__main__ import SEED
from benchmarks.unseen_bugs.report import format_hunts
from splitbrain.harness import store

BUDGET = "5min"


def confirm(release: Installation, root: Path) -> bool:
    """Perform a directed run, and return whether an affected release shows its bug, or a fixed one is valid.

    Raises InstallError, HuntError and StoreError.
    """
    release.install()
    bug, directory = release.bug, root / release.name
    directory.mkdir(parents=True, exist_ok=True)
    earlier, log = store.list_runs(directory), root / f"{release.name}.txt"
    options = [f"--nemesis={bug.nemesis}", f"--time-limit={bug.seconds}", f"--rate={bug.rate}"]
    with log.open("wb") as output:
        command = [*SPLITBRAIN, "test", *release.options, *options, f"--store={directory}"]
        subprocess.run(command, stdout=output, stderr=output, check=False)
    runs = [run for run in store.list_runs(directory) if run not in earlier]
    if not runs or not (runs[0] / "verdicts.json").exists():
        raise HuntError(f"the run of {release} has no result; see {log}")
    outcome, failed = store.read_results(runs[0]).outcome, report.read_failed_run(runs[0])
    is_shown = failed is not None and failed.shows(bug)
    is_expected = is_shown if release.side == "affected" else outcome == "valid"
    keys = f" ({', '.join(failed.keys)})" if failed else ""
    remark = "as expected" if is_expected else f"NOT AS EXPECTED; see {log}"
    print(f"{release} ({release.side}): {outcome}{keys}, {remark}", flush=True)
    return is_expected


def run_pass(releases: Sequence[Installation], root: Path, python: Path, budget: str, seed: int) -> None:
    """Finish the hunt on each release, and print no result. Raises InstallError and HuntError."""
    executable = python.absolute().with_name("splitbrain")
    if not executable.exists():
        raise HuntError(f"{executable} does not exist; install splitbrain for --python={python}")
    note, settings = root / "pass.txt", f"{executable} with --budget={budget} --seed={seed}"
    if not note.exists():
        root.mkdir(parents=True, exist_ok=True)
        note.write_text(settings)
    if (earlier := note.read_text()) != settings:
        raise HuntError(f"{root} has a pass of {earlier}; give those options, or another store")
    for release in releases:
        hunt = Hunt(release, root / release.name, budget, executable=executable)
        if not hunt.is_finished:
            release.install()
            print(f"{release}: hunting", flush=True)
            hunt.finish(f"--seed={seed}")
        print(f"{release}: finished", flush=True)


def print_report(releases: Sequence[Installation], root: Path) -> None:
    """Print the tables of the finished hunts, and name the others. Raises HuntError and StoreError."""
    records, scores, missing = {}, [], []
    for release in releases:
        record = Hunt(release, root / release.name, BUDGET).read_record()
        if record is None or record.finished is None:
            missing.append(str(release))
        else:
            records[str(release)] = record
            scores.append(report.score_hunt(release, record, root / release.name))
    if not scores:
        raise HuntError(f"{root} has no finished hunt; run `hunt`")
    print(*report.format_bugs(scores), sep="\n")
    if missing:
        print(f"Not counted, for lack of a finished hunt: {', '.join(missing)}.")
    print("", "Other failures:", "", *report.format_others(scores), "", *format_hunts(records), sep="\n")


def _build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        "python -m benchmarks.outages",
        description=outages.__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    subparsers = parser.add_subparsers(dest="step", required=True)
    steps = {name: subparsers.add_parser(name) for name in ("install", "confirm", "hunt", "report")}
    for name, step in steps.items():
        if name != "install":
            step.add_argument("store", type=Path, help="the directory of one pass")
        step.add_argument("names", nargs="*", metavar="NAME", help="the bugs; default: all")
        step.add_argument("--release", choices=SIDES, help="default: both")
        step.add_argument("--work", type=Path, default=WORK, help="where to install; default: %(default)s")
    hunting = steps["hunt"]
    hunting.add_argument("--budget", default=BUDGET, help="of each hunt; default: %(default)s")
    hunting.add_argument("--seed", type=int, default=SEED, help="default: %(default)s")
    hunting.add_argument(
        "--python",
        type=Path,
        default=SPLITBRAIN[0],
        help="the interpreter of another splitbrain's environment",
    )
    return parser


def main() -> None:
    parser = _build_parser()
    options = parser.parse_args()
    bugs = {bug.name: bug for bug in BUGS}
    if unknown := [name for name in options.names if name not in bugs]:
        parser.error(f"there is no bug {unknown[0]}; choose from {', '.join(bugs)}")
    sides = [options.release] if options.release else SIDES
    releases = list_installations(
        [bugs[name] for name in options.names or bugs], options.work.resolve(), sides
    )
    if options.step == "install":
        for release in releases:
            release.install()
            print(f"{release}: {release.directory}", flush=True)
    elif options.step == "confirm":
        if failed := [str(one) for one in releases if not confirm(one, options.store.resolve())]:
            sys.exit(f"not confirmed: {', '.join(failed)}")
    elif options.step == "hunt":
        run_pass(releases, options.store.resolve(), options.python, options.budget, options.seed)
    else:
        print_report(releases, options.store.resolve())


if __name__ == "__main__":
    # A shell script's background job ignores SIGINT, and so would the hunts that this process must stop.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        main()
    except (InstallError, HuntError, store.StoreError) as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("stopped by Ctrl-C; run the command again to continue")
