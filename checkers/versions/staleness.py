"""Measures how stale reads are, in seconds and in versions.

Verifies
    that no read is certainly staler than `seconds` or `versions`. Without a bound, it only measures. Each
    read gets a lower and an upper bound:
    - *at least*: from the moment by which its value had certainly been overwritten to the start of the read,
      and the versions that certainly took effect in between;
    - *at most*: from the first moment at which its value may have been overwritten to the end of the read,
      and the versions that may have taken effect in between.

Does not verify
    reads that only possibly exceed the bound, which the details count. Nor which of two contradictory reads
    is the stale one, reads of values that were never written, or keys on which a value was written twice.

Algorithm and source
    The order of versions (`_versions`). The bounds in versions are those of k-atomicity, and the bounds in
    time those of delta-atomicity, computed per read (W. Golab, X. Li, M. Shah, "Analyzing Consistency
    Properties for Fun and Profit", PODC 2011). They are lower bounds for the history as a whole.

Complexity
    O(n log n) for n operations.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.initial_values import annotate_with_initial_values
from splitbrain.checkers._common.quantiles import compute_quantiles
from splitbrain.checkers._common.register_columns import NotARegister
from splitbrain.checkers._common.register_kinds import READ
from splitbrain.checkers.versions._explain import VersionDescriber
from splitbrain.checkers.versions._versions import VersionHistory, infer_versions
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Evidence, Verdict

EVIDENCE_MAX = 5


@dataclass(frozen=True, slots=True)
class Staleness:
    """Checks that no read is out of date by more than `seconds` seconds or `versions` versions. None means
    no limit."""

    seconds: float | None = None
    versions: int | None = None
    initial: Any = None
    """The initial value of the registers, as in `Sessions.initial`."""

    @property
    def name(self) -> str:
        return "staleness"

    def check(self, history: History) -> Verdict:
        try:
            versions = infer_versions(history, initial=self.initial)
        except NotARegister as error:
            return self._build_unknown_verdict(f"Not judged: {error}.")
        staleness = _ReadStaleness.from_versions(versions)
        if not len(staleness.read):
            return self._build_unknown_verdict(
                "There is nothing to measure: no read succeeded on a key of unique values."
            )
        wrong = np.zeros(len(staleness.read), np.bool_)
        if self.seconds is not None:
            wrong |= staleness.seconds_least > self.seconds
        if self.versions is not None:
            wrong |= staleness.versions_least > self.versions
        worst_first = np.argsort(-staleness.seconds_least, kind="stable")
        stale = int((staleness.seconds_least > 0).sum())
        figures = compute_quantiles(staleness.seconds_least)
        summary = (
            f"{stale} of {len(staleness.read)} reads were certainly stale: {figures['0.5']:.3g} s median "
            f"over all reads, at worst {figures['1.0']:.3g} s and {staleness.versions_least.max()} "
            f"versions{self._describe_bounds()}."
        )
        evidence = [
            _build_stale_read_evidence(versions, staleness, at)
            for at in worst_first[wrong[worst_first]][:EVIDENCE_MAX].tolist()
        ]
        if evidence:
            summary = (
                f"{int(wrong.sum())} reads were staler than promised{self._describe_bounds()}: "
                f"{evidence[0].summary}"
            )
        verdict = Verdict(
            checker=self.name,
            valid="invalid" if evidence else "valid",
            summary=summary,
            evidence=evidence,
            details=self._build_verdict_details(versions, staleness, int(wrong.sum())),
        )
        return annotate_with_initial_values(verdict, versions.found_out)

    def _describe_bounds(self) -> str:
        bounds = [f"{self.seconds:g} s"] if self.seconds is not None else []
        bounds += [f"{self.versions} versions"] if self.versions is not None else []
        return f" (bound: {', '.join(bounds)})" if bounds else ""

    def _build_verdict_details(
        self, versions: VersionHistory, staleness: _ReadStaleness, violation_count: int
    ) -> dict[str, Any]:
        perhaps = np.zeros(len(staleness.read), np.bool_)
        if self.seconds is not None:
            perhaps |= staleness.seconds_most > self.seconds
        if self.versions is not None:
            perhaps |= staleness.versions_most > self.versions
        return {
            "reads": len(staleness.read),
            "certainly stale": int((staleness.seconds_least > 0).sum()),
            "seconds at least": compute_quantiles(staleness.seconds_least),
            "seconds at most": compute_quantiles(staleness.seconds_most),
            "versions at least": compute_quantiles(staleness.versions_least),
            "versions at most": compute_quantiles(staleness.versions_most),
            "bound seconds": self.seconds,
            "bound versions": self.versions,
            "certainly beyond the bound": violation_count,
            "perhaps beyond the bound": int(perhaps.sum()) - violation_count,
            "by node": _summarize_staleness_by_node(versions, staleness),
            "keys not judged": int(versions.repeated.sum()),
        }

    def _build_unknown_verdict(self, summary: str) -> Verdict:
        return Verdict(checker=self.name, valid="unknown", summary=summary)


@dataclass(frozen=True, slots=True)
class _ReadStaleness:
    """Lower and upper bounds on how stale each read was, in seconds and in versions, as parallel arrays.

    `read` has each read's position in `RegisterOperations`.
    """

    read: NDArray[np.int64]
    seconds_least: NDArray[np.float64]
    seconds_most: NDArray[np.float64]
    versions_least: NDArray[np.int64]
    versions_most: NDArray[np.int64]

    @staticmethod
    def from_versions(versions: VersionHistory) -> _ReadStaleness:
        from splitbrain.checkers.versions import _order

        columns, horizon = versions.registers, versions.horizon
        observed = columns.observed
        written = (observed < columns.keys) | (versions.writer[observed] >= 0)
        read = np.flatnonzero((columns.kind == READ) & ~versions.repeated[columns.key] & written)
        value, start, finish = observed[read], columns.start[read], columns.finish[read]
        time = np.append(versions.history.time, 0) / 1e9
        # Nothing is overwritten before it was written.
        over, maybe = versions.over[value], np.maximum(versions.maybe_over[value], versions.since[value])
        least = np.where(over < start, time[start] - time[np.minimum(over, horizon)], 0.0)
        most = np.where(maybe < finish, time[finish] - time[np.minimum(maybe, horizon)], 0.0)
        versions_least, versions_most = _order.count_versions_behind(
            versions.order, value, start, finish, horizon
        )
        return _ReadStaleness(read, least, most, versions_least, versions_most)


def _build_stale_read_evidence(
    versions: VersionHistory, staleness: _ReadStaleness, read_index: int
) -> Evidence:
    describer, read = VersionDescriber(versions), int(staleness.read[read_index])
    version = int(versions.registers.observed[read])
    successor = int(versions.over_by[version])
    witness = describer.find_first_witness_of_version(successor)
    seconds, behind = float(staleness.seconds_least[read_index]), int(staleness.versions_least[read_index])
    return Evidence(
        kind="stale-read",
        summary=(
            f"Stale read{describer.format_key_suffix(version)}: {describer.describe_operation(read)}, "
            f"at least {seconds:.3f} s and {behind} "
            f"versions after that was overwritten: {describer.describe_operation(witness)}."
        ),
        operations=describer.list_event_indices(
            [describer.get_writer(version), read, describer.get_writer(successor), witness]
        ),
        accused=describer.get_invocation_index(read),
        key=describer.get_key(version),
        details={
            "kind": "stale read",
            "seconds": round(seconds, 6),
            "versions": behind,
            "operations": describer.describe_operations(
                [describer.get_writer(version), read, describer.get_writer(successor), witness]
            ),
        },
    )


def _summarize_staleness_by_node(
    versions: VersionHistory, staleness: _ReadStaleness
) -> dict[str, dict[str, float]]:
    """Return, per node, the number of reads, the number that were certainly stale, and the worst
    staleness."""
    node = versions.history.node[versions.registers.start[staleness.read]]
    found: dict[str, dict[str, float]] = {}
    for code in np.unique(node).tolist():
        name = versions.history.nodes[code]
        if name is not None:
            seconds = staleness.seconds_least[node == code]
            found[name] = {
                "reads": len(seconds),
                "certainly stale": int((seconds > 0).sum()),
                "seconds at least, at worst": round(float(seconds.max()), 6),
            }
    return dict(sorted(found.items()))
