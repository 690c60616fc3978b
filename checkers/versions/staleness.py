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
            known = infer_versions(history, initial=self.initial)
        except NotARegister as error:
            return self._build_unknown_verdict(f"Not judged: {error}.")
        measured = _ReadStaleness.from_versions(known)
        if not len(measured.read):
            return self._build_unknown_verdict(
                "There is nothing to measure: no read succeeded on a key of unique values."
            )
        wrong = np.zeros(len(measured.read), np.bool_)
        if self.seconds is not None:
            wrong |= measured.seconds_least > self.seconds
        if self.versions is not None:
            wrong |= measured.versions_least > self.versions
        worst_first = np.argsort(-measured.seconds_least, kind="stable")
        stale = int((measured.seconds_least > 0).sum())
        figures = compute_quantiles(measured.seconds_least)
        summary = (
            f"{stale} of {len(measured.read)} reads were certainly stale: {figures['0.5']:.3g} s median "
            f"over all reads, at worst {figures['1.0']:.3g} s and {measured.versions_least.max()} "
            f"versions{self._describe_bounds()}."
        )
        evidence = [
            _build_stale_read_evidence(known, measured, at)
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
            details=self._build_verdict_details(known, measured, int(wrong.sum())),
        )
        return annotate_with_initial_values(verdict, known.found_out)

    def _describe_bounds(self) -> str:
        bounds = [f"{self.seconds:g} s"] if self.seconds is not None else []
        bounds += [f"{self.versions} versions"] if self.versions is not None else []
        return f" (bound: {', '.join(bounds)})" if bounds else ""

    def _build_verdict_details(
        self, known: VersionHistory, measured: _ReadStaleness, wrong: int
    ) -> dict[str, Any]:
        perhaps = np.zeros(len(measured.read), np.bool_)
        if self.seconds is not None:
            perhaps |= measured.seconds_most > self.seconds
        if self.versions is not None:
            perhaps |= measured.versions_most > self.versions
        return {
            "reads": len(measured.read),
            "certainly stale": int((measured.seconds_least > 0).sum()),
            "seconds at least": compute_quantiles(measured.seconds_least),
            "seconds at most": compute_quantiles(measured.seconds_most),
            "versions at least": compute_quantiles(measured.versions_least),
            "versions at most": compute_quantiles(measured.versions_most),
            "bound seconds": self.seconds,
            "bound versions": self.versions,
            "certainly beyond the bound": wrong,
            "perhaps beyond the bound": int(perhaps.sum()) - wrong,
            "by node": _summarize_staleness_by_node(known, measured),
            "keys not judged": int(known.repeated.sum()),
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
    def from_versions(known: VersionHistory) -> _ReadStaleness:
        from splitbrain.checkers.versions import _order

        columns, horizon = known.registers, known.horizon
        observed = columns.observed
        written = (observed < columns.keys) | (known.writer[observed] >= 0)
        read = np.flatnonzero((columns.kind == READ) & ~known.repeated[columns.key] & written)
        value, start, finish = observed[read], columns.start[read], columns.finish[read]
        time = np.append(known.history.time, 0) / 1e9
        # Nothing is overwritten before it was written.
        over, maybe = known.over[value], np.maximum(known.maybe_over[value], known.since[value])
        least = np.where(over < start, time[start] - time[np.minimum(over, horizon)], 0.0)
        most = np.where(maybe < finish, time[finish] - time[np.minimum(maybe, horizon)], 0.0)
        versions_least, versions_most = _order.count_versions_behind(
            known.order, value, start, finish, horizon
        )
        return _ReadStaleness(read, least, most, versions_least, versions_most)


def _build_stale_read_evidence(known: VersionHistory, measured: _ReadStaleness, at: int) -> Evidence:
    words, read = VersionDescriber(known), int(measured.read[at])
    version = int(known.registers.observed[read])
    successor = int(known.over_by[version])
    witness = words.find_first_operation_proving_version(successor)
    seconds, behind = float(measured.seconds_least[at]), int(measured.versions_least[at])
    return Evidence(
        kind="stale-read",
        summary=(
            f"Stale read{words.format_key_suffix(version)}: {words.describe_operation(read)}, "
            f"at least {seconds:.3f} s and {behind} "
            f"versions after that was overwritten: {words.describe_operation(witness)}."
        ),
        operations=words.list_event_indices(
            [words.get_writer(version), read, words.get_writer(successor), witness]
        ),
        accused=words.get_invocation_index(read),
        key=words.get_key(version),
        details={
            "kind": "stale read",
            "seconds": round(seconds, 6),
            "versions": behind,
            "operations": words.describe_operations(
                [words.get_writer(version), read, words.get_writer(successor), witness]
            ),
        },
    )


def _summarize_staleness_by_node(
    known: VersionHistory, measured: _ReadStaleness
) -> dict[str, dict[str, float]]:
    """Return, per node, the number of reads, the number that were certainly stale, and the worst
    staleness."""
    node = known.history.node[known.registers.start[measured.read]]
    found: dict[str, dict[str, float]] = {}
    for code in np.unique(node).tolist():
        name = known.history.nodes[code]
        if name is not None:
            seconds = measured.seconds_least[node == code]
            found[name] = {
                "reads": len(seconds),
                "certainly stale": int((seconds > 0).sum()),
                "seconds at least, at worst": round(float(seconds.max()), 6),
            }
    return dict(sorted(found.items()))
