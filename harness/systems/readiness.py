"""Waits for nodes to become ready, and quotes the log of one that does not."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TYPE_CHECKING

from splitbrain.harness import limits
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.unsettled import Unsettled
from splitbrain.harness.systems.waiting import note_waiting
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.harness.worlds.errors import SLOW_START
from splitbrain.harness.worlds.services import SupervisingCluster

if TYPE_CHECKING:  # clients import this module on hosts that have only the standard library
    pass


async def await_nodes(
    cluster: Cluster,
    timeout: float,
    not_ready: Callable[[str], Awaitable[str | Unsettled]],
    *,
    poll: float = 0.05,
    unanswered: str = "it does not answer",
    nodes: Sequence[str] = (),
) -> None:
    """Wait until `nodes`, or else all, are ready, polling `not_ready(node)` every `poll` seconds.

    `not_ready` returns the reason why the node is not ready, or "" if it is. An `Unsettled` may name another
    node as the cause. The node is also not ready if the call raises `Refused`, `Indeterminate` or OSError.
    A call that takes 2 seconds is cancelled, with `unanswered` as the reason, and each such cancellation
    doubles the time of the next call.

    Raises SetupError, with the end of its log, if a node exits or is not ready after `timeout` seconds.
    During a run's set-up, `--limit=setup` overrides `timeout`, and busy nodes get up to five times as long.
    """
    import asyncio

    from splitbrain.harness.systems.slow_nodes import compute_probe_pause, time_out_when_idle

    clock = asyncio.get_running_loop().time
    began = clock()
    timeout, remedy = limits.adjust_if_setting_up(timeout)
    waiting: dict[str, str | Unsettled] = dict.fromkeys(nodes or cluster.nodes, unanswered)

    async def await_node(node: str) -> None:
        seconds = 2.0  # a request that reached a starting node may hang, although a new one would succeed
        while True:
            check_is_running(cluster, node)
            asked = clock()
            try:
                async with asyncio.timeout(seconds) as limit:
                    waiting[node] = await not_ready(node)
            except (Refused, Indeterminate, OSError) as error:  # TimeoutError is an OSError
                waiting[node] = str(error) or "it does not answer"
                if limit.expired():
                    waiting[node], seconds = unanswered, 2 * seconds
            if not waiting[node] and not isinstance(waiting[node], Unsettled):
                del waiting[node]
                return
            note_waiting(f"{node} is not ready: {waiting[node]}")
            await asyncio.sleep(max(poll, compute_probe_pause(cluster, asked - began, clock() - asked)))

    tasks = [asyncio.create_task(await_node(node)) for node in waiting]
    try:
        async with time_out_when_idle(cluster, timeout):
            await asyncio.gather(*tasks)
    except TimeoutError:
        if not waiting:  # the last node became ready just at the deadline
            return
        node, why = next(iter(waiting.items()))
        if isinstance(why, Unsettled) and why.node is not None and why.node in cluster.nodes:
            node = why.node
        if (waited := clock() - began) > timeout + 1:
            why = f"{why} (waited {waited:.0f} s in all)"
        raise SetupError(
            f"{node} did not become ready within {timeout:.0f} s: {why}{remedy}\n"
            f"{_describe_other_answers(waiting, nodes or cluster.nodes)}"
            f"{format_log_tail(cluster, node)}",
            code=SLOW_START,
        ) from None
    finally:
        for task in tasks:  # after one node has failed, stop polling the others
            task.cancel()


def _describe_other_answers(waiting: Mapping[str, str | Unsettled], nodes: Sequence[str]) -> str:
    """Return a line on the last answers of all nodes but the first that is not ready, or ""."""
    by_answer: dict[str, list[str]] = {}
    for node in nodes:
        if node != next(iter(waiting)):
            answer = str(waiting.get(node, "ready")).partition("\n")[0].removeprefix(f"{node}: ")
            by_answer.setdefault(answer, []).append(node)
    answers = [f"{' '.join(some)}: {answer}" for answer, some in by_answer.items()]
    return f"The other nodes: {'; '.join(answers[:_ANSWERS_MAX])}\n" if answers else ""


def is_running_or_restarting(cluster: Cluster, node: str) -> bool:
    """Return whether the node's process runs, or its restart policy may still bring it up."""
    return cluster.is_process_running(node) or (
        isinstance(cluster, SupervisingCluster)
        and cluster.will_restart(node)
        and sum(one.node == node and not one.expected for one in cluster.exits) < _EXITS_MAX
    )


def check_is_running(cluster: Cluster, node: str) -> None:
    """Raise SetupError, with the end of the node's log, if its process has exited for good."""
    if not is_running_or_restarting(cluster, node):
        how = next((record.status for record in reversed(cluster.exits) if record.node == node), "")
        raise SetupError(f"{node} ended by itself: {how}\n{format_log_tail(cluster, node)}")


_ANSWERS_MAX = 5
_EXITS_MAX = 12
"""Some services exit until another one is up. More exits are a loop."""


_LOG_LINE_MAX = 400
"""The characters shown of each log line. One line of a structured log can fill a terminal."""


def format_log_tail(cluster: Cluster, node: str, lines: int = 15) -> str:
    """Return the last lines of a node's log, formatted for an error message."""
    try:
        text = cluster.get_log_path(node).read_text(errors="replace")
    except OSError as error:
        return f"(no log: {error})"
    return "".join(
        f"  {node}| {line[:_LOG_LINE_MAX]}{'…' * (len(line) > _LOG_LINE_MAX)}\n"
        for line in text.splitlines()[-lines:]
    )
