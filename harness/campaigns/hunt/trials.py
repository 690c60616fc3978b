"""Draws a single trial without running a hunt."""

from __future__ import annotations

from splitbrain.harness.campaigns.hunt.draw import (
    Settings,
    draw_in_space,
)
from splitbrain.harness.campaigns.hunt.experience import TrialStatistics
from splitbrain.harness.campaigns.hunt.space import TrialSpace
from splitbrain.harness.store.night import EntryRecord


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
