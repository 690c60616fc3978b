"""The command line of the benchmark."""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import nullcontext
from itertools import islice
from pathlib import Path

from benchmarks import judgement
from benchmarks.judgement import pairs, score
from benchmarks.judgement.cases import Case, draw_sample, find_case, list_cases
from benchmarks.judgement.defaults import DefaultCase, draw_default_cases, find_default_case
from benchmarks.judgement.outages import draw_outages, find_outage
from benchmarks.judgement.runs import AnyCase, Result, Settings, run_cases
from benchmarks.judgement.scripted import ScriptedCase, draw_scripted_cases, find_scripted_case

_SCRIPT_INTERVAL = 5
"""Every so many cases of default settings, one is a scripted test."""


def _parse_arguments() -> tuple[argparse.Namespace, list[AnyCase]]:
    parser = argparse.ArgumentParser(
        description=judgement.__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("names", nargs="*", metavar="NAME", help="a case or a twin to repeat")
    parser.add_argument("--sample", type=int, default=1000, help="how many cases (1000); 0 means all")
    parser.add_argument("--skip", type=int, default=0, help="leave out the first so many, for a fresh sample")
    parser.add_argument("--seed", type=int, default=0, help="chooses the sample (0)")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--outages", action="store_true", help="draw outages instead of the other cases")
    mode.add_argument("--defaults", action="store_true", help="draw cases that leave all times to splitbrain")
    parser.add_argument(
        "--without-available",
        action="store_true",
        help="write `failover` for `[available]`, which 0.5.0 lacks",
    )
    parser.add_argument(
        "--pairs", type=int, help="how many of the sample pair an open failure with a second bug (a fifth)"
    )
    parser.add_argument("--where", action="append", default=[], metavar="DIMENSION=VALUE,...")
    parser.add_argument("--list", action="store_true", help="print the cases and their right outcomes")
    parser.add_argument("--real", action="store_true", help="run real processes in real time")
    parser.add_argument("--check", action="store_true", help="also compare with `splitbrain check`")
    parser.add_argument("--python", default=sys.executable, help="the interpreter of the release under test")
    parser.add_argument("--jobs", type=int, default=1)
    parser.add_argument("--keep", type=Path, metavar="DIRECTORY", help="keep the system files and runs there")
    arguments = parser.parse_args()
    if min(arguments.sample, arguments.skip, arguments.jobs - 1) < 0:
        parser.error("--sample and --skip must not be negative, and --jobs must be at least 1")
    is_virtual = arguments.outages or arguments.defaults
    if arguments.pairs is None:
        is_partial = arguments.names or arguments.where or arguments.real or is_virtual
        arguments.pairs = 0 if is_partial else arguments.sample // 5
    if not 0 <= arguments.pairs <= arguments.sample:
        parser.error("--pairs must be between 0 and --sample")
    if not os.access(arguments.python, os.X_OK):
        parser.error(f"--python: {arguments.python} is not the path of a program")
    try:
        named = [
            find_outage(name) or find_default_case(name) or find_scripted_case(name) or find_case(name)
            for name in dict.fromkeys(arguments.names)
        ]
    except LookupError as error:
        parser.error(str(error))
    if arguments.real and (is_virtual or not all(isinstance(case, Case) for case in named)):
        parser.error("outages and the cases of --defaults run only in virtual time; leave out --real")
    sample = [] if named else _draw(arguments)
    if not (named or sample or arguments.pairs):
        parser.error("--where and --skip leave no case; --list prints the names, which have the values")
    return arguments, named or [one for case in sample for one in (case, case.twin)]


def _draw(arguments: argparse.Namespace) -> list[AnyCase]:
    wanted = [condition.partition("=")[::2] for condition in arguments.where]

    def is_wanted(case: AnyCase) -> bool:
        return all(case.labels.get(dimension) in values.split(",") for dimension, values in wanted)

    ordered: Iterable[AnyCase]
    if arguments.outages:
        ordered = filter(is_wanted, draw_outages(arguments.seed))
    elif arguments.defaults:
        ordered = filter(is_wanted, _draw_defaults(arguments.seed))
    else:
        ordered = draw_sample([case for case in list_cases() if is_wanted(case)], arguments.seed)
    end = arguments.skip + arguments.sample - arguments.pairs if arguments.sample else None
    return [*islice(ordered, arguments.skip, end)]


def _draw_defaults(seed: int) -> Iterator[AnyCase]:
    scripts = iter(draw_scripted_cases(seed))
    for number, case in enumerate(draw_default_cases(seed), 1):
        yield case
        if number % (_SCRIPT_INTERVAL - 1) == 0:
            yield from islice(scripts, 1)


def _describe(result: Result) -> str:
    if isinstance(result.case, DefaultCase | ScriptedCase):
        witness = f"server: {'its bug has acted' if result.has_acted else 'no bug has acted'}"
    else:
        witness = f"oracle: {result.symptom or 'no symptom'}"
    return (
        f"{result.case.name}: {result.outcome}; right: {result.case.expectation}\n"
        f"  splitbrain: {result.summary}\n"
        f"  {witness}"
    )


def main() -> int:
    arguments, cases = _parse_arguments()
    if arguments.list:
        print("\n".join(f"{case.name}  {case.expectation}" for case in cases))
        return 0
    kept = arguments.keep or (tempfile.mkdtemp(prefix="judgement-") if arguments.names else None)
    results, are_pairs_right = [], False
    with nullcontext(kept) if kept else tempfile.TemporaryDirectory(prefix="judgement-") as directory:
        # Resolving the interpreter's link would leave its virtual environment.
        python = str(Path(arguments.python).absolute())
        settings = Settings(
            python,
            Path(directory).resolve(),
            is_real=arguments.real,
            checks_again=arguments.check,
            keeps_runs=bool(kept),
            knows_available=not arguments.without_available,
        )
        try:
            for result in run_cases(cases, settings, arguments.jobs):
                results.append(result)
                if arguments.names or score.classify(result):
                    print(_describe(result), flush=True)
                if len(results) % 100 == 0:
                    print(f"{len(results)} of {len(cases)} runs", file=sys.stderr, flush=True)
            are_pairs_right = pairs.run_pairs(
                arguments.pairs, arguments.seed, arguments.jobs, settings.directory, python
            )
        except KeyboardInterrupt:
            print(f"Interrupted after {len(results)} of {len(cases)} runs.")
    print("\n".join(score.format_report(results, are_pairs_right=are_pairs_right)))
    if kept:
        print(f"The system files and runs are in {kept}")
    return 1 if score.list_missed_targets(results) or not are_pairs_right else 0


if __name__ == "__main__":
    sys.exit(main())
