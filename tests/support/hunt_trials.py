"""Draws the trials of a search without running a hunt."""

from __future__ import annotations

from collections.abc import Iterator

from splitbrain.harness.campaigns.hunt.draw import Settings, draw_in_space
from splitbrain.harness.campaigns.hunt.experience import TrialStatistics
from splitbrain.harness.campaigns.hunt.images import ImageShare
from splitbrain.harness.campaigns.hunt.places import PlaceSearch
from splitbrain.harness.campaigns.hunt.planner import Planner
from splitbrain.harness.campaigns.hunt.search import Search
from splitbrain.harness.campaigns.hunt.space import TrialSpace
from splitbrain.harness.campaigns.night.plan import Trial
from splitbrain.harness.store.night import EntryRecord, NightRecord


def generate_trials(
    space: TrialSpace,
    record: NightRecord,
    places: PlaceSearch | None = None,
    images: ImageShare | None = None,
) -> Iterator[Trial]:
    """Yield the trials of a hunt's search, for the caller to add to the record. Raises PlanError."""
    return iter(Planner(space, record, search=Search(space, record, places, images)).choose_trial, None)


def draw_trials(
    space: TrialSpace, record: NightRecord, places: PlaceSearch | None = None
) -> Iterator[EntryRecord]:
    """Yield the entries of `generate_trials`."""
    return (trial.entry for trial in generate_trials(space, record, places))


def draw_aimed_trial(
    space: TrialSpace, seed: int, places: PlaceSearch, experience: TrialStatistics
) -> EntryRecord | None:
    """Draw a trial with faults at the learned places whose turn it is, or return None if none can run."""
    trial = places.draw_trial(space, seed, "some", experience)
    return None if trial is None else trial.entry


def draw_trial(
    space: TrialSpace,
    seed: int,
    settings: Settings = "some",
    experience: TrialStatistics | None = None,
    style_quantile: float | None = None,
    plan_name: str | None = None,
) -> EntryRecord:
    """Choose a random workload, faults and settings for one trial of a hunt, based on `seed`.

    `style_quantile` selects the named plan to try first (`PlanSampler.draw`), and `plan_name` the only one.
    Raises PlanError if no runnable trial fits the user's options.
    """
    return draw_in_space(
        space,
        seed,
        settings,
        experience,
        lambda sampler: sampler.draw_named(plan_name) if plan_name else sampler.draw(style_quantile),
    ).entry
