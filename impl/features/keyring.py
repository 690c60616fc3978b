"""/v1/operator/keyring: lists and rotates the gossip encryption keys in all pools at once.

Rules (Consul: agent/operator_endpoint.go, agent/consul/internal_endpoint.go)
----------------------------------------------------------------------------
1. A server queries all members of its pools. One server in each other datacenter queries its LAN pool.
2. The operation succeeds only if every member confirms it. Otherwise the error reports the members that
   failed, or how many responded. The operation is idempotent, so the client can repeat it.
"""

from __future__ import annotations

import asyncio
from base64 import b64decode
from collections import Counter
from typing import Annotated, Any

import msgspec

from splitbrain.impl.features.feature import Feature
from splitbrain.impl.gossip import MalformedMessage, PayloadTooLarge, keys
from splitbrain.impl.http.exchange import HttpExchange, Route
from splitbrain.impl.http.response import HttpError, Response
from splitbrain.impl.requests import (
    DEFAULT,
    FailureCode,
    GossipPool,
    Options,
    RequestFailed,
    ServerContext,
    ServerRequest,
)

REQUEST_BYTES_MAX = 64 * 1024
RELAY_FACTOR_MAX = 5


class PoolKeyringResult(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, rename="pascal"):
    """The combined responses of one pool's members to a keyring operation."""

    wan: bool = msgspec.field(name="WAN")
    datacenter: str
    segment: str
    """The network segment. Always empty: segments are a Consul Enterprise feature."""
    messages: dict[str, str] = {}
    """The members' error and status messages, by member name."""
    keys: dict[str, int]
    """The number of members that have each key installed."""
    primary_keys: dict[str, int]
    num_nodes: int
    error: str = ""


class KeyringOperation(ServerRequest[list[PoolKeyringResult]], frozen=True, tag="Internal.KeyringOperation"):
    """A request to list the gossip encryption keys, or to install, remove or switch to one. Any server can
    handle the request."""

    question: str
    """The operation: `keys.LIST`, or one of `keys.CHANGES`."""
    key: bytes = b""
    relay_factor: Annotated[int, msgspec.Meta(ge=0, le=RELAY_FACTOR_MAX)] = 0
    here_only: bool = False
    """Whether to query only the LAN pool of the receiving datacenter."""
    options: Options = DEFAULT
    """The caller's options, with the token that the other datacenters need to authorize the operation."""

    @property
    def has_side_effects(self) -> bool:
        return self.question != keys.LIST

    async def execute(self, server: ServerContext) -> list[PoolKeyringResult]:
        datacenter = server.get_identity().datacenter
        pools = server.pools[:1] if self.here_only else server.pools
        asked = [self._run_in_gossip_pool(pool, datacenter) for pool in reversed(pools)]
        if not self.here_only:
            asked += [self._forward_to_datacenter(server, other) for other in server.list_other_datacenters()]
        return [ring for rings in await asyncio.gather(*asked) for ring in rings]

    async def _run_in_gossip_pool(self, pool: GossipPool, datacenter: str) -> list[PoolKeyringResult]:
        try:
            answers = await pool.send_query_and_collect_responses(
                self.question, keys.encode_keyring_request(self.key), self.relay_factor
            )
        except PayloadTooLarge as too_large:
            raise RequestFailed(str(too_large)) from None
        installed: Counter[str] = Counter()
        primary: Counter[str] = Counter()
        messages, failed = {}, 0
        for name, payload in sorted(answers.payloads.items()):
            try:
                report = keys.decode_keyring_response(payload)
            except MalformedMessage as malformed:
                report = keys.KeyringResponse(False, str(malformed))
            failed += not report.succeeded
            if report.message or not report.succeeded:
                messages[name] = report.message
            installed.update(report.keys)
            primary.update([report.primary])
        error = ""
        if failed:
            # The `tokens` workload matches Consul's "nodes reported".
            error = f"{failed}/{answers.asked} nodes reported failure"
        elif len(answers.payloads) != answers.asked:
            error = f"{len(answers.payloads)}/{answers.asked} nodes reported success"
        ring = PoolKeyringResult(
            wan=pool.name == "wan",
            datacenter=datacenter,
            segment="",
            messages=messages,
            keys=dict(sorted(installed.items())),
            primary_keys=dict(sorted(primary.items())),
            num_nodes=answers.asked,
            error=error,
        )
        return [ring]

    async def _forward_to_datacenter(self, server: ServerContext, datacenter: str) -> list[PoolKeyringResult]:
        there = msgspec.structs.replace(self, here_only=True, options=DEFAULT)
        options = msgspec.structs.replace(self.options, datacenter=datacenter)
        try:
            return (await server.send_request(there, options)).result
        except RequestFailed as error:
            if self.has_side_effects:  # the error may imply no effect, but the local pools were changed
                text = f"{datacenter}: {error}; other datacenters may have made the change"
                raise RequestFailed(text, FailureCode.UNKNOWN) from error
            if error.is_rate_limited:  # a retry would ask all the other pools again
                raise RequestFailed(f"{datacenter}: {error}") from error
            raise


