"""The steps and the messages of `splitbrain keep`.

All of a run's failures that are not yet open become one entry. An unrelated failure of a rerun is left out,
and gets a command that keeps it separately. If no rerun has a verdict, the entry has `repeats = [0, 0]`. If
the system does not start or the disk fills up, the command exits with 5 and keeps nothing. It warns about
paths outside the project, which other checkouts may lack.
"""

from __future__ import annotations

import argparse
import os
import re
import shlex
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from splitbrain.harness import portable, store
from splitbrain.harness.campaigns.keeping import writing
from splitbrain.harness.campaigns.keeping.candidates import (
    NoScript,
    build_candidates,
    fit_to_age,
    get_experiment,
)
from splitbrain.harness.campaigns.keeping.experiments import Experiment, check_trust, read_experiment
from splitbrain.harness.campaigns.keeping.images import ImageExperiment
from splitbrain.harness.campaigns.keeping.problem import Problem, read_problem
from splitbrain.harness.campaigns.keeping.proving import count_proof_runs
from splitbrain.harness.campaigns.keeping.reruns import rerun_problem
from splitbrain.harness.campaigns.keeping.strays import find_strays, open_rerun_store
from splitbrain.harness.campaigns.shrinking.script_runs import compute_default_parallelism
from splitbrain.harness.cli._output import (
    BROKEN_INPUT,
    INTERRUPTED,
    CommandError,
    describe_error,
    print_error,
    print_line,
)
from splitbrain.harness.execution.pool import ExperimentPool, Observation, is_disk_full
from splitbrain.harness.history import BrokenHistory
from splitbrain.harness.limits import LimitExceeded
from splitbrain.harness.options import WrongOption
from splitbrain.harness.reading.confirmation import RerunsCannotStart
from splitbrain.harness.reading.kept import DIRECTORY, FILE
from splitbrain.harness.reading.kept.entries import RUNS_MAX, KeptFailure, Route, load_entries
from splitbrain.harness.reading.kept.extent import describe_extent
from splitbrain.harness.reading.kept.matching import match_run
from splitbrain.harness.reading.kept.needs import format_needs
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.store import redaction
from splitbrain.harness.support.secrecy import note_secrets
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.trust import search_path

_SECONDS_PER_RUN = 10
_RUNS_MIN = 5
_CANNOT_RUN = store.EXIT_CODES["setup failed"]
_LONG_PROOF_RUNS = 30


def keep_run(options: argparse.Namespace) -> int:
    """Implement `splitbrain keep`, and return the exit code."""
    if options.into is None and not (options.reason or "").strip():
        raise WrongOption('say why the failure is accepted, as in --reason="See our ticket 412."')
    if options.name is not None and not re.fullmatch(r"\w[\w.-]{0,79}", options.name):
        raise WrongOption(f"--name={options.name}: use up to 80 letters, digits and hyphens")
    try:
        with search_path.allow_imports_near_file(options.source, is_trusted=options.trust):
            _keep(options, read_problem(options.source, options.key))
    except (OSError, BrokenHistory, LimitExceeded, store.StoreError) as error:
        if is_disk_full(error):
            raise CommandError("nothing was kept: the disk is full; free some space", _CANNOT_RUN) from error
        raise CommandError(describe_error(error), BROKEN_INPUT) from error
    except RerunsCannotStart as error:
        raise CommandError(f"nothing was kept: {error}", _CANNOT_RUN) from error
    return 0


