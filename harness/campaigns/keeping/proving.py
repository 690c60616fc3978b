"""Reruns one route of a kept failure, until the failure returns or enough runs have passed.

Rules
-----
1. A run counts only if all its faults fired, they meet the route's needs, and all its checkers decided.
2. A failure that neither this entry nor another open one covers ends the proof.
3. No more runs start than are still needed, so a slow run that fails is never overtaken by quick passes.
4. A simulated scenario repeats exactly, so its rate says nothing once a change of the program has shifted its
   timing. Each run after the first gets other entropy, and the rate is assumed to be low.
5. An open failure must pass the gate's rules: it is no worse than its entry, has no doubt beside it, and does
   not show without its faults. A power cut takes a random part of the writes, so its loss is seen repeatedly.
6. A loss that another open entry accepts is no return, if the run can tell the two entries apart.
"""

from __future__ import annotations

import itertools
import math
import time
from collections.abc import Callable, Sequence
from contextlib import closing, nullcontext
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Literal

from splitbrain.harness import registry
from splitbrain.harness.campaigns.keeping.experiments import (
    Experiment,
    ScriptExperiment,
    allow_project_imports,
    check_trust,
    find_unsupported_fault,
    has_random_losses,
    read_experiment,
    remove_known_faults,
    shift_entropy,
)
from splitbrain.harness.campaigns.night.staleness import Project
from splitbrain.harness.campaigns.shrinking.script_runs import compute_default_parallelism
from splitbrain.harness.execution.pool import ExperimentPool, Observation
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.reading.confirmation import RerunsCannotStart
from splitbrain.harness.reading.kept import FILE
from splitbrain.harness.reading.kept.entries import KeptFailure, Route, identify_system, select_entries
from splitbrain.harness.reading.kept.matching import match_run
from splitbrain.harness.reading.kept.needs import format_needs
from splitbrain.harness.reading.kept.proof import FIX_ERROR, count_required_runs, count_runs_at_rate
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.store import StoreError
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.catalogue import get_world_traits

RUNS_DIRECTORY = "kept"
"""The part of a store that has the runs of proofs. The index leaves them out."""

Result = Literal["returned", "other failure", "gone", "too few runs", "no verdict", "unsupported"]

_MACHINE_ERRORS = (StoreError, OSError, SetupError, RerunsCannotStart)
_RUNS_WITHOUT_RATE = 3
_SIMULATED_RATE = 0.1
"""The assumed share of a scenario's timings that show its failure. Its faults name nodes, and not roles."""
_UNCOUNTED_PER_PASS = 3
"""How many runs may fail to count, for each one that has passed and for the next."""
_RANDOM_LOSSES = 4
"""How often an open failure must lose writes in a power cut, to show that it has not become worse."""
_CROSS_CHECKS_MAX = 2


@dataclass(frozen=True)
class ProofOptions:
    """How a route is rerun."""

    store: Path
    say: Callable[[str], None]
    error: float = FIX_ERROR
    budget: float = math.inf
    """The seconds after which no run starts."""
    jobs: int = field(default_factory=compute_default_parallelism)
    is_trusted: bool = True
    expects_failure: bool = False
    change: Callable[[Any], Any] = lambda spec: spec
    """Applies the user's `--agent` and `--setting`."""


@dataclass(frozen=True)
class Proof:
    """What the reruns of one route have shown."""

    result: Result
    message: str
    seen: Observation | None = None
    """The run that has failed, or that had no verdict."""

    def describe(self) -> str:
        lines = [self.message]
        if self.seen is not None:
            lines.append(f"{self.seen.outcome}: {self.seen.summary}")
            if self.seen.directory and (report := self.seen.directory / "report.html").exists():
                lines.append(f"report: {report}")
        return "\n".join(lines)


