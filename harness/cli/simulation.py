"""The commands that work with seeds and scenarios: `splitbrain sweep`, `replay` and `shrink`.

The exit codes are those of `splitbrain check`. A sweep exits with the code of its most severe outcome. After
Ctrl-C the code is 130, unless a sweep had already found a failure.
"""

from __future__ import annotations

import argparse
import asyncio
import dataclasses
import shlex
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import islice, tee
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from splitbrain.harness.assembly import build_test, explain_missing_promise
from splitbrain.harness.campaigns.night.simulated_order import GATE_RUNS, GATE_SEED
from splitbrain.harness.cli._output import (
    INTERRUPTED,
    USAGE_ERROR,
    CommandError,
    describe_error,
    print_error,
    print_line,
    print_lines,
)
from splitbrain.harness.cli._trust import Command, add_trust_option
from splitbrain.harness.cli.index import add_store_argument
from splitbrain.harness.cli.night import add_worker_pool_options
from splitbrain.harness.options import (
    SIMULATED_WORLD,
    TABLE,
    RunOptions,
    WrongOption,
    add_limit_option,
    add_option_groups,
    read_options,
    validate,
)
from splitbrain.harness.options.numbers import parse_count, parse_seconds, validate_shell_command
from splitbrain.harness.store import EXIT_CODES, StoreError
from splitbrain.harness.support.terminal import make_printable
from splitbrain.harness.trust import search_path
from splitbrain.harness.workers.interrupts import describe_stop
from splitbrain.harness.worlds.catalogue import get_world_traits

if TYPE_CHECKING:
    from splitbrain.harness.scenarios.scenario import Scenario
    from splitbrain.harness.simulation.seeds import SeedResult
    from splitbrain.harness.simulation.sweep import SweepPlan, SweepTotals


_TRUST = "run any code and commands that the scenario names"


def add_simulation_commands(commands: Any) -> None:
    """Add `sweep`, `replay` and `shrink` to the subparsers of `splitbrain`."""
    sweep = commands.add_parser(
        "sweep",
        description="Simulate each seed with each workload, and save every failure as a scenario that "
        "`splitbrain replay` and `splitbrain shrink` accept.",
        epilog="Without --nemesis, each seed draws swarm or a named fault plan.",
    )
    sweep.add_argument(
        "--seeds",
        metavar="A:B",
        help="the seeds from A up to B, excluding B; or a single seed (default with --budget: new seeds)",
    )
    sweep.add_argument(
        "--budget",
        type=parse_seconds,
        metavar="TIME",
        help="share this time among the workloads, and start no run after it: 10min",
    )
    sweep.add_argument(
        "--order",
        type=parse_count,
        nargs="?",
        const=GATE_RUNS,
        metavar="N",
        help="instead of --seeds, the first N simulated runs of proconsul's night, with fixed seeds "
        f"(default: {GATE_RUNS}, about a minute on two cores)",
    )
    sweep.add_argument("--fail-fast", action="store_true", help="stop at the first failure")
    sweep.add_argument(
        "--coverage",
        type=Path,
        nargs="?",
        const=Path("coverage"),
        metavar="DIR",
        help="report which statements of the simulated program ran, with details in DIR (default: coverage)",
    )
    add_worker_pool_options(sweep)
    sweep.add_argument(
        "--failures",
        type=Path,
        default=Path("failures"),
        metavar="DIR",
        help="the directory for the scenarios of failures (default: failures)",
    )
    add_option_groups(sweep, "sweep")
    sweep.set_defaults(run=_run_sweep, splitbrain_world=SIMULATED_WORLD)

    replay = commands.add_parser(
        "replay",
        description="Repeat the operations and faults of a scenario, and store the run with its report. Only "
        "the simulator repeats a run exactly. A list of faults from `splitbrain shrink` is repeated until "
        "its failure returns, for up to a minute. A kept failure is repeated until its fix is proved.",
    )
    replay.add_argument(
        "scenario",
        type=Path,
        metavar="SCENARIO",
        help="a scenario's JSON file, a crash.image, or kept-failures/NAME",
    )
    replay.add_argument(
        "--world", help="where to run it: sim, or a real world such as netns (default: where it was recorded)"
    )
    add_store_argument(replay, "--store")
    replay.add_argument("--budget", metavar="TIME", help="how long to repeat listed faults (default: 1min)")
    replay.add_argument(
        "--agent",
        type=validate_shell_command,
        metavar="COMMAND",
        help="run this program instead of the recorded one, such as a release with a fix",
    )
    replay.add_argument(
        "--setting",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="change a recorded setting; NAME= removes it",
    )
    replay.add_argument(
        "--symptom", metavar="NAME", help="wait for this failure instead of the scenario's own"
    )
    replay.add_argument(
        "--bisect",
        action="store_true",
        help="judge a kept failure for `git bisect run`: exit with 0 (gone), 1 (returned) or 125 (unknown)",
    )
    add_limit_option(replay.add_argument)
    add_trust_option(replay, partial(_run_with_scenario_import_path, _run_replay), _TRUST)

    shrink = commands.add_parser(
        "shrink",
        description="Search for the smallest scenario that fails for the same reason, and save it with a "
        "pytest test. A run on real processes becomes a short list of faults that fails as often as "
        "possible.",
    )
    shrink.add_argument(
        "scenario", metavar="RUN|SCENARIO|SEED", help="a run's directory, a scenario's JSON file, or a seed"
    )
    shrink.add_argument(
        "--runs",
        type=parse_count,
        metavar="N",
        help="the maximum number of runs (default: 1500 in the simulator; 80 with --operations)",
    )
    shrink.add_argument(
        "--out",
        type=Path,
        metavar="FILE",
        help="the file for the shrunk scenario (default: the input's name with .small.json)",
    )
    of_real = shrink.add_argument_group("only for real processes")
    of_real.add_argument("--budget", metavar="TIME", help="how long to search (default: 10min)")
    of_real.add_argument(
        "--jobs",
        type=parse_count,
        metavar="N",
        help="trials at a time (default: as many as the load allows, up to two per core)",
    )
    of_real.add_argument(
        "--symptom",
        metavar="TEXT",
        help="a part of the name of the failure to keep (default: the run's first)",
    )
    of_real.add_argument(
        "--operations",
        action="store_true",
        help="keep single client operations instead of the workload, for a failure that needs no race",
    )
    add_option_groups(shrink, "shrink", title_suffix=" (only with a SEED)")
    add_trust_option(shrink, partial(_run_with_scenario_import_path, _run_shrink), _TRUST)
    shrink.set_defaults(splitbrain_world=SIMULATED_WORLD)


