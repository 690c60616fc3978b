"""Says how many of the risky places the crash images of a run or a hunt have covered."""

from __future__ import annotations

import math
from collections.abc import Sequence

from splitbrain.harness.store.trial_records import ImageStatistics
from splitbrain.harness.support.terminal import pluralize


def list_untried_places(searches: Sequence[ImageStatistics]) -> set[int]:
    """Return the risky places without a verdict. An "earlier" check may only have been running."""
    untried = {place for search in searches for place in search.risky_untried}
    return untried.difference(*(search.risky_checked for search in searches))


def describe_image_coverage(searches: Sequence[ImageStatistics], elapsed_seconds: float = math.inf) -> str:
    """Return one line, or "" if no search has found a risky place or checked another one.

    Searches run side by side, so together they have taken at most the `elapsed_seconds` of their hunt.
    """
    checked = {place for search in searches for place in search.risky_checked}
    untried = list_untried_places(searches)
    earlier = {place for search in searches for place in search.risky_earlier} - checked - untried
    places = sum(search.checked_places for search in searches)
    if not (total := len(checked) + len(earlier) + len(untried)):
        return "Crash images: no recorded write replaces, removes or tears data." if places else ""
    text = f"Crash images: checked {len(checked):,} of {pluralize(total, 'location')} that could damage data"
    if earlier:
        text += f", and {len(earlier):,} in earlier runs"
    if untried and places:
        seconds = len(untried) * min(elapsed_seconds, sum(search.seconds for search in searches)) / places
        text += f"; the other {len(untried):,} would take about {max(1, math.ceil(seconds / 60)):,} min"
    return f"{text}."