def prove_route(
    entry: KeptFailure, route: Route, others: Sequence[KeptFailure], options: ProofOptions
) -> Proof:
    """Rerun a route of `entry`. `others` are the entries beside it. Raises TrustRequired and WrongOption."""
    project = Project()
    if stale := project.check(entry, route).reason:
        return Proof("no verdict", f"It is outdated, and proves nothing: {stale}.")
    if route.file is None:
        return Proof("too few runs", "It has no scenario, so no run can prove a fix.")
    try:
        experiment = read_experiment(route.file)
        with allow_project_imports(route.file, experiment) if options.is_trusted else nullcontext():
            experiment = _prepare(experiment, entry, route.file, options)
            if (obstacle := find_unsupported_fault(experiment)) is not None:
                return Proof("unsupported", f"This machine cannot rerun it: {obstacle}")

            def prove(*, is_known: bool) -> Proof:
                pool = ExperimentPool(options.store / RUNS_DIRECTORY, options.jobs, is_known=is_known)
                with closing(pool):
                    return repeat_until_proved(pool, experiment, entry, route, others, options)

            proof = prove(is_known=options.expects_failure)
            has_only_own_keys = proof.seen is not None and proof.seen.labels.keys() <= {*entry.keys}
            is_worse = options.expects_failure and proof.result == "other failure" and has_only_own_keys
            if is_worse and project.has_default_wait(entry.system):
                options.say("again, with a longer wait for work that may only be late")
                return prove(is_known=False)
            return proof
    except (scenario.BrokenScenario, registry.UnknownName, NemesisError, *_MACHINE_ERRORS) as error:
        return Proof("no verdict", f"It cannot be run: {error}")


def _prepare(experiment: Experiment, entry: KeptFailure, file: Path, options: ProofOptions) -> Experiment:
    if not options.is_trusted:
        check_trust(experiment, file)
    if identify_system(experiment.spec.system) != entry.system:
        raise scenario.BrokenScenario(
            f"{file}: its system is {experiment.spec.system}, but that of {FILE} is {entry.system}; "
            "make them agree"
        )
    return replace(experiment, spec=options.change(experiment.spec))


def repeat_until_proved(
    pool: ExperimentPool,
    experiment: Experiment,
    entry: KeptFailure,
    route: Route,
    others: Sequence[KeptFailure],
    options: ProofOptions,
) -> Proof:
    rivals = [
        other for other in select_entries(others, entry.system) if other.is_open and other.name != entry.name
    ]
    required = count_proof_runs(route, experiment, options.error)
    wanted, deadline = required or _RUNS_WITHOUT_RATE, time.monotonic() + options.budget
    is_random = route.lost_before is not None and has_random_losses(experiment)
    offsets = itertools.count() if _is_simulated(experiment) else itertools.repeat(0)
    wanted_returns = _RANDOM_LOSSES if is_random and options.expects_failure else 1
    if options.expects_failure and required:
        pool.slots = min(pool.slots, wanted_returns * round(route.repeats[1] / route.repeats[0]))
    passes, uncounted, returns = 0, list[Observation](), list[Proof]()
    options.say(f"up to {pluralize(wanted + wanted_returns - 1, 'run')}, {min(pool.slots, wanted)} at a time")
    pool.start(shift_entropy(experiment, next(offsets)))
    while len(returns) < wanted_returns:
        is_hopeless = len(uncounted) >= _UNCOUNTED_PER_PASS * (passes + 1)
        due = min(wanted - passes, wanted_returns - len(returns)) if returns else wanted - passes
        while pool.has_room and pool.running < due and time.monotonic() < deadline and not is_hopeless:
            pool.start(shift_entropy(experiment, next(offsets)))
        if not pool.running:
            break
        for _, seen, _ in pool.wait():
            options.say(f"run {passes + len(uncounted) + len(returns) + 1}: {seen.describe()}")
            proof = _judge_failures(seen.use_keys(entry.keys), entry, route, rivals, options.expects_failure)
            if proof is not None and proof.result != "returned":
                return proof
            if proof is not None:
                returns.append(proof)
            elif seen.judge(has_key=False, needs=route.needs) == "passed":
                passes += 1
            else:
                uncounted.append(seen)
    if not returns:
        return _conclude(route, experiment, passes, required, uncounted)
    if options.expects_failure:
        return _cross_check(pool, experiment, [entry, *rivals], returns[0], options.say)
    return returns[0]


