"""Verifies, before a run, that a system file or a client program reports the system's responses correctly.

A wrong path or status would otherwise make every read look like a lost write. The checks use no
faults, so a system that fails them would hardly be worth a run either.
"""

from __future__ import annotations

import asyncio
import itertools
import re
import uuid
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

from splitbrain.harness import limits
from splitbrain.harness.records.masks import mask_variables
from splitbrain.harness.systems import Options, System, format_log_tail
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described.base import DescribedPart
from splitbrain.harness.systems.described.credentials import Credentials
from splitbrain.harness.systems.described.objects import ObjectTrial
from splitbrain.harness.systems.described.responses import UnexpectedResponse, format_json
from splitbrain.harness.systems.readiness import is_running_or_restarting
from splitbrain.harness.systems.support import local_reads
from splitbrain.harness.systems.support.keys import list_scanned_values
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.systems.support.responses import take_response
from splitbrain.harness.systems.waiting import note_waiting
from splitbrain.harness.workload_profile import find_profile
from splitbrain.harness.worlds import Cluster, SetupError

_VALUE, _OTHER = 12, 13
_ATTEMPT_SECONDS = 3.0
_MISTAKE_SECONDS = 5.0
"""How long an unexpected response may last. A node may send one while it starts."""
_POLL_SECONDS = 0.1
_SAMPLE_ATTEMPTS = 3
_MISMATCHES_MAX = 5
"""How often a step may get a wrong result, which an error with a successful status can cause too."""
_WHERE = 'set `value` to where the response has it, or decode = ["json"] if it is stored as text'

_Step = Callable[[Any], Awaitable[None]]


class _Mismatch(SetupError):
    """A step got a result that the file or the client must have misread."""


