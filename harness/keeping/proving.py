"""Reruns one route of a kept failure, until the failure returns or enough runs have passed.

Rules
-----
1. A run counts only if all its faults fired, they meet the route's needs, and all its checkers decided.
2. A failure that neither this entry nor another open one covers ends the proof.
3. No more runs start than are still needed, so a slow run that fails is never overtaken by quick passes.
4. A simulated scenario repeats exactly, so its rate says nothing once a change of the program has shifted its
   timing. Each run after the first gets other entropy, and the rate is assumed to be low.
"""

from __future__ import annotations

import itertools
import math
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, nullcontext
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Literal

import msgspec

from splitbrain.harness import registry
from splitbrain.harness.confirmation import RerunsCannotStart
from splitbrain.harness.execution.pool import ExperimentPool, Observation
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.keeping.experiments import (
    Experiment,
    ScriptExperiment,
    allow_project_imports,
    check_trust,
    find_unsupported_fault,
    read_experiment,
)
from splitbrain.harness.kept import FILE
from splitbrain.harness.kept.entries import KeptFailure, Route, identify_system
from splitbrain.harness.kept.matching import match_failure
from splitbrain.harness.kept.needs import format_needs
from splitbrain.harness.kept.proof import FIX_ERROR, count_required_runs, count_runs_at_rate
from splitbrain.harness.report.formatting import pluralize
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.shrinking.script_runs import compute_default_parallelism
from splitbrain.harness.store import StoreError
from splitbrain.harness.store.failure_kinds import format_title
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
    if route.file is None:
        return Proof("too few runs", "It has no script, so no run can prove a fix.")
    try:
        experiment = read_experiment(route.file)
        with allow_project_imports(route.file, experiment) if options.is_trusted else nullcontext():
            experiment = _prepare(experiment, entry, route.file, options)
            if (obstacle := find_unsupported_fault(experiment)) is not None:
                return Proof("unsupported", f"This machine cannot rerun it: {obstacle}")
            pool = ExperimentPool(
                options.store / RUNS_DIRECTORY, options.jobs, is_known=options.expects_failure
            )
            with closing(pool):
                return repeat_until_proved(pool, experiment, entry, route, others, options)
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
    required, runs = count_proof_runs(route, experiment, options.error), _iter_runs(experiment)
    wanted, deadline = required or _RUNS_WITHOUT_RATE, time.monotonic() + options.budget
    if options.expects_failure and required:
        pool.slots = min(pool.slots, round(route.repeats[1] / route.repeats[0]))
    passes, uncounted = 0, list[Observation]()
    options.say(f"up to {pluralize(wanted, 'run')}, {min(pool.slots, wanted)} at a time")
    pool.start(next(runs))
    while True:
        is_hopeless = len(uncounted) >= _UNCOUNTED_PER_PASS * (passes + 1)
        while (
            pool.has_room
            and passes + pool.running < wanted
            and time.monotonic() < deadline
            and not is_hopeless
        ):
            pool.start(next(runs))
        if not pool.running:
            return _conclude(route, experiment, passes, required, uncounted)
        for ended in pool.wait():
            options.say(f"run {passes + len(uncounted) + 1}: {ended.seen.describe()}")
            if (proof := _judge_failures(ended.seen, entry, others, options.expects_failure)) is not None:
                return proof
            if ended.seen.judge(has_key=False, needs=route.needs) == "passed":
                passes += 1
            else:
                uncounted.append(ended.seen)


def count_proof_runs(route: Route, experiment: Experiment | None, error: float = FIX_ERROR) -> int | None:
    """Return how many runs of a route must pass, or None if no number is enough."""
    required = count_required_runs(*route.repeats, error)
    if required is not None and _is_simulated(experiment):
        return count_runs_at_rate(_SIMULATED_RATE, error)
    return required


def _is_simulated(experiment: Experiment | None) -> bool:
    return isinstance(experiment, ScriptExperiment) and get_world_traits(experiment.spec.world).is_simulated


def _iter_runs(experiment: Experiment) -> Iterator[Experiment]:
    if not (isinstance(experiment, ScriptExperiment) and _is_simulated(experiment)):
        return itertools.repeat(experiment)
    spec = experiment.spec
    return (
        ScriptExperiment(msgspec.structs.replace(spec, entropy=entropy))
        for entropy in itertools.count(spec.entropy)
    )


def _judge_failures(
    seen: Observation, entry: KeptFailure, others: Sequence[KeptFailure], expects_failure: bool
) -> Proof | None:
    own = [key for key in seen.labels if key in entry.keys]
    new = [
        key
        for key, labels in seen.labels.items()
        if key not in own and match_failure(others, entry.system, key, labels).standing != "open"
    ]
    if new and (expects_failure or not own):
        return Proof(
            "other failure", f"A run showed another failure ({new[0]}): {format_title(new[0])}", seen
        )
    return Proof("returned", f"The failure returned: {format_title(own[0])}", seen) if own else None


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
            "too few runs", f"{passed}, but its script has never failed, so that proves nothing. {remedy}."
        )
    before = f"It showed in {route.repeats[0]} of {route.repeats[1]} before"
    if _is_simulated(experiment):
        before = "Each had different timing"
    if passes >= required:
        return Proof("gone", f"{passed}. {before}, so chance is unlikely to explain that.")
    last = uncounted[-1] if uncounted else None
    return Proof("too few runs", f"{passed}. {before}, so a proof needs {required}.", last)
