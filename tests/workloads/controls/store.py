"""The data of the in-memory system, and the defects that apply to every workload."""

import asyncio
import math
from collections import deque
from random import Random

from splitbrain import Refused

LAG_SECONDS = 1.0
PROXY = "proxy"
"""A host that is no node, and passes each request to some node of the majority."""


def now():
    return asyncio.get_running_loop().time()


class Store:
    """One table that any node in a majority serves, with at most one defect. Its values are immutable."""

    def __init__(self, cluster, column):
        self.cluster, self.column = cluster, column
        self.random = Random(0)
        self.jobs, self.busy_until = 0, 0.0
        self._shared = {}
        self._tables = {node: {} if column == "islands" else self._shared for node in cluster.nodes}
        self._before_writes = deque()  # (time, table), for lagging nodes
        self._at_first_fault = None
        self._has_healed = False
        self._healed_at = -math.inf
        self.hidden = set()
        self._probed = set()
        self._task = asyncio.create_task(self._watch_faults())

    def has(self, *defects):
        """Return whether one of the defects is in effect now."""
        has_begun = {"f-": self._at_first_fault is not None, "h-": self._has_healed}
        return self.column in defects and has_begun.get(self.column[:2], True)

    def is_stuck(self, node):
        return self.has("f-stuck") and node == self.cluster.nodes[-1]

    def is_reachable(self, node, other):
        return self.cluster.is_responsive(other) and self.cluster.can_reach(node, other)

    async def begin_read(self, node, needs_majority=True):
        """Wait until the node serves a read, and return the table that the read sees."""
        await self._admit(node, needs_majority, hangs=["r-hang"], refusals=["r-refuse", "f-noread"])
        return self.get_view(node)

    async def begin_write(self, node):
        """Wait until the node serves a write, and return the table that the write changes."""
        await self._admit(node, True, hangs=["w-hang", "h-hang"], refusals=["w-refuse", "h-refuse"])
        if self.has("h-coded"):
            raise Refused("no space left", code="disk-full")
        table = self._tables[node]
        if self.has("lag"):
            self._before_writes.append((now(), dict(table)))
        return dict(table) if self.has("drop", "f-drop") else table

    def get_view(self, node):
        if self.is_stuck(node):
            return dict(self._at_first_fault)
        while self._before_writes and self._before_writes[0][0] <= now() - LAG_SECONDS:
            self._before_writes.popleft()
        if self._before_writes and node != self.cluster.nodes[0]:
            return self._before_writes[0][1]
        is_gone = self.has("empty") or (self.has("vanish") and now() < self._healed_at + 1)
        return {} if is_gone else self._tables[node]

    async def _admit(self, node, needs_majority, hangs, refusals):
        cluster = self.cluster
        await asyncio.sleep(self.random.uniform(*((0.2, 0.4) if self.has("slow") else (0.002, 0.02))))
        is_local = self.has("islands") or not needs_majority
        while not (cluster.is_responsive if is_local else cluster.is_in_majority)(node):
            if not cluster.is_process_running(node):
                raise Refused("connection refused")
            await cluster.changed.wait()
            await asyncio.sleep(0.001)  # no node learns of a heal in the same instant
        if node not in self._probed:  # the probe of the set-up always succeeds
            self._probed.add(node)
        elif self.has(*hangs) or (self.has("mute") and node == cluster.nodes[-1]):
            await asyncio.Event().wait()
        elif self.has(*refusals) or (self.has("all-or-none") and not self._is_healthy()):
            raise Refused("internal error")

    def _is_healthy(self):
        return all(self.is_reachable(a, b) for a in self.cluster.nodes for b in self.cluster.nodes)

    async def _watch_faults(self):
        while self._is_healthy():
            await self.cluster.changed.wait()
        self._at_first_fault = dict(self._shared)
        while not self._is_healthy():
            await self.cluster.changed.wait()
        self._has_healed = True
        if self.has("wipe"):
            self._shared.clear()
        elif self.has("recreate"):
            self.hidden = set(self._shared)
        while self.has("vanish"):
            self._healed_at = now()
            for is_healthy in (True, False):
                while self._is_healthy() == is_healthy:
                    await self.cluster.changed.wait()
