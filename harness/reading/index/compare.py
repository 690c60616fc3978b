"""Compares two runs, two nights, or two versions of a system.

Only tests that ran on both sides are compared: the same workload, nemesis, world and options. Samples are
small, so each difference is shown with its counts, and with a note if it may be chance.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import comb
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.reading.index import digests, figures, words
from splitbrain.harness.reading.index.bugs import CHANCE
from splitbrain.harness.reading.index.digests import FIGURES, RunSummary
from splitbrain.harness.reading.index.nights import StoreSnapshot
from splitbrain.harness.store import FAILED
from splitbrain.harness.store.fallback import format_fallback_notices
from splitbrain.harness.store.redaction import hide_in_record
from splitbrain.harness.store.secret_index import load_secrets
from splitbrain.harness.support.terminal import pluralize

REPORTED_FACTOR = 1.2
"""The factor by which a metric must differ to be reported."""


class UnknownRunSelection(Exception):
    """An error for a name that matches no run, night or version. The message lists the choices."""


@dataclass(frozen=True, slots=True)
class ComparedRuns:
    """One side of a comparison: a set of runs with a name."""

    name: str
    runs: Sequence[RunSummary]


def select_runs_to_compare(snapshot: StoreSnapshot, name: str) -> ComparedRuns:
    """Return the runs that `name`, an argument of `splitbrain compare`, refers to.

    `name` is the directory of a run or a night, a night's date, or a version of the system. Raises
    UnknownRunSelection if nothing matches, and StoreError if the run cannot be read.
    """
    path = Path(name)
    if (path / "test.json").is_file():
        return ComparedRuns(name, [_read_run_summary(path)])
    wanted = path.resolve().name if path.is_dir() else name
    plain = re.sub(r"\D", "", wanted)
    for night in reversed(snapshot.nights):
        dated = len(plain) >= 8 and re.sub(r"\D", "", night.name).startswith(plain)
        if night.name == wanted or (dated and re.fullmatch(r"[\dT:\- ]+", wanted)):
            return ComparedRuns(f"night of {words.format_date_and_time(night.name)}", night.runs)
    runs = [
        run
        for night in snapshot.nights
        for run in night.runs
        if name in (run.version, words.format_system_version(run))
    ]
    if runs:
        return ComparedRuns(words.format_system_version(runs[-1]), runs)
    there = list(
        dict.fromkeys(words.format_system_version(run) for night in snapshot.nights for run in night.runs)
    )
    late = ", ".join(night.name for night in snapshot.nights[-3:])
    raise UnknownRunSelection(
        f"{name}: neither a run's directory, nor a night, nor a version in {snapshot.root}; "
        + (
            f"there are the nights {late} and the versions {', '.join(there[-5:])}"
            if late
            else "it has no run"
        )
    )


def _read_run_summary(folder: Path) -> RunSummary:
    run = folder.resolve()
    try:
        results = store.read_results(folder)
    except FileNotFoundError:
        raise UnknownRunSelection(
            f"{folder}: this run has no verdict; run `splitbrain check {folder}`"
        ) from None
    secrets = load_secrets(folder)  # an earlier release has not hidden them in its records
    test = hide_in_record(store.read_test_record(folder), secrets)
    return digests.summarize_run(f"{run.parent.name}/{run.name}", run.name, test, secrets.hide_in(results))


def format_differences(before: ComparedRuns, after: ComparedRuns) -> Iterator[str]:
    """Yield lines of text that say how the failures and metrics of two sets of runs differ."""
    yield f"{_describe_compared_runs(before)} → {_describe_compared_runs(after)}"
    for side in (before, after):
        yield from (
            f"{side.name}: {one}" for one in format_fallback_notices(run.fallback for run in side.runs)
        )
    old, new = _group_runs_by_configuration(before.runs), _group_runs_by_configuration(after.runs)
    both = old.keys() & new.keys()
    if both:
        changed = list(_compare_symptoms(old, new, both))
        yield from changed or ["Each promise was kept, or broken, as often as before."]
        yield from _compare_metrics(
            [run for series in both for run in old[series]], [run for series in both for run in new[series]]
        )
    else:
        yield "The two sides have no test in common, so there is nothing to compare."
    for alone, name in ((old.keys() - new.keys(), before.name), (new.keys() - old.keys(), after.name)):
        if alone:
            yield (
                f"Only in {name}: "
                f"{'; '.join(sorted(_describe_test_configuration(series) for series in alone))}"
            )


def _describe_compared_runs(one: ComparedRuns) -> str:
    return f"{one.name} ({pluralize(len(one.runs), 'run')})"


_Runs = Mapping[tuple[str, ...], Sequence[RunSummary]]


def _group_runs_by_configuration(runs: Sequence[RunSummary]) -> _Runs:
    found: defaultdict[tuple[str, ...], list[RunSummary]] = defaultdict(list)
    for run in runs:
        found[run.comparison_key].append(run)
    return found


def _describe_test_configuration(series: tuple[str, ...]) -> str:
    system, world, workload, nemesis, options = series
    test = ", ".join(filter(None, (workload, nemesis, options)))
    return f"{test} ({words.format_system_and_world(system, world)})"


def _compare_symptoms(old: _Runs, new: _Runs, both: set[tuple[str, ...]]) -> Iterator[str]:
    """Yield a line of text for each kind of failure whose frequency differs between the runs `old` and `new`.

    `both` has the test configurations that occur in both sets. A failure's frequency is computed only over
    the configurations in which that failure occurred at least once.
    """
    shown = dict.fromkeys(
        symptom
        for runs in (old, new)
        for series in sorted(both)
        for run in runs[series]
        for symptom in run.list_causes()
    )
    for symptom in shown:
        where = [s for s in both if any(symptom in run.symptoms for run in [*old[s], *new[s]])]
        seen, tried = _count_runs_with_symptom(old, where, symptom)
        again, tried_again = _count_runs_with_symptom(new, where, symptom)
        if seen * tried_again == again * tried:
            continue
        chance = compute_fisher_p_value(seen, tried, again, tried_again)
        doubt = f", which may be chance ({words.format_percent(chance)})" if chance >= CHANCE else ""
        runs = (run for series in sorted(where) for run in (*old[series], *new[series]))
        title = next(words.format_symptom(run, symptom) for run in runs if symptom in run.list_causes())
        yield f"{title}: in {seen} of {tried} runs before, in {again} of {tried_again} now{doubt}"


def _count_runs_with_symptom(runs: _Runs, where: Sequence[tuple[str, ...]], symptom: str) -> tuple[int, int]:
    mine = [
        run for series in where for run in runs[series] if run.outcome in FAILED or run.outcome in store.KEPT
    ]
    return sum(symptom in run.symptoms for run in mine), len(mine)


def compute_fisher_p_value(old_failures: int, old_runs: int, new_failures: int, new_runs: int) -> float:
    """Return the two-sided p-value of Fisher's exact test for the difference between two failure rates.

    The rates are `old_failures / old_runs` and `new_failures / new_runs`.
    """
    total, hits = old_runs + new_runs, old_failures + new_failures
    ways = [comb(old_runs, k) * comb(new_runs, hits - k) for k in range(min(old_runs, hits) + 1)]
    return sum(way for way in ways if way <= ways[old_failures]) / comb(total, hits)


def _compare_metrics(old: Sequence[RunSummary], new: Sequence[RunSummary]) -> Iterator[str]:
    before, after = figures.compute_median_metrics(old), figures.compute_median_metrics(new)
    for key in sorted(before.keys() & after.keys()):
        for name, (label, _) in FIGURES.items():
            one, other = before[key].get(name), after[key].get(name)
            if one and other and max(one / other, other / one) >= REPORTED_FACTOR:
                yield (
                    f"{words.format_series_label(key)}, "
                    f"{words.format_system_and_world(key[0], key[1])}: {label} "
                    f"{words.format_metric(name, one)} → {words.format_metric(name, other)}"
                )
