"""Draws the trials of a search without running a hunt."""

from __future__ import annotations

from collections.abc import Iterator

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
