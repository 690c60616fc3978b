"""Decides whether saturated processors can explain an outage, from how long the nodes waited for them.

Rules
-----
1. The time that the nodes waited for a processor is taken off an outage. It counts twice, because the samples
   miss short-lived threads and the simulated disk. Delayed and missing samples count too, and so do those
   without a waiting time.
2. A node's threads also wait side by side while it serves well. If the responses were prompt, nodes that were
   no busier than before the faults therefore explain at most half of an outage. That does not hold for a
   restarted node that never idles.
3. An outage is proven if the rest of it clearly exceeds its deadline. Without samples, none is.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import median

import numpy as np

from splitbrain.checkers.service_account import get_service_account
from splitbrain.harness.history import History
from splitbrain.harness.store.samples import Sample, select_samples
from splitbrain.harness.verdict import MISSED_DEADLINE, Verdict

_WAIT_WEIGHT = 2
_USUAL_SHARE_MAX = 0.5
_BUSY_THREADS = 0.8
_BUSIER_THREADS = 0.5
"""How many more runnable threads make a node busier than before."""
_PROMPT_NS, _PROMPT_SHARE = 500_000_000, 0.9
_MARGIN_SECONDS = 1.0
_STEPS = 500


def compute_conclusive_seconds(deadline_seconds: float) -> float:
    """Return how long to watch an outage, so that it can be proven on a saturated machine."""
    return (deadline_seconds + 3 * _MARGIN_SECONDS) / (1 - _USUAL_SHARE_MAX)


@dataclass(frozen=True, slots=True)
class Starvation:
    """A history, with the samples of each node."""

    history: History
    samples: Mapping[str, Sequence[Sample]]

    def has_proven_outage(self, verdict: Verdict) -> bool:
        """Return whether the verdict fails the system for an outage that load cannot explain."""
        if verdict.valid != "invalid":
            return False
        missed = filter(None, (one.details.get(MISSED_DEADLINE) for one in verdict.evidence))
        return any(not self.can_explain(*times) for times in missed)

    def can_explain(self, since: float, until: float, deadline_seconds: float) -> bool:
        """Return whether an outage between these seconds might have met its deadline on idle processors."""
        unhindered_seconds = (until - since) * (1 - self._measure_lost_share(since, until))
        return unhindered_seconds < deadline_seconds + _MARGIN_SECONDS

    def _measure_lost_share(self, since: float, until: float) -> float:
        running = {
            node: during
            for node, samples in self.samples.items()
            if (during := [one for one in samples if since < one.end and one.begin < until])
        }
        if not running:
            return 1.0
        times = np.linspace(since, until, _STEPS)
        usual, unusual, unseen = np.zeros((3, _STEPS))
        is_prompt = self._were_responses_prompt(since, until)
        for node, during in running.items():
            rows = [(one.begin, one.end, one.waiting, one.delay) for one in during]
            begins, ends, waits, delays = np.array(rows, float).T  # None becomes NaN
            at = np.minimum(ends.searchsorted(times), len(during) - 1)
            is_sampled = (begins[at] <= times) & (times <= ends[at]) & ~np.isnan(waits[at])
            lost = _WAIT_WEIGHT * np.nan_to_num(waits) + delays / np.maximum(ends - begins, 0.001)
            unseen += ~is_sampled
            if is_prompt and not self._is_busier(node, during) and not self._may_be_starting(node, during):
                usual += lost[at]
            else:
                unusual += lost[at]
        return float(np.minimum(np.minimum(usual, _USUAL_SHARE_MAX) + unusual + unseen, 1).mean())

    def _were_responses_prompt(self, since: float, until: float) -> bool:
        attempts = get_service_account(self.history).attempts.between(round(since * 1e9), round(until * 1e9))
        prompt = np.count_nonzero(attempts.ended_ns - attempts.began_ns < _PROMPT_NS)
        return bool(prompt > _PROMPT_SHARE * len(attempts))

    def _is_busier(self, node: str, during: Sequence[Sample]) -> bool:
        before = select_samples(self.samples[node], 0, get_service_account(self.history).periods[0].end_ns)
        limit = _count_runnable_threads(before) + _BUSIER_THREADS if before else _BUSY_THREADS
        return _count_runnable_threads(during) > limit

    def _may_be_starting(self, node: str, during: Sequence[Sample]) -> bool:
        started = next(one.begin for one in self.samples[node] if one.process == during[-1].process)
        faults = [one for one in get_service_account(self.history).periods if one.kind == "fault"]
        is_older_than_fault = any(started < one.begin_ns / 1e9 <= during[0].end for one in faults)
        return not is_older_than_fault and _count_runnable_threads(during) > _BUSY_THREADS


def _count_runnable_threads(samples: Sequence[Sample]) -> float:
    """Return the median. Where the waiting time is unknown, that is a lower bound."""
    return median(one.cores + (one.waiting or 0.0) for one in samples)
