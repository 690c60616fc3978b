"""The benchmark's command line."""

from __future__ import annotations

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks import image_order
from benchmarks.image_order.bugs import SUBJECTS, Bug, Subject
from benchmarks.known_bugs.releases import InstallError
from benchmarks.targets.comparison import CHECKOUT, MeasurementFailed

_PROBE = Path(__file__).with_name("probe.py")
_CHECKS = "checks.json"


class Check(NamedTuple):
    """A line of the probe's output."""

    number: int
    place: str
    failures: Sequence[str]


def find_first(bug: Bug, checks: Iterable[Check], directory: Path) -> Check | None:
    shown = (one for one in checks if bug.is_shown(one.failures, directory / "failures" / str(one.number)))
    return min(shown, default=None)


def _is_decided(subject: Subject, checks: Sequence[Check], directory: Path, limit: int) -> bool:
    """Return whether all checks have ended that could still lower a count."""
    firsts = (find_first(bug, checks, directory) for bug in subject.bugs)
    needed = min(limit, max(first.number if first else limit for first in firsts))
    return {check.number for check in checks} >= {*range(needed)}


def run_checks(subject: Subject, directory: Path, checkout: Path, limit: int) -> None:
    """Record the subject, and store its first checks. Raises InstallError and MeasurementFailed."""
    subject.release.install()
    if (directory / "probe.txt").exists():  # left by an interrupted command
        shutil.rmtree(directory)
    directory.mkdir(parents=True)
    command = [sys.executable, "-P", _PROBE, directory, subject.nemesis]
    command += [*subject.release.options, *subject.options]
    environment, checks = {**os.environ, "PYTHONPATH": str(checkout)}, list[Check]()
    with (
        (log := directory / "probe.txt").open("w") as errors,
        subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=errors) as probe,
    ):
        assert probe.stdout is not None
        for line in probe.stdout:
            checks.append(Check(**json.loads(line)))
            print(f"{subject.name}: {len(checks)} checks", file=sys.stderr, flush=True)
            if _is_decided(subject, checks, directory, limit):
                probe.send_signal(signal.SIGINT)
                break
        probe.communicate()
    if probe.returncode or not checks:
        raise MeasurementFailed(f"{subject.name} has no result; see {log}")
    (directory / _CHECKS).write_text(json.dumps(sorted(check for check in checks if check.number < limit)))


def print_report(subjects: Sequence[Subject], root: Path, limit: int) -> None:
    counts: dict[bool, list[int]] = {False: [], True: []}
    print("| system | bug | set aside | checks before it | place |\n|---|---|---|--:|---|")
    for subject in subjects:
        directory = root / subject.name
        checks = [Check(*fields) for fields in json.loads((directory / _CHECKS).read_text())]
        for bug in subject.bugs:
            first = find_first(bug, checks, directory)
            counts[bug.is_set_aside].append(first.number if first else limit)
            found = f"{first.number} | {first.place}" if first else f"not in {len(checks)} | "
            print(f"| {subject.release} | {bug.title} | {'yes' if bug.is_set_aside else 'no'} | {found} |")
    for is_set_aside, name in ((False, "bugs for tuning"), (True, "bugs set aside")):
        if counts[is_set_aside]:
            print(f"Median of the {name}: {median(counts[is_set_aside]):g}")


def main() -> None:
    parser = argparse.ArgumentParser(
        "python -m benchmarks.image_order",
        description=image_order.__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    by_name = {subject.name: subject for subject in SUBJECTS}
    parser.add_argument("store", type=Path, help="the directory of one pass")
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"default: {', '.join(by_name)}")
    parser.add_argument("--checkout", type=Path, default=CHECKOUT, help="default: this tree")
    parser.add_argument("--checks", type=int, default=60, help="for each recording; default: %(default)s")
    options = parser.parse_args()
    if unknown := [name for name in options.names if name not in by_name]:
        parser.error(f"there is no recording {unknown[0]}; choose from {', '.join(by_name)}")
    root, checkout = options.store.resolve(), options.checkout.resolve()
    if not (checkout / "splitbrain" / "__init__.py").exists():
        parser.error(f"{checkout} is not a source tree of splitbrain")
    subjects = [by_name[name] for name in options.names or by_name]
    for subject in subjects:
        if not (root / subject.name / _CHECKS).exists():
            run_checks(subject, root / subject.name, checkout, options.checks)
    print_report(subjects, root, options.checks)


if __name__ == "__main__":
    # A shell script's background job ignores SIGINT, and so would the probe that this process must stop.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        main()
    except (InstallError, MeasurementFailed) as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("stopped by Ctrl-C; run the command again to continue")
