"""The benchmark's command line."""

from __future__ import annotations

import argparse
import signal
import sys
from collections.abc import Sequence
from pathlib import Path

from benchmarks import unseen_bugs
from benchmarks.known_bugs.hunts import Hunt, HuntError
from benchmarks.known_bugs.releases import InstallError, Release
from benchmarks.known_bugs.rows import Row
from benchmarks.unseen_bugs import report
from benchmarks.unseen_bugs.rows import ROWS

BUDGET = "10min"
SEED = 1
_CHECKOUT = "checkout.txt"
"""The file, in the store of a pass, with the path of its source tree."""


def run_pass(rows: Sequence[Row], root: Path, checkout: Path) -> None:
    """Finish the hunt on each affected release, and print no result. Raises InstallError and HuntError."""
    if not (checkout / "splitbrain" / "__init__.py").exists():
        raise HuntError(f"{checkout} is not a source tree of splitbrain")
    if not (root / _CHECKOUT).exists():
        root.mkdir(parents=True, exist_ok=True)
        (root / _CHECKOUT).write_text(str(checkout))
    if (earlier := _read_checkout(root)) != checkout:
        raise HuntError(f"{root} has a pass of {earlier}; give that --checkout, or another store")
    for release, hunt in _build_hunts(rows, root).items():
        if not hunt.is_finished:
            release.install()
            print(f"{release}: hunting", flush=True)
            hunt.finish(f"--seed={SEED}")
        print(f"{release}: finished", flush=True)


def print_report(rows: Sequence[Row], root: Path, *, blind: bool) -> None:
    """Run the missing controls, and print the tables. Raises InstallError and HuntError."""
    hunts = _build_hunts(rows, root)
    records = {}
    for release, hunt in hunts.items():
        if (record := hunt.read_record()) is None or record.finished is None:
            raise HuntError(f"the hunt on {release} is not finished; run `hunt`, or choose a --system")
        records[release] = record
    controls = {}
    for row in rows:
        print(f"checking row {row.number}", file=sys.stderr, flush=True)
        controls[row] = report.run_controls(row, hunts[row.affected], root, _read_checkout(root))
    print(*report.format_bugs(controls, blind=blind), "", *report.format_hunts(records), sep="\n")


def _build_hunts(rows: Sequence[Row], root: Path) -> dict[Release, Hunt]:
    checkout = _read_checkout(root)
    return {row.affected: Hunt(row.affected, root / row.affected.name, BUDGET, checkout) for row in rows}


def _read_checkout(root: Path) -> Path:
    try:
        return Path((root / _CHECKOUT).read_text())
    except FileNotFoundError:
        raise HuntError(f"{root} has no pass; run `hunt` first") from None


def main() -> None:
    parser = argparse.ArgumentParser(
        "python -m benchmarks.unseen_bugs",
        description=unseen_bugs.__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    steps = parser.add_subparsers(dest="step", required=True)
    hunting, reporting = steps.add_parser("hunt"), steps.add_parser("report")
    for step in (hunting, reporting):
        step.add_argument("store", type=Path, help="the directory of one pass")
        step.add_argument(
            "--system", choices=sorted({row.affected.system for row in ROWS}), help="default: all"
        )
    hunting.add_argument(
        "--checkout", type=Path, default=Path(__file__).parents[2], help="default: this tree"
    )
    reporting.add_argument("--blind", action="store_true", help="do not name the bugs")
    options = parser.parse_args()
    rows = [row for row in ROWS if options.system in (None, row.affected.system)]
    if options.step == "hunt":
        run_pass(rows, options.store.resolve(), options.checkout.resolve())
    else:
        print_report(rows, options.store.resolve(), blind=options.blind)


if __name__ == "__main__":
    # A shell script's background job ignores SIGINT, and so would the hunts that this process must stop.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        main()
    except (InstallError, HuntError) as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("stopped by Ctrl-C; run the command again to continue")
