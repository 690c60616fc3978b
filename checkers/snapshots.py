"""Checks saved and restored snapshots.

A `write` replaces the whole state with one that has a unique number. `read` returns the state's number and
index, and `save` the number in a new archive. Both return a text if the state is a mixture. `restore` takes
the number of an archive. `damage` returns whether a damaged archive was accepted, and `watch` whether a
blocking query slept through a change.

Verifies
    that the state is a linearizable register, where a save is a read and a restore is a write. So an archive
    has every write acknowledged before it, and a restore brings back exactly its state. Also that indexes
    never fall, that an index belongs to one state, that damaged archives are refused, and that a restore
    wakes blocking queries.

Does not verify
    other data than keys. `replicas` compares the servers' copies.

Algorithm and source
    `linearizability` on the renamed operations. Consul's API documentation, "Snapshot".

Complexity
    That of the search for one register.
"""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from splitbrain.checkers._common.findings import RuleResults
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.support.terminal import inflect
from splitbrain.harness.verdict import Verdict

_AS_REGISTER = {"read": "read", "save": "read", "write": "write", "restore": "write"}


@dataclass(frozen=True, slots=True)
class Snapshots:
    """Checks that saves and restores are atomic, and that indexes and blocking queries follow them."""

    @property
    def name(self) -> str:
        return "snapshots"

    def check(self, history: History) -> Verdict:
        own = _check_single_operations(history).build_verdict(self.name, ("mixed-state",))
        if own.valid != "valid":
            return own
        register = Linearizable("cas-register").check(History(map(_convert_to_register_event, history.ops)))
        restores = sum(op.f == "restore" and op.type == "ok" for op in history.ops)
        if register.valid != "valid":
            return replace(
                register,
                checker=self.name,
                summary=f"With saves as reads and restores as writes: {register.summary}",
            )
        if not restores:
            return replace(own, valid="unknown", summary="No restore succeeded.")
        return replace(
            own,
            summary=(
                f"All reads, writes and saves, and {restores} "
                f"{inflect('restore', restores)}, are linearizable."
            ),
        )


def _convert_to_register_event(op: Op) -> Op:
    if op.process == NEMESIS:
        return op
    if op.f in _AS_REGISTER:
        return replace(op, f=_AS_REGISTER[op.f], version=None)
    # A failed read constrains nothing, and keeps the events' indices.
    return replace(op, f="read", value=None, type="fail" if op.type == "ok" else op.type)


def _check_single_operations(history: History) -> RuleResults:
    findings = RuleResults()
    newest: Op | None = None
    begun: dict[int | str, tuple[Op, Op | None]] = {}
    by_index: dict[int, Op] = {}
    for op in history.ops:
        if op.type == "invoke":
            begun[op.process] = op, newest
        if op.type != "ok" or op.process == NEMESIS:
            continue
        invocation, before = begun[op.process]
        if op.f == "damage":
            findings.require(not op.value, "damaged-archive", "restored a damaged archive", invocation, op)
        elif op.f == "watch":
            findings.require(
                not op.value, "missed-wakeup", "let a blocking query miss a restore", invocation, op
            )
        elif op.f in ("read", "save"):
            findings.require(
                not isinstance(op.value, str), "mixed-state", f"showed {op.value}", invocation, op
            )
        if op.version is None:
            continue
        if before is not None:
            text = f"showed index {op.version} after index {before.version}"
            findings.require(
                op.version >= (before.version or 0), "falling-index", text, before, invocation, op
            )
        same = by_index.setdefault(op.version, op)
        text = f"showed state {op.value} at index {op.version}, which had state {same.value}"
        findings.require(same.value == op.value, "reused-index", text, same, invocation, op)
        if newest is None or op.version > (newest.version or 0):
            newest = op
    return findings
