"""Performs a workload's operations with the rows of a system file's `[http]`, and reads listings.

Rules
-----
1. A response that the file does not list has an unknown outcome, and so has one without the expected value.
2. An action is sent to another node only after a response that the file lists under `redirect`, which says
   that it had no effect. `read_local` never is, and passes no proxy.
3. Keys have no slashes, because many routers reject or decode `%2F`.
4. An error in the body outweighs a successful status (`doubts`), unless the file lists that body.
5. All pages of a listing come from one node. A part of a listing is never a result.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, TypeVar

import msgspec

from splitbrain.harness.systems.clients import ErrorCode, Refused
from splitbrain.harness.systems.described import doubts, pages, truncation
from splitbrain.harness.systems.described.actions import Action, Call, Command, Request
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.systems.described.performer import Performer, Values, find_named_node, list_hosts
from splitbrain.harness.systems.described.responses import (
    HEADER,
    MISSING,
    TEXT_PREFIXES,
    Reply,
    UnexpectedResponse,
    follow_path,
    split_rows,
)
from splitbrain.harness.systems.described.traffic import ARGUMENTS
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.systems.support.responses import note_server
from splitbrain.harness.systems.support.streams import open_stream
from splitbrain.harness.worlds import SetupError

_Page = TypeVar("_Page")

_EMPTY_RESULTS: Mapping[str, Any] = {
    "read": None,
    "read_local": None,
    "dequeue": None,
    "scan": {},
    "read_counter_value": 0,
    "cas": False,
}
"""What a method returns if the response has no value. The other methods need one."""
_RESULT_TYPES: Mapping[str, tuple[type, ...] | type] = {
    "cas": bool,
    "scan": (dict, list),
    "read_counter_value": int,
    "execute_one_shot_transaction": list,
}
_WITHOUT_RESULT = ("write", "delete", "add", "enqueue")
_CUT_SECONDS = 2.0
"""How long listings must stop at one size before that counts as a page limit."""
_READERS = 4
"""How many keys of a listing are read at a time."""
_PAGING_REMEDY = "raise the limit in the request, or set `next` to where the response names the next page"


class TableClient:
    """A client of one node. It has a method for each row of the file's `[http]` table."""

    def __init__(
        self, description: Description, performer: Performer, node: str, turns: Iterator[int]
    ) -> None:
        """`turns` is a counter that all clients share, so that they do not all try the same node first."""
        self._description = description
        self._performer = performer
        self._context = performer.context
        self._node = node
        self._turns = turns
        self._last_server: str | None = None
        self._program: Any = None
        for name in description.requests.keys() - {"create"}:
            setattr(self, name, self._make_method(name))

    async def close(self) -> None:
        await self._performer.close()
        if self._program is not None:
            await self._program.close()

    def add_functions(self, program: Any, names: Sequence[str]) -> None:
        """Offer these functions of a client program too. They get the keys that the rows get."""

        async def perform(name: str, *arguments: Any, **keywords: Any) -> Any:
            return await getattr(program, name)(*map(_flatten_key, arguments), **keywords)

        self._program = program
        for name in names:
            setattr(self, name, partial(perform, name) if name in ARGUMENTS else getattr(program, name))

    def _make_method(self, name: str) -> Callable[..., Awaitable[Any]]:
        async def perform(*arguments: Any) -> Any:
            actions, values = self._prepare(name, arguments)
            if name == "scan":
                return await self._scan(actions, values["prefix"])
            result = self._interpret(name, values, await self._send_row(name, actions, values))
            if name == "write" and "scan" in self._description.requests:
                self._context.listings.written[values["key"]] = values["value"]
            return result

        return perform

    def _prepare(self, name: str, arguments: Sequence[Any]) -> tuple[Sequence[Action], dict[str, Any]]:
        """Return the actions for a call of a client method, and the values of their placeholders."""
        values = dict(zip(ARGUMENTS[name], map(_flatten_key, arguments), strict=True))
        is_creation = name == "cas" and values["old"] is None and "create" in self._description.requests
        return self._description.requests["create" if is_creation else name], values

    def _interpret(self, name: str, values: Values, reply: Reply) -> Any:
        """Return the result of the client method `name`. Raises Refused or UnexpectedResponse."""
        result = _convert_reply(name, reply)
        self._context.doubts.check_result(name, values, reply, result, may_be_empty=name in _EMPTY_RESULTS)
        return result

    async def sample_empty_result(self, name: str, *arguments: Any) -> None:
        """Learn the shape of the response to a call that finds nothing. Raises Refused or Indeterminate."""
        if name not in self._description.requests:  # it is a function of the client program
            return
        actions, values = self._prepare(name, arguments)
        key, replies = str(values[ARGUMENTS[name][0]]), []
        for _ in range(doubts.SAMPLES_MAX if actions[-1].value or name == "delete" else 0):
            reply = await self._send_row(name, actions, {"cursor": "", **values})
            if not _convert_reply(name, reply):
                replies.append(reply)
                if self._context.doubts.has_enough_samples(key, replies):
                    break
        if replies:
            self._context.doubts.learn_empty_result(key, replies)

    # --- Listings

    async def _scan(self, actions: Sequence[Action], prefix: str) -> dict[str, Any]:
        """Return a whole listing. Raises SetupError if the system keeps cutting it off at one size."""
        listings = self._context.listings
        acknowledged = len(listings.written)
        found = await self._read_pages(actions, prefix)
        key = listings.find_key_beyond_limit(prefix, found.values(), acknowledged)
        # A lost element is not listed under its own key either, and a late one makes the listing grow.
        if (
            key is None
            or listings.written[key] not in (await self._read_pages(actions, key)).values()
            or len(await self._read_pages(actions, prefix)) != len(found)
        ):
            return found
        now = asyncio.get_running_loop().time()
        is_lasting = now - listings.first_cut.setdefault(len(found), now) >= _CUT_SECONDS
        raise (SetupError if is_lasting else UnexpectedResponse)(
            f"{actions[-1].place}: listings stop at {len(found)} items although the system has more, which "
            f"looks like a page limit; {_PAGING_REMEDY}"
        )

    async def _read_pages(self, actions: Sequence[Action], prefix: str) -> dict[str, Any]:
        values: dict[str, object] = {"prefix": prefix}
        found: dict[str, Any] = {}
        earlier: set[str] = set()
        listing = await self._fetch_pages(actions, values, partial(self._interpret, "scan", values))
        if (each := actions[-1].each) is not None:
            keys = [key for page in listing for key in page]
            if not any(one.has_placeholder("prefix") for one in actions):
                keys = [key for key in keys if prefix in key]  # a key may come with its directory
            return await self._read_each(each, keys, values)
        for number, page in enumerate(listing):
            for key, one in page.items():
                if repr(one) not in earlier:
                    found[f"{number}:{key}" if key in found else key] = one
            # A concurrent write can push an item onto the next page, which does not make it a duplicate.
            earlier.update(map(repr, page.values()))
        return found

    async def _read_each(self, action: Action, keys: Sequence[str], values: Values) -> dict[str, Any]:
        """Return the values of the listed keys, without those that are `missing`. All reads must succeed."""
        found: dict[str, Any] = dict.fromkeys(keys)
        unread = iter([*found])

        async def read() -> None:
            performer = Performer(self._performer.cluster, self._context)
            async with use_client(
                TableClient(self._description, performer, self._node, self._turns)
            ) as client:
                for key in unread:
                    own = {"key": key, **values}
                    reply = await client._send_in_turn([action], own)
                    found[key] = client._interpret("read", own, reply)
                    if found[key] is None and reply.meaning != "missing":  # no sample shows an empty result
                        raise reply.doubt(
                            f"the listed key has no value in {reply.describe()}; if the key is certainly "
                            "absent, list that response under `missing`"
                        )

        readers = [asyncio.create_task(read()) for _ in keys[:_READERS]]
        try:
            await asyncio.gather(*readers)
        finally:
            for task in readers:
                task.cancel()
            await asyncio.gather(*readers, return_exceptions=True)
        return {key: one for key, one in found.items() if one is not None}

    async def _fetch_pages(
        self, actions: Sequence[Action], values: dict[str, object], convert: Callable[[Reply], _Page]
    ) -> list[_Page]:
        values.setdefault("cursor", "")
        reply = await self._send_in_turn(actions, values)
        found, visited = [convert(reply)], set[str]()
        while (following := _find_next_page(reply)) is not None:
            action, shown = reply.action, reply.describe_value(following)
            if following in visited:
                if not found[-1]:  # some systems repeat the last cursor at the end
                    break
                raise reply.doubt(f"the next page is {shown} again")
            visited.add(following)
            if action.has_placeholder("cursor"):
                values["cursor"] = following
            else:
                assert isinstance(action, Request)
                try:
                    action = replace(action, path=pages.resolve_link(reply.response.path, following))
                except ValueError:
                    raise reply.doubt(f"{shown} is no link") from None
            reply = await self._send(
                self._node if reply.node == self._description.via else reply.node, action, values
            )
            if reply.meaning == "missing":  # the cursor may have expired
                raise reply.doubt(f"the page {shown} is missing")
            found.append(convert(reply))
        return found

    async def fetch_rows(self, actions: Sequence[Action]) -> list[str]:
        """Perform a check, and return the rows of all its pages."""

        def convert(reply: Reply) -> list[str]:
            if reply.meaning != "ok":
                raise reply.refuse()
            if _has_lines(reply):
                return split_rows(reply.response.text())
            self._context.doubts.check_success(reply)
            value = reply.extract_rows()
            if value and isinstance(value, dict):
                raise reply.doubt(f"{reply.describe_value(value)} is no list; set `value`")
            return [] if value in (MISSING, None, {}) else split_rows(value)

        listing = await self._fetch_pages(actions, {}, convert)
        rows, distinct = [row for page in listing for row in page], pages.merge_pages(listing)
        # A worker's write can push a row onto the next page. A real repetition is there the next time too.
        if rows != distinct and listing != await self._fetch_pages(actions, {}, convert):
            return distinct
        if pages.has_inclusive_cursor(listing):
            raise UnexpectedResponse(
                f"{actions[-1].place}: each page begins with the last row of the one before, so repetitions "
                "cannot be counted; ask for one large page, or use a `command`"
            )
        return rows

    # --- Sending

    async def submit(self, actions: Sequence[Action], values: Values) -> Reply:
        """Perform the actions of an operation, and return the last reply, which is `ok` or a `conflict`."""
        reply = await self._send_in_turn(actions, known := dict(values))
        if reply.meaning == "ok":
            self._context.doubts.check_success(reply, known)
        return reply

    async def connect(self) -> None:
        """Check that the node listens, and that it answers at all if it is known to speak HTTP."""
        description, cluster = self._description, self._performer.cluster
        host, port = description.via or self._node, description.port
        if port is None:
            if not cluster.is_process_running(host):
                raise Refused(f"{host} does not run", code=ErrorCode.NO_CONNECTION)
        elif requests := [
            action
            for action in description.actions
            if isinstance(action, Request) and action.port == port and not action.service
        ]:
            async with use_client(self._performer.create_http_client(requests[0], host, host)) as client:
                await client.request("OPTIONS", "/")  # the kernel accepts a connection to a paused process
        else:
            (await open_stream(cluster, host, port))[1].close()

    async def _send_row(self, name: str, actions: Sequence[Action], values: dict[str, object]) -> Reply:
        if name != "read_local":
            return await self._send_in_turn(actions, values)
        return await self._performer.run_in_turn(
            actions, values, lambda action, known: self._performer.send(action, self._node, known)
        )

    async def _send_in_turn(self, actions: Sequence[Action], values: dict[str, object]) -> Reply:
        async def send(action: Action, known: dict[str, object]) -> Reply:
            reply = await self._send_following_redirects(action, known)
            if action is not actions[-1] and reply.meaning == "ok":  # the caller judges the last one
                self._context.doubts.check_success(reply, known)
            return reply

        return await self._performer.run_in_turn(actions, values, send)

    async def _send_following_redirects(self, action: Action, values: dict[str, object]) -> Reply:
        reply = await self._send(self._node, action, values)
        for node in self._list_other_nodes(reply) if reply.meaning == "redirect" else ():
            try:
                reply = await self._send(node, action, values)
            except Refused:  # the request was not sent
                continue
            if reply.meaning != "redirect":
                self._last_server = node
                note_server(node)
                break
        return reply

    def _list_other_nodes(self, redirection: Reply) -> Sequence[str]:
        """Return the nodes to try: the one that the response names, the last one that served, and the
        rest."""
        cluster, service = self._performer.cluster, redirection.action.service
        hosts: Sequence[str] = cluster.nodes
        if services := [service] if service else self._description.requests_to:
            hosts = [host for one in services for host in list_hosts(cluster, one)]
        others = [node for node in hosts if node != redirection.node != self._description.via]
        turn = next(self._turns) % max(1, len(others))
        location = redirection.response.headers.get("location", "")
        named = find_named_node(cluster, location.partition("//")[2].split("/")[0])
        return sorted(
            others[turn:] + others[:turn], key=lambda node: (node != named, node != self._last_server)
        )

    async def _send(self, node: str, action: Action, values: dict[str, object]) -> Reply:
        exits = truncation.count_exits(self._performer.cluster)
        reply = await self._performer.send(action, node, values, self._description.via)
        await truncation.check_body_is_whole(reply, self._performer.cluster, exits)
        return reply


