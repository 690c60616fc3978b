"""Builds the candidates of the search for what a problem needs.

An entry names the labels of faults, such as "kill@db". So each suspect of this search is one label, and
stands for all the run's faults that have it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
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
from splitbrain.harness.campaigns.shrinking.candidates import (
    Builder,
    Candidate,
    ScriptBuilder,
    SimulationBuilder,
    is_valid,
)
from splitbrain.harness.campaigns.shrinking.idle_faults import remove_idle_faults
from splitbrain.harness.campaigns.shrinking.script_extraction import extract_script
from splitbrain.harness.campaigns.shrinking.suspects import Suspect, Suspects
from splitbrain.harness.execution.pool import Labels
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.faults.operations import is_fault_start, parse_fault_name
from splitbrain.harness.faults.plan import FaultPlan
from splitbrain.harness.faults.plan_text import format_plan
from splitbrain.harness.history import History
from splitbrain.harness.reading.kept.needs import label_planned_fault, label_step, may_match, split_label
from splitbrain.harness.records.options import Roles
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.scenarios.fault_script import ScriptStep
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.store import night_files, paths, redaction
from splitbrain.harness.store.run_directory import CRASH_IMAGE
from splitbrain.harness.worlds.catalogue import get_world_traits

_NEAREST = 3
"""How many faults with one label a short script has."""


class NoScript(Exception):
    """No file can repeat a run. The message says why, as a clause."""


@dataclass(frozen=True)
class Candidates:
    """The candidates for one problem."""

    whole: list[Candidate]
    """Those that need no guess about which faults matter, the most promising first."""
    has_failed: bool
    """Whether the first of them has already shown the problem."""
    constant: Labels = frozenset()
    """The labels that every candidate has besides: those of an image's crash."""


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
    failed = _read_scenario(directory / night_files.FAULT_SCRIPT, problem.key)
    if failed is not None:
        idle = ScriptExperiment(failed).observe(directory, store.read_results(directory)).idle[problem.key]
        failed = rest if idle and is_valid(rest := remove_idle_faults(failed, idle)) else failed
    return _build_for_scripts(ScriptBuilder(base, recorded, failure), failed, problem, failure.seen)


def get_experiment(candidate: Candidate) -> Experiment:
    assert isinstance(candidate.experiment, Experiment)
    return candidate.experiment


def fit_to_age(experiment: Experiment | None, age_seconds: float | None) -> Experiment | None:
    """Lengthen a script whose own runs have lost older writes than the run from which it was made."""
    if age_seconds is None or not isinstance(experiment, ScriptExperiment):
        return experiment
    longer = add_lead_time(experiment.spec, age_seconds)
    return ScriptExperiment(longer) if is_valid(longer) else experiment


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


def list_suspects(labels: Iterable[str], faults: Mapping[Suspect, Labels], problem: Problem) -> Suspects:
    """Return a suspect for each label. Those with which alone a hunt's reruns have passed come last."""
    return tuple(
        Suspect(
            0, label, names=frozenset(name for one in faults if label in faults[one] for name in one.names)
        )
        for label in sorted(labels, key=lambda label: split_label(label)[0] in problem.passed_alone)
    )


def _build_for_scripts(
    builder: Builder, failed: Scenario | None, problem: Problem, seen: float
) -> Candidates:
    roles, losses = problem.record.roles, problem.list_losses()
    age_seconds = estimate_age_seconds(losses, problem.list_needs())
    labels = {fault: _list_labels(builder.build_scenario((fault,)), roles) for fault in builder.suspects}
    ranked = dict.fromkeys(label for fault in builder.suspects for label in sorted(labels[fault]))
    suspects = list_suspects((label for label in ranked if label in problem.labels), labels, problem)
    # Only a script loops. A simulation needs all its faults to keep its timing.
    counts = [_NEAREST, 1, None] if isinstance(builder, ScriptBuilder) else [None]

    def adopt(script: Scenario, kept: Suspects = suspects) -> Candidate | None:
        if not is_valid(script):
            return None
        if losses and is_valid(longer := add_lead_time(script, age_seconds)):
            script = longer
        seconds = script.wall_clock_seconds if script.script else 0.0
        attempts = 1 if suspects and not kept else None
        return Candidate(ScriptExperiment(script), kept, seconds, select, attempts_max=attempts)

    @cache
    def select(kept: Suspects, count: int | None = counts[0]) -> Candidate | None:
        wanted = frozenset(suspect.kind for suspect in kept)
        built = builder.build_scenario(select_nearest(labels, wanted, seen, count))
        if built.script is not None:
            steps = [_spare_other_services(step, wanted, roles) for step in built.script.steps]
            built = msgspec.structs.replace(built, script=msgspec.structs.replace(built.script, steps=steps))
        return adopt(built, kept)

    if failed:
        whole = [adopt(failed)]
    elif problem.labels and not is_valid(builder.build_scenario(builder.suspects)):
        raise NoScript("a scenario can have only the built-in faults")
    else:
        others = sorted(builder.list_first(), key=lambda one: -len(one.faults))
        whole = [select(suspects, count) for count in counts]
        whole += [adopt(one.scenario) for one in others if one.experiment]
    if not any(whole):
        raise NoScript("no valid scenario has the run's options and faults")
    return Candidates([*filter(None, whole)], failed is not None)


def _list_labels(script: Scenario, roles: Roles) -> Labels:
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


def _build_for_image(whole: ImageExperiment, problem: Problem) -> Candidates:
    plan, roles, seconds = whole.spec.plan, problem.record.roles, whole.spec.time_limit

    def select(kept: Suspects) -> Candidate | None:
        faults = tuple(
            fault
            for fault in plan.faults
            if any(
                may_match(need.kind, label) for need in kept for label in label_planned_fault(fault, roles)
            )
        )
        names = {"", *(fault.name for fault in faults)}
        if (kept and not faults) or any(fault.trigger.anchor not in names for fault in faults):
            return None
        nemesis, moment = (
            format_plan(FaultPlan(faults, images=plan.images)),
            whole.spec.moment if faults else "",
        )
        spec = msgspec.structs.replace(whole.spec, nemesis=nemesis, moment=moment)
        return Candidate(replace(whole, spec=spec), kept, seconds, select, attempts_max=None if kept else 1)

    whole = replace(whole, spec=msgspec.structs.replace(whole.spec, plan_file=None))
    crash = problem.image_need or label_step(CRASH_IMAGES.name, whole.crash.raw, roles)
    suspects = () if problem.image_need else list_suspects(sorted(problem.labels - crash), {}, problem)
    return Candidates([Candidate(whole, suspects, seconds, select)], True, crash)