async def _call_with_note(name: str, method: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
    """Call a client's method, and add the request to any error as a note."""
    try:
        return await method(*arguments)
    except BaseException as error:  # a timeout arrives as a cancellation
        error.add_note(f"{name}({', '.join(map(format_json, arguments))})")
        raise


def _describe_failure(error: Exception) -> str:
    """Return the error's message, and the request that got it."""
    requests = getattr(error, "__notes__", []) or getattr(error.__context__, "__notes__", [])
    return ": ".join([*requests, str(error) or "it does not answer"])


async def verify_client(
    system: System,
    cluster: Cluster,
    options: Options,
    timeout: float,
    credentials: Credentials | None = None,
    skipped: Collection[str] = (),
) -> None:
    """Try each of the client's functions but `skipped`, with keys of its own. Raises SetupError."""

    async def attempt(node: str, methods: Collection[str], step: _Step) -> None:
        async with use_client(await local_reads.open_node_client(system, cluster, options, node)) as client:
            if all(hasattr(client, name) and name not in skipped for name in methods):
                for name in methods:
                    setattr(client, name, partial(_call_with_note, name, getattr(client, name)))
                await step(client)

    has_table = isinstance(system, DescribedPart) and bool(system.description.requests)
    steps = _Steps(system.name if has_table else "the client", credentials, has_table=has_table)
    first, *others = options.client_nodes
    checks = [(first, *one) for one in steps.list_steps(system.promises(options))]
    # Followers may answer differently, for example with a redirection.
    checks += [(node, *checks[number][1:]) for node in others for number in (0, 1)]
    checks.append((first, "write read_local", steps.write_replicated_key))
    local_reads.note_setup_key(cluster, steps.replicated_key)
    replicas = local_reads.list_nodes_with_copies(system, options.split_by_datacenter()[0])
    checks += [(node, "write read_local", steps.read_local_copy) for node in replicas]
    if isinstance(system, DescribedPart) and "lifecycle" in system.promises(options):
        for kind, requests in getattr(system, "lifecycle_requests", {}).items():
            trial = ObjectTrial(kind, requests)
            order = trial.fill, trial.compare, trial.remove, trial.compare
            checks += [(first, "change_object read_object", step) for step in order]
    for node, methods, step in checks:
        await _repeat_until_done(partial(attempt, node, methods.split(), step), cluster, node, timeout)

    async def sample_empty_results(node: str) -> None:
        for methods, step in steps.list_empty_calls():
            for _ in range(_SAMPLE_ATTEMPTS):
                with suppress(Refused, Indeterminate, OSError):
                    await asyncio.wait_for(attempt(node, methods.split(), step), _ATTEMPT_SECONDS)
                    break

    if has_table:
        await asyncio.gather(*map(sample_empty_results, options.client_nodes))


class _Steps:
    """The checks. Each may be repeated, and raises Indeterminate while a write may still become visible."""

    def __init__(self, name: str, credentials: Credentials | None, *, has_table: bool) -> None:
        self._format = partial(format_json, credentials=credentials)
        self._name = name
        self._has_table = has_table
        self._prefix = f"splitbrain_{uuid.uuid4().hex[:8]}_"
        self._key = f"{self._prefix}keys_check"
        self.replicated_key = f"{self._prefix}replicated"
        self._numbers = itertools.count()

    def list_steps(self, workloads: Collection[str]) -> Iterator[tuple[str, _Step]]:
        """Yield each step with the methods that it needs."""
        yield "read", self._read_missing_key
        yield "write", self._write_key
        yield "write read", self._read_written_key
        yield "write scan", self._scan_keys
        if not {"set", "leases"}.isdisjoint(workloads):
            for name in ("before", "past"):  # in the order of keys, because a range may lack either end
                yield "write scan", partial(self._scan_other_prefix, name)
        yield "write cas", self._compare_and_set
        yield "write delete", lambda client: client.delete(self._key)
        yield "write read delete", self._read_deleted_key
        yield "add", self._add_to_counter
        yield "add read_counter_value", self._read_counter
        yield "generate_unique_id", self._generate_ids
        yield "enqueue dequeue", self._dequeue_element
        writes = {find_profile(name).transaction_write for name in workloads}
        if "w" in writes:
            yield "execute_one_shot_transaction", partial(self._execute_transaction, "w", _VALUE)
        if "append" in writes:
            yield "execute_one_shot_transaction", partial(self._execute_transaction, "append", [_VALUE])

    def list_empty_calls(self) -> Iterator[tuple[str, _Step]]:
        """Yield steps that show an HTTP client each kind of empty result, with the methods that they need."""

        def sample(*call: Any) -> _Step:
            async def step(client: Any) -> None:
                if hasattr(client, "sample_empty_result"):  # a client program may replace the table
                    await client.sample_empty_result(*call)

            return step

        for method in ("read", "read_local", "scan", "read_counter_value", "dequeue", "delete"):
            yield method, sample(method, self._make_key() + "_" * (method == "scan"))
        yield "enqueue dequeue", sample("dequeue", f"{self._prefix}queue")
        yield "cas", sample("cas", self._make_key(), _OTHER, _VALUE)
        key = self._make_key()
        yield "write cas", lambda client: client.write(key, _VALUE)
        for wrong in (_OTHER, None):
            yield "write cas", sample("cas", key, wrong, _VALUE)
        yield "write read delete", lambda client: client.write(key, _VALUE)
        yield "write read delete", lambda client: client.delete(key)
        yield "write read delete", sample("read", key)
        yield "write read read_local delete", sample("read_local", key)

    async def write_replicated_key(self, client: Any) -> None:
        await client.write(self.replicated_key, _VALUE)

    async def read_local_copy(self, client: Any) -> None:
        """Check `read_local` on one replica. If it never found a value, all copies would seem equal."""
        unused = await client.read_local(self._make_key())
        self._require("read_local", unused, None, "list that response under `missing`")
        if (found := await client.read_local(self.replicated_key)) is None:
            raise Indeterminate("`read_local` does not find what `write` has written")
        self._require("read_local", found, _VALUE)

    def _fail(self, what: str, remedy: str) -> SetupError:
        return _Mismatch(f"{self._name}: {what}" + f"; {remedy}" * self._has_table)

    def _require(self, method: str, found: Any, expected: Any, remedy: str = _WHERE) -> None:
        if found != expected:
            raise self._fail(
                f"`{method}` returned {self._format(found)} instead of {format_json(expected)}", remedy
            )

    def _make_key(self) -> str:
        return f"{self._prefix}fresh{next(self._numbers)}"

    async def _write_key(self, client: Any) -> None:
        await client.write(self._key, _VALUE)

    async def _add_to_counter(self, client: Any) -> None:
        await client.add(f"{self._prefix}counter", 1)

    async def _explain_absence(self, client: Any, method: str, what: str, write: _Step) -> Indeterminate:
        """Return the error for a `method` that has just found nothing, and write again.

        The write may be late, or its acknowledgement an error. But if the response differs from that for an
        unused key, the system has the value, and the file looks for it in the wrong place.
        """
        message, response = f"`{method}` does not find what {what}", take_response()
        is_misread = False
        if response is not None:
            await getattr(client, method)(self._make_key() + "_" * (method == "scan"))
            is_misread = _mask_keys(take_response() or "") != _mask_keys(response)
        await write(client)
        if is_misread:
            return UnexpectedResponse(f"{self._name}: {message} in the response {response}; {_WHERE}")
        if method in ("read", "scan"):
            message += f" under the key {self._key}"
            message += f" with the prefix {self._key.removesuffix('check')}" * (method == "scan")
        return Indeterminate(message + f"; the response is {response}" * (response is not None))

    async def _read_missing_key(self, client: Any) -> None:
        self._require("read", await client.read(self._make_key()), None, "list that response under `missing`")

    async def _read_written_key(self, client: Any) -> None:
        if (found := await client.read(self._key)) is None:
            raise await self._explain_absence(client, "read", "`write` has written", self._write_key)
        self._require("read", found, _VALUE)

    async def _read_deleted_key(self, client: Any) -> None:
        if (found := await client.read(self._key)) == _VALUE:
            await client.delete(self._key)
            raise Indeterminate("`read` still finds what `delete` has removed")
        self._require("read", found, None, "list that response under `missing`")

    async def _scan_keys(self, client: Any) -> None:
        if not (found := await client.scan(f"{self._prefix}keys_")):
            raise await self._explain_absence(client, "scan", "`write` has written", self._write_key)
        self._require("scan", list_scanned_values(found), [_VALUE])

    async def _scan_other_prefix(self, name: str, client: Any) -> None:
        with suppress(Refused, Indeterminate):  # a system may know no such directory
            if _VALUE in list_scanned_values(await client.scan(f"{self._prefix}{name}_")):
                raise _Mismatch(
                    f"{self._name}: `scan` ignores its prefix: it returned a value for a prefix that no key "
                    "has; it must return only what is stored under keys that start with `prefix`"
                )

    async def _compare_and_set(self, client: Any) -> None:
        key = self._make_key()
        await client.write(key, _VALUE)
        for wrong in (_OTHER, None):
            with suppress(Refused):
                if await client.cas(key, wrong, _OTHER):
                    what = (
                        f"`cas` succeeded although it expected {format_json(wrong)} and the value "
                        f"was {_VALUE}"
                    )
                    raise self._fail(
                        what, "set `mismatch`, or `value` to where the response says true or false"
                    )
        if not await client.cas(key, _VALUE, _OTHER):
            raise UnexpectedResponse(f"{self._name}: `cas` failed although it expected the right value")

    async def _read_counter(self, client: Any) -> None:
        if not await client.read_counter_value(f"{self._prefix}counter"):
            raise await self._explain_absence(
                client, "read_counter_value", "`add` has added", self._add_to_counter
            )

    async def _generate_ids(self, client: Any) -> None:
        first, second = [await client.generate_unique_id(f"{self._prefix}ids") for _ in range(2)]
        if first == second:
            raise self._fail(f"`generate_unique_id` returned {self._format(first)} twice in a row", _WHERE)

    async def _dequeue_element(self, client: Any) -> None:
        queue = f"{self._prefix}queue"
        try:
            element = await client.dequeue(queue)
        except UnexpectedResponse:
            await client.enqueue(queue, _VALUE)  # or the next attempt would only find the queue empty
            raise
        if element is None:  # an earlier attempt may have taken it
            raise await self._explain_absence(
                client, "dequeue", "`enqueue` has added", lambda one: one.enqueue(queue, _VALUE)
            )
        self._require("dequeue", element, _VALUE)

    async def _execute_transaction(self, function: str, expected: Any, client: Any) -> None:
        write = [function, key := self._make_key(), _VALUE]
        found = await client.execute_one_shot_transaction([write, ["r", key, None]])
        self._require("execute_one_shot_transaction", found, [write, ["r", key, expected]])


def _mask_keys(response: str) -> str:
    """Return a response without the keys and numbers that it may repeat. A zero stays, as for a counter."""
    masked = re.sub(r"splitbrain\w*", "", response)
    return mask_variables(re.sub(r"(?<![\w.])0(?![\w.])", "zero", masked))


async def _repeat_until_done(
    attempt: Callable[[], Awaitable[None]], cluster: Cluster, node: str, timeout: float
) -> None:
    loop = asyncio.get_running_loop()
    began = plausible = loop.time()
    mismatches, seconds = 0, _ATTEMPT_SECONDS
    while True:
        try:
            async with asyncio.timeout(seconds):
                return await attempt()
        except _Mismatch:
            if (mismatches := mismatches + 1) >= _MISMATCHES_MAX:
                raise
        except UnexpectedResponse as error:
            if loop.time() - plausible > _MISTAKE_SECONDS:
                raise SetupError(_describe_failure(error)) from error
        except (Refused, Indeterminate, OSError) as error:
            plausible = loop.time()
            note_waiting(f"{node} does not serve: {_describe_failure(error)}")
            if isinstance(error, TimeoutError):  # a step has up to four requests, which may all be slow
                seconds = min(2 * seconds, limits.get_setup_timeout(4 * _ATTEMPT_SECONDS))
            if loop.time() - began > timeout or not is_running_or_restarting(cluster, node):
                why = _describe_failure(error)
                if limits.is_setting_up() and is_running_or_restarting(cluster, node):
                    why += f"; {limits.SETUP_REMEDY}"
                raise SetupError(
                    f"{node} did not become ready: {why}\n{format_log_tail(cluster, node)}"
                ) from error
        await asyncio.sleep(_POLL_SECONDS)
