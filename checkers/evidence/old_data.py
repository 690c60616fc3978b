"""The requirement that data from before the faults is read and updated after them."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from splitbrain.checkers.evidence.requirement import Finding, ObservedRun, Requirement
from splitbrain.checkers.service_account import ERROR, NEVER_NS, SUCCESS, Attempts, get_service_account
from splitbrain.harness.history import OK

_ATTEMPTS_MIN = 8


def find_unwritable_keys(run: ObservedRun) -> dict[int | str | None, Attempts]:
    """Return the failed writes since the last heal to each key that was written only before it."""
    writes = get_service_account(run.history).attempts.of_operations(("write", "cas"))
    keys, is_late = run.history.operations.key[writes.row], writes.began_ns >= (run.heal_ns or NEVER_NS)
    is_success, is_failure = writes.result == SUCCESS, is_late & (writes.result == ERROR)
    old = np.setdiff1d(keys[is_success], keys[is_success & is_late])
    failing = np.intersect1d(old, keys[is_failure]).tolist()
    return {run.history.keys[code]: writes.take(is_failure & (keys == code)) for code in failing}


@dataclass(frozen=True)
class OldDataIsServed(Requirement):
    """The requirement that the final read and the update of an old register succeed, if the run tried them.

    The workload's checker judges their values. A key from before the last heal that stays unwritable past the
    deadline, on a node that writes other keys, has not recovered.
    """

    prefix: str
    """The start of the keys that are written once, and then left alone until the final phase."""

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
                    f"{len(attempts):,} attempts; the last: {last.error}."
                )
                yield Finding("missing", "recovery", sentence, needs_recovery=True, example=last)


def _describe_unwritable_keys(run: ObservedRun) -> Iterator[Finding]:
    heal_ns, bound_ns, limit_ns = run.compute_bounds(run.heal_ns or 0, 0.0)
    writes = get_service_account(run.history).attempts.between(heal_ns).of_operations(("write",))
    serving = writes.take(writes.result == SUCCESS)
    # After a failover, only the latest successes show which node accepts writes.
    nodes = serving.take(slice(-1, None)).group_by_node().keys()
    for key, errors in find_unwritable_keys(run).items() if nodes else ():
        since_ns = int(errors.began_ns[0])
        late = errors.on_nodes(nodes).between(max(since_ns + bound_ns, heal_ns + limit_ns))
        if late and len(errors) >= _ATTEMPTS_MIN:
            last = errors.get_last_completion(run.history)
            sentence = (
                f"Key {key}, which was written before the last heal, could not be written again in "
                f"{len(errors):,} attempts and {(last.time - since_ns) / 1e9:.1f} s "
                f"({run.describe_bound()}), although other keys could; the last: {last.error}."
            )
            outage = run.measure_outage(since_ns, last.time, 0.0)
            yield Finding("unrecovered", "not-recovered", sentence, True, last, outage)
            return
