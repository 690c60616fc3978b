"""What `splitbrain shrink` and `splitbrain replay` do on real processes: find a fault script, and repeat it.

The functions raise the errors that `harness.cli.dispatch` reports.
"""

from __future__ import annotations

import argparse
import itertools
import re
import shlex
import shutil
import sys
import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from pathlib import Path

import msgspec

from splitbrain.harness import store
from splitbrain.harness.campaigns.keeping.changes import apply_agent_and_settings as apply_agent_and_settings
from splitbrain.harness.campaigns.night.plan import PlanError, parse_duration
from splitbrain.harness.campaigns.night.trial import delete_node_data
from splitbrain.harness.campaigns.shrinking import reliability, script_extraction
from splitbrain.harness.campaigns.shrinking.candidates import Candidate, adopt_script
from splitbrain.harness.campaigns.shrinking.parallel import run_search
from splitbrain.harness.campaigns.shrinking.repeat_records import RepeatedFailure, identify_fault_set
from splitbrain.harness.campaigns.shrinking.script_formatting import (
    format_script,
    format_script_as_pytest_test,
)
from splitbrain.harness.campaigns.shrinking.script_injection import build_script_test
from splitbrain.harness.campaigns.shrinking.script_runs import (
    REPLAY_SECONDS,
    ScriptRun,
    compute_default_parallelism,
    open_scratch_pool,
    repeat_script,
)
from splitbrain.harness.campaigns.shrinking.search import Search
from splitbrain.harness.campaigns.shrinking.steps import copy_with_counts, copy_with_steps, get_script
from splitbrain.harness.cli import _repeats
from splitbrain.harness.cli._output import INTERRUPTED, print_error, print_lines
from splitbrain.harness.execution import MissingDependency, find_missing_run_dependency
from splitbrain.harness.execution.pool import ExperimentPool, Observation
from splitbrain.harness.faults.operations import SCRIPT
from splitbrain.harness.history import History
from splitbrain.harness.options import WrongOption
from splitbrain.harness.portable import read_runnable_record
from splitbrain.harness.reading import index
from splitbrain.harness.reading.confirmation import RerunsCannotStart
from splitbrain.harness.reading.index.failures import format_duration
from splitbrain.harness.reading.report.embedded_run import is_restored
from splitbrain.harness.reading.report.responses import format_response_lines
from splitbrain.harness.reading.results import write_results_and_report
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.records.spec import BaseSpec
from splitbrain.harness.run.checking import pick_most_severe_outcome
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.store import marking, night_files, ownership, paths, redaction
from splitbrain.harness.store.failures import list_all_failures
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.store.upgrade.failure_names import (
    list_matching_keys,
    map_symptom_names,
    translate_name,
)
from splitbrain.harness.support.secrecy import note_secrets
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.trust import search_path
from splitbrain.harness.verdict import LATE
from splitbrain.harness.worlds.catalogue import get_world_traits

BUDGET_SECONDS = 600.0
NOT_REPRODUCED = store.EXIT_CODES["unknown"]
"""The exit code of a search in which no trial had the symptom."""

_SILENCE_SECONDS_MAX = 15.0
_TRIALS_TO_JUDGE = 20
"""Most trials try another script, so fewer passes than this say little even about a frequent failure."""


def find_script_search_input(path: Path) -> Path | None:
    """Resolve the `path` given to `splitbrain shrink` to the input for a fault script search.

    Return the run's directory if `path` is a run on real processes, and `path` if it is a scenario file with
    a fault script. Return None for a simulated run or any other scenario, because those are shrunk by
    removing operations instead.
    """
    directory = path.parent if path.name == "scenario.json" and (path.parent / "test.json").exists() else path
    if not directory.is_dir():
        return path if scenario.read(path).script is not None else None
    if not (directory / "test.json").exists():
        raise WrongOption(f"{path}: it has no test.json; name the directory of one run, such as store/latest")
    store.check_directory_formats(directory)
    return None if get_world_traits(store.read_test_record(directory).world).is_simulated else directory


