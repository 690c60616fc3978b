"""What `splitbrain shrink` and `splitbrain replay` do on real processes: find a fault script, and repeat it.

The functions raise the errors that `harness.cli.dispatch` reports.
"""

from __future__ import annotations

import argparse
import itertools
import re
import shlex
import sys
import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from itertools import chain
from pathlib import Path

import msgspec

from splitbrain.harness import store
from splitbrain.harness.campaigns import index
from splitbrain.harness.campaigns.index.failures import format_duration
from splitbrain.harness.campaigns.keeping.changes import apply_agent_and_settings as apply_agent_and_settings
from splitbrain.harness.campaigns.night.plan import PlanError, parse_duration
from splitbrain.harness.campaigns.night.trial import delete_node_data
from splitbrain.harness.campaigns.shrinking import candidates, script_extraction
from splitbrain.harness.campaigns.shrinking.repeat_records import RepeatedFailure, identify_fault_set
from splitbrain.harness.campaigns.shrinking.script_formatting import (
    format_script,
    format_script_as_pytest_test,
)
from splitbrain.harness.campaigns.shrinking.script_injection import build_script_test
from splitbrain.harness.campaigns.shrinking.script_runs import (
    ParallelTrialRunner,
    ScriptRun,
    can_inject_script_faults,
    compute_default_parallelism,
    repeat_script,
)
from splitbrain.harness.campaigns.shrinking.search import (
    REPLAY_SECONDS,
    ScriptSearch,
    TrialResult,
    TrialsCannotRun,
    run_search,
)
from splitbrain.harness.cli import _repeats
from splitbrain.harness.cli._output import (
    INTERRUPTED,
    print_error,
    print_lines,
)
from splitbrain.harness.execution import MissingDependency, find_missing_run_dependency
from splitbrain.harness.faults.operations import SCRIPT
from splitbrain.harness.history import History
from splitbrain.harness.options import WrongOption
from splitbrain.harness.portable import read_runnable_record
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.records.spec import BaseSpec
from splitbrain.harness.report.embedded_run import is_restored
from splitbrain.harness.report.formatting import pluralize
from splitbrain.harness.report.responses import format_response_lines
from splitbrain.harness.results import write_results_and_report
from splitbrain.harness.run.checking import pick_most_severe_outcome
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.secrecy import note_secrets
from splitbrain.harness.store import marking, night, ownership, paths, redaction
from splitbrain.harness.store.failures import list_all_failures
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.store.upgrade.failure_names import (
    list_matching_keys,
    map_symptom_names,
    translate_name,
)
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
    first = (
        _build_scripts_from_failed_run(options, source)
        if source.is_dir()
        else _load_script_with_variants(options, source)
    )
    symptom = candidates.get_script(first[0]).symptom
    failure = _repeats.open_failure(source, symptom)
    confirmed = _read_confirmed_script(options, failure) if failure and source.is_dir() else None
    first = [confirmed, *first] if confirmed else first
    out = options.out or (
        source.resolve() / night.SMALL if source.is_dir() else source.with_suffix(".small.json")
    )
    if not out.parent.is_dir():
        raise WrongOption(f"{out}: there is no directory {out.parent}")
    search, jobs = (
        ScriptSearch(first, can_inject_script_faults),
        options.jobs or compute_default_parallelism(),
    )
    progress, code = _SearchProgressReporter(search, out), 0
    for known in failure.record.sets if failure else ():
        if known.failures and known.key == identify_fault_set(first[0]).key:
            search.add_earlier_runs(first[0], known.runs, known.failures)
            counts = f"{known.failures} of {pluralize(known.runs, 'run')}"
            print_error(f"Continuing from a scenario that failed in {counts}: {first[0].describe_size()}")
    try:
        with closing(ParallelTrialRunner(jobs, out.parent, follows_load=not options.jobs)) as runner:
            title = format_title(symptom)
            most = jobs if options.jobs else f"at most {jobs}"
            print_error(f"Shrinking for up to {format_duration(budget)}, {most} at a time: {title}")
            print_error(f"The best scenario so far is kept in {out}. Ctrl-C stops the search.")
            try:
                run_search(search, runner, budget, progress.on_trials_finished, options.runs)
            finally:
                if failure is not None:
                    _repeats.record_search(failure, search)
    except TrialsCannotRun as error:
        print_error(f"splitbrain shrink: {error}")
        if jobs > 1:
            print_error("If the machine is too busy for several clusters, try --jobs=1.")
        return store.EXIT_CODES["setup failed"]
    except KeyboardInterrupt:
        code = INTERRUPTED
    for other, count in Counter(trial.other for trial in search.trials if trial.other).most_common(3):
        print_lines(f"note: {count} of {len(search.trials)} trials showed instead: {other}")
    if search.best is None or not any(trial.has_symptom for trial in search.trials):
        what, advice, status = _explain_fruitless_search(search.trials, jobs)
        print_error(f"splitbrain shrink: {what}; {'stopped by Ctrl-C' if code else advice}")
        if search.best is not None:
            _save_script(search.best.scenario_with_trial_counts, out)
            print_lines(f"the scenario that failed before: {out}")
        return code or status
    print_lines(format_script(search.best.scenario_with_trial_counts))
    _save_script(search.best.scenario_with_trial_counts, out)
    print_lines(f"scenario: {out}\ntest: {_get_generated_test_path(out)}")
    print_lines(f"for its report: {shlex.join(_build_follow_up_command('replay', options, out))}")
    if failure is not None:
        _repeats.print_result(failure)
    is_cut_short = not search.is_finished and len(candidates.get_script(search.best.scenario).faults) > 1
    doubts = ["a replay may miss the failure"] * (not search.is_best_script_reliable())
    doubts += ["the budget was too short to judge whether fewer faults are enough"] * is_cut_short
    if code or doubts:
        why = "stopped by Ctrl-C" if code else ", and ".join(doubts)
        print_lines(f"{why}; to go on: {shlex.join(_build_follow_up_command('shrink', options, out))}")
    return code


