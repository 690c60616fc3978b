"""Invariants of the results that an agent remembers from its servers.

Verifies
--------
- Cached Tokens Expire: an agent uses a cached token only within `token_ttl` of its last lookup. The down
  policy `async-cache` is exempt.
- Watches Skip Repeats: a watch's handler does not run for a response with the previous one's index, unless
  the index had just fallen.
"""

from __future__ import annotations

import asyncio

from splitbrain.impl.server.guard import AclGuard
from splitbrain.impl.server.watch_runner import WatchRunner
from splitbrain.impl.simulation.shell.hooks import Observation, observe_async, observe_before
from splitbrain.impl.simulation.shell.subject import SECOND_NS, Subject


def observe_token_cache(subject: Subject, guard: AclGuard) -> None:
    """Check the age of the tokens that `guard` takes from its cache."""
    acl = subject.agent.config.acl
    looked_up_ns: dict[str, int] = {}

    def observe_lookup(secret: str, cached: object) -> Observation:
        try:
            yield
        finally:
            looked_up_ns[secret] = subject.now_ns()

    def observe_use(secret: str) -> Observation:
        yield
        if (age_ns := subject.now_ns() - looked_up_ns.get(secret, 0)) > acl.token_ttl_ns:
            subject.report(
                "Cached Tokens Expire", f"uses a token {age_ns / SECOND_NS:.1f} s after its lookup"
            )

    if acl.down_policy != "async-cache":
        observe_async(guard, "_fetch_and_cache_token", observe_lookup)
        observe_async(guard, "_resolve_token_with_cache", observe_use)


def observe_watches(subject: Subject, runner: WatchRunner) -> None:
    """Check when `runner` calls the handlers of its watches. Each watch has its own task."""
    indexes: dict[object, list[int]] = {}

    def observe_request(*request: object) -> Observation:
        index, _ = yield
        task = asyncio.current_task()
        indexes[task] = [*indexes.get(task, [0, 0])[-2:], index]

    def check_handler(watch: object, *response: str) -> None:
        earlier, previous, latest = indexes[asyncio.current_task()]
        if earlier <= previous == latest:
            subject.report("Watches Skip Repeats", f"runs the handler of {watch} again for index {latest}")

    observe_async(runner, "_send_get_request", observe_request)
    observe_before(runner, "_run_handler", check_handler)