def _keep(options: argparse.Namespace, problem: Problem) -> None:
    system = problem.record.system
    note_secrets(redaction.list_option_secrets(problem.record))
    entries = load_entries(system)
    target = None if options.into is None else _find_target(options.into, entries, system)
    parent = writing.choose_directory(system, problem.directory)
    if options.name is None and target is None and (known := _find_covering_entry(problem, entries)):
        print_line(f"already kept: {os.path.relpath(known.directory)}")
        _add_to_document(options, known, known.routes[0], "nothing")
        return
    _check_destination(target.directory if target else parent, options.name)
    alike = [entry for entry in entries if entry.is_open and problem.key in entry.keys and target is None]
    for entry in alike:
        print_error(
            f"note: {entry.name} has the same key after {format_needs(entry.needs)}. If this is another "
            f"way to reproduce that bug, use --into={shlex.quote(entry.name)} in place of a new entry."
        )
    problem.exclude_kept(entry for entry in entries if entry != target)
    experiment, repeats, strays = _rerun(options, problem, entries)
    route = problem.build_route(repeats)
    experiment = fit_to_age(experiment, route.lost_before)
    if target is None:
        directory = parent / (options.name or writing.choose_name(parent, route))
        entry = writing.write_entry(directory, options.reason, system, route, experiment)
    else:
        entry = writing.add_route(target.directory, options.reason or "", route, experiment)
    _add_to_document(options, entry, entry.routes[-1], "route" if target else "entry")
    _print_result(entry, entry.routes[-1])
    for key, match in match_run([entry, *entries], problem.shown, problem.observations[0].losses).items():
        if match.standing == "new":
            print_line(f"The run has another failure, which stays red. Keep it with --key={shlex.quote(key)}")
    for key, seen in strays.items():
        _print_stray(key, seen, [entry, *entries])


def _print_stray(key: str, seen: Observation, entries: list[KeptFailure]) -> None:
    assert seen.directory is not None
    faults = format_needs([sorted(seen.labels[key])])
    print_line(f"A rerun showed another failure after {faults}, which stays red: {format_title(key)}")
    command = (
        f"splitbrain keep {shlex.quote(os.path.relpath(seen.directory))} --trust --key={shlex.quote(key)}"
    )
    if name := next((entry.name for entry in entries if entry.is_open and key in entry.keys), None):
        print_line(f"  If it is another way to reproduce {name}: {command} --into={shlex.quote(name)}")
    else:
        print_line(f"  To accept it: {command} --reason=...")


def _find_target(name: str, entries: list[KeptFailure], system: str) -> KeptFailure:
    for entry in entries:
        if name == entry.name or Path(name).resolve() in (entry.directory, entry.directory / FILE):
            return entry
    names = ", ".join(entry.name for entry in entries)
    remedy = f"it has {names}" if names else "use --reason to write the first"
    raise WrongOption(f"--into={name}: {system} has no such kept failure; {remedy}")


def _find_covering_entry(problem: Problem, entries: list[KeptFailure]) -> KeptFailure | None:
    """Return the open entry to which the problem would add nothing. Raises WrongOption for a fixed one."""
    named = problem.observations[0]
    runs = [
        match_run(entries, {**named.labels, **dict.fromkeys(problem.keys, needs)}, named.losses)
        for needs in problem.list_needs()
    ]
    matches = [run[key] for key in problem.keys for run in runs]
    if (entry := matches[0].entry) is not None and not entry.is_open:
        raise WrongOption(
            f'{entry.name} is back again: set status = "open" in {os.path.relpath(entry.directory / FILE)}, '
            "or use --name if this is another bug"
        )
    return entry if all(match.standing == "open" and not match.unexplained for match in matches) else None


def _check_destination(directory: Path, name: str | None) -> None:
    """Fail before the slow reruns."""
    if name is not None and os.path.lexists(directory / name):
        raise WrongOption(f"--name={name}: it exists; choose another name, or add to it with --into={name}")
    existing = directory if os.path.lexists(directory) else directory.parent
    if not (existing.is_dir() and os.access(existing, os.W_OK)):
        raise WrongOption(f"{existing}: it is no directory that you can write; run this in your project")


def _rerun(
    options: argparse.Namespace, problem: Problem, entries: list[KeptFailure]
) -> tuple[Experiment | None, tuple[int, int], dict[str, Observation]]:
    try:
        candidates = build_candidates(problem)
    except NoScript as error:
        print_error(f"warning: the entry gets no scenario, because {error}.")
        return None, (0, 0), {}
    whole = candidates.whole[0]
    if not options.trust:
        for candidate in filter(None, (*candidates.whole, whole.select(whole.faults))):
            check_trust(get_experiment(candidate), problem.directory / "test.json")
    _warn_about_contents(get_experiment(whole))
    began, jobs = time.monotonic(), options.jobs or compute_default_parallelism()
    runs = min(options.runs or max(_RUNS_MIN, round(options.budget / _SECONDS_PER_RUN)), RUNS_MAX)

    def say(line: str) -> None:
        print_error(f"{time.monotonic() - began:5.0f} s  {line}")

    print_error(f"Rerunning for about {options.budget:g} s, {jobs} at a time: {format_title(problem.key)}")
    strays: dict[str, Observation] = {}
    try:
        with (
            open_rerun_store(problem.directory, strays) as root,
            # As in a proof, a long wait tells late work from lost work.
            closing(ExperimentPool(root, jobs, is_known=False, budget=options.budget)) as pool,
        ):
            experiment, repeats, seen = rerun_problem(problem, candidates, pool, options.budget, runs, say)
            strays.update(find_strays(problem, entries, seen))
    except KeyboardInterrupt:
        raise CommandError("stopped by Ctrl-C; nothing was kept", INTERRUPTED) from None
    for note in describe_undecided(seen):
        for line in f"note: {note}".splitlines():  # a failed set-up quotes the node's log
            print_error(line)
    return experiment, repeats, strays


