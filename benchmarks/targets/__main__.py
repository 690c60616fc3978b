"""Print the table of speed targets, with each figure beside that of an earlier release or a peer.

    python -m benchmarks.targets [GROUP ...] [--baseline d0c180e] [--consul PATH] [--rounds 3]

Times vary between machines, so every target is a ratio. The two sides are measured in alternation, and each
figure is the median of its rounds. `first-run` has one round, because it takes minutes. The baseline is taken
from this repository's history, and runs its own benchmarks with this environment's libraries.

`porcupine` and `files` need Go. `consul` needs `wrk` and a Consul binary. `files-large` writes 6 GB, and
`files-fresh`, `files-transactions` and `sweep` always compare with version 0.2.0. `sweep` has one round,
which takes up to two hours. `replay` has one round too, and compares with version 0.6.0. Run it on an idle
machine.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from benchmarks.targets import files, peers, releases, replays, sweeps
from benchmarks.targets.comparison import Comparison, MeasurementFailed, Setup, export_commit

GROUPS: dict[str, Callable[[Setup], Iterator[Comparison]]] = {
    "first-run": releases.compare_first_run,
    "small-checks": releases.compare_small_checks,
    "files": files.compare_with_porcupine,
    "files-fresh": files.compare_fresh_machines,
    "files-transactions": files.compare_transactions,
    "files-large": files.compare_sizes,
    "simulator": releases.compare_simulator,
    "sweep": sweeps.compare_sweeps,
    "replay": replays.compare_replays,
    "run-loop": releases.compare_run_loop,
    "rw-register": releases.compare_register_analysis,
    "porcupine": peers.compare_with_porcupine,
    "consul": peers.compare_with_consul,
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("groups", nargs="*", metavar="GROUP", help=f"{', '.join(GROUPS)}; by default all")
    parser.add_argument("--baseline", default="d0c180e", metavar="COMMIT")
    parser.add_argument("--consul", default="consul", metavar="PATH")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    if unknown := [name for name in options.groups if name not in GROUPS]:
        parser.error(f"no group {unknown[0]!r}; there are {', '.join(GROUPS)}")
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    status = 0
    with tempfile.TemporaryDirectory(prefix="splitbrain-targets-") as scratch:
        try:
            baseline = export_commit(options.baseline, Path(scratch))
        except MeasurementFailed as error:
            parser.error(f"--baseline must be a commit of this repository: {error}")
        setup = Setup(baseline, options.baseline, options.consul, options.rounds, Path(scratch))
        print("| work | now | compared with | times as fast | target |\n|---|--:|--:|--:|--:|", flush=True)
        for name in options.groups or GROUPS:
            print(f"measuring {name} ...", file=sys.stderr)
            try:
                for comparison in GROUPS[name](setup):
                    print(comparison.format_row(), flush=True)
            except MeasurementFailed as error:
                print(f"{name} was not measured: {error}", file=sys.stderr)
                status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
