"""Role-based access control: every node permits exactly what the current roles and permissions allow.

Operations
    assign  {"user", "role"} gives a role to a user
    permit  {"role", "prefix", "modes": "r", "w", "rw" or ""} replaces a role's permission for a key prefix
    remove  {"user", "role"} takes a role from a user; {"user"} or {"role"} alone deletes it for good
    access  of a key, {"user", "mode": "r" or "w"} -> whether the system permitted it
Verifies
    that an access is permitted only if a role of the user may have allowed it at some time during the access,
    and denied only if no role certainly allowed it all that time. At first no user has a role, and no role
    has a permission.
Does not verify
    that accesses which overlap one change agree on when it took effect; that the assignment and the
    permission which explain an access held at the same moment.
Crashed operations
    A crashed change may take effect at any later time, so its value stays possible.
Algorithm and source
    Each assignment and each permission is a regular register: an access sees a value that was not
    overwritten before it began (L. Lamport, "On interprocess communication", 1986).
Complexity
    O(accesses x changes to the roles of their user).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal, NamedTuple

import msgspec

from splitbrain.checkers._common.calls import (
    Anomaly,
    Call,
    add_location_to_errors,
    build_evidence_per_anomaly_kind,
)
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Validity, Verdict


class _AssignRoleArgument(msgspec.Struct):
    user: str
    role: str


class _SetPermissionArgument(msgspec.Struct):
    role: str
    prefix: str
    modes: Literal["r", "w", "rw", ""]


class _AccessRequest(msgspec.Struct):
    user: str
    mode: Literal["r", "w"]


class _AccessAttempt(NamedTuple):
    call: Call
    key: str
    request: _AccessRequest
    is_permitted: bool


class _PermissionChange(NamedTuple):
    """An operation that assigns a role, sets a permission, or removes a user, a role or an assignment.

    `modes` has the access modes ("r" for read, "w" for write) that are allowed after the change. It is "rw"
    for the assignment of a role, and "" for any removal.
    """

    call: Call
    modes: str


_Register = list[_PermissionChange]


class _AcceptableAccessDecisions(NamedTuple):
    """The decisions that a correct system could make for one access: allow it, deny it, or either.

    Either is correct if the access rights were changed concurrently.
    """

    may_allow: bool
    may_deny: bool
    changes: tuple[Call, ...]
    """The changes that the access may have seen."""


@dataclass(frozen=True, slots=True)
class Permissions:
    """Checks that each access was permitted or denied as the user's roles required at the time.

    It reports the first anomaly of each type.
    """

    @property
    def name(self) -> str:
        return "permissions"

    def check(self, history: History) -> Verdict:
        try:
            policy = _PermissionHistory(history)
        except ValueError as error:
            return Verdict(checker=self.name, valid="unknown", summary=f"{error}.")
        evidence = build_evidence_per_anomaly_kind(
            one for access in policy.accesses for one in policy.check_access(access)
        )
        permitted = sum(access.is_permitted for access in policy.accesses)
        denied = len(policy.accesses) - permitted
        valid: Validity = "valid"
        summary = f"{permitted} permitted and {denied} denied accesses agree with the roles and permissions."
        if evidence:
            valid, summary = "invalid", evidence[0].summary
        elif not permitted:  # a system that denies everything would pass
            valid, summary = "unknown", "There is nothing to check: no access was permitted."
        details = {"permitted": permitted, "denied": denied}
        return Verdict(checker=self.name, valid=valid, summary=summary, evidence=evidence, details=details)


class _PermissionHistory:
    """The permission changes and the accesses in a history. Raises ValueError for a malformed operation."""

    def __init__(self, history: History) -> None:
        self.accesses: list[_AccessAttempt] = []
        self._roles: defaultdict[str, dict[str, _Register]] = defaultdict(dict)
        """The assignments, by user and role."""
        self._permissions: defaultdict[str, dict[str, _Register]] = defaultdict(dict)
        """By role and prefix."""
        self._removals: defaultdict[tuple[str, str], _Register] = defaultdict(list)
        """By ("user", name) or ("role", name)."""
        for begun, ended in history.pairs():
            if ended is None or ended.type != "fail":
                with add_location_to_errors(history, begun):
                    self._record_operation(
                        Call(begun, ended if ended is not None and ended.type == "ok" else None)
                    )

    def _record_operation(self, call: Call) -> None:
        argument = call.begun.value
        match call.begun.f:
            case "assign":
                assign = msgspec.convert(argument, _AssignRoleArgument)
                self._roles[assign.user].setdefault(assign.role, []).append(_PermissionChange(call, "rw"))
            case "permit":
                permit = msgspec.convert(argument, _SetPermissionArgument)
                change = _PermissionChange(call, permit.modes)
                self._permissions[permit.role].setdefault(permit.prefix, []).append(change)
            case "remove":
                names = msgspec.convert(argument, dict[Literal["user", "role"], str])
                if len(names) == 2:
                    self._roles[names["user"]].setdefault(names["role"], []).append(
                        _PermissionChange(call, "")
                    )
                else:
                    for subject in names.items():
                        self._removals[subject].append(_PermissionChange(call, ""))
            case "access" if call.ended is not None:
                key, request = (
                    msgspec.convert(call.begun.key, str),
                    msgspec.convert(argument, _AccessRequest),
                )
                self.accesses.append(
                    _AccessAttempt(call, key, request, msgspec.convert(call.ended.value, bool))
                )

    def check_access(self, access: _AccessAttempt) -> Iterator[Anomaly]:
        chains = list(self._iter_acceptable_decisions_per_permission(access))
        verb = "read" if access.request.mode == "r" else "write"
        what = f"{access.request.user} to {verb} {access.key}"
        if access.is_permitted and not any(chain.may_allow for chain in chains):
            changes = [call for chain in chains for call in chain.changes]
            text = f"{access.call} permitted {what}, which none of the user's roles allowed at the time"
            yield Anomaly("unauthorized access", text, (*changes, access.call))
        elif not access.is_permitted and (chain := next((one for one in chains if not one.may_deny), None)):
            grants = " and ".join(map(str, chain.changes))
            text = f"{access.call} did not permit {what}, although {grants} had allowed it"
            yield Anomaly("wrongful denial", text, (*chain.changes, access.call))

    def _iter_acceptable_decisions_per_permission(
        self, access: _AccessAttempt
    ) -> Iterator[_AcceptableAccessDecisions]:
        """Yield what a correct system could decide about `access`, once for each relevant permission.

        A permission is relevant if its prefix matches the key, and its role was ever assigned to the user.

        Each result has two independent flags. `may_allow` is true if a correct system could find that the
        permission grants the access. `may_deny` is true if it could find that the permission does not. Both
        can be true, for example if the permission was revoked concurrently with the access.
        """
        user = access.request.user
        for role, assignment in self._roles[user].items():
            for prefix, permission in self._permissions[role].items():
                if access.key.startswith(prefix):
                    links = [
                        _find_acceptable_access_decisions(self._removals["user", user], "rw", access),
                        _find_acceptable_access_decisions(self._removals["role", role], "rw", access),
                        _find_acceptable_access_decisions(assignment, "", access),
                        _find_acceptable_access_decisions(permission, "", access),
                    ]
                    yield _AcceptableAccessDecisions(
                        all(link.may_allow for link in links),
                        any(link.may_deny for link in links),
                        tuple(call for link in links for call in link.changes),
                    )


def _find_acceptable_access_decisions(
    register: _Register, initial: str, access: _AccessAttempt
) -> _AcceptableAccessDecisions:
    """Work out which decisions on `access` would be correct: allowing it, denying it, or either.

    Only one setting is considered: one role assignment, or one permission. `register` lists the changes to
    that setting, in the order of invocation. `initial` has the access modes that it allowed before the first
    change. If a change is concurrent with the access, both decisions may be correct.
    """
    begun = [change for change in register if change.call.begun.index < access.call.last_index]
    done = [one.call for one in begun if one.call.ended and one.call.last_index < access.call.begun.index]
    overwritten_before = done[-1].begun.index if done else -1
    visible = [one for one in begun if not one.call.ended or one.call.last_index > overwritten_before]
    allows = {access.request.mode in change.modes for change in visible}
    if not done:
        allows.add(access.request.mode in initial)
    return _AcceptableAccessDecisions(
        True in allows, False in allows, tuple(change.call for change in visible)
    )