def parse_budget(options: argparse.Namespace, default: float) -> float:
    try:
        return default if options.budget is None else parse_duration(options.budget)
    except PlanError as error:
        raise WrongOption(f"--{error}") from error


def require_secrets(spec: BaseSpec, file: Path) -> None:
    """Raise WrongOption if a file that came from a report would run with a placeholder for a secret."""
    if is_restored(file.parent) and (option := redaction.name_hidden_option(spec)):
        remedy = f"give {option} to `splitbrain replay`"
        if not option.startswith(("--setting", "--agent")):
            remedy = f"give {option} to `splitbrain test --again`"
        raise WrongOption(f"{file}: a report carries no secrets; {remedy}")


def _require_dependencies(script: Scenario) -> None:
    world = script.create_world(script.world)
    if (missing := find_missing_run_dependency(build_script_test(script), world)) is not None:
        raise WrongOption(missing)


def _build_follow_up_command(name: str, options: argparse.Namespace, file: Path) -> list[str]:
    trusted = ["--trust"] if options.trust else []
    return [*search_path.build_pythonpath_prefix(file), "splitbrain", name, *trusted, str(file)]


# --- splitbrain shrink --------------------------------------------------------------------------------------


def shrink_to_script(options: argparse.Namespace, source: Path) -> int:
    """Search for a short fault script that reproduces the failure of `source`, and return the exit code.

    `source` is the directory of a failed run, or the file of an earlier fault script.
    """
    budget = parse_budget(options, BUDGET_SECONDS)
    first = _list_first_scripts(options, source) if source.is_dir() else [_read_script(options, source)]
    symptom = get_script(first[0].scenario).symptom
    failure = _repeats.open_failure(source, symptom)
    confirmed = _read_confirmed_script(options, failure) if failure and source.is_dir() else None
    first = [confirmed, *first] if confirmed else first
    out = options.out or (
        source.resolve() / night_files.SMALL if source.is_dir() else source.with_suffix(".small.json")
    )
    if not out.parent.is_dir():
        raise WrongOption(f"{out}: there is no directory {out.parent}")
    search = reliability.create_search(first, budget, options.runs)
    jobs, code, seen = options.jobs or compute_default_parallelism(), 0, list[Observation]()
    script = first[0].scenario
    for known in failure.record.sets if failure else ():
        if known.failures and known.key == identify_fault_set(script).key:
            for number in range(known.runs):
                search.add_result(first[0], "failed" if number < known.failures else "passed")
            counts = f"{known.failures} of {pluralize(known.runs, 'run')}"
            print_error(f"Continuing from a scenario that failed in {counts}: {script.describe_size()}")
    try:
        with open_scratch_pool(jobs, out.parent, follows_load=not options.jobs) as pool:
            most = jobs if options.jobs else f"at most {jobs}"
            print_error(
                f"Shrinking for up to {format_duration(budget)}, {most} at a time: {format_title(symptom)}"
            )
            print_error(f"The best scenario so far is kept in {out}. Ctrl-C stops the search.")
            _run_trials(search, pool, out, failure, seen)
    except RerunsCannotStart as error:
        print_error(f"splitbrain shrink: {error}")
        if jobs > 1:
            print_error("If the machine is too busy for several clusters, try --jobs=1.")
        return store.EXIT_CODES["setup failed"]
    except KeyboardInterrupt:
        code = INTERRUPTED
    others = (one for one in seen if not one.has_symptom and one.outcome not in store.KEPT)
    titles = Counter(next(map(format_title, one.labels), one.summary) for one in others)
    for other, count in titles.most_common(3):
        print_lines(f"note: {count} of {len(seen)} trials showed instead: {other}")
    if (best := _get_best_script(search)) is None or all(one.result != "failed" for one in search.reruns):
        what, advice = _explain_fruitless_search(seen, jobs)
        print_error(f"splitbrain shrink: {what}; {'stopped by Ctrl-C' if code else advice}")
        if best is not None:
            _save_script(best, out)
            print_lines(f"the scenario that failed before: {out}")
        return code or NOT_REPRODUCED
    print_lines(format_script(best))
    _save_script(best, out)
    print_lines(f"scenario: {out}\ntest: {_get_generated_test_path(out)}")
    print_lines(f"for its report: {shlex.join(_build_follow_up_command('replay', options, out))}")
    if failure is not None:
        _repeats.print_result(failure)
    is_cut_short = not search.is_finished and len(get_script(best).faults) > 1
    doubts = ["a replay may miss the failure"] * (not reliability.is_reliable(search))
    doubts += ["the budget was too short to judge whether fewer faults are enough"] * is_cut_short
    if code or doubts:
        why = "stopped by Ctrl-C" if code else ", and ".join(doubts)
        print_lines(f"{why}; to go on: {shlex.join(_build_follow_up_command('shrink', options, out))}")
    return code


