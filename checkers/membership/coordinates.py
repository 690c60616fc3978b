"""Checks how accurately network coordinates predict round-trip times.

A `coordinates` operation returns a map from node name to {"estimate": seconds, "measured": seconds}. Both are
round-trip times from the operation's node. The second is measured independently, at about the same time.

Verifies
    the relative error |estimate - measured| / measured over all pairs, from `settle` seconds after the last
    network change. Its median must be at most `median`, and its 95th percentile at most `p95`, if given.

Does not verify
    any single pair, because coordinates with few dimensions cannot fit a network that violates the triangle
    inequality. Nor the speed of convergence, beyond `settle`.

Algorithm and source
    F. Dabek et al., "Vivaldi: A Decentralized Network Coordinate System", SIGCOMM 2004, section 5, measures
    the same error and finds a median of about 11 % on the Internet. The caller chooses the bounds.

Complexity
    O(samples x pairs).
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np

from splitbrain.checkers._common.quantiles import compute_quantiles
from splitbrain.checkers._common.time_bounds import NEEDS_RUNNING_NODES, build_lateness_excuse_details
from splitbrain.harness.faults.timeline import list_cluster_fault_states, list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Evidence, Verdict

EVIDENCE_MAX = 5
_TIMED_KINDS = ("coordinates",)
LEAST_SECONDS = 1e-6
"""The floor for measured round-trip times. It is the zero threshold of Serf's coordinates."""


@dataclass(frozen=True, slots=True)
class Coordinates:
    """Checks that the round-trip times estimated from network coordinates are close to the measured times.

    `median` and `p95` limit the median and the 95th percentile of the relative error: 0.2 means 20 %.
    """

    median: float | None
    p95: float | None = None
    settle: float = 0.0
    """The seconds after a heal during which samples are ignored."""
    formula: str = ""
    """An explanation of how the bounds were derived, for the summary."""
    settle_after_delay: float = 0.0
    """The most seconds that are added to `settle` after degraded links: as many as they were degraded for.
    Coordinates that have learned a delay for long also take longer to unlearn it."""
    watch: float | None = None
    """If given, only this many seconds are judged after each heal, so that later samples cannot outweigh
    a late convergence."""

    @property
    def name(self) -> str:
        return "coordinates"

    def check(self, history: History) -> Verdict:
        pairs = list(_read_estimates(history))
        calm = list(self._iter_judged_periods(history))
        judged = [
            one for one in pairs if any(begin <= one.begin_ns and one.end_ns <= end for begin, end in calm)
        ]
        bound = self._describe_bound()
        if not judged:
            why = "no coordinates were sampled" if not pairs else "they were sampled only near faults"
            return Verdict(
                checker=self.name, valid="unknown", summary=f"There is nothing to judge: {why}; {bound}."
            )
        errors = np.array([one.relative_error for one in judged])
        found = compute_quantiles(errors)
        beyond = [
            f"the {words} of the relative error is {found[q]:.3g}"
            for q, limit, words in (("0.5", self.median, "median"), ("0.95", self.p95, "95th percentile"))
            if limit is not None and found[q] > limit
        ]
        worst_first = sorted(judged, key=lambda one: -one.relative_error)[:EVIDENCE_MAX]
        if beyond:
            # A crash excuses only the evidence that follows it, and every wrong estimate moves the quantiles.
            least = min(limit for limit in (self.median, self.p95) if limit is not None)
            latest = max((one for one in judged if one.relative_error >= least), key=lambda one: one.end_ns)
            if latest not in worst_first:
                worst_first[-1] = latest
        evidence = [_build_wrong_estimate_evidence(one) for one in worst_first] if beyond else []
        limit = "" if self.median is None else f" (limit {100 * self.median:g}%)"
        summary = (
            f"The median error of {len(judged):,} estimated round-trip times was {found['0.5']:.1%}{limit}. "
            f"95% of them were off by at most {found['0.95']:.1%}."
        )
        return Verdict(
            checker=self.name,
            valid="invalid" if beyond else "valid",
            summary=f"Coordinates are off: {', '.join(beyond)}; {bound}." if beyond else summary,
            evidence=evidence,
            details={
                "estimates": len(judged),
                "left out near faults": len(pairs) - len(judged),
                "relative error": found,
                "bound of the median": self.median,
                "bound of the 95th percentile": self.p95,
                "settle seconds": self.settle,
                **build_lateness_excuse_details(evidence, _TIMED_KINDS, NEEDS_RUNNING_NODES),
                "formula": self.formula,
            },
        )

    def _iter_judged_periods(self, history: History) -> Iterator[tuple[float, float]]:
        """Yield the beginning and the end of each period whose samples count, in nanoseconds."""
        states = list_cluster_fault_states(history)
        delays = [fault for fault in list_injected_faults(history) if fault.kind_definition.degrades_links]
        for calm in (state for state in states if state.is_fault_free):
            if not calm.begin_ns:
                yield 0, calm.end_ns
                continue
            begin_ns, watch_ns = calm.begin_ns + self.settle * 1e9, (self.watch or 0) * 1e9
            delayed_ns = sum(one.end_ns - one.begin_ns for one in delays if one.end_ns <= calm.begin_ns)
            spare_ns = max(0, states[-1].end_ns - begin_ns - watch_ns)  # a run may not have waited longer
            begin_ns += min(delayed_ns, self.settle_after_delay * 1e9, spare_ns)
            yield begin_ns, min(calm.end_ns, begin_ns + watch_ns) if watch_ns else calm.end_ns

    def _describe_bound(self) -> str:
        bounds = [f"median {self.median:g}"] if self.median is not None else []
        bounds += [f"p95 {self.p95:g}"] if self.p95 is not None else []
        text = f"bounds: {', '.join(bounds) or 'none'}, {self.settle:g} s after faults"
        if self.settle_after_delay:
            text += f", and up to {self.settle_after_delay:g} s more after delays"
        return f"{text} ({self.formula})" if self.formula else text


