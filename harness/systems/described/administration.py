"""The part of a system file that says how an operator works with the system.

Empty output of `version` only causes a warning. The set-up tries neither maintenance nor a change of members,
so a run lists those of their actions that never ran under "not tested" (`unused`).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from splitbrain.harness.systems.described.action_reader import OK_STATUSES, Role, read_actions
from splitbrain.harness.systems.described.actions import Action
from splitbrain.harness.systems.described.commands import COMMAND_PLACEHOLDERS, split_command
from splitbrain.harness.systems.described.deployment import Deployment
from splitbrain.harness.systems.described.reading import Reader

_MAINTENANCE = Role(ok=(*OK_STATUSES, 202))
_CHANGE = Role(values=("member", "member_address"), has_result=False, ok=_MAINTENANCE.ok)


class AdministrationKeys(msgspec.Struct):
    leader: Any = None
    version: Any = None
    maintenance: dict[str, Any] = {}
    membership: dict[str, Any] | None = None


class _MembershipKeys(msgspec.Struct, forbid_unknown_fields=True):
    members: Any
    remove: Any
    join: Any = None
    start_first: bool = False
    arguments: str | None = None
    hand_over: Any = None


@dataclass(frozen=True, slots=True)
class Membership:
    """How a member is added, removed or replaced. Another member gets these actions."""

    members: Sequence[Action]
    """Their result names the members."""
    remove: Sequence[Action]
    join: Sequence[Action]
    starts_first: bool
    """Whether the new member starts before `join`."""
    arguments: Sequence[str]
    """What a new member's command has in addition."""
    hand_over: Sequence[Action] = ()
    """The leader gets these, and must make the member its successor."""


@dataclass(frozen=True, kw_only=True)
class Administration:
    leader: Sequence[Action] | None = None
    version: Sequence[Action] = ()
    maintenance: Mapping[str, Sequence[Action]] = field(default_factory=dict)
    membership: Membership | None = None


def read_administration(reader: Reader, deployment: Deployment) -> Administration:
    top = reader.read_top(AdministrationKeys)
    return Administration(
        leader=None
        if top.leader is None
        else read_actions(reader, top.leader, "leader", Role(keys=("equals",))),
        version=() if top.version is None else read_actions(reader, top.version, "version"),
        maintenance={
            name: read_actions(reader, given, f"maintenance.{name}", _MAINTENANCE)
            for name, given in top.maintenance.items()
        },
        membership=None if top.membership is None else _read_membership(reader, top.membership, deployment),
    )


def _read_membership(reader: Reader, table: Mapping[str, Any], deployment: Deployment) -> Membership:
    given = reader.convert(table, _MembershipKeys, "membership.")
    if reader.content.keys() & {"compose", "manifests"}:
        raise reader.fail("membership", "only a node with a `command` can be wiped and replaced; remove it")
    hit = [name for name, one in deployment.services.items() if {*one.hosts} & {*deployment.node_names}]
    if len(hit) > 1:
        why = f"it would also replace the nodes of other services; list one of {', '.join(hit)} in `services`"
        raise reader.fail("membership", why)
    if given.start_first and given.join is None:
        raise reader.fail("membership.start_first", "it has no effect without `join`")
    join = () if given.join is None else read_actions(reader, given.join, "membership.join", _CHANGE)
    hand_over: Sequence[Action] = ()
    if given.hand_over is not None:
        if "leader" not in reader.content:
            raise reader.fail("membership.hand_over", "the leader performs it, so the file needs [leader]")
        hand_over = read_actions(reader, given.hand_over, "membership.hand_over", _CHANGE)
    arguments: Sequence[str] = ()
    if given.arguments is not None:
        saved = [name for one in join for name in one.save if not given.start_first]
        named = (*reader.content.get("service", ()), *deployment.settings, *reader.shared_names)
        known = (*COMMAND_PLACEHOLDERS, *named, *saved)
        reader.check_placeholders(given.arguments, known, "membership.arguments")
        arguments = split_command(reader, given.arguments, "membership.arguments", is_local=False)
    return Membership(
        read_actions(reader, given.members, "membership.members"),
        read_actions(reader, given.remove, "membership.remove", _CHANGE),
        join,
        given.start_first,
        arguments,
        hand_over,
    )