def _run_trials(
    search: Search, pool: ExperimentPool, out: Path, failure: RepeatedFailure | None, seen: list[Observation]
) -> None:
    """Add to `seen` and to the failure's record. Save and print the best script whenever it changes."""
    began = printed = time.monotonic()
    saved, judged = None, list[tuple[Scenario, Path | None]]()
    try:
        for ended in run_search(search, pool, lambda one: one.has_symptom):
            for rerun, one in ended:
                seen.append(one)
                script = rerun.candidate.scenario
                if one.directory and not (rerun.result == "failed" and _may_be_smallest(script, judged)):
                    shutil.rmtree(one.directory, ignore_errors=True)
                if rerun.result != "no verdict":
                    judged.append((script, one.directory if rerun.result == "failed" else None))
            best = _get_best_script(search)
            if best == saved and time.monotonic() - printed < _SILENCE_SECONDS_MAX:
                continue
            saved, printed, state = best, time.monotonic(), "no failure yet"
            if best is not None:
                with suppress(OSError):  # reported at the end
                    _save_script(best, out)
                size = f"{best.describe_size()}, {best.time_limit:g} s at {best.rate:g} Hz"
                state = f"best: {size}; failed in {get_script(best).failures} of {get_script(best).runs} runs"
            print_error(f"{format_duration(printed - began):>6} {len(seen):4} trials  {state}")
    finally:
        if failure is not None:
            _repeats.record_search(failure, judged, search.is_finished)


def _may_be_smallest(script: Scenario, earlier: Iterable[tuple[Scenario, Path | None]]) -> bool:
    """Return whether a failed run is the first of its script, and none has failed with fewer faults."""
    size = len(get_script(script).faults)
    return all(
        other != script and len(get_script(other).faults) >= size for other, failed in earlier if failed
    )


def _get_best_script(search: Search) -> Scenario | None:
    if search.best is None:
        return None
    results = search.count(search.best)
    return copy_with_counts(search.best.scenario, results.failures, results.runs)


def _explain_fruitless_search(trials: Sequence[Observation], jobs: int) -> tuple[str, str]:
    """Return what happened in a search that never saw the failure, and what to try next."""
    judged = sum(trial.has_verdict for trial in trials)
    fewer = "try --jobs=1, and a larger --budget" if jobs > 1 else "try a larger --budget"
    if judged:
        what = f"the failure did not return in {judged} trials"
        if 2 * judged > len(trials):
            is_short = judged < _TRIALS_TO_JUDGE
            why = "the budget was too short to judge" if is_short else "it is fixed, or rare"
            return what, f"{why}: try a larger --budget"
        return f"{what}, and {len(trials) - judged} had no verdict", fewer
    what = "no trial ran to a verdict, so nothing is known about the failure"
    if not trials:
        return what, f"the budget was too short to judge: {fewer}"
    return what, "the machine may be too busy: try --jobs=1" if jobs > 1 else "the notes above say why"


