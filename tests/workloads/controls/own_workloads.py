"""Workloads as users write them. Most say nothing about the evidence that a pass needs."""

from itertools import count

from splitbrain import (
    ErrorCode,
    ModelWorkload,
    Observed,
    Operation,
    OperationsRecover,
    Refused,
    StateMachine,
    Verdict,
    Workload,
    rule,
)


class Plain(Workload):
    """A workload whose only checker accepts every history without an invented value."""

    name = "plain"
    claim = "A read returns no value that was never written."

    def generator(self, test):
        for number in count():
            yield Operation("store", number, "x")
            yield Operation("fetch", None, "x")

    def make_probe_operation(self):
        return Operation("fetch", None, "x")

    async def open(self, test, cluster, node):
        return CellClient(await test.open_system_client(cluster, node, "read", "write"))

    def checkers(self, test):
        return [NothingInvented()]


class Declaring(Plain):
    """A workload with a requirement, whose client is therefore expected to use codes."""

    def list_requirements(self, test):
        return [Observed("a value was fetched", lambda op: op.f == "fetch" and op.value is not None)]


class Seats(Plain):
    """A workload whose seats are sold out during the first fault. Its other write goes on."""

    def generator(self, test):
        for number in count():
            yield Operation("book", number, f"seat{number % round(test.rate * test.time_limit / 5)}")
            yield Operation("store", number, "x")
            yield Operation("fetch", None, "x")

    async def open(self, test, cluster, node):
        return SeatClient(await test.open_system_client(cluster, node, "read", "write", "cas"))


class OnlySeats(Seats):
    """A workload whose only write is sold out, and which declares that no write need succeed."""

    def generator(self, test):
        for number in count():
            yield Operation("book", number, "seat")
            yield Operation("fetch", None, "x")

    def list_requirements(self, test):
        return [OperationsRecover(classify=lambda op: op.f if op.f == "fetch" else None)]


class NothingInvented:
    name = "nothing-invented"

    def check(self, history):
        stored = {None, *(op.value for op in history.ops if op.f == "store")}
        invented = {op.value for op in history.ops if op.f == "fetch"} - stored
        valid = "invalid" if invented else "valid"
        return Verdict(checker=self.name, valid=valid, summary=f"{len(invented)} values were invented.")


class Cell(StateMachine):
    def __init__(self):
        self.value = None

    @rule(value=lambda draw: draw.number)
    def store(self, value):
        self.value = value
        return value

    @rule(final=True)
    def fetch(self):
        return self.value


class Modelled(ModelWorkload):
    name = "modelled"
    model = Cell

    async def open_client(self, test, cluster, node):
        return CellClient(await test.open_system_client(cluster, node, "read", "write"))


class CellClient:
    def __init__(self, client):
        self._client = client
        self.close = client.close

    async def store(self, prefix, value):
        await self._client.write(prefix, value)
        return value

    async def fetch(self, prefix):
        return await self._client.read(prefix)

    async def invoke(self, operation):
        if operation.f == "store":
            return await self.store(operation.key, operation.value)
        return await self.fetch(operation.key)


class SeatClient(CellClient):
    async def invoke(self, operation):
        if operation.f == "book":
            return await self.book(operation.key, operation.value)
        return await super().invoke(operation)

    async def book(self, prefix, value):
        if not await self._client.cas(prefix, None, value):
            raise Refused("found another value", code=ErrorCode.CONFLICT)
        return value
