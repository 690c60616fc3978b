"""Learns in the set-up how a system acknowledges each request, for `forms`.

Rules
-----
1. Each node is asked in each *situation*, such as the first write of a key and a later one, because "created"
   and "updated", or a leader's and a follower's responses, may differ.
2. A sample may be an error. So a form is *suspect* if it has the words of an error, or if its writes could
   never be read back. Sampling continues until each situation has a convincing form, or the time is up.
"""

from __future__ import annotations

import asyncio
import secrets
import uuid
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described.forms import Form, KnownForms, collect_samples, count_free_words
from splitbrain.harness.systems.described.invariant import Invariant
from splitbrain.harness.systems.described.invariant_client import GROUP_SIZE, PROBE_IDS, InvariantClient
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.systems.support.keys import list_scanned_values
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.worlds import Cluster

_ROUNDS_MAX = 8
_SECONDS = 3.0
"""No further round begins after this time."""
_ATTEMPT_SECONDS = 10.0
_LEAD = 3
"""By how many samples a form must outnumber the others to be convincing."""
_DRAIN_MAX = 100
_DELETE_MISSING = "delete a missing key"
_FAILURES = (Refused, Indeterminate, OSError)


class _Case(NamedTuple):
    """One request in one situation on one node."""

    place: str
    node: str
    situation: str


class _Samples:
    """The acknowledgements so far, and which of them are successes."""

    def __init__(self) -> None:
        self._known: KnownForms | None = None
        self._by_case: dict[_Case, list[Form]] = defaultdict(list)
        self._confirmed: set[tuple[str, Form]] = set()
        self._refuted: set[tuple[str, Form]] = set()

    async def take(
        self,
        node: str,
        situation: str,
        call: Callable[[], Awaitable[Any]],
        has_effect: Callable[[], Awaitable[bool]] | None = None,
    ) -> None:
        with suppress(*_FAILURES):
            async with asyncio.timeout(_ATTEMPT_SECONDS):
                with collect_samples() as samples:
                    await call()
                for self._known, place, form in samples:
                    self._by_case[_Case(place, node, situation)].append(form)
                if samples and has_effect is not None:
                    (self._confirmed if await has_effect() else self._refuted).add(samples[-1][1:])

    def list_undecided_nodes(self) -> set[str]:
        return {case.node for case in self._by_case if not self._list_convincing_forms(case)}

    def teach(self, *, holds_only_integers: bool) -> None:
        """Give the clients the best forms of each case."""
        if (known := self._known) is None:
            return
        known.holds_only_integers = holds_only_integers
        for case, forms in self._by_case.items():
            best = min(forms, key=lambda one: (self._rank_suspicion(case.place, one), -forms.count(one)))
            plausible = self._list_plausible_forms(case.place)
            if not best.looks_like_error or not plausible or case.situation == _DELETE_MISSING:
                chosen = self._list_convincing_forms(case) or [best]
                known.learn(case.place, chosen, free_words=count_free_words(plausible))

    def _rank_suspicion(self, place: str, form: Form) -> int:
        """Return 0 unless the form is suspect."""
        is_refuted = (place, form) in self._refuted and (place, form) not in self._confirmed
        return 2 * form.looks_like_error + is_refuted

    def _list_plausible_forms(self, place: str) -> list[Form]:
        forms = (form for case, some in self._by_case.items() if case.place == place for form in some)
        return [form for form in forms if not self._rank_suspicion(place, form)]

    def _list_convincing_forms(self, case: _Case) -> list[Form]:
        own, everywhere = self._by_case[case], self._list_plausible_forms(case.place)

        def is_leading(form: Form, forms: Sequence[Form]) -> bool:
            return 2 * forms.count(form) - len(forms) >= _LEAD

        if case.situation == _DELETE_MISSING and is_leading(own[0], own):
            return own[:1]
        has_ids = count_free_words(everywhere) > 0
        return [
            form
            for form in Counter(own)
            if form in everywhere
            and (
                (case.place, form) in self._confirmed
                or has_ids
                or is_leading(form, own)
                or is_leading(form, everywhere)
            )
        ]


