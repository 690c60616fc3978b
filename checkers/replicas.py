"""Checks that all replicas are equal at the end of a run, when each node has returned its own copy.

Verifies
    that the copies were equal in values and versions at some moment after the system had recovered and its
    clients had stopped. Copies that still differ after the system's recovery bound count as diverged.
Does not verify
    that the copies are right: nodes that all lose a write still agree. Nor the copies during the run. If a
    node has crashed or never served again, a copy may merely lag, and the run reports that problem instead.
Algorithm and source
    The run compares the copies (`harness/run/replicas.py`) and records only the differences, which this
    checker reads. TigerBeetle's simulator compares its replicas' storage in the same way (src/simulator.zig).
Complexity
    O(operations + differences).

The comparison is the completion of `compare-copies`: `{"nodes": [...], "keys": 1204, "waited": 0.0,
"silent": {node: why}, "differing": 3, "differences": {key: {node: [value, version]}}}`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from splitbrain.checkers._common.time_bounds import NEEDS_QUORUM
from splitbrain.harness.faults.operations import is_fault_operation
from splitbrain.harness.history import COMPARE, History
from splitbrain.harness.history.op import has_version_with_two_values
from splitbrain.harness.verdict import EXCUSED_BY, Evidence, Verdict

_EVIDENCE_MAX = 5


@dataclass(frozen=True, slots=True)
class Replicas:
    """Checks that all nodes hold the same data at the end of a run.

    The run compares the nodes' data itself. This checker reads the result from the history.
    """

    @property
    def name(self) -> str:
        return "replicas"

    def check(self, history: History) -> Verdict:
        found = [completed for begun, completed in history.nemesis if begun.f == COMPARE]
        completed = found[-1] if found else None
        if completed is None or completed.error is not None:
            return Verdict(
                checker=self.name,
                valid="unknown",
                summary="The run ended before the nodes were asked for their copies.",
            )
        value = completed.value
        nodes, silent, differing = value["nodes"], value.get("silent", {}), value.get("differing", 0)
        details = {"keys": value["keys"], "nodes": nodes, "seconds until they were equal": value["waited"]}
        if differing:
            del details["seconds until they were equal"]
            keys = "1 key" if differing == 1 else f"{differing:,} of {value['keys']:,} keys"
            return Verdict(
                checker=self.name,
                valid="invalid",
                summary=(
                    f"{keys} still differ{'s' * (differing == 1)} from node to node {value['waited']:.1f} s "
                    "after the workload and any faults had ended."
                ),
                evidence=[
                    Evidence(
                        kind="diverged",
                        summary=_describe_difference(key, nodes, copies),
                        key=key,
                        operations=[completed.index],
                    )
                    for key, copies in list(value["differences"].items())[:_EVIDENCE_MAX]
                ],
                doubts=[
                    Evidence(kind="not-read", summary=f"{node} did not return its copy: {why}.")
                    for node, why in silent.items()
                ],
                details={
                    **details,
                    "keys that differ": differing,
                    "differences": value["differences"],
                    **_build_lag_excuse_details(history, value),
                },
            )
        if silent or not nodes:
            reasons = "; ".join(f"{node}: {why.removeprefix(f'{node}: ')}" for node, why in silent.items())
            return Verdict(
                checker=self.name,
                valid="unknown",
                outcome="liveness",
                summary=f"Not every node returned its copy ({reasons}); the other copies are equal.",
                details=details,
            )
        ended = (
            "There is only one copy" if len(nodes) == 1 else f"All {len(nodes)} nodes ended with equal copies"
        )
        return Verdict(
            checker=self.name,
            valid="valid",
            summary=f"{ended} (stored entries: {value['keys']:,})."
            if "datacenters" not in value
            else f"In each of {value['datacenters']} datacenters all nodes ended with the same keys.",
            details=details,
        )


def has_comparison(history: History) -> bool:
    """Return whether the run has begun to compare the replicas."""
    return any(begun.f == COMPARE for begun, _ in history.nemesis)


def _build_lag_excuse_details(history: History, comparison: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return `Verdict.details` that let the run excuse differences between replicas as replication lag.

    `comparison` is the result of comparing the replicas. A replica cannot catch up while its leader or its
    quorum is down, or while it is itself stuck. The details list the kinds of problem, such as "crash", that
    can cause this. The harness withdraws the verdict if the run had one of them.

    Return {} in the two cases that lag cannot explain:

    - two nodes hold different values at the same version;
    - all nodes answered the comparison, and none was stuck after the last fault.
    """
    if any(has_version_with_two_values(copies) for copies in comparison["differences"].values()):
        return {}
    faults = [begun.index for begun, _ in history.nemesis if is_fault_operation(begun.f)]
    later = history.ops[max(faults, default=0) :]
    stuck = {op.node for op in later if op.type == "invoke"} - {op.node for op in later if op.type == "ok"}
    if not stuck.isdisjoint(comparison["nodes"]):
        return {EXCUSED_BY: list(NEEDS_QUORUM)}
    return {EXCUSED_BY: ["crash"]} if comparison.get("silent") else {}


def _describe_difference(key: str, nodes: Sequence[str], copies: Mapping[str, Any]) -> str:
    """Return a sentence that says which nodes have which value of `key`.

    `copies` maps each node to its (value, version). For example: "Key r3 is 17 (version 120) on n1 n2, and 12
    (version 99) on n3."
    """
    groups: defaultdict[str, list[str]] = defaultdict(list)
    for node in nodes:
        if node not in copies:  # the node is in another datacenter
            continue
        value, version = copies[node]
        if value is None:
            text = "missing"
        else:
            text = str(value) if len(str(value)) <= 60 else f"{str(value)[:60]}…"
            text += f" (version {version})" if version else ""
        groups[text].append(node)
    phrases = [f"{text} on {' '.join(names)}" for text, names in groups.items()]
    if len(phrases) == 1:  # the values differ only in the part that is cut off
        phrases = [f"{phrases[0]}, but not the same"]
    return f"Key {key} is {', and '.join(phrases)}."
