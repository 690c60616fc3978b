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
_VERB = re.compile(rb"[a-z]{1,16}")
_PREAMBLE = re.compile(rb"\A(?:[\s?]*(?:begin|start|set|savepoint)\b[^;]*;)++(?=[\s?(]*[a-z])")
"""The statements that only prepare for a later one in the same request."""
_NO_TABLE = re.compile(
    rb"\b(?:(?:extract|substring|substr|trim|overlay)\s*\((?:[^()]|\([^()]*\)){0,200}?\bfrom"
    rb"|distinct\s+from|(?:for|key|do|on)\s+update|only|lateral)\b"
)
"""The uses of FROM and UPDATE that no table follows, and the words that may stand before a table."""
_CHANGE = re.compile(rb"[()][\s?]*(?=(?:insert|update|delete|merge)\s)")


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
    code = _NO_TABLE.sub(b" ", _PREAMBLE.sub(b"", _remove_data(sql, is_mysql))).lstrip()
    if (verb := _VERB.search(code)) and verb[0] == b"with":
        change = _CHANGE.search(code)
        code = code[change.end() :] if change else b"select " + code
    return _name_code(code, is_mysql)


def name_statement_as_before(sql: bytes, *, is_mysql: bool = False) -> str:
    """Return the name that 0.4.0 gave to a statement, such as "WITH orders". Stored fault plans have it."""
    return _name_code(_remove_data(sql, is_mysql), is_mysql)


def _remove_data(sql: bytes, is_mysql: bool) -> bytes:
    return (_MYSQL_DATA if is_mysql else _POSTGRES_DATA).sub(lambda found: found[1] or b" ? ", sql).lower()


def _name_code(code: bytes, is_mysql: bool) -> str:
    verb, table = _VERB.search(code), (_MYSQL_TABLE if is_mysql else _POSTGRES_TABLE).search(code)
    return ((verb[0].upper() if verb else b"PING") + (b" " + table[1] if table else b"")).decode()