def describe_undecided(observations: Sequence[Observation]) -> list[str]:
    """Return a sentence for each reason why reruns had no verdict. Its numbers may differ between them."""
    by_reason: dict[str, list[str]] = {}
    for seen in observations:
        if not seen.has_verdict:
            by_reason.setdefault(re.sub(r"\d+", "", seen.summary), []).append(seen.summary)
    return [f"{pluralize(len(alike), 'rerun')} had no verdict: {alike[-1]}" for alike in by_reason.values()]


def _warn_about_contents(experiment: Experiment) -> None:
    if isinstance(experiment, ImageExperiment):
        print_error(
            f"warning: a crash image ({experiment.file.stat().st_size / 1000:,.0f} kB) holds the nodes' "
            "files, with any passwords, keys and other secrets in them. Do not commit it if the run had "
            "real ones. Ctrl-C keeps nothing."
        )
    for path in portable.list_outside_paths(experiment.spec):
        print_error(f"warning: {path} is outside the project, so other machines need it at the same path.")


def _count_required_runs(route: Route) -> int | None:
    script = read_experiment(route.file) if route.file and route.file.suffix == ".json" else None
    return count_proof_runs(route, script)


def _add_to_document(options: argparse.Namespace, entry: KeptFailure, route: Route, added: str) -> None:
    fields = ("name", "directory", "status", "reason", "keys", "consequences", "needs")
    options.document["kept"] = {
        **{name: getattr(entry, name) for name in fields},
        "added": added,
        "file": route.file,
        "lost_before": route.lost_before,
        "lost_after": route.lost_after,
        "lost_while_down": route.lost_while_down,
        "repeats": route.repeats,
        "required_runs": _count_required_runs(route),
    }


def _print_result(entry: KeptFailure, route: Route) -> None:
    required, (failures, runs) = _count_required_runs(route), route.repeats
    print_line(f"kept: {os.path.relpath(entry.directory)}")
    keys = ", ".join(
        f"{key} (only as a consequence)" if key in entry.consequences else key for key in entry.keys
    )
    print_line(f"  keys:    {keys}")
    print_line(f"  needs:   {format_needs(entry.needs)}")
    if route.extent.is_bounded:
        print_line(f"  accepts: the loss of {describe_extent(route.extent)}")
    proof = f"{pluralize(required, 'passing run')} will" if required else "no number of passing runs can"
    rate = f"{failures} of {pluralize(runs, 'rerun')}" if runs else "not measured"
    print_line(f"  repeats: {rate}, so {proof} prove a fix")
    if route.file and not runs:
        print_line("To measure it, delete the entry, and keep it with a larger --budget or fewer --jobs.")
    elif route.file and (required is None or required > _LONG_PROOF_RUNS):
        print_line(
            "For a better proof, delete it, and keep it with a larger --budget or after `splitbrain shrink`."
        )
    if any(len(needs) > 1 for needs in route.needs):
        print_line("Fewer faults may be enough. If you know that, remove the others from `needs`.")
    if not all(entry.needs):
        print_line("It needs no fault, so it hides every other failure with these keys.")
    if entry.is_open and not runs:
        print_line("As it is, the entry only accepts the failure.")
    elif entry.is_open:
        print_line(f'Commit it. After a fix, set status = "fixed" in {FILE}, and run `pytest {DIRECTORY}/`.')
    else:
        print_line(f'The entry is fixed, so this failure stays red until you set status = "open" in {FILE}.')