def _run_with_scenario_import_path(command: Command, options: argparse.Namespace) -> int:
    from splitbrain.harness.execution.restoration import restore_run

    if not str(options.scenario).isdecimal():
        found = restore_run(Path(options.scenario))
        options.scenario = found if isinstance(options.scenario, Path) else str(found)
    with search_path.allow_imports_near_file(Path(options.scenario), is_trusted=options.trust):
        try:
            return command(options)
        except OSError as error:
            raise CommandError(describe_error(error)) from error


def _build_sweep_plan(options: RunOptions) -> SweepPlan:
    """Build the sweep's plan from the command line. Workloads for which the system promises nothing are left
    out.

    Raises WrongOption, UnknownName or NemesisError.
    """
    from splitbrain import workloads
    from splitbrain.harness.simulation.sweep import SweepPlan

    validate.validate_options(options)
    if (unused := validate.explain_ignored_timing_option(options)) is not None:
        raise WrongOption(unused)
    plan = SweepPlan.from_options(options, workloads.parse_workload_names(options.workload or ""))
    refusals = {
        name: why
        for name in plan.workloads
        if (why := explain_missing_promise(build_test(plan.build_test_record(name, 0))))
    }
    promised = tuple(name for name in plan.workloads if name not in refusals)
    for name, why in refusals.items():
        if options.workload != "all" or not promised:
            raise WrongOption(f"--workload={name}: {why}")
    if refusals:
        print_line(f"skipped, since {plan.system} does not promise them here: {', '.join(refusals)}")
    return replace(plan, workloads=promised)


# --- splitbrain sweep ---------------------------------------------------------------------------------------


