"""Faults on single requests, for clusters whose hub has the switch (`links.call_watcher`)."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from splitbrain.harness.faults.requests import CLIENT
from splitbrain.harness.worlds import Exit, InjectionError, Link, make_unsupported_error
from splitbrain.harness.worlds.capabilities import REQUEST_FAULTS
from splitbrain.harness.worlds.fast_loop import convert_real_to_loop_seconds
from splitbrain.harness.worlds.links.wire.ids import BLOCK_IDS
from splitbrain.harness.worlds.real.bridged import BridgedCluster


class CallWatching(BridgedCluster):
    """The implementation of `worlds.cluster.CallWatchingCluster` and `OperationFollowingCluster`."""

    _paused: frozenset[str] = frozenset()

    async def enable_request_faults(self) -> None:
        """Pass all TCP packets through the switch. Call this before the first client is created."""
        await self._send_request_to_hub({"op": "watch", "names": [*self._index, CLIENT]})
        self.capabilities |= {REQUEST_FAULTS}
        self._followed_ids, self._announced_blocks = set[int](), set[int]()

    async def follow_operation(self, identifier: int) -> None:
        if REQUEST_FAULTS not in self.capabilities:
            return
        self._followed_ids.add(identifier)
        if (block := identifier // BLOCK_IDS) not in self._announced_blocks:
            await self._ask_watcher("follow", id=identifier)
            self._announced_blocks.add(block)

    async def list_recent_requests(self, seconds: float) -> Sequence[tuple[str, str, str]]:
        places = await self._ask_watcher("places")
        return [(a, b, name) for a, b, name, age in places if convert_real_to_loop_seconds(age) <= seconds]

    async def arm_request_fault(self, action: str, links: Sequence[Link], pattern: str) -> None:
        await self._ask_watcher("arm", action=action, links=links, pattern=pattern)

    async def fetch_hit_call(self, began: float, *, disarm: bool) -> Mapping[str, Any] | None:
        return next(
            iter(_convert_times(await self._ask_watcher("disarm" if disarm else "poll"), began)), None
        )

    async def refuse_requests(
        self, links: Sequence[Link], pattern: str, errors: Sequence[str], round_seconds: float
    ) -> list[tuple[str, int, str]]:
        """Answer matching requests with `errors`, or else with all, which take turns within `round_seconds`.

        Returns the callee, its port and the caller's address for each command that Redis should unblock.
        """
        seconds = round_seconds / convert_real_to_loop_seconds(1.0)
        order = {"links": links, "pattern": pattern, "errors": errors, "round_seconds": seconds}
        return [(node, port, address) for node, port, address in await self._ask_watcher("refuse", **order)]

    async def stop_refusing_requests(self) -> dict[str, Any]:
        """Return the fields that the stop adds to a `harness.faults.kinds.RequestRecord`."""
        summary: dict[str, Any] = await self._ask_watcher("accept")
        for hit in summary["fired"].values():
            hit["after"] = round(convert_real_to_loop_seconds(hit["after"]), 6)
        return summary

    async def pause(self, node: str) -> None:
        await super().pause(node)
        if self.is_process_running(node):
            self._paused |= {node}
            await self._report_pauses()

    async def resume(self, node: str) -> None:
        await super().resume(node)
        self._paused -= {node}
        await self._report_pauses()

    def _handle_exit(self, record: Exit) -> None:
        if record.node in self._paused:
            self._paused -= {record.node}
            self._pause_report = asyncio.create_task(self._report_pauses())
        super()._handle_exit(record)

    async def _report_pauses(self) -> None:
        if REQUEST_FAULTS in self.capabilities:
            with suppress(InjectionError):  # the cluster may be closing
                await self._ask_watcher("paused", nodes=[*self._paused])

    async def fetch_calls(self, began: float) -> Mapping[str, Any]:
        first = page = await self._ask_watcher("record", start=0)
        calls: list[Any] = []
        while page["calls"]:
            calls += page["calls"]
            page = await self._ask_watcher("record", start=len(calls))
        calls = _convert_times({**page, "calls": calls}, began)
        for call in calls:
            for name in ("request_ids", "response_ids"):  # a number that no operation sent is payload
                call[name] = [one for one in call[name] if one in self._followed_ids]
        return {
            "calls": calls,
            "left_out": first["count"] - len(calls),
            "switch_load": await self._ask_watcher("load"),
        }

    async def _ask_watcher(self, step: str, **arguments: object) -> Any:
        if REQUEST_FAULTS not in self.capabilities:
            raise make_unsupported_error(self, REQUEST_FAULTS)
        return await self._get_hub().send_request_for_result({"op": "calls", "step": step, **arguments})


def _convert_times(response: Mapping[str, Any], began: float) -> list[dict[str, Any]]:
    """Return the calls of a fresh response with times since `began`. The hub may be on another machine."""
    elapsed = asyncio.get_running_loop().time() - began
    for call in response["calls"]:
        for name in ("sent", "ended", "delivered"):
            if call[name] is not None:
                call[name] = round(elapsed - convert_real_to_loop_seconds(response["now"] - call[name]), 6)
    return [*response["calls"]]