def _cross_check(
    pool: ExperimentPool,
    experiment: Experiment,
    entries: Sequence[KeptFailure],
    returned: Proof,
    say: Callable[[str], None],
) -> Proof:
    """Return `returned` if a run without the faults of the first entry shows nothing new."""
    needs = entries[0].needs
    if not all(needs) or (control := remove_known_faults(experiment, needs)) is None:
        return returned
    without = f"without {format_needs(needs)}"
    for offset in range(_CROSS_CHECKS_MAX):
        seen = _run_alone(pool, shift_entropy(control, offset))
        say(f"rerun {without}: {seen.describe()}")
        for key, match in match_run(entries, seen.labels, seen.losses).items():
            if match.standing != "open":
                message = f"A run {without} failed too, so that failure is new ({key}): {format_title(key)}"
                return Proof("other failure", message, seen)
        if seen.missed or (seen.has_verdict and not seen.doubt):  # another fault may depend on the known ones
            return returned
    return Proof("no verdict", f"{returned.message}. But a run {without} had no verdict.", seen)


def _run_alone(pool: ExperimentPool, experiment: Experiment) -> Observation:
    while pool.running:
        pool.wait()
    pool.start(experiment)
    while not (ended := pool.wait()):
        pass
    return ended[0].seen


def count_proof_runs(route: Route, experiment: Experiment | None, error: float = FIX_ERROR) -> int | None:
    """Return how many runs of a route must pass, or None if no number is enough."""
    required = count_required_runs(*route.repeats, error)
    if required is not None and _is_simulated(experiment):
        return count_runs_at_rate(_SIMULATED_RATE, error)
    return required


def _is_simulated(experiment: Experiment | None) -> bool:
    return isinstance(experiment, ScriptExperiment) and get_world_traits(experiment.spec.world).is_simulated


def _judge_failures(
    seen: Observation, entry: KeptFailure, route: Route, rivals: Sequence[KeptFailure], expects_failure: bool
) -> Proof | None:
    matches = match_run([entry, *rivals] if expects_failure else rivals, seen.labels, seen.losses)
    new = [key for key, match in matches.items() if match.standing != "open"]
    causes = [key for key in seen.labels if key in entry.keys and key not in entry.consequences]
    own = [key for key in causes if not _is_only_milder(seen, key, route, rivals)]
    if new and (expects_failure or not own):
        key = new[0]
        message = f"A run showed another failure ({key}): {format_title(key)}"
        why = matches[key].mismatch
        if key in causes and not why:
            why = f"It came without {format_needs(entry.needs)}."
        return Proof("other failure", f"{message}. {why}" if why else message, seen)
    if not own:
        return None
    message = f"The failure returned: {format_title(own[0])}"
    if expects_failure and seen.doubt:
        return Proof("no verdict", f"{message}. Apart from it, the run has no verdict: {seen.doubt}", seen)
    if not expects_failure and (rival := matches[own[0]].entry):
        message += f". It may also be the open failure {rival.name}: no run can tell the two entries apart."
    return Proof("returned", message, seen)


def _is_only_milder(seen: Observation, key: str, route: Route, rivals: Sequence[KeptFailure]) -> bool:
    """Return whether the rivals accept a loss, and would not if it were as large as the route's."""
    if key not in seen.losses:
        return False
    actual, widened = seen.losses[key], seen.losses[key].widen(route.extent)
    standings = [match_run(rivals, seen.labels, {key: loss})[key].standing for loss in (actual, widened)]
    return standings == ["open", "new"]


def _conclude(
    route: Route, experiment: Experiment, passes: int, required: int | None, uncounted: Sequence[Observation]
) -> Proof:
    if not passes:
        result: Result = "too few runs" if any(seen.has_verdict for seen in uncounted) else "no verdict"
        why = f"no run counted. A run must pass after {format_needs(route.needs)}"
        return Proof(result, f"It is unknown whether the failure returns, because {why}.", uncounted[-1])
    passed = f"The failure did not return in {pluralize(passes, 'run')}"
    if required is None:
        remedy = "Keep it again from the unfixed program with a larger --budget, or delete the entry"
        return Proof(
            "too few runs", f"{passed}, but its scenario has never failed, so that proves nothing. {remedy}."
        )
    before = f"It showed in {route.repeats[0]} of {route.repeats[1]} before"
    if _is_simulated(experiment):
        before = "Each had different timing"
    if passes >= required:
        return Proof("gone", f"{passed}. {before}, so chance is unlikely to explain that.")
    last = uncounted[-1] if uncounted else None
    return Proof("too few runs", f"{passed}. {before}, so a proof needs {required}.", last)