def _read_confirmed_script(options: argparse.Namespace, failure: RepeatedFailure) -> Candidate | None:
    """Return the smallest script with which the failure has repeated, if its run still exists."""
    if failure.smallest is None or not (path := failure.smallest / night_files.FAULT_SCRIPT).exists():
        return None
    confirmed = scenario.read(paths.require_safe_path(path))
    if confirmed.script is None:
        return None
    if not options.trust:
        scenario.check_trust(confirmed, path)
    script = msgspec.structs.replace(confirmed.script, symptom=failure.record.symptom, runs=0, failures=0)
    return adopt_script(msgspec.structs.replace(confirmed, script=script))


def _read_script(options: argparse.Namespace, path: Path) -> Candidate:
    script = scenario.read(path)
    if not options.trust:
        scenario.check_trust(script, path)
    require_secrets(script, path)
    _choose_symptom(options.symptom, [get_script(script).symptom], path, {})
    _require_dependencies(script)
    candidate = adopt_script(copy_with_counts(script, 0, 0))
    assert candidate is not None  # reading has validated it
    return candidate


def _list_first_scripts(options: argparse.Namespace, directory: Path) -> list[Candidate]:
    """Read the failed run in `directory`, and return the scripts to try first, built from its faults."""
    record, results = read_runnable_record(directory), store.read_results(directory)
    symptoms = script_extraction.list_symptom_keys(results)
    if not symptoms:
        raise WrongOption(f"{directory}: the run is {results.outcome}, so there is nothing to shrink")
    if record.has_existing_nodes:
        raise WrongOption(
            f"{directory}: each trial needs new nodes, not hosts or containers that exist; repeat the run in "
            "netns, or with --compose or --manifests"
        )
    if (image := directory / store.run_directory.CRASH_IMAGE).exists():
        raise WrongOption(
            f"{directory}: a crash image needs no shrinking; give {image} to `splitbrain replay`"
        )
    if record.nemesis == SCRIPT:
        raise WrongOption(f"{directory}: the run is a scripted test; shorten the test itself")
    if option := redaction.name_hidden_option(record):
        raise WrongOption(
            f"{directory}: the run does not store the secret of {option}, so no scenario can have it"
        )
    note_secrets(redaction.list_option_secrets(record))
    if known := _repeats.read_failure(directory):
        symptoms.sort(key=lambda one: one != known.record.symptom)
    matching = [key for key in list_matching_keys(results, options.symptom or "") if key in symptoms]
    names = map_symptom_names(list_all_failures(results))
    symptom = matching[0] if matching else _choose_symptom(options.symptom, symptoms, directory, names)
    history = History.read(paths.require_safe_path(directory / "history.jsonl"))
    base, recorded = script_extraction.extract_script(record, history, symptom, directory)
    whole = copy_with_steps(base, [one.step for one in recorded])
    scenario.validate(whole, directory)
    if not options.trust:
        scenario.check_trust(whole, directory / "test.json")
    _require_dependencies(whole)
    end = int(history.time[-1]) / 1e9 if len(history) else 0.0
    at, seen = script_extraction.find_first_anomaly_window(history, results, symptom) or (end, end)
    failure = FailureRecord(symptom=symptom, evidence="", at=at, seen=seen)
    return reliability.list_first_scripts(base, recorded, failure)


def _choose_symptom(
    part: str | None, symptoms: Sequence[str], source: Path, names: Mapping[str, Sequence[str]]
) -> str:
    """Return the first symptom that has `part` in its key, its title or one of its former `names`."""
    for symptom in sorted(symptoms, key=lambda one: one != part):
        texts = symptom, translate_name(symptom), format_title(symptom), *names.get(symptom, ())
        if any((part or "").lower() in text.lower() for text in texts):
            return symptom
    raise WrongOption(f"--symptom={part}: {source} has only: {'; '.join(symptoms)}")


def _get_generated_test_path(out: Path) -> Path:
    """Return a path beside `out` that no test of the user's has."""
    stem = (
        Path(night_files.TEST).stem
        if out.name == night_files.SMALL
        else "test_" + re.sub(r"\W", "_", out.stem)
    )
    names = chain([f"{stem}.py"], (f"{stem}_{number}.py" for number in itertools.count(2)))
    return next(filter(ownership.may_write, map(out.with_name, names)))