class _RoundTripEstimate(NamedTuple):
    """One agent's estimate of its round-trip time to another, and the measured time."""

    observer: str
    target: str
    begin_ns: int
    end_ns: int
    estimate: float
    measured: float
    events: list[int]

    @property
    def relative_error(self) -> float:
        real = max(self.measured, LEAST_SECONDS)
        return abs(self.estimate - real) / real


def _read_estimates(history: History) -> Iterator[_RoundTripEstimate]:
    for invoke, completion in history.pairs():
        if invoke.f != "coordinates" or completion is None or completion.type != "ok":
            continue
        observer, value = invoke.node, completion.value
        if observer is None or not isinstance(value, dict):
            raise ValueError(
                f"event {completion.index}: coordinates need their node, and a map of node to both times"
            )
        for target, held in value.items():
            times: Any = held
            if not isinstance(times, dict) or not times.keys() >= {"estimate", "measured"}:
                raise ValueError(
                    f'event {completion.index}: {target} needs {{"estimate": ..., "measured": ...}}'
                )
            yield _RoundTripEstimate(
                observer, target, invoke.time, completion.time, float(times["estimate"]),
                float(times["measured"]), [invoke.index, completion.index],
            )  # fmt: skip


def _build_wrong_estimate_evidence(sample: _RoundTripEstimate) -> Evidence:
    return Evidence(
        kind="coordinates",
        summary=(
            f"{sample.observer} believed at {sample.end_ns / 1e9:.3f} s that {sample.target} is "
            f"{sample.estimate * 1e3:.3g} ms away; it was {sample.measured * 1e3:.3g} ms."
        ),
        operations=sample.events,
        details={
            "kind": "coordinates",
            "observer": sample.observer,
            "target": sample.target,
            "error": sample.relative_error,
        },
    )
