"""Runs an example: a coroutine that sends requests to one agent, and states a pattern for each response.

`checkers.agent.examples` describes the patterns. An example takes less than the default operation timeout.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, Literal, NamedTuple

from splitbrain.checkers.agent.examples import is_match
from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._consul_api import ConsulApi, decode_body

RESPONSE_SECONDS = 2.0
"""How long a step waits for its response, or polls for the expected one."""
POLL_SECONDS = 0.1

ANY: Mapping[str, Any] = {"$all": []}


def has(*items: Any) -> dict[str, Any]:
    """Return the pattern of a list that has an item for each of the patterns `items`."""
    return {"$all": [{"$has": item} for item in items]}


def text(expression: str) -> dict[str, Any]:
    """Return the pattern of a value whose text contains a match of a regular expression."""
    return {"$text": expression}


class Example(NamedTuple):
    """An example's steps, and the state of the cluster in which their patterns hold."""

    needs: Literal["nothing", "settled", "watches"]
    steps: Callable[[ExampleRun], Awaitable[None]]


class _Mismatch(Exception):
    """A response did not match its pattern, which ends the example."""


class ExampleRun:
    """One run of an example at one agent."""

    def __init__(self, test: Test, cluster: Cluster, node: str, node_name: str, unique: str) -> None:
        self.test, self.cluster, self.node = test, cluster, node
        self.node_name = node_name
        """The agent's name in the cluster, which a membership fault may have changed."""
        self.unique = unique
        """A name that no other run uses."""
        self.headers: Mapping[str, str] = {}
        """The headers of the last response."""
        self._api = ConsulApi(test, cluster, node)
        self._last_step: dict[str, Any] = {}

    async def perform(self, example: Example) -> dict[str, Any]:
        """Run the example up to its first mismatch, and return the last step.

        Raises `Indeterminate` if a request is refused, because earlier ones may have had effects. An example
        that needs "nothing" changes nothing, so it raises `Refused`.
        """
        try:
            with suppress(_Mismatch):
                await example.steps(self)
        except Refused as error:
            if example.needs == "nothing":
                raise
            raise Indeterminate(f"the example is incomplete: {error}") from error
        finally:
            await self._api.close()
        return {"needs": example.needs, **self._last_step}

    async def expect(
        self,
        request: str,
        body: Any = ANY,
        *,
        send: Any = b"",
        send_headers: Mapping[str, str] | None = None,
        poll: bool = False,
        **patterns: Any,
    ) -> Any:
        """Send a request, and return the response's body if it matches the pattern `body`.

        `patterns` may have a `status` other than 200, `headers`, and the `seconds` that the response takes.
        With `poll`, the request is repeated until its response matches.
        """
        expected, now = {"status": 200, "body": body, **patterns}, asyncio.get_running_loop().time
        observed: dict[str, Any] = {}
        with suppress(TimeoutError):
            async with asyncio.timeout(RESPONSE_SECONDS):
                async for _ in Polls(math.inf, POLL_SECONDS):
                    begun = now()
                    response = await self._api.send(request, send, send_headers)
                    self.headers, seconds = response.headers, round(now() - begun, 3)
                    seen = {
                        "status": response.status,
                        "body": decode_body(response),
                        "headers": self.headers,
                        "seconds": seconds,
                    }
                    observed = {name: seen[name] for name in expected}
                    if not poll or is_match(expected, observed):
                        break
        self._record_step(f"{request} with {send!s:.200}" if send else request, expected, observed)
        return observed["body"]

    async def put(self, path: str, send: Any = b"") -> Any:
        """Send a PUT that must succeed, and return the response's body."""
        return await self.expect(f"PUT {path}", send=send)

    async def expect_wakeup(self, request: str, body: Any, change: str, send: Any = b"") -> None:
        """Expect a blocking query to time out, and then to be woken by another client's `change`."""
        await self.expect(f"{request}&wait=300ms", seconds={"$range": [0.25, RESPONSE_SECONDS]})
        other = ConsulApi(self.test, self.cluster, self.node)
        waiting = asyncio.ensure_future(self.expect(f"{request}&wait=1m", body))
        try:
            await asyncio.sleep(POLL_SECONDS)
            await other.call(change, send)
            await waiting
        finally:
            waiting.cancel()
            await other.close()
            await asyncio.gather(waiting, return_exceptions=True)

    async def await_event(self, event_id: str) -> None:
        """Wait until the agent has an event that it fired.

        A server has it at once. A client agent gets it by gossip, whose bound exceeds an operation's timeout.
        """
        if self.node in self.test.nodes[: self.test.options.servers]:
            await self.expect("GET event/list", has({"ID": event_id}), poll=True)
        request = "GET event/list"
        while not is_match(has({"ID": event_id}), await self.expect(request)):
            request = f"GET event/list?wait=1s&index={self.headers['x-consul-index']}"

    async def expect_dns(self, question: str, *lines: Any) -> None:
        """Expect the response to a question such as "A n1.node.consul" to have exactly these lines.

        The question is repeated for a while, because any server may answer it from an older state.
        """
        record_type, name = question.split()
        expected, shown = {"$all": [has(*lines), {"$size": len(lines)}]}, []
        with suppress(TimeoutError):
            async with asyncio.timeout(RESPONSE_SECONDS):
                async for _ in Polls(math.inf, POLL_SECONDS):
                    shown = await resolve_name(self.cluster, self.node, name, record_type)
                    if is_match(expected, shown):
                        break
        self._record_step(question, {"body": expected}, {"body": shown})

    def _record_step(self, request: str, expected: Mapping[str, Any], observed: Mapping[str, Any]) -> None:
        self._last_step = {"request": request, "expected": expected, "observed": observed}
        if not is_match(expected, observed):
            raise _Mismatch


async def resolve_name(cluster: Cluster, node: str, name: str, record_type: str) -> list[str]:
    """Return a DNS response as sorted lines.

    They are its code, "TTL TYPE DATA" for each answer, "NAME TTL TYPE DATA" for each additional record, and
    the type of each authority record.
    """
    from splitbrain.harness.systems.consul_api.dns import (
        query_dns,  # imported late: checking needs no dnspython
    )

    response = await query_dns(cluster, node, name, record_type)
    lines = [response.rcode().name, *(one.rdtype.name for one in response.authority)]
    lines += [f"{one.ttl} {one.rdtype.name} {data}" for one in response.answer for data in one]
    lines += [f"{one.name} {one.ttl} {one.rdtype.name} {data}" for one in response.additional for data in one]
    return sorted(lines)