def _run_sweep(options: argparse.Namespace) -> int:
    from rich.console import Console
    from rich.live import Live

    from splitbrain.harness.run.checking import pick_most_severe_outcome
    from splitbrain.harness.scenarios.scenario import suggest_trust_flag
    from splitbrain.harness.simulation.sweep import (
        SweepTotals,
        format_failure,
        get_sweep_weights,
        parse_seeds,
        sweep,
    )

    try:
        seeds = None if options.seeds is None else parse_seeds(options.seeds)
        plan = replace(_build_sweep_plan(read_options(options)), coverage=options.coverage is not None)
        get_sweep_weights(plan)
        _check_sweep_options(options)
        runs, order = (None, None) if options.order is None else tee(_list_order(options))
    except ValueError as error:
        raise CommandError(str(error)) from error
    console = Console(highlight=False, markup=False, emoji=False)
    last_printed = 0.0
    tally, interrupted = SweepTotals(), False
    unprinted: list[SeedResult] = []
    with Live("", console=console, transient=True, refresh_per_second=4) as live:

        def print_seed_progress(seed: SeedResult, tally: SweepTotals) -> None:
            nonlocal last_printed
            if seed.failure is not None:
                unprinted.append(seed)
            if not tally.has_started_run:
                return  # if no run ever starts, one error replaces these failures
            while unprinted:
                console.print(make_printable(format_failure(unprinted.pop(0))), soft_wrap=True)
            progress = tally.format_progress_line()
            if options.budget is not None:
                progress += f", {max(0, options.budget - tally.elapsed_seconds):.0f} s left"
            live.update(progress)
            if not console.is_terminal and time.monotonic() - last_printed > 10:
                last_printed = time.monotonic()
                console.print(progress, soft_wrap=True)

        try:
            sweep(
                plan,
                seeds,
                jobs=options.jobs,
                on=options.on,
                failures=options.failures,
                on_seed=print_seed_progress,
                tally=tally,
                budget=options.budget,
                fail_fast=options.fail_fast,
                runs=runs,
            )
        except KeyboardInterrupt:
            interrupted = True
    if tally.gave_up:
        reason = f"stopped, because none of {tally.seeds} runs started; {format_failure(unprinted[0])}"
        raise CommandError(reason, EXIT_CODES["setup failed"])
    for line in (*map(format_failure, unprinted), *tally.format_summary_lines()):
        print_line(line)
    if tally.last_kept is not None:
        command = shlex.join(["splitbrain", "shrink", *suggest_trust_flag(tally.last_kept)])
        advice = f": minimize them with {command}" if tally.has_started_run else ""
        print_line(f"their scenarios are in {options.failures}{advice}")
    if runs is not None:
        for path in tally.first_kept.values():
            print_line(
                f"replay: {shlex.join(['splitbrain', 'replay', *suggest_trust_flag(path), str(path)])}"
            )
        # As in a night, a run whose faults left no node to answer counts for nothing.
        tally.outcomes -= Counter(seed.outcome for seed in tally.unanswered)
    if options.budget is not None or runs is not None:
        names = plan.workloads if runs is None else sorted(tally.runs)
        print_line("runs: " + ", ".join(f"{name} {tally.runs[name]}" for name in names))
    is_reported = options.coverage is None or _report_coverage(tally, options.coverage)
    if interrupted:
        print_line(f"{describe_stop()} before all seeds were run")
    if order is not None:
        planned = Counter(own.workloads[0] for own, _ in order)
    else:
        planned = Counter(dict.fromkeys(plan.workloads, seeds[-1] - seeds[0] + 1 if seeds else 0))
    if left := planned - tally.runs:
        counts = ", ".join(f"{name} {count:,}" for name, count in sorted(left.items()))
        has_failed_fast = options.fail_fast and tally.failures
        why = "the stop" if interrupted else "--fail-fast" if has_failed_fast else "the budget"
        print_line(f"{why} left out {left.total():,} of {planned.total():,} runs: {counts}")
    if interrupted and not tally.failures:
        return INTERRUPTED
    if options.budget is not None and not tally.seeds:
        raise CommandError("--budget: it ended before the first run")
    return EXIT_CODES[pick_most_severe_outcome(tally.outcomes)] or (0 if is_reported else USAGE_ERROR)


def _list_order(options: argparse.Namespace) -> Iterator[tuple[SweepPlan, int]]:
    """Return the runs of `--order`. Raises WrongOption."""
    from splitbrain.harness.campaigns.night import plan

    run = read_options(options)
    overrides = plan.list_plan_override_arguments(dataclasses.replace(run, nemesis="none"))
    rows = plan.list_order_rows(overrides, GATE_SEED)
    if options.seeds is not None or "nemesis" in run.given or not rows:
        raise WrongOption("--order: it is only for proconsul, and chooses its own seeds and faults")
    order = islice(plan.iter_order(rows), options.order)
    return ((replace(own, coverage=options.coverage is not None), seed) for own, seed in order)


