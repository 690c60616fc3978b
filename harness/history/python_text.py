"""Translates collections as Python prints them, which pandas and the csv module write into cells."""

from __future__ import annotations

import ast
import json
import re
import warnings
from functools import partial

from splitbrain.harness.history.records import format_truncated_repr

STARTS = ("set()", "frozenset(", "np.")
"""How Python's values start, besides with a bracket or a quote."""

_STRING = r"""(?<![\w\\])'(?:[^'\\\n]|\\.)*+'|(?<!\\)"(?:[^"\\]|\\.)*+["]"""
_TOKEN = re.compile(rf"{_STRING}|\b(None|True|False)\b")
_NEEDS_PARSER = re.compile(r"\{|\w\(|\bnp\.")
_EDN_ONLY = re.compile(r"#|[\[({ ]:")
_NUMPY_SCALAR = re.compile(r"(?:np|numpy)\.(?:u?int[0-9]*|float[0-9]*|str_|bool_?)")
_CONSTANTS = {"None": "nil", "True": "true", "False": "false", "np.True_": "true", "np.False_": "false"}
_PARSED_LENGTH_MAX = 1 << 19
"""Python's parser needs several hundred bytes for each character."""


class _NotAPythonLiteral(Exception):
    """Raised if text that looked like a Python literal turns out not to be one."""


def to_json(text: str) -> str:
    """Rewrite Python's strings and constants in JSON syntax: `['a', None]` becomes `["a", null]`.

    The result is valid JSON only if all its collections are lists and dicts.
    """
    return _TOKEN.sub(partial(_translate_token, null="null"), text)


def to_edn(text: str) -> str:
    """Rewrite a Python literal in EDN syntax: `{1, 2}` becomes `#{1 2}`. Text that is already EDN is kept.

    Raises ValueError for an object that is not a literal, such as a date.
    """
    outline = re.sub(_STRING, "0", text)
    if _NEEDS_PARSER.search(outline) and not _EDN_ONLY.search(outline):
        if len(text) > _PARSED_LENGTH_MAX and "," in outline:
            raise ValueError(
                f"{format_truncated_repr(text)} is too long for a value of Python: write it as JSON"
            )
        try:
            if len(text) <= _PARSED_LENGTH_MAX:
                _parse_expression(outline)  # Python would join the adjacent strings of EDN
                return _format_node_as_edn(_parse_expression(text))
        except (_NotAPythonLiteral, RecursionError):
            pass
    return _TOKEN.sub(partial(_translate_token, null="nil"), text)


def _parse_expression(text: str) -> ast.expr:
    try:
        with warnings.catch_warnings(action="ignore"):
            return ast.parse(text, mode="eval").body
    except (SyntaxError, ValueError, MemoryError):
        raise _NotAPythonLiteral from None


def _format_node_as_edn(node: ast.expr | None) -> str:
    match node:
        case ast.Constant(str(text)):
            return json.dumps(text)  # escaped, so that the parsers see half of a surrogate pair and reject it
        case ast.Constant(int() | float() | None) | ast.UnaryOp(ast.USub(), ast.Constant(int() | float())):
            return _CONSTANTS.get(ast.unparse(node), ast.unparse(node))
        case ast.Attribute() if ast.unparse(node) in _CONSTANTS:
            return _CONSTANTS[ast.unparse(node)]
        case ast.List(items) | ast.Tuple(items):
            return f"[{' '.join(map(_format_node_as_edn, items))}]"
        case ast.Set(items) | ast.Call(ast.Name("set" | "frozenset"), [ast.Set(items)] | ([] as items), []):
            return f"#{{{' '.join(map(_format_node_as_edn, items))}}}"
        case ast.Dict(keys, values):
            pairs = (
                f"{_format_node_as_edn(key)} {_format_node_as_edn(value)}"
                for key, value in zip(keys, values, strict=True)
            )
            return f"{{{' '.join(pairs)}}}"
        case ast.Call(function, [argument], []) if _NUMPY_SCALAR.fullmatch(ast.unparse(function)):
            return _format_node_as_edn(argument)
        case ast.Call(ast.Name() | ast.Attribute()):
            raise ValueError(
                f"{format_truncated_repr(ast.unparse(node))} is an object of Python: write the value as JSON"
            )
    raise _NotAPythonLiteral


def _translate_token(match: re.Match[str], null: str) -> str:
    token = match[0]
    if match[1]:
        return null if token == "None" else token.lower()
    if token[0] == '"':
        return token
    if "\\" not in token and '"' not in token:
        return f'"{token[1:-1]}"'
    try:
        return _format_node_as_edn(_parse_expression(token))
    except _NotAPythonLiteral:
        return token
