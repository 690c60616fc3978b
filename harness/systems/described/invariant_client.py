"""Performs the operations and checks of a system file's invariant, and tries each before a run."""

from __future__ import annotations

import itertools
import re
import secrets
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Literal

from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described.actions import Call, Command, has_placeholder
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.systems.described.http import TableClient
from splitbrain.harness.systems.described.invariant import Invariant
from splitbrain.harness.systems.described.load import Counts, Load
from splitbrain.harness.systems.described.responses import UnexpectedResponse, format_json
from splitbrain.harness.systems.described.setup import repeat_until_done
from splitbrain.harness.systems.support.queries import use_client

FIRST_IDS = range(100_000_000, 800_000_000, 1000)
"""Where a run's IDs may start. Nine digits fit a 32-bit column, and differ from serial numbers and times."""
TRICKLE_IDS = range(849_900_000, 850_000_000)
"""The IDs of the operations that keep an application busy while the run waits for late work."""
FINAL_IDS = range(850_000_000, 900_000_000, 1000)
"""Where the IDs may start of the last operations, which must make a count grow."""
PROBE_IDS = range(900_000_000, 1_000_000_000)
"""The IDs of requests that only find out whether the application serves."""
GROUP_SIZE = 10
"""How many consecutive IDs share a `{group}`. That has eight digits, so it is not taken for an ID."""

_ID = re.compile(r"(?<![0-9])(?<![0-9]\.)[1-9][0-9]{8}(?![0-9])")
_COUNT = re.compile(r"-?[0-9]{1,30}(\.[0-9]+)?")
_ATTEMPT_SECONDS = 10.0
_MISTAKE_SECONDS = 15.0
"""How long a wrong result may last in the set-up, besides `within`. A migration may still be running."""


def find_ids(row: str) -> list[int]:
    """Return the different numbers in a row that have the form of an ID."""
    return sorted(set(map(int, _ID.findall(row))))


def parse_count(rows: Sequence[str]) -> int | float | None:
    """Return the number that is the only row, or None. A missing key and a sum of no rows count as 0."""
    text = "\n".join(rows).strip()
    if text.lower() in ("", "null"):
        return 0
    if (match := _COUNT.fullmatch(text)) is None:
        return None
    return float(text) if match[1] else int(text)


