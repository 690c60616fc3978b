"""Statistics of a hunt's earlier trials, which influence how the next trial is drawn."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from random import Random

from splitbrain.harness.hunt.speed import count_speed_factor_halvings, is_awaiting_first_result
from splitbrain.harness.store import FAILED
from splitbrain.harness.store.night import EntryRecord

WEIGHT_MIN = 0.25
"""A choice that always fails may still hide another bug."""
UNTRIED_PAIR_BONUS = 0.5
"""Many bugs need one workload with one fault, so a hunt should cover such pairs before it repeats them."""
UNTRIED_WEIGHT = 4.0
"""A slow system gets about 20 trials in ten minutes, and independent draws would leave out common faults."""


class TrialStatistics:
    """Statistics about a hunt's earlier trials, which guide the random choice of the next trial.

    For each workload and fault type, they count the trials that only repeated a known failure. For each log
    event that the search space declares, they list the trials in which the event occurred.
    """

    def __init__(self, entries: Sequence[EntryRecord] = ()) -> None:
        self.trial_count = len(entries)
        self.slowdowns = count_speed_factor_halvings(entries)
        """How often the highest speed is halved, because faster trials came to no verdict."""
        self.may_speed_up = not is_awaiting_first_result(entries)
        self.trials_by_event: defaultdict[str, list[EntryRecord]] = defaultdict(list)
        self._tried: Counter[str] = Counter()
        self._wasted: Counter[str] = Counter()
        self._drawn: Counter[tuple[str, bool]] = Counter()
        """The number of trials with each workload and operator action, with and without a `--moment`."""
        self._drawn_kinds: set[str] = set()
        self._drawn_options: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
        """The options that trials have had, by workload and part of `--nemesis`."""
        self._has_appeared: dict[str, bool] = {}
        """For each log text at which a trial aimed, whether any such trial saw it."""
        known: set[str] = set()
        for entry in entries:
            moment = next((word for word in entry.options if word.startswith("--moment=")), "")
            self._drawn.update((name, bool(moment)) for name in (entry.workload, *entry.nemesis.split(",")))
            kinds = {name.partition(":")[0] for name in entry.nemesis.split(",")}
            self._drawn_kinds |= kinds
            for name in entry.nemesis.split(","):
                self._drawn_options[entry.workload, name].update(entry.options)
            for run in entry.trial_runs[:1]:
                assert run.trial is not None
                choices = {entry.workload, *kinds}
                self._tried.update(choices)
                if run.outcome in FAILED:
                    if known.issuperset(run.trial.symptoms):
                        self._wasted.update(choices)
                    known.update(run.trial.symptoms)
                for event in run.trial.events:
                    self.trials_by_event[event].append(entry)
                if text := moment.partition(":")[2]:
                    self._has_appeared[text] = self._has_appeared.get(text, False) or run.trial.aimed > 0

    def is_log_trigger_unseen(self, text: str) -> bool:
        """Return whether earlier trials waited for `text` in the nodes' logs, and none of them saw it.

        That can happen because log messages differ between the versions of a system.
        """
        return not self._has_appeared.get(text, True)

    def count_trials(self, fault: str) -> int:
        """Return how many trials have had `fault`, a part of `--nemesis`."""
        return self._drawn[fault, False] + self._drawn[fault, True]

    def compute_novelty_weight(self, choice: str) -> float:
        """Return the factor, between WEIGHT_MIN and 1, by which to scale the weight of a workload or fault
        type.

        The factor shrinks as more of the trials that used `choice` only repeat failures that are already
        known.
        """
        return max(WEIGHT_MIN, 1 - self._wasted[choice] / (self._tried[choice] + 1))

    def compute_fault_weight(self, kind: str) -> float:
        """Return the factor by which to scale the probability of drawing the fault type `kind`.

        It is UNTRIED_WEIGHT if no trial has drawn the type yet, and otherwise `compute_novelty_weight(kind)`.
        """
        return self.compute_novelty_weight(kind) if kind in self._drawn_kinds else UNTRIED_WEIGHT

    def compute_workload_weight(self, workload: str, faults: Sequence[str]) -> float:
        """Return the factor by which to scale the probability of drawing `workload` for a trial.

        The factor starts at `compute_novelty_weight(workload)`. It grows with the fraction of `faults` that
        no earlier trial has run with this workload. `faults` has the comma-separated parts of the trial's
        `--nemesis`.
        """
        untried = sum((workload, name) not in self._drawn_options for name in faults) / len(faults)
        return self.compute_novelty_weight(workload) * (1 + UNTRIED_PAIR_BONUS * untried)

    def draw_untried_setting(self, words: Sequence[str], workload: str, nemesis: str, random: Random) -> str:
        """Choose among `words`, the `--setting` options for the values of one setting.

        Prefer the value that has met the fewest of these faults under this workload. Some bugs need all
        three, and independent draws would repeat combinations before they have covered the others.
        """
        tried = [self._drawn_options.get((workload, name), ()) for name in nemesis.split(",")]
        return min(random.sample(words, len(words)), key=lambda word: sum(word in one for one in tried))

    def draw_underused_choice(self, weights: Mapping[str, float], random: Random, *, has_moment: bool) -> str:
        """Make a weighted random choice among the keys of `weights`, favouring those that earlier trials
        underused.

        The keys are workloads or operator actions. Independent draws would leave some of them out of a short
        hunt. Without earlier trials, each key's probability is proportional to its weight. Trials with and
        without a `--moment` are counted separately, so that each key gets its share of both.
        """
        return min(
            weights, key=lambda name: (self._drawn[name, has_moment] + random.expovariate(1)) / weights[name]
        )