async def learn_successes(
    system: DescribedSystem, cluster: Cluster, options: Options, *, holds_only_integers: bool
) -> None:
    """Sample the acknowledgements of the file's requests and operations. The run doubts all other forms."""
    samples, loop = _Samples(), asyncio.get_running_loop()

    async def rehearse(node: str) -> None:
        take = partial(samples.take, node)
        if system.description.requests:
            async with use_client(await system.open_key_value_client(cluster, options, node)) as client:
                await _rehearse_store(client, take)
        if system.invariant:
            await _rehearse_application(
                system.invariant, partial(system.open_invariant_client, cluster, node), take
            )

    nodes, deadline = set(options.client_nodes), loop.time() + _SECONDS
    for number in range(_ROUNDS_MAX):
        await asyncio.gather(*map(rehearse, sorted(nodes)))
        nodes = samples.list_undecided_nodes()
        if not nodes or (number and loop.time() > deadline):
            break
    samples.teach(holds_only_integers=holds_only_integers)


def draw_probe_id() -> int:
    """Return the first ID of a random group that no check is about."""
    return secrets.choice(PROBE_IDS[::GROUP_SIZE])


def make_scratch_key() -> str:
    """Return a key that no workload uses."""
    return f"splitbrain_{uuid.uuid4().hex[:8]}_scratch"


async def drain_queue(client: Any, queue: str) -> None:
    """Remove the set-up's elements. A file may have only one queue, whatever its name."""
    for _ in range(_DRAIN_MAX):
        with suppress(*_FAILURES):
            if await client.dequeue(queue) is None:
                return


async def _rehearse_application(
    invariant: Invariant, open_client: Callable[[], InvariantClient], take: Callable[..., Awaitable[None]]
) -> None:
    for name in invariant.submissions:
        first, deletion = draw_probe_id(), invariant.deletions.get(name)
        async with use_client(open_client()) as client:
            await take(
                "first of a group", partial(client.submit, deletion.creator if deletion else name, first)
            )
            if deletion:
                await take("delete", partial(client.submit, name, first))
            else:
                await take("next of a group", partial(client.submit, name, first + 1))


async def _rehearse_store(client: Any, take: Callable[..., Awaitable[None]]) -> None:
    key = make_scratch_key()

    async def holds(value: int | None) -> bool:
        if hasattr(client, "read"):
            return bool(await client.read(key) == value)
        return list_scanned_values(await client.scan(key)) == [value] * (value is not None)

    def expect(value: int | None) -> Callable[[], Awaitable[bool]] | None:
        return partial(holds, value) if hasattr(client, "read") or hasattr(client, "scan") else None

    if hasattr(client, "write"):
        await take("create", partial(client.write, key, 1), expect(1))
        await take("update", partial(client.write, key, 2), expect(2))
        await take("repeat", partial(client.write, key, 2))
    if hasattr(client, "cas"):
        await take("update", partial(client.cas, key, 2, 3), expect(3))
        await take("repeat", partial(client.cas, key, 3, 3))
    if hasattr(client, "delete"):
        await take("delete", partial(client.delete, key), expect(None))
        await take(_DELETE_MISSING, partial(client.delete, key))
    if hasattr(client, "cas"):
        key = make_scratch_key()
        await take("create", partial(client.cas, key, None, 1), expect(1))
    for method, arguments in (("add", [1]), ("generate_unique_id", []), ("enqueue", [1])):
        if hasattr(client, method):
            key = make_scratch_key()
            for situation in ("create", "update"):
                await take(situation, partial(getattr(client, method), key, *arguments))
    if hasattr(client, "enqueue") and hasattr(client, "dequeue"):
        await take("drain", partial(drain_queue, client, key))
