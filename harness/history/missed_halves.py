"""Refuses a history whose compare-and-sets have their old and new values in unrecognised fields."""

from __future__ import annotations

import re
from typing import Any

from splitbrain.harness.history.records import format_field_list
from splitbrain.harness.history.roles import IGNORABLE_FIELDS, FieldRoles, normalize_name
from splitbrain.harness.history.table import EventTable

_NAMES = {
    "old": re.compile(r"(?:input\.)?(?:from|old|prev|expect|before|compare|cmp|current)\w*"),
    "new": re.compile(r"(?:input\.)?(?:to|new|next|after|update|swap|set|desired)(?:value|val)?"),
}


def refuse_unrecognised_halves_of_cas(fields: FieldRoles, table: EventTable) -> None:
    """Raise BrokenHistory if fields without a role seem to complete each cas. It names the options."""
    is_cas = table.f.is_in("cas")
    if not fields.unused or not is_cas.any():
        return
    values = table.value[is_cas]
    lacking = [role for role in _NAMES if not fields.has_role(role)]
    if len(lacking) == len(_NAMES) and values.test(lambda one: isinstance(one, list | dict)).any():
        return
    records, unused = (
        fields.records,
        set(fields.unused) - set(fields.find_unassigned_fields(IGNORABLE_FIELDS)),
    )
    found = dict(records.find_fields(table.source[is_cas], unused, _may_be_value))
    chosen = {
        role: name for role in lacking for name in found if _NAMES[role].fullmatch(normalize_name(name))
    }
    if len(chosen) < len(lacking) == len(_NAMES) and values.is_in(None, False, True).all():
        general = dict(records.find_fields(table.source[~is_cas], found, _may_be_value))
        others = [name for name in found if name not in general and name not in chosen.values()]
        open_roles = [role for role in lacking if role not in chosen]
        if len(others) == len(open_roles):  # the old value comes first, as in a call
            chosen |= zip(open_roles, others, strict=True)
    if chosen:
        shown = {role: format_field_list([chosen[role]]) for role in lacking if role in chosen}
        raise records.make_error_at(
            min(found[name] for name in chosen.values()),
            f"a cas needs an old and a new value, and unknown fields may hold them: pass "
            f"{' '.join(f'--field={role}={name}' for role, name in shown.items())} if they do, or "
            f"{' '.join(f'--ignore-field={name}' for name in shown.values())}",
        )


def _may_be_value(_: Any, cell: Any) -> bool:
    return str(cell).lower() not in ("", "none", "true", "false")
