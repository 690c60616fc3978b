"""Chooses the IDs that an application's deleting operations get.

Rules
-----
1. An ID is deleted only after its creation was acknowledged, and at most once, whatever the outcome.
2. Most IDs stay, because the loss of a deleted one does not show.
3. Some deletions take an ID of any age, which may be in a snapshot by now. The others take a recent one, so
   that deletions succeed again soon after a permitted loss of the older IDs.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from random import Random

from splitbrain.harness.generator import Context, Generator, Operation, Source
from splitbrain.harness.history import Op

_CREATIONS_PER_DELETION = 3
_RECENT_IDS = 5
_RECENT_SHARE = 0.6


class LivingIds:
    """The acknowledged IDs that no operation has tried to delete."""

    def __init__(self, creators: Mapping[str, str], random: Random) -> None:
        """`creators` has, for each deleting operation, the one whose IDs it gets."""
        self._creators, self._random = creators, random
        self._ids: dict[str, list[int]] = {name: [] for name in creators.values()}
        self._counts: Counter[str] = Counter()

    def record(self, event: Op) -> None:
        if event.f != "submit" or not isinstance(event.value, int):  # a decline has a text
            return
        name = str(event.key)
        if event.type == "ok" and name in self._ids:
            self._ids[name].append(event.value)
            self._counts[name] += 1
        elif event.type == "invoke" and name in self._creators:
            self._counts[name] += 1
            if event.value in (ids := self._ids[self._creators[name]]):  # as before a crash image
                ids.remove(event.value)

    def update(self, source: Generator, context: Context, event: Op) -> Source:
        self.record(event)
        return source.update(context, event)

    def build_submission(self, name: str, new_id: int) -> Operation:
        """Return the operation for a turn of `name`. A deletion that is not due creates an ID instead."""
        if (creator := self._creators.get(name)) is None:
            return Operation("submit", new_id, name)
        ids, rivals = self._ids[creator], [*self._creators.values()].count(creator)
        if not ids or (self._counts[name] + 1) * rivals * _CREATIONS_PER_DELETION > self._counts[creator]:
            return Operation("submit", new_id, creator)
        first = max(0, len(ids) - _RECENT_IDS) if self._random.random() < _RECENT_SHARE else 0
        return Operation("submit", ids.pop(self._random.randrange(first, len(ids))), name)
