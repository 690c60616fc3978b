"""The benchmark's command line."""

from __future__ import annotations

import argparse
import shlex
import shutil
import signal
import sys
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

from benchmarks import known_bugs
from benchmarks.known_bugs import baseline, results, shrinking
from benchmarks.known_bugs.confirmation import confirm
from benchmarks.known_bugs.hunts import Hunt, HuntError
from benchmarks.known_bugs.releases import InstallError, Release
from benchmarks.known_bugs.rows import NEWEST, ROWS, Row
from splitbrain.harness.reading.index.failures import format_duration

BUDGET_MINUTES = 10
NEWEST_BUDGET_MINUTES = 5
_REJECTIONS_MAX = 3
"""A row is missed after the fixed version has shown this many of its failures too."""


def measure(rows: Sequence[Row], root: Path) -> None:
    """Bring rows with a common release to a result. Raises InstallError and HuntError."""
    release = rows[0].affected
    hunt = Hunt(release, root / release.name, f"{BUDGET_MINUTES}min")
    state = {row: results.load(root, row) for row in rows}
    while state := {row: one for row, one in state.items() if one.status in ("pending", "unconfirmed")}:
        release.install()
        for row, failure in hunt.find({row: one for row, one in state.items() if one.failure is None}):
            print(
                f"row {row.number}: its symptom after {format_duration(failure.seconds)}: {failure.evidence}",
                flush=True,
            )
            state[row].status, state[row].failure = "unconfirmed", failure
            results.save(root, row, state[row])
        for row, result in state.items():
            result.hunt = hunt.headline
            _decide(row, result, root)
            results.save(root, row, result)
            print(f"row {row.number}: {result.status}", flush=True)


def _decide(row: Row, result: results.Result, root: Path) -> None:
    if result.failure is None:
        result.status = "missed"
        return
    row.fixed.install()
    if confirm(row, result.failure, root):
        result.status = "found"
    else:
        result.rejected.append(result.failure)
        result.failure = None
        result.status = "missed" if len(result.rejected) >= _REJECTIONS_MAX else "pending"


def shrink_row(row: Row, root: Path, options: Sequence[str], *, again: bool) -> None:
    """Shrink and replay the row's failing trial, if it has one. Raises InstallError and HuntError."""
    result = results.load(root, row)
    if result.failure is None:
        print(f"row {row.number}: no failing trial to shrink", flush=True)
    elif again or result.shrunk is None or result.shrunk.replays.runs < shrinking.REPLAYS:

        def save(shrunk: results.Shrunk) -> None:
            result.shrunk = shrunk
            results.save(root, row, result)

        row.affected.install()
        directory = root / "shrunk" / f"{row.number:02}"
        shrinking.shrink_and_replay(row, Path(result.failure.run), directory, options, save)


def hunt_newest(systems: Sequence[str], root: Path) -> int:
    """Hunt on the newest version of these systems, or of all. Return the highest exit code."""
    codes = [0]
    for release in NEWEST:
        if not systems or release.system in systems:
            release.install()
            directory = root / "newest" / release.name
            shutil.rmtree(directory, ignore_errors=True)
            codes.append(Hunt(release, directory, f"{NEWEST_BUDGET_MINUTES}min").run())
    return max(codes)


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "python -m benchmarks.known_bugs",
        description=known_bugs.__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("rows", type=int, nargs="*", help="the rows' numbers; by default all")
    parser.add_argument("--store", type=Path, default=Path("store/known-bugs"), help="default: %(default)s")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--again", action="store_true", help="delete these rows' results and hunts first")
    mode.add_argument("--table", action="store_true", help="print the saved results, and run nothing")
    mode.add_argument("--newest", nargs="*", choices=[one.system for one in NEWEST], metavar="SYSTEM")
    mode.add_argument("--baseline", type=shlex.split, metavar="COMMAND", help="an older `splitbrain`")
    mode.add_argument(
        "--shrink",
        type=shlex.split,
        nargs="?",
        const=[],
        metavar="OPTIONS",
        help="shrink the found rows, with further options of `splitbrain shrink`: --shrink='--jobs=6'",
    )
    options = parser.parse_args()
    if unknown := set(options.rows) - {row.number for row in ROWS}:
        parser.error(f"there is no row {min(unknown)}; the rows are 1 to {len(ROWS)}")
    return options


def main() -> int:
    options = _parse()
    root = options.store.resolve()
    if options.newest is not None:
        return hunt_newest(options.newest, root)
    rows = [row for row in ROWS if not options.rows or row.number in options.rows]
    groups: defaultdict[Release, list[Row]] = defaultdict(list)
    for row in () if options.table else rows:
        groups[row.affected].append(row)
    has_errors = False
    for release, group in groups.items():
        print(f"=== {release}: rows {', '.join(str(row.number) for row in group)}", flush=True)
        if options.again:
            shutil.rmtree(root / release.name, ignore_errors=True)
            for row in group:
                results.save(root, row, results.Result())
        try:
            if options.baseline:
                release.install()
                baseline.measure(options.baseline, group, 60 * BUDGET_MINUTES)
            elif options.shrink is not None:
                for row in group:
                    shrink_row(row, root, options.shrink, again=bool(options.rows))
            else:
                measure(group, root)
        except (InstallError, HuntError) as error:
            print(f"{release}: {error}", file=sys.stderr)
            has_errors = True
    if not options.baseline:
        print(*results.format_table(root, rows), *results.format_shrinking_table(root, rows), sep="\n")
    return has_errors


if __name__ == "__main__":
    # A shell script's background job ignores SIGINT, and so would the hunts that this process must stop.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        sys.exit(main())
    except InstallError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("stopped by Ctrl-C; run the command again without --again to continue")
