"""The command-line options for reading histories, shared by `check`, `export` and `elle-py`."""

from __future__ import annotations

import argparse
from collections.abc import Collection

from splitbrain.harness import limits
from splitbrain.harness.history.op import TYPE_CODES
from splitbrain.harness.history.records import ReadOptions
from splitbrain.harness.history.roles import ROLES


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the command-line options for reading a history, such as `--keyed` and `--field`, to the parser.

    The caller must apply `--limit` itself, with `limits.override_limits(arguments.limit)`.
    """
    add = parser.add_argument_group("reading histories (docs/reference/histories.md)").add_argument
    add("--keyed", action="store_true", help="values are [key value] tuples of jepsen.independent")
    add(
        "--field",
        action="append",
        default=[],
        type=_parse_field_option,
        metavar="FIELD=NAME",
        help=f"the file calls a field NAME, as in --field=value=result. Fields: {', '.join(ROLES)}",
    )
    add("--ignore-field", action="append", default=[], metavar="NAME", help="ignore a field of the file")
    add(
        "--function",
        action="append",
        default=[],
        type=_parse_name_mapping,
        metavar="FUNCTION=NAME",
        help="the file calls a function NAME, as in --function=read=lookup or --function=write=1",
    )
    add(
        "--type",
        action="append",
        default=[],
        type=_parse_type_option,
        dest="type_names",
        metavar="TYPE=NAME",
        help=f"the file calls a type or a result NAME, as in --type=ok=done. Types: {', '.join(TYPE_CODES)}",
    )
    add(
        "--missing",
        action="append",
        default=[],
        metavar="WORD",
        help="the file's word for a missing key or an empty queue, as in --missing=-1; '' if the file leaves "
        "such a result out",
    )
    add("--limit", action="append", default=[], metavar="NAME=VALUE", help=limits.OPTION_HELP)


def build_read_options(
    arguments: argparse.Namespace, model_functions: Collection[str] = (), *, is_model_built_in: bool = True
) -> ReadOptions:
    """Build `ReadOptions` from the parsed command-line arguments."""
    fields: dict[str, list[str]] = {}
    for role, name in arguments.field:
        fields.setdefault(role, []).append(name)
    return ReadOptions(
        keyed=arguments.keyed,
        fields=fields,
        ignored=arguments.ignore_field,
        functions={theirs: ours for ours, theirs in arguments.function},
        types={theirs: ours for ours, theirs in arguments.type_names},
        model_functions=model_functions,
        missing=getattr(arguments, "missing", ()),
        is_model_built_in=is_model_built_in,
        initial=str(getattr(arguments, "initial", None) or ""),
    )


def _parse_name_mapping(text: str) -> tuple[str, str]:
    ours, _, theirs = text.partition("=")
    if not ours or not theirs:
        raise argparse.ArgumentTypeError(f"{text!r}: give splitbrain's name, '=' and the name in the file")
    return ours, theirs


def _parse_type_option(text: str) -> tuple[str, str]:
    type_, name = _parse_name_mapping(text)
    if type_ not in TYPE_CODES:
        raise argparse.ArgumentTypeError(f"{text!r}: the name before '=' is one of {', '.join(TYPE_CODES)}")
    return type_, name


def _parse_field_option(text: str) -> tuple[str, str]:
    role, name = _parse_name_mapping(text)
    if role not in ROLES:
        raise argparse.ArgumentTypeError(f"{text!r}: the name before '=' is one of {', '.join(ROLES)}")
    return role, name