def _check_sweep_options(options: argparse.Namespace) -> None:
    """Raise WrongOption if a sweep's own options are invalid. Create the directory of `--coverage`."""
    if options.seeds is None and options.budget is None and options.order is None:
        raise WrongOption("say how much to run, as in --seeds=0:10 or --budget=10min")
    if options.on is not None and options.jobs is not None:
        raise WrongOption("--jobs: not allowed with --on, which uses every thread of the cluster")
    if options.failures.exists() and not options.failures.is_dir():
        raise WrongOption(f"--failures={options.failures}: is not a directory")
    if options.coverage is not None:
        try:
            options.coverage.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise WrongOption(
                f"--coverage={options.coverage}: cannot create the directory: {error.strerror}"
            ) from error


def _report_coverage(tally: SweepTotals, directory: Path) -> bool:
    """Print the coverage table, and write the details to `directory`. Return False if writing fails."""
    from splitbrain.harness.simulation.coverage import LCOV_FILE, MISSED_FILE

    if not tally.coverage.runs:
        print_line(f"coverage: no function of the program was loaded, so {directory} is unchanged")
        return True
    for line in tally.coverage.format_table():
        print_line(line)
    try:
        tally.coverage.write_reports(directory)
    except OSError as error:
        print_error(f"splitbrain sweep: --coverage: {describe_error(error)}")
        return False
    print_line(f"missed lines: {directory / MISSED_FILE}; for other tools: {directory / LCOV_FILE}")
    return True


# --- splitbrain replay --------------------------------------------------------------------------------------


def _run_replay(options: argparse.Namespace) -> int:
    from splitbrain.harness.cli import images, proofs, scripts
    from splitbrain.harness.crash_images.image import is_image_file
    from splitbrain.harness.reading import index
    from splitbrain.harness.reading.report.overview import read_service_lines
    from splitbrain.harness.reading.report.responses import format_response_lines
    from splitbrain.harness.reading.report.story import TERMINAL_LINES_MAX, read_terminal_lines
    from splitbrain.harness.run.recorder import UnwritableHistory
    from splitbrain.harness.scenarios import formatting
    from splitbrain.harness.scenarios.replay import replay
    from splitbrain.harness.scenarios.scenario import check_trust, read
    from splitbrain.harness.store import FAILED

    if options.bisect or proofs.is_kept_failure(options.scenario):
        return proofs.replay_kept_failure(options)
    try:
        if is_image_file(options.scenario):
            return images.replay_image(options)
        scenario = read(options.scenario)
        if not options.trust:
            check_trust(scenario, options.scenario, options.world)
        scenario = scripts.apply_replay_options(options, scenario)
        scripts.require_secrets(scenario, options.scenario)
        world = options.world or scenario.world
        if scenario.script is not None:
            return scripts.replay_script(options, scenario, world)
        if options.budget is not None:
            raise WrongOption("--budget: it applies only to a list of faults; this scenario is run once")
        scenario.build_test(world)  # report an invalid scenario before printing anything
        print_lines(formatting.format_timeline(scenario, brief=True))
        directory, results, notes = replay(scenario, world, options.store, trusted=options.trust)
    except (StoreError, UnwritableHistory) as error:
        raise CommandError(str(error)) from error
    except (asyncio.CancelledError, KeyboardInterrupt):  # before the first operation, or by a second Ctrl-C
        raise CommandError("stopped by Ctrl-C", INTERRUPTED) from None
    index.update_or_print_error(directory.parents[1], sys.stderr)
    for note in notes:
        print_line(f"note: {note}")
    print_line(f"{results.outcome}: {results.summary_with_hint}")
    story = read_terminal_lines(directory, TERMINAL_LINES_MAX - 1) if results.outcome in FAILED else []
    for line in (
        *(story or read_service_lines(directory, results)),
        *format_response_lines(directory, results),
    ):
        print_line(line)
    print_line(f"report: {directory / 'report.html'}")
    return EXIT_CODES[results.outcome]


# --- splitbrain shrink --------------------------------------------------------------------------------------


def _run_shrink(options: argparse.Namespace) -> int:
    """Implement `splitbrain shrink`, and return the exit code.

    A run on real processes, or a fault script, is shrunk to a short fault script. A seed, a simulated run or
    any other scenario is shrunk by removing operations and faults, and so is any input with `--operations`.
    """
    from splitbrain.harness.cli import scripts

    path = Path(options.scenario)
    is_seed = options.scenario.isdecimal()
    run = read_options(options)
    for option in (option for option in TABLE if option.attribute in run.given and not is_seed):
        for word in option.format_arguments(getattr(run, option.attribute)):
            print_error(
                f"warning: ignoring {word}: it applies only to a seed; to change a scenario, edit {path}"
            )
    source = None if is_seed or options.operations else scripts.find_script_search_input(path)
    if source is not None:
        return scripts.shrink_to_script(options, source)
    for name in ("budget", "jobs", "symptom"):
        if getattr(options, name) is not None:
            raise WrongOption(f"--{name}: it applies only to a real run or a list of faults; use --runs")
    return _shrink_operations(options, path / "scenario.json" if path.is_dir() and not is_seed else path)


