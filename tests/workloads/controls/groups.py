"""The in-memory system's consumer group, and its transactions on logs."""

import asyncio
from types import SimpleNamespace

from splitbrain import Refused
from splitbrain.workloads.kafka import KEYS
from tests.workloads.controls.clients import MessageClient, extend


class GroupClient(MessageClient):
    """A log's entry is (message, transaction). A member keeps its logs until it leaves or is closed."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.positions = {}
        self.transaction = SimpleNamespace(state="committed")

    async def close(self):
        await self.leave_group()
        if self.transaction.state == "open":
            self.transaction.state = "aborted"

    async def send(self, key, message):
        if self.has("h-one-log") and key == KEYS[1]:
            raise Refused("no leader")
        is_torn = self.has("torn") and message % 7 == 0
        transaction = SimpleNamespace(state="aborted") if is_torn else self.transaction
        return extend(await self.begin_write(), key, [(message, transaction)])

    def iter_stable(self, log, start):
        for offset, (message, transaction) in enumerate(log[start:], start):
            if transaction.state == "open":
                return
            if transaction.state == "committed" or self.has("no-abort"):
                yield offset, message

    async def read_to_end(self, key):
        log = (await self.begin_read()).get(key, ())
        for _ in iter(lambda: any(one.state == "open" for _, one in log), False):
            await asyncio.sleep(0.1)
        return [*self.iter_stable(log, 0)]

    async def poll_group(self):
        table = await self.begin_read()
        for key in KEYS:
            if key not in table.get(f"#member {key}", self).positions:
                table[f"#member {key}"], self.positions[key] = self, table.get(f"#position {key}", 0)
                break
        polled = {key: [*self.iter_stable(table.get(key, ()), at)] for key, at in self.positions.items()}
        if self.has("h-stall"):
            polled.pop(KEYS[1], None)
        self.positions |= {key: one[-1][0] + 1 + self.has("overshoot") for key, one in polled.items() if one}
        return polled

    async def commit_positions(self):
        if self.positions and self.has("no-commit"):
            raise Refused("no coordinator")
        if self.positions and self.transaction.state != "open":
            self.save_positions(await self.begin_write())
        return len(self.positions)

    def save_positions(self, table):
        if not self.has("no-position"):
            table.update({f"#position {key}": at for key, at in self.positions.items()})

    async def leave_group(self):
        self.positions = {}

    async def begin_log_transaction(self):
        self.transaction = SimpleNamespace(state="open")

    async def end_log_transaction(self, commit):
        table = await self.begin_write()
        self.transaction.state = "committed" if commit else "aborted"
        if commit:
            self.save_positions(table)
        else:
            await self.leave_group()