def _explain_fruitless_search(trials: Sequence[TrialResult], jobs: int) -> tuple[str, str, int]:
    """Return what happened in a search that never saw the failure, what to try next, and the exit code."""
    judged = sum(trial.result != "no verdict" for trial in trials)
    fewer = "try --jobs=1, and a larger --budget" if jobs > 1 else "try a larger --budget"
    if judged:
        what = f"the failure did not return in {judged} trials"
        if 2 * judged > len(trials):
            is_short = judged < _TRIALS_TO_JUDGE
            why = "the budget was too short to judge" if is_short else "it is fixed, or rare"
            return what, f"{why}: try a larger --budget", NOT_REPRODUCED
        return f"{what}, and {len(trials) - judged} had no verdict", fewer, NOT_REPRODUCED
    what = "no trial ran to a verdict, so nothing is known about the failure"
    if not trials:
        return what, f"the budget was too short to judge: {fewer}", NOT_REPRODUCED
    advice = "the machine may be too busy: try --jobs=1" if jobs > 1 else "the notes above say why"
    has_started = any(trial.has_started for trial in trials)
    return what, advice, NOT_REPRODUCED if has_started else store.EXIT_CODES["setup failed"]


def _read_confirmed_script(options: argparse.Namespace, failure: RepeatedFailure) -> Scenario | None:
    """Return the smallest script with which the failure has repeated, if its run still exists."""
    if failure.smallest is None or not (path := failure.smallest / night.FAULT_SCRIPT).exists():
        return None
    confirmed = scenario.read(paths.require_safe_path(path))
    if confirmed.script is None:
        return None
    if not options.trust:
        scenario.check_trust(confirmed, path)
    script = msgspec.structs.replace(confirmed.script, symptom=failure.record.symptom, runs=0, failures=0)
    return msgspec.structs.replace(confirmed, script=script)


def _load_script_with_variants(options: argparse.Namespace, path: Path) -> list[Scenario]:
    """Read the fault script in `path`, and return the scripts to try first: that script and its variants."""
    script = scenario.read(path)
    if not options.trust:
        scenario.check_trust(script, path)
    require_secrets(script, path)
    recorded = candidates.get_script(script)
    _choose_symptom(options.symptom, [recorded.symptom], path, {})
    script = msgspec.structs.replace(script, script=msgspec.structs.replace(recorded, runs=0, failures=0))
    _require_dependencies(script)
    return [script, *chain.from_iterable(candidates.list_script_variants(script).values())]


def _build_scripts_from_failed_run(options: argparse.Namespace, directory: Path) -> list[Scenario]:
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
    whole = candidates.copy_with_steps(base, [one.step for one in recorded])
    scenario.validate(whole, directory)
    if not options.trust:
        scenario.check_trust(whole, directory / "test.json")
    _require_dependencies(whole)
    return candidates.list_initial_candidate_scripts(
        base, recorded, script_extraction.find_first_anomaly_window(history, results, symptom)
    )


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
    stem = Path(night.TEST).stem if out.name == night.SMALL else "test_" + re.sub(r"\W", "_", out.stem)
    names = chain([f"{stem}.py"], (f"{stem}_{number}.py" for number in itertools.count(2)))
    return next(filter(ownership.may_write, map(out.with_name, names)))


def _save_script(script: Scenario, out: Path) -> None:
    scenario.write(script, out)
    test = _get_generated_test_path(out)
    paths.write_atomically(test, format_script_as_pytest_test(script, test).encode())
    marking.hide_from_pytest(test.parent)


class _SearchProgressReporter:
    """A progress reporter for the search for a fault script.

    It prints a line and saves the best script whenever that script or its trial counts change, and also after
    a long silence.
    """

    def __init__(self, search: ScriptSearch, out: Path) -> None:
        self._search = search
        self._out = out
        self._began = self._printed = time.monotonic()
        self._saved: Scenario | None = None

    def on_trials_finished(self, ended: Sequence[TrialResult]) -> None:
        best = None if self._search.best is None else self._search.best.scenario_with_trial_counts
        if best == self._saved and time.monotonic() - self._printed < _SILENCE_SECONDS_MAX:
            return
        state = "no failure yet"
        if best is not None:
            with suppress(OSError):  # reported at the end
                _save_script(best, self._out)
            script = candidates.get_script(best)
            size = f"{best.describe_size()}, {best.time_limit:g} s at {best.rate:g} Hz"
            state = f"best: {size}; failed in {script.failures} of {script.runs} runs"
        self._saved, self._printed = best, time.monotonic()
        print_error(
            f"{format_duration(self._printed - self._began):>6} {len(self._search.trials):4} trials  {state}"
        )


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
    symptom, seconds = format_title(candidates.get_script(script).symptom), time.monotonic() - began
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