def _shrink_operations(options: argparse.Namespace, path: Path) -> int:
    from splitbrain.harness.campaigns.shrinking.shrink import ScenarioDoesNotFail, shrink
    from splitbrain.harness.cli import _repeats, scripts
    from splitbrain.harness.scenarios import formatting
    from splitbrain.harness.scenarios.names import make_file_stem
    from splitbrain.harness.scenarios.scenario import check_trust, read, simulate, suggest_trust_flag, write

    small: Scenario | None = None

    def save_smaller_scenario(scenario: Scenario, runs: int) -> None:
        nonlocal small
        small = scenario
        with suppress(OSError):  # reported at the end
            write(scenario, out)  # any signal may end the search
        sys.stderr.write(f"\r{runs:5} runs: {scenario.describe_size()}".ljust(79))
        sys.stderr.flush()

    def format_follow_up_command(name: str) -> str:
        # The result names only what this process has run: the user's options, or a scenario that passed.
        flag = ["--trust"] if options.trust else suggest_trust_flag(out, small or scenario)
        flag += ["--operations"] * (options.operations and name == "shrink")
        return shlex.join([*search_path.build_pythonpath_prefix(out), "splitbrain", name, *flag, str(out)])

    def report_run_limit(runs: int) -> None:
        command = make_printable(format_follow_up_command("shrink"))
        sys.stderr.write(f"\nstopped after {runs} runs (--runs); to go on: {command}")

    plan, interrupted = None, False
    try:
        if options.scenario.isdecimal():
            plan = _build_sweep_plan(read_options(options))
            if len(plan.workloads) != 1:
                raise CommandError("a seed needs one --workload")
            path = Path(f"{make_file_stem(plan.workloads[0])}-{options.scenario}.json")
        else:
            is_run = Path(options.scenario).is_dir()
            scenario = read(_repeats.find_smallest_scenario(path) if is_run else path)
            if scenario.script is not None:
                raise WrongOption(f"--operations: {path} is a list of faults, which has none")
            if not options.trust:
                check_trust(scenario, path)
            scripts.require_secrets(scenario, path)
    except ValueError as error:
        raise CommandError(str(error)) from error
    out = options.out or path.with_suffix(".small.json")
    if not out.parent.is_dir():  # fail before the slow search
        raise CommandError(f"{out}: there is no directory {out.parent}")
    try:
        if plan is not None:
            scenario = plan.simulate(plan.workloads[0], int(options.scenario)).scenario
        if not get_world_traits(scenario.world).is_simulated:
            sys.stderr.write(
                f"shrinking {scenario.describe_size()} on real processes; Ctrl-C keeps the best so far\n"
            )
        small = shrink(
            scenario, runs_max=options.runs, on_progress=save_smaller_scenario, on_exhausted=report_run_limit
        )
    except ScenarioDoesNotFail as error:
        raise CommandError(str(error)) from error
    except KeyboardInterrupt:
        if small is None:
            raise CommandError("stopped by Ctrl-C before anything was found", INTERRUPTED) from None
        interrupted = True
    sys.stderr.write("\n")
    recorded, kept_failure = (scenario.key, small.key) if scenario.key else (scenario.failure, small.failure)
    if recorded not in (None, kept_failure):
        print_line(f"note: the recorded failure did not return ({recorded}); shrunk instead: {kept_failure}")
    try:
        write(small, out)
        kept = f"scenario: {out}"
    except OSError as error:  # keep going: the printed test also contains the result
        kept = f"the scenario could not be written: {error}"
    if get_world_traits(small.world).is_simulated:
        timeline = formatting.format_timeline(small, None if interrupted else simulate(small))
        print_lines(f"{timeline}\n\n{formatting.format_as_pytest_test(small, out)}")
    else:
        print_lines(formatting.format_timeline(small))
    print_line(kept)
    print_line(f"for its report: {format_follow_up_command('replay')}")
    if interrupted:
        print_line("stopped by Ctrl-C: the scenario may shrink further")
        return INTERRUPTED
    _repeats.record_shrunk_scenario(path, small)
    return 0
