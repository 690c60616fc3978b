"""Refuses a history without keys if an unknown field looks like its key.

Checking several objects as one gives a false `invalid`. A field looks like the key if every invocation has
it, its values repeat, and they do not follow from the process, the function or the outcome.
"""

from __future__ import annotations

import re
from typing import Any

import numpy as np

from splitbrain.harness.history import NEMESIS
from splitbrain.harness.history.cells import (
    Column,
    Integers,
)
from splitbrain.harness.history.roles import IGNORABLE_FIELDS, FieldRoles
from splitbrain.harness.history.table import EventTable

_SAMPLE_EVENTS = 10_000
_NO_KEY = re.compile(
    r"seq.*|attempts?|retr(?:y|ies).*|term|epoch|.*time.*|(?:host|server|replica|node|endpoint)(?:id|name)?"
    r"|(?:result|output|response)\..*"
)
_OBJECT = re.compile(r"(?:input\.)?(?:.*key|item|entry|row|path|account|resource|record|doc)(?:id|name)?")
"""Such a field may be the key even if each process keeps to one value."""


def refuse_unrecognised_key_field(fields: FieldRoles, table: EventTable) -> None:
    """Raise BrokenHistory if the events have no key, but an unrecognised field looks like one.

    Ignoring that field would check several objects as one, and report a false violation.
    """
    exempt = {
        *fields.find_unassigned_fields(IGNORABLE_FIELDS),
        *fields.find_unassigned_fields(_NO_KEY),
    }
    names = [name for name in fields.unused if name not in exempt]
    if not names or fields.has_role("key") or not table.key.is_in(None).all():
        return
    # The start shows keys that are used briefly, and the rest shows keys that change seldom.
    count = len(table)
    sample = np.r_[
        : min(count, _SAMPLE_EVENTS),
        _SAMPLE_EVENTS : max(count, _SAMPLE_EVENTS) : count // _SAMPLE_EVENTS | 1,
    ]
    # A transaction has its keys in its value.
    sample = sample[~table.process[sample].is_in(NEMESIS) & ~table.f[sample].is_in("txn")]
    is_invocation = table.type[sample].is_in("invoke")
    begun, ended = sample[is_invocation], sample[~is_invocation]
    maps = {at: fields.records.maps[table.source[at]] for at in sample.tolist()}
    objects = set(fields.find_unassigned_fields(_OBJECT))

    def get_field_values(name: Any, events: Integers) -> list[Any]:
        return [maps[at].get(name) for at in events]

    def is_field_dependent_on_column(name: Any, column: Column, events: Integers) -> bool:
        causes, effects = column[events].tolist(), list(map(str, get_field_values(name, events)))
        return len(set(zip(causes, effects, strict=True))) == len(set(causes)) and len(set(effects)) > 1

    for name in names:
        if not all(type(maps[at].get(name)) in (int, str) for at in begun):
            continue
        distinct = set(get_field_values(name, begun))
        if len(distinct) < 2 or "" in distinct:
            continue
        if name in objects or not (
            len(distinct) > len(begun) * 3 / 4
            or is_field_dependent_on_column(name, table.process, begun)
            or is_field_dependent_on_column(name, table.f, begun)
            or is_field_dependent_on_column(name, table.type, ended)
        ):
            raise fields.build_ambiguous_field_error(table.source[begun[0]], name, "key")
