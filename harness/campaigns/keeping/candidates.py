"""Builds the experiments that may repeat a problem, each with some of the faults of its run."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path

import msgspec

from splitbrain.harness import portable, store
from splitbrain.harness.campaigns.keeping.experiments import Experiment, ScriptExperiment
from splitbrain.harness.campaigns.keeping.images import ImageExperiment
from splitbrain.harness.campaigns.keeping.lead_time import add_lead_time, estimate_age_seconds
from splitbrain.harness.campaigns.keeping.problem import Problem
from splitbrain.harness.campaigns.night import causes
from splitbrain.harness.campaigns.shrinking.idle_faults import name_step, remove_idle_faults
from splitbrain.harness.campaigns.shrinking.narrowing import Suspect, Suspects
from splitbrain.harness.campaigns.shrinking.script_extraction import extract_script
from splitbrain.harness.campaigns.shrinking.subsets import RerunBuilder, ScriptBuilder, SimulationBuilder
from splitbrain.harness.execution.pool import Labels
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.faults.operations import is_fault_start, parse_fault_name
from splitbrain.harness.faults.plan import FaultPlan
from splitbrain.harness.faults.plan_text import format_plan
from splitbrain.harness.history import History
from splitbrain.harness.kept.needs import label_planned_fault, label_step, may_match
from splitbrain.harness.records.options import Roles
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.scenarios.fault_script import ScriptStep
from splitbrain.harness.scenarios.scenario import BrokenScenario, Scenario
from splitbrain.harness.store import night, paths, redaction
from splitbrain.harness.store.run_directory import CRASH_IMAGE
from splitbrain.harness.worlds.catalogue import get_world_traits

_NEAREST = 3
"""How many faults with one label a short script has."""


class NoScript(Exception):
    """No file can repeat a run. The message says why, as a clause."""


@dataclass(frozen=True)
class Candidates:
    """The experiments for one problem."""

    whole: list[Experiment]
    """Those that need no guess about which faults matter, the most promising first."""
    has_failed: bool
    """Whether the first of them has already shown the problem."""
    suspects: list[str]
    """The labels of the faults that can be left out, the most likely cause first."""
    build: Callable[[Labels], Experiment | None]
    """Returns an experiment with only these of the `suspects`, if there is one."""
    constant: Labels = frozenset()
    """The labels that every experiment has besides: those of an image's crash."""


def build_candidates(problem: Problem) -> Candidates:
    """Raises NoScript, BrokenScenario, StoreError and OSError."""
    record, directory = problem.record, problem.directory
    if record.has_existing_nodes:
        raise NoScript("a rerun needs new nodes, and this run used hosts or containers that exist")
    stored = portable.make_portable(record, directory)
    if option := redaction.name_hidden_option(redaction.hide_in_options(stored)):
        raise NoScript(f"a scenario would hold the secret of {option}")
    if (directory / CRASH_IMAGE).exists():
        return _build_for_image(
            ImageExperiment.read(paths.require_safe_path(directory / CRASH_IMAGE)), problem
        )
    history = History.read(directory / "history.jsonl")
    failures = causes.list_failures(history, store.read_results(directory), record.nodes)
    failure = next(failure for failure in failures if failure.symptom == problem.key)
    if get_world_traits(record.world).is_simulated:
        if (exact := _read_scenario(directory / "scenario.json", problem.key)) is None:
            raise NoScript("the run has lost its scenario.json")
        return _build_for_scripts(SimulationBuilder(exact, failure), exact, problem, failure.seen)
    base, recorded = extract_script(record, history, problem.key, directory)
    failed = _read_scenario(directory / night.FAULT_SCRIPT, problem.key)
    if failed is not None:
        script = ScriptExperiment(failed)
        idle = script.observe(directory, store.read_results(directory)).idle[problem.key]
        failed = (trim_script(script, idle, problem) or script).spec
    return _build_for_scripts(ScriptBuilder(base, recorded, failure, None), failed, problem, failure.seen)


def trim_script(experiment: Experiment, idle: frozenset[str], problem: Problem) -> ScriptExperiment | None:
    """Return a script without its `idle` faults, unless it would lack what the problem needs."""
    if not (idle and isinstance(experiment, ScriptExperiment)):
        return None
    rest = remove_idle_faults(experiment.spec, idle)
    is_enough = problem.is_provoked_by(_list_labels(rest, problem.record.roles))
    return ScriptExperiment(rest) if is_enough and _is_valid(rest) else None


def fit_to_age(experiment: Experiment | None, age_seconds: float | None) -> Experiment | None:
    """Lengthen a script whose own runs have lost older writes than the run from which it was made."""
    if age_seconds is None or not isinstance(experiment, ScriptExperiment):
        return experiment
    longer = add_lead_time(experiment.spec, age_seconds)
    return ScriptExperiment(longer) if _is_valid(longer) else experiment


def count_distinct_faults(experiment: Experiment) -> int:
    """Return how many faults of a script must each fire for a run to pass."""
    script = experiment.spec.script if isinstance(experiment, ScriptExperiment) else None
    return len({*map(name_step, script.faults)}) if script else 0


