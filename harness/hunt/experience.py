"""Statistics of a hunt's earlier trials, which influence how the next trial is drawn."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from random import Random

from splitbrain.harness.store import FAILED
from splitbrain.harness.store.night import EntryRecord

WEIGHT_MIN = 0.25
"""A choice that always fails may still hide another bug."""


class Experience:
    """Statistics of a hunt's earlier trials.

    They count how often each workload and fault type only repeated a known failure. They also list the trials
    in which each log event of the search space occurred.
    """

    def __init__(self, entries: Iterable[EntryRecord] = ()) -> None:
        self.trials_by_event: defaultdict[str, list[EntryRecord]] = defaultdict(list)
        self._tried: Counter[str] = Counter()
        self._wasted: Counter[str] = Counter()
        self._drawn: Counter[str] = Counter()
        known: set[str] = set()
        for entry in entries:
            is_aimed = any(word.startswith("--moment=") for word in entry.options)
            self._drawn.update([entry.workload, *(entry.nemesis.split(",") if is_aimed else ())])
            for run in entry.trial_runs[:1]:
                assert run.trial is not None
                choices = {entry.workload, *(name.partition(":")[0] for name in entry.nemesis.split(","))}
                self._tried.update(choices)
                if run.outcome in FAILED:
                    if known.issuperset(run.trial.symptoms):
                        self._wasted.update(choices)
                    known.update(run.trial.symptoms)
                for event in run.trial.events:
                    self.trials_by_event[event].append(entry)

    def weigh(self, choice: str) -> float:
        """Return a factor between WEIGHT_MIN and 1 for the chance of drawing this workload or fault type.

        The more of its trials only repeated a known failure, the smaller the factor.
        """
        return max(WEIGHT_MIN, 1 - self._wasted[choice] / (self._tried[choice] + 1))

    def draw_evenly(self, weights: Mapping[str, float], random: Random) -> str:
        """Draw a name from `weights`, preferring those that have been drawn less often than their weight asks
        for.

        The names are workloads or operator actions. Independent draws would leave some of them out of a short
        hunt. Without earlier trials, each name's probability is proportional to its weight.
        """
        return min(weights, key=lambda name: (self._drawn[name] + random.expovariate(1)) / weights[name])
