"""Chooses the IDs that an application's deleting operations get.

Rules
-----
1. An ID is deleted only after its creation was acknowledged, and at most once, whatever the outcome.
2. Most IDs stay, because the loss of a deleted one does not show.
3. Some deletions take an ID of any age, which may be in a snapshot by now. The others take a recent one, so
   that deletions succeed again soon after a permitted loss of the older IDs.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from splitbrain.harness.generator import Context, Generator, Step
from splitbrain.harness.history import Op

_LIVING_PER_DELETED = 2
_RECENT_IDS = 5
_RECENT_SHARE = 0.6


class Deletions(msgspec.Struct, frozen=True):
    """A generator that gives each deletion an earlier ID. One that is not due creates an ID instead."""

    turns: Generator
    """All operations in turn, each with a new ID."""
    creators: Mapping[str, str]
    """For each deleting operation, the one whose IDs it gets."""
    living: dict[str, tuple[int, ...]] = {}
    """For each of those, its acknowledged IDs that no operation has tried to delete."""
    sent: dict[str, int] = {}
    """How often each deleting operation was sent."""

    def op(self, context: Context) -> Step:
        if not isinstance(step := self.turns.op(context), tuple):
            return step
        operation, name, following = step[0], str(step[0].key), replace(self, turns=step[1])
        if (creator := self.creators.get(name)) is None:
            return operation, following
        ids, count = self.living.get(creator, ()), self.sent.get(name, 0) + 1
        if len(ids) <= _LIVING_PER_DELETED * count * [*self.creators.values()].count(creator):
            return replace(operation, key=creator), following
        choices = min(len(ids), _RECENT_IDS) if context.random.random() < _RECENT_SHARE else len(ids)
        position = len(ids) - 1 - int(context.random.random() * choices)
        living = self.living | {creator: ids[:position] + ids[position + 1 :]}
        return replace(operation, value=ids[position]), replace(
            following, living=living, sent=self.sent | {name: count}
        )

    def update(self, context: Context, event: Op) -> Generator:
        name, is_declined = str(event.key), isinstance(event.value, str)
        if (event.f, event.type) != ("submit", "ok") or is_declined or name not in self.creators.values():
            return self
        return replace(self, living=self.living | {name: (*self.living.get(name, ()), event.value)})