class InvariantClient:
    """A client of one node. Its methods raise Refused or Indeterminate."""

    def __init__(self, description: Description, http: TableClient, load: Load | None = None) -> None:
        assert description.invariant is not None
        self.file = description.file
        self._invariant = description.invariant
        self._http = http
        self.load = load

    async def close(self) -> None:
        await self._http.close()

    async def submit(self, operation: str, identifier: int) -> Literal["declined", "partly declined"] | None:
        """Perform the operation's actions in turn, up to a `conflict`. Return None if there was none."""
        actions = self._invariant.submissions[operation]
        reply = await self._http.submit(actions, {"id": identifier, "group": identifier // GROUP_SIZE})
        if reply.meaning != "conflict":
            return None
        earlier = itertools.takewhile(lambda one: one is not reply.action, actions)
        return "partly declined" if has_placeholder(earlier, "id") else "declined"

    async def connect(self) -> None:
        """Check that the node takes connections, which is all that a file without operations can ask."""
        await self._http.connect()

    async def read_counts(self) -> Counts:
        """Return the results of the checks that must grow."""
        names = [name for name, one in self._invariant.checks.items() if one.expect == "growth"]
        return {name: parse_count(await self.run_check(name)) or 0 for name in names}

    async def run_check(self, name: str, replica: str = "") -> list[str]:
        """Return the rows of a check's result. Raises SetupError if its service or program is unknown."""
        check, place = self._invariant.checks[name], f"{self.file}: checks.{name}"
        try:
            rows = await self._http.fetch_rows(check.address_actions(replica) if replica else check.actions)
        except Indeterminate as error:
            if error.status and isinstance(check.actions[-1], Command):  # such as a mistake in a query
                raise UnexpectedResponse(str(error), status=error.status) from error
            raise
        if check.expect == "growth" and parse_count(rows) is None:
            shown = format_json([*map(self._invariant.credentials.hide, rows)])
            raise UnexpectedResponse(
                f"{place}: it returns {shown}; with `grows`, it must return one number, without a header"
            )
        return rows


async def verify_invariant(
    invariant: Invariant,
    open_client: Callable[[], InvariantClient],
    timeout: float,
    replicas: Mapping[str, Sequence[str]] | None = None,
) -> None:
    """Try each operation and check, so that a wrong file is not taken for a bug. Raises SetupError.

    `replicas` has the hosts that each check is required on.
    """
    steps, patience = _SetupSteps(invariant), _MISTAKE_SECONDS + invariant.within_seconds

    async def repeat(key: str, step: Callable[[InvariantClient], Awaitable[None]], seconds: float) -> None:
        async def attempt() -> None:
            async with use_client(open_client(), _ATTEMPT_SECONDS) as client:
                await step(client)

        await repeat_until_done(f"{invariant.file}: {key}", attempt, max(timeout, seconds), seconds)

    async def try_checks() -> None:
        for name in invariant.checks:
            for replica in (replicas or {}).get(name) or [""]:
                key = f"checks.{name} on {replica}" if replica else f"checks.{name}"
                await repeat(key, partial(steps.try_check, name, replica), patience)

    for name in invariant.operations:
        await repeat(f"operations.{name}", partial(steps.submit, name), _MISTAKE_SECONDS)
    await try_checks()
    for name, deletion in invariant.deletions.items():
        await repeat(f"operations.{name}", partial(steps.delete, name), _MISTAKE_SECONDS)
        await repeat(
            f"operations.{deletion.creator}", partial(steps.submit, deletion.creator), _MISTAKE_SECONDS
        )
        await try_checks()


class _SetupSteps:
    """The steps of `verify_invariant`. Each may be repeated, and raises Indeterminate if workers may lag."""

    def __init__(self, invariant: Invariant) -> None:
        self._invariant = invariant
        self._sent: dict[str, set[int]] = {}
        """The IDs that each operation has got, whatever its outcome."""
        self._listed: dict[str, set[int]] = {name: set() for name in invariant.checks}
        """The IDs that each check has ever listed."""
        self._deleted: dict[int, str] = {}

    async def submit(self, name: str, client: InvariantClient) -> None:
        if name in self._invariant.deletions:
            await self.delete(name, client)
            return
        self._sent.setdefault(name, set()).add(identifier := secrets.choice(PROBE_IDS))
        is_listed = any(name in check.operations for check in self._invariant.checks.values())
        if await client.submit(name, identifier) and is_listed:
            raise UnexpectedResponse(
                f"{client.file}: operations.{name}: each response is a `conflict`, so its checks cannot be "
                "tried; let it create its own resource, named with {group}"
            )

    async def delete(self, name: str, client: InvariantClient) -> None:
        """Delete an ID that a check lists, so that the deletion cannot overtake the creation."""
        invariant, creator = self._invariant, self._invariant.deletions[name].creator
        listing = next(key for key, check in invariant.checks.items() if name in check.gone)
        used = set[int]().union(*(self._sent.get(other, ()) for other in invariant.deletions))
        listed = {*find_ids("\n".join(await client.run_check(listing)))}
        if not (candidates := (self._sent[creator] & listed) - used):
            await self.submit(creator, client)
            raise Indeterminate(f"checks.{listing} lists no ID of {creator} that it could delete")
        self._sent.setdefault(name, set()).add(identifier := min(candidates))
        try:
            if await client.submit(name, identifier):
                raise UnexpectedResponse(
                    f"{client.file}: operations.{name}: it gets a `conflict` for an ID that checks.{listing} "
                    f"lists; it must send {{id}} as {creator} does"
                )
        except (Refused, Indeterminate):
            await self.submit(creator, client)  # for the next attempt
            raise
        self._deleted[identifier] = name

    async def try_check(self, name: str, replica: str, client: InvariantClient) -> None:
        check, rows = self._invariant.checks[name], await client.run_check(name, replica)
        listed, sent = {*find_ids("\n".join(rows))}, set[int]().union(*self._sent.values())
        self._listed[name] |= listed
        # Rows about these operations are unfinished work or a real violation, which the run tells apart.
        if check.expect == "nothing" and (foreign := [row for row in rows if sent.isdisjoint(find_ids(row))]):
            raise UnexpectedResponse(
                f"{client.file}: checks.{name}: it returns {self._format_rows(foreign)} before any fault; it "
                "must return only violations, without a header or a count"
            )
        for operation in check.operations:
            if operation in self._sent and listed.isdisjoint(self._sent[operation]):
                if check.expect in ("at most once", "any number"):  # the first may have been dropped
                    await self.submit(operation, client)
                raise Indeterminate(  # the workers may still be starting
                    f"it returns {self._format_rows(rows)}, without the ID of an acknowledged {operation}"
                    + (self._suggest_id_field(operation) if rows else "")
                )
        self._check_deleted_ids(name, listed)

    def _check_deleted_ids(self, name: str, listed: set[int]) -> None:
        check, place = self._invariant.checks[name], f"{self._invariant.file}: checks.{name}"
        vanished = self._listed[name] - listed if check.expect in ("exactly once", "at least once") else set()
        for identifier, deletion in self._deleted.items():
            if deletion in check.gone and identifier in listed:
                raise UnexpectedResponse(
                    f"{place}: it still lists {identifier} after an acknowledged {deletion}, before any "
                    f"fault; {deletion} must delete that ID, and the check must leave out deleted rows"
                    + self._suggest_id_field(deletion)
                )
            if deletion not in check.gone and identifier in vanished:
                raise UnexpectedResponse(
                    f'{place}: {deletion} takes IDs out of this listing; add gone = "{deletion}" to the check'
                )

    def _suggest_id_field(self, operation: str) -> str:
        if any(isinstance(action, Call) for action in self._invariant.submissions[operation]):
            return (
                "; the client program gets the ID as `operation_id`, whereas `id` only numbers its requests"
            )
        return ""

    def _format_rows(self, rows: Sequence[str]) -> str:
        return format_json([*map(self._invariant.credentials.hide, rows)])
