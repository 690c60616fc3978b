"""Names a request by its kind, and leaves out its keys and data.

A name that 0.3.0 gave to an HTTP/1 request is a pattern that matches today's, so stored plans keep their aim.
"""

from __future__ import annotations

import re

_NAME_BYTES_MAX = 160
_WORD = re.compile(rb"_?[a-z][a-z_-]{0,23}(?:[A-Z][a-z]{2,15}){0,3}")
_VERSION = rb"v\d{1,2}(?:\.\d{1,2}|(?:alpha|beta)\d?)?"
_PREFIX = re.compile(
    rb"(?:/(?:api|_[a-z]{1,23}))?/[a-z]{1,24}/%s(?![^/])(?:/api(?![^/]))?|(?:/(?:api|%s)(?![^/])){0,2}"
    % (_VERSION, _VERSION)
)
"""What precedes the first collection, such as /api/v2 or /_matrix/client/v3."""
_ROUTE_WORDS_MAX = 3
_GRPC_PATH = re.compile(rb"/[A-Za-z_][\w.]*/[A-Za-z_]\w*")
RPC_PATH = re.compile(rb"(?:/twirp|/api)?/(?:[a-z][a-z0-9_]*\.)+[A-Z][A-Za-z0-9]*/[A-Z][A-Za-z]*\d?")
"""A protobuf service with its package, and a method, as in Connect and Twirp."""

_POSTGRES_DATA = re.compile(
    rb""""(\w+)"|"[^"]*"|'[^'\\]*'|--[^\r\n]*|/\*(?:(?!/\*).)*?\*/|(?:['"]|/\*|\$(?!\d)).*""", re.DOTALL
)
"""Quoted names, strings and comments. Where the end of one is in doubt, this takes all the rest."""
_MYSQL_DATA = re.compile(
    rb"""`(\w+)`|`[^`]*`|"[^"\\]*"|'[^'\\]*'|(?:--(?=\s)|#)[^\n]*|/\*(?!M?!).*?\*/|(?:['"`]|/\*).*""",
    re.DOTALL,
)
_MYSQL_TABLE = re.compile(
    rb"\b(?:from|into|update)\s+(?:(?:low_priority|ignore|table)\s+)*(?:\w+\.)?([a-z_]\w{0,39})"
)
_POSTGRES_TABLE = re.compile(rb"\b(?:from|into|update|^copy)\s+(?:\w+\.)?([a-z_]\w{0,39})")


def name_http_request(method: bytes, path: bytes, *, is_grpc: bool = False) -> str:
    """Return a name such as "POST /orders/*/pay", or "gRPC /shop.Orders/Pay"."""
    path = path.partition(b"?")[0].rstrip(b"/")
    if len(path) <= _NAME_BYTES_MAX:
        if is_grpc and _GRPC_PATH.fullmatch(path):
            return f"gRPC {path.decode()}"
        if RPC_PATH.fullmatch(path):
            return f"{method.decode()} {path.decode()}"
    return f"{method.decode()} {_mask_keys(path).decode() or '/'}"


def _mask_keys(path: bytes) -> bytes:
    """Keep the words of a path in which words and keys alternate."""
    route: bytes = _PREFIX.findall(path)[0]
    if path and not path.startswith(b"/"):
        return b"/*"
    for place, segment in enumerate(path[len(route) :].split(b"/")[1:]):
        is_word = _WORD.fullmatch(segment) is not None
        # A word in a key's place may be a directory, and then all the rest is the user's data.
        if is_word != (place % 2 == 0) or place == 2 * _ROUTE_WORDS_MAX:
            return route.removesuffix(b"/*") + b"/*"
        route += b"/" + segment if is_word else b"/*"
    return route


def name_statement(sql: bytes, *, is_mysql: bool = False) -> str:
    """Return a statement's verb and its first table, such as "INSERT orders"."""
    data, tables = (_MYSQL_DATA, _MYSQL_TABLE) if is_mysql else (_POSTGRES_DATA, _POSTGRES_TABLE)
    code = data.sub(lambda found: found[1] or b" ? ", sql).lower()
    verb, table = re.search(rb"[a-z]{1,16}", code), tables.search(code)
    return ((verb[0].upper() if verb else b"PING") + (b" " + table[1] if table else b"")).decode()
