"""A generator for clients that compete for a resource, hold it for a while, and release it."""

from __future__ import annotations

import msgspec

from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Step
from splitbrain.harness.history import Op

LOOKS = 0.4
"""The share of operations that only read."""
RELEASES = 0.2
"""The share of releases among a holder's other operations. The rest renew its hold."""


class LockContentionGenerator(msgspec.Struct, frozen=True):
    """An endless generator of operations for clients that compete for one lock.

    A client that holds the lock renews or releases it, the other clients try to acquire it, and all clients
    also read. A client without the lock never releases it. Such a release would succeed without contacting
    the node, and so wrongly suggest that the node is available.
    """

    key: str
    look: Operation
    holders: frozenset[int] = frozenset()
    """The processes that believe they hold the resource."""

    def op(self, context: Context) -> Step:
        process = context.choose_free_process()
        if not isinstance(process, int):
            return PENDING
        if context.random.random() < LOOKS:
            return msgspec.structs.replace(self.look, process=process, time=context.time), self
        gives_up = process in self.holders and context.random.random() < RELEASES
        return Operation("release" if gives_up else "acquire", None, self.key, process, context.time), self

    def update(self, context: Context, event: Op) -> Generator:
        if event.type == "invoke" or not isinstance(event.process, int):
            return self
        if event.f == "acquire" and event.type == "ok":
            return msgspec.structs.replace(self, holders=self.holders | {event.process})
        if event.f in ("acquire", "release") or event.type == "info":
            return msgspec.structs.replace(self, holders=self.holders - {event.process})
        return self