def _flatten_key(argument: Any) -> Any:
    return argument.replace("/", "_") if isinstance(argument, str) else argument


def _has_lines(reply: Reply) -> bool:
    """Return whether a response is a command's output that lists one item on each line."""
    action = reply.action
    is_plain = isinstance(action, Command) and not (action.value or action.decode)
    return is_plain and bool(reply.response.text()) and not isinstance(reply.extract_value(), list)


def _find_next_page(reply: Reply) -> str | None:
    """Return the cursor or link of the next page, or None. Raises SetupError if a page is out of reach."""
    action, body, headers = reply.action, reply.response.parse_json_or_none(), reply.response.headers
    if not action.next:
        following = pages.find_next_link(headers.get("link", ""))
        if not following and (name := pages.find_paging_header(headers)):
            raise SetupError(
                f'{action.place}: the response is one page of a longer listing; add next = "{HEADER}{name}"'
            )
    elif action.next.startswith(TEXT_PREFIXES):
        following = next(map(reply.unescape, reply.find_texts(action.next)), None)
    else:
        try:
            following = follow_path(body, reply.list_steps(action.next))
        except (LookupError, TypeError, ValueError):
            following = None
    if following and following != "0":
        return str(following)
    if pages.has_more_items(body, reply.list_steps(action.value)) and not _has_lines(reply):
        raise SetupError(f"{action.place}: the response is one page of a longer listing; {_PAGING_REMEDY}")
    return None