def _save_script(script: Scenario, out: Path) -> None:
    scenario.write(script, out)
    test = _get_generated_test_path(out)
    paths.write_atomically(test, format_script_as_pytest_test(script, test).encode())
    marking.hide_from_pytest(test.parent)


# --- splitbrain replay --------------------------------------------------------------------------------------


def apply_replay_options(options: argparse.Namespace, recorded: Scenario) -> Scenario:
    """Return the scenario with the user's changes. `--agent` also removes a planted bug."""
    if options.symptom is not None:
        if recorded.script is None:
            raise WrongOption("--symptom: it applies only to a list of faults; leave it out")
        script = msgspec.structs.replace(recorded.script, symptom=options.symptom, runs=0, failures=0)
        recorded = msgspec.structs.replace(recorded, script=script)
    return apply_agent_and_settings(options, recorded)


def print_other_failures(runs: Iterable[store.Results]) -> None:
    """Name what the runs of a replay have shown in place of the recorded failure."""
    for key in dict.fromkeys(list_keys(one)[0] for one in runs if one.outcome in store.FAILED):
        print_lines(f"a run showed another failure ({key}): {format_title(key)}")


def replay_script(options: argparse.Namespace, script: Scenario, world: str) -> int:
    """Repeat a script until its failure returns or the time is up, and return the exit code."""
    if get_world_traits(world).is_simulated:
        raise WrongOption(f"--world={world}: a list of faults is for real processes")
    if script.placement and world != script.world:
        raise WrongOption(f"--world={world}: the scenario's nodes are containers of the {script.world} world")
    script, budget = msgspec.structs.replace(script, world=world), parse_budget(options, REPLAY_SECONDS)
    _require_dependencies(script)
    command = partial(_build_follow_up_command, "replay", options)
    print_lines(format_script(script))
    runs: list[ScriptRun] = []
    began = time.monotonic()
    try:
        for run in repeat_script(script, options.store, budget, command):
            runs.append(run)
            if not run.has_symptom:
                delete_node_data(run.directory)
            print_lines(f"run {len(runs)}: {run.results.outcome}" + f": {run.failure}" * bool(run.failure))
    except MissingDependency as error:
        raise WrongOption(str(error)) from error
    except KeyboardInterrupt:
        print_error("splitbrain replay: stopped by Ctrl-C")
        return INTERRUPTED
    worst = pick_most_severe_outcome(run.results.outcome for run in runs)
    shown = runs[-1] if runs[-1].has_symptom else next(run for run in runs if run.results.outcome == worst)
    if shown.results.outcome in store.KEPT:  # a trial that passes has no report yet
        write_results_and_report(shown.directory, shown.results)
    _repeats.record_replay(Path(options.scenario), script, runs)
    index.update_or_print_error(options.store, sys.stderr)
    symptom, seconds = format_title(get_script(script).symptom), time.monotonic() - began
    if shown.has_symptom:
        _repeats.print_issue_path(shown.directory)
        print_lines(f"the failure returned after {seconds:.0f} s: {symptom}")
    elif all(run.results.outcome not in store.KEPT | store.FAILED for run in runs):
        print_lines(f"no run came to a verdict, so it is unknown whether the failure returns: {symptom}")
    else:
        print_lines(f"the failure did not return in {seconds:.0f} s: {symptom}")
        print_other_failures(run.results for run in runs)
    verdicts = (verdict for run in runs for verdict in run.results.verdicts)
    for note in {name: note for one in verdicts for name, note in one.details.get(LATE, {}).items()}.values():
        print_lines(note)
    for line in format_response_lines(shown.directory, shown.results):
        print_lines(line)
    print_lines(f"report: {shown.directory / 'report.html'}")
    return store.EXIT_CODES[shown.results.outcome]