def _format_errors(rings: list[PoolKeyringResult]) -> str:
    """Join the errors that the gossip pools reported into one message, or return "" if there are none.

    The format is Consul's, which comes from the Go library go-multierror.
    """
    errors = []
    for ring in rings:
        if ring.error:
            pool = "WAN" if ring.wan else f"{ring.datacenter} (LAN)"
            errors.append(f"{pool} error: {ring.error}")
            errors += [f"{name}: {message}" for name, message in ring.messages.items()]
    if not errors:
        return ""
    count = "1 error" if len(errors) == 1 else f"{len(errors)} errors"
    return f"{count} occurred:\n" + "".join(f"\t* {error}\n" for error in errors) + "\n"


# --- HTTP


class _KeyBody(msgspec.Struct, frozen=True):
    key: str = msgspec.field(name="Key", default="")


_QUESTIONS = {"GET": keys.LIST, "POST": keys.INSTALL, "PUT": keys.USE, "DELETE": keys.REMOVE}


async def _handle_keyring_request(exchange: HttpExchange) -> Response:
    listing = exchange.method == "GET"
    key = b"" if listing else _parse_key_body(await exchange.read_body(REQUEST_BYTES_MAX))
    operation = KeyringOperation(
        _QUESTIONS[exchange.method],
        key,
        _parse_relay_factor(exchange),
        _parse_local_only_parameter(exchange, listing),
        Options(token=exchange.token),
    )
    rings = (await exchange.send_request(operation, non_blocking=True)).result
    complaint = _format_errors(rings)
    if complaint:
        raise RequestFailed(complaint)
    return exchange.respond_with_json(rings) if listing else Response(200)


def _parse_key_body(body: bytes) -> bytes:
    try:
        return b64decode(msgspec.json.decode(body, type=_KeyBody).key, validate=True)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise HttpError(400, f"Request decode failed: {error}") from None
    except ValueError:
        raise RequestFailed("the key is not in base64") from None


def _parse_relay_factor(exchange: HttpExchange) -> int:
    text = exchange.parameters.get("relay-factor", "") or "0"
    if not text.removeprefix("-").isdecimal():
        raise HttpError(400, f"?relay-factor: {text!r} is not a number")
    if not 0 <= int(text) <= RELAY_FACTOR_MAX:
        raise HttpError(400, "?relay-factor: expected 0 to 5")
    return int(text)


_BOOLEANS: dict[str, bool] = dict.fromkeys(("1", "t", "T", "TRUE", "true", "True"), True) | dict.fromkeys(
    ("", "0", "f", "F", "FALSE", "false", "False"), False
)


def _parse_local_only_parameter(exchange: HttpExchange, listing: bool) -> bool:
    text: Any = exchange.parameters.get("local-only", "")
    if text not in _BOOLEANS:
        raise HttpError(400, f"?local-only: {text!r} is neither true nor false")
    if _BOOLEANS[text] and not listing:
        raise HttpError(400, "?local-only applies only to listing the keys")
    return _BOOLEANS[text]


FEATURE = Feature(
    queries=(KeyringOperation,),
    routes={"/v1/operator/keyring": Route(("GET", "POST", "PUT", "DELETE"), _handle_keyring_request)},
)
