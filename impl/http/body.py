"""Decodes JSON request bodies as Go does: names are case-insensitive, null means absent, and unknown fields
fail.

Names may also contain underscores, as they do in configuration files.

    given = await read(exchange, RegisterRequest)
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import Any, TypeVar

import msgspec
from msgspec import inspect

from splitbrain.impl.http.exchange import HttpExchange
from splitbrain.impl.http.response import HttpError

Kind = TypeVar("Kind", bound=msgspec.Struct)

BODY_BYTES_MAX = 1024 * 1024
DEPTH_MAX = 64
"""The nesting limit for free-form fields. A much deeper value could be decoded here, and then overflow the
stack where it is forwarded."""


async def read_json_body(exchange: HttpExchange, kind: type[Kind], *, optional: bool = False) -> Kind:
    """Decode the request's JSON body as the type `kind`. Raises HttpError 400 if the body is invalid.

    All fields of `kind` must have defaults. With `optional`, an empty body is accepted, and gives those
    defaults.
    """
    body = await exchange.read_body(BODY_BYTES_MAX)
    if optional and not body:
        return kind()
    try:
        return decode_json(body, kind)
    except ValueError as error:
        raise HttpError(400, f"Request decode failed: {error}") from None


def decode_json(data: bytes, kind: type[Kind]) -> Kind:
    """Decode JSON bytes as `kind`. Raises ValueError for any invalid input."""
    try:
        value = msgspec.json.decode(data)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise ValueError(str(error)) from error
    return convert_to_struct(value, kind)


def convert_to_struct(value: Any, kind: type[Kind]) -> Kind:
    """Convert a decoded JSON or HCL value to `kind`. Raises ValueError for any invalid input."""
    try:
        made = msgspec.convert(_normalize_field_names(value, _type_info(kind)), kind)
        msgspec.msgpack.encode(made)  # RPC must be able to carry it: numbers are limited to 64 bits
    except (msgspec.MsgspecError, RecursionError, OverflowError) as error:
        raise ValueError(str(error)) from error
    return made


_type_info = cache(inspect.type_info)
"""The cached form of `inspect.type_info`, which takes milliseconds."""


@cache
def _index_fields_by_lowercase_name(kind: type[msgspec.Struct]) -> Mapping[str, tuple[str, inspect.Type]]:
    """Return a struct's encoded field names and types, keyed by the name in lower case."""
    info = _type_info(kind)
    assert isinstance(info, inspect.StructType)
    return {field.encode_name.lower(): (field.encode_name, field.type) for field in info.fields}


def _normalize_field_names(value: Any, kind: inspect.Type) -> Any:
    """Return `value` with its field names spelled as in the struct `kind`, and with null fields removed."""
    match kind, value:
        case inspect.StructType(), dict():
            named = {}
            for name, one in value.items():
                field = _index_fields_by_lowercase_name(kind.cls).get(name.lower().replace("_", ""))
                if field is None:
                    raise ValueError(f"json: unknown field {msgspec.json.encode(name).decode()}")
                if one is not None:
                    named[field[0]] = _normalize_field_names(one, field[1])
            return named
        case ((inspect.ListType() | inspect.VarTupleType()), list()):
            return [_normalize_field_names(one, kind.item_type) for one in value]
        case inspect.DictType(), dict():
            return {name: _normalize_field_names(one, kind.value_type) for name, one in value.items()}
        case inspect.UnionType(), _:
            structs = [
                one for one in kind.types if isinstance(one, inspect.StructType | inspect.VarTupleType)
            ]
            return _normalize_field_names(value, structs[0]) if structs else value
        case inspect.AnyType(), _:
            _check_nesting_depth(value, DEPTH_MAX)
    return value


def _check_nesting_depth(value: Any, levels_left: int) -> None:
    """Raise ValueError if `value` is nested more than `levels_left` levels deep."""
    if isinstance(value, dict | list):
        if not levels_left:
            raise ValueError(f"a value is nested more than {DEPTH_MAX} levels deep")
        for one in value.values() if isinstance(value, dict) else value:
            _check_nesting_depth(one, levels_left - 1)
