"""The requirement that data from before the faults is read and updated after them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.evidence.requirement import Finding, ObservedRun, Requirement
from splitbrain.checkers.service_account import ERROR, NEVER_NS, SUCCESS, Attempts, get_service_account
from splitbrain.harness.history import OK, Op
from splitbrain.harness.support.terminal import pluralize

_ATTEMPTS_MIN = 8

Key = int | str | None


def list_written_keys(op: Op) -> list[Key]:
    """Return the keys that an operation on a register, or a transaction, sets out to write."""
    if op.f == "txn":
        return [*dict.fromkeys(key for f, key, _ in op.value if f != "r")]
    return [op.key] if op.f in ("write", "cas") else []


def find_unwritable_keys(run: ObservedRun) -> dict[Key, Attempts]:
    """Return the failed writes since the last heal to each key that was written only before it."""
    history, attempts = run.history, get_service_account(run.history).attempts
    is_late = attempts.began_ns >= (run.heal_ns or NEVER_NS)

    def group(is_chosen: NDArray[np.bool_]) -> dict[Key, list[int]]:
        positions = defaultdict(list)
        for position in np.flatnonzero(is_chosen).tolist():
            for key in list_written_keys(history.ops[int(history.operations.invoke[attempts.row[position]])]):
                positions[key].append(position)
        return positions

    failing = group(is_late & (attempts.result == ERROR))
    if not failing:
        return {}
    is_success = attempts.result == SUCCESS
    old = group(is_success & ~is_late).keys() - group(is_success & is_late).keys()
    return {key: attempts.take(np.array(some)) for key, some in failing.items() if key in old}


@dataclass(frozen=True)
class OldDataIsServed(Requirement):
    """The requirement that the final read and the update of an old register succeed, if the run tried them.

    The workload's checker judges their values. A key from before the last heal that stays unwritable past the
    deadline, on a node that writes other keys, has not recovered.
    """

    prefix: str = "kept"
    """The start of the registers that are written once, and then left alone until the final phase."""

    def check(self, run: ObservedRun) -> Iterator[Finding]:
        yield from _describe_unwritable_keys(run)
        history, operations = run.history, run.history.operations
        codes = [code for code, key in enumerate(history.keys) if str(key).startswith(self.prefix)]
        kept = operations.take(np.isin(operations.key, codes) & (operations.complete >= 0))
        if not (kept.outcome == OK).any():
            return
        first = int(kept.complete[kept.outcome == OK].min())
        is_later = (kept.key == history.key[first]) & (kept.invoke > first)
        later = [history.ops[index] for index in kept.complete[is_later].tolist()]
        for f, verb in (("read", "read"), ("write", "updated")):
            attempts = [op for op in later if op.f == f]
            if attempts and not any(op.type == "ok" for op in attempts):
                last = attempts[-1]
                sentence = (
                    f"Key {last.key}, which was written as the run began, could not be {verb} at its end in "
                    f"{pluralize(len(attempts), 'attempt')}; the last: {last.error}."
                )
                yield Finding("missing", "recovery", sentence, needs_recovery=True, example=last)


def _describe_unwritable_keys(run: ObservedRun) -> Iterator[Finding]:
    heal_ns, bound_ns, limit_ns = run.compute_bounds(run.heal_ns or 0, 0.0)
    attempts, history = get_service_account(run.history).attempts.between(heal_ns), run.history
    successes = history.operations.invoke[attempts.row[attempts.result == SUCCESS]].tolist()
    # After a failover, only the latest success shows which node accepts writes.
    latest = next(filter(list_written_keys, map(history.ops.__getitem__, reversed(successes))), None)
    if latest is None:
        return
    for key, errors in find_unwritable_keys(run).items():
        since_ns = int(errors.began_ns[0])
        late = errors.on_nodes([latest.node]).between(max(since_ns + bound_ns, heal_ns + limit_ns))
        if late and len(errors) >= _ATTEMPTS_MIN:
            last = errors.get_last_completion(run.history)
            sentence = (
                f"Key {key}, which was written before the last heal, could not be written again in "
                f"{pluralize(len(errors), 'attempt')} and {(last.time - since_ns) / 1e9:.1f} s "
                f"({run.describe_bound()}), although other keys could; the last: {last.error}."
            )
            outage = run.measure_outage(since_ns, last.time, 0.0)
            yield Finding("unrecovered", "not-recovered", sentence, True, last, outage)
            return