def select_nearest(
    labels: Mapping[Suspect, Labels], kept: Labels, seen: float, count: int | None
) -> Suspects:
    """Return up to `count` faults for each kept label, from before the failure. `labels` is ranked."""
    chosen: set[Suspect] = set()
    for label in kept:
        alike = [fault for fault in labels if label in labels[fault]]
        # A node can fail before the fault's operation has completed.
        chosen.update([fault for fault in alike if fault.began <= seen][:count] or alike[:1])
    return tuple(fault for fault in labels if fault in chosen)


def _read_scenario(file: Path, key: str) -> Scenario | None:
    if not file.exists():
        return None
    read = scenario.read(paths.require_safe_path(file))
    if read.script is None:
        return msgspec.structs.replace(read, key=key)
    return msgspec.structs.replace(read, script=msgspec.structs.replace(read.script, symptom=key))


def _build_for_scripts(
    builder: RerunBuilder, failed: Scenario | None, problem: Problem, seen: float
) -> Candidates:
    roles = problem.record.roles
    labels = {
        fault: _list_labels(builder.build_rerun((fault,)).scenario, roles) for fault in builder.suspects
    }

    # Only a script loops. A simulation needs all its faults to keep its timing.
    counts = [_NEAREST, 1, None] if isinstance(builder, ScriptBuilder) else [None]

    losses = problem.list_losses()
    age_seconds = estimate_age_seconds(losses, problem.list_needs())

    def prepare(script: Scenario) -> Experiment:
        longer = add_lead_time(script, age_seconds) if losses else script
        return ScriptExperiment(longer if _is_valid(longer) else script)

    @cache
    def build(kept: Labels, count: int | None = counts[0]) -> Experiment | None:
        faults = select_nearest(labels, kept, seen, count)
        built = builder.build_rerun(faults).scenario
        assert built is not None
        if built.script is not None:
            steps = [_spare_other_services(step, kept, roles) for step in built.script.steps]
            built = msgspec.structs.replace(
                built,
                script=msgspec.structs.replace(built.script, steps=steps),
                time_limit=built.time_limit if faults else problem.record.time_limit,
            )
        return prepare(built) if _is_valid(built) else None

    reruns = sorted(builder.list_first_reruns(), key=lambda rerun: -len(rerun.faults))
    scripts = [failed] if failed else [rerun.scenario for rerun in reruns]
    if not failed and problem.labels and not _is_valid(builder.build_rerun(builder.suspects).scenario):
        raise NoScript("a scenario can have only the built-in faults")
    ranked = dict.fromkeys(label for fault in builder.suspects for label in sorted(labels[fault]))
    suspects = [label for label in ranked if label in problem.labels]
    whole = [prepare(script) for script in scripts if script and _is_valid(script)]
    if not failed:
        short = [script for count in counts if (script := build(frozenset(suspects), count))]
        whole = [script for position, script in enumerate(short) if script not in short[:position]] + whole
    if not whole:
        raise NoScript("no valid scenario has the run's options and faults")
    return Candidates(whole, failed is not None, suspects, build)


def _list_labels(script: Scenario | None, roles: Roles) -> Labels:
    assert script is not None
    starts = [
        (fault.f, fault.value) for fault in (*script.startup, *script.faults) if is_fault_start(fault.f)
    ]
    if script.script is not None:
        starts = [(step.f, step.value) for step in script.script.faults]
    return frozenset(label for f, value in starts for label in label_step(parse_fault_name(f), value, roles))


def _spare_other_services(step: ScriptStep, kept: Labels, roles: Roles) -> ScriptStep:
    """Reduce a fault that hits several services to those whose labels are kept."""
    nodes = step.record.nodes or ()
    hit = [
        node for node in nodes if label_step(step.fault.kind, {**step.value, "nodes": [node]}, roles) & kept
    ]
    return msgspec.structs.replace(step, value={**step.value, "nodes": hit}) if hit else step


def _is_valid(script: Scenario | None) -> bool:
    assert script is not None
    try:
        scenario.validate(script, Path())
    except BrokenScenario:
        return False
    return True


def _build_for_image(whole: ImageExperiment, problem: Problem) -> Candidates:
    plan, roles = whole.spec.plan, problem.record.roles

    @cache
    def build(kept: Labels) -> Experiment | None:
        faults = tuple(
            fault
            for fault in plan.faults
            if any(may_match(need, label) for need in kept for label in label_planned_fault(fault, roles))
        )
        names = {"", *(fault.name for fault in faults)}
        if (kept and not faults) or any(fault.trigger.anchor not in names for fault in faults):
            return None
        nemesis, moment = (
            format_plan(FaultPlan(faults, images=plan.images)),
            whole.spec.moment if faults else "",
        )
        return replace(whole, spec=msgspec.structs.replace(whole.spec, nemesis=nemesis, moment=moment))

    whole = replace(whole, spec=msgspec.structs.replace(whole.spec, plan_file=None))
    if problem.image_need is not None:
        return Candidates([whole], True, [], build, problem.image_need)
    crash = label_step(CRASH_IMAGES.name, whole.crash.raw, roles)
    return Candidates([whole], True, sorted(problem.labels - crash), build, crash)
