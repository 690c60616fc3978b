"""What `splitbrain replay` does with a kept failure, also as a step of `git bisect run`."""

from __future__ import annotations

import argparse
import math
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

from splitbrain.harness.campaigns.keeping.bisection import open_entry_of_bisection
from splitbrain.harness.campaigns.keeping.proving import Proof, ProofOptions, Result, prove_route
from splitbrain.harness.cli import scripts
from splitbrain.harness.cli._output import print_line, print_lines
from splitbrain.harness.options import WrongOption
from splitbrain.harness.reading.kept import DIRECTORY, FILE
from splitbrain.harness.reading.kept.entries import KeptFailure, Route, read_entries, read_entry
from splitbrain.harness.reading.kept.proof import BISECT_ERROR, FIX_ERROR
from splitbrain.harness.store import EXIT_CODES

_BISECT_CODES: Mapping[Result, int] = {"gone": 0, "returned": 1}
_BISECT_SKIP = 125


def is_kept_failure(path: Path) -> bool:
    return path.name == FILE or (path / FILE).exists()


def replay_kept_failure(options: argparse.Namespace) -> int:
    """Rerun each route of an entry as if it were fixed, and return the exit code."""
    for name in ("world", "symptom"):
        if getattr(options, name) is not None:
            raise WrongOption(f"--{name}: it does not apply to a kept failure; replay its scenario")
    path: Path = options.scenario
    directory = (path.parent if path.name == FILE else path).resolve()
    if options.bisect:
        return _run_bisection_step(options, directory)
    entry, code = read_entry(directory), 0
    for proof in _prove(options, entry, entry.routes, FIX_ERROR):
        if proof.seen is not None and proof.result in ("returned", "other failure"):
            return EXIT_CODES[proof.seen.outcome]
        if proof.result != "gone":
            code = EXIT_CODES["unknown"]
    return code


def _run_bisection_step(options: argparse.Namespace, directory: Path) -> int:
    with open_entry_of_bisection(directory) as copy:
        if not (copy / FILE).exists():
            raise WrongOption(
                f"--bisect: {options.scenario} is no kept failure; name one as {DIRECTORY}/NAME"
            )
        entry = read_entry(copy)
        routes = [route for route in entry.routes if route.file and route.repeats[0]]
        if not routes:
            raise WrongOption(
                f"--bisect: no scenario of {entry.name} has failed; keep it with a larger --budget"
            )
        # Different commits may have opened the other routes, and a bisection finds only one.
        (proof,) = _prove(options, entry, routes[:1], BISECT_ERROR)
    return _BISECT_CODES.get(proof.result, _BISECT_SKIP)


def _prove(
    options: argparse.Namespace, entry: KeptFailure, routes: Sequence[Route], error: float
) -> Iterator[Proof]:
    others = read_entries(entry.directory.parent)
    how = ProofOptions(
        options.store,
        lambda line: print_line(f"{entry.name}: {line}"),
        error,
        scripts.parse_budget(options, math.inf) / len(routes),
        is_trusted=options.trust,
        change=partial(scripts.apply_agent_and_settings, options),
    )
    for route in routes:
        proof = prove_route(entry, route, others, how)
        print_lines(proof.describe())
        yield proof