def _convert_reply(name: str, reply: Reply) -> Any:
    """Return the result of the client method `name`. Raises Refused or UnexpectedResponse."""
    action, meaning = reply.action, reply.meaning
    if meaning in ("fail", "redirect"):
        raise reply.refuse()
    if name in _WITHOUT_RESULT:
        return None
    if name == "cas" and (meaning == "mismatch" or (action.value is None and not isinstance(action, Call))):
        return meaning == "ok" and reply.response.text() != "false"  # some systems answer `false` with 200
    extract = reply.extract_rows if name == "scan" else reply.extract_value
    value = MISSING if meaning == "missing" else extract()
    if value is MISSING or value is None:
        if name in _EMPTY_RESULTS and not (name == "cas" and action.value is None):
            return _EMPTY_RESULTS[name]
        raise reply.doubt(f"no value in {reply.describe()}")
    if name == "scan" and action.each:
        return dict.fromkeys(value if isinstance(value, dict) else split_rows(value))
    if name == "scan" and _has_lines(reply) and not isinstance(value, dict):
        with suppress(msgspec.DecodeError):
            value = [*map(msgspec.json.decode, split_rows(reply.response.text()))]
    if not isinstance(value, _RESULT_TYPES.get(name, object)):
        raise reply.doubt(f"{name} cannot return {reply.describe_value(value)}; set `value` or `decode`")
    if name == "scan" and isinstance(value, list):  # the workload `set` needs only the values
        return {str(number): one for number, one in enumerate(value)}
    return value
