"""Statistics of a hunt's earlier trials, which influence how the next trial is drawn."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from random import Random

from splitbrain.harness.faults.plan import FaultPlan
from splitbrain.harness.faults.plan_text import format_plan, parse_plan
from splitbrain.harness.hunt.speed import count_speed_factor_halvings, is_awaiting_first_result
from splitbrain.harness.index.hunt import read_plan
from splitbrain.harness.store import FAILED
from splitbrain.harness.store.night import EntryRecord

WEIGHT_MIN = 0.25
"""A choice that always fails may still hide another bug."""
UNTRIED_PAIR_BONUS = 0.5
"""Many bugs need one workload with one fault, so a hunt should cover such pairs before it repeats them."""
UNTRIED_WEIGHT = 4.0
"""A slow system gets about 20 trials in ten minutes, and independent draws would leave out common faults."""


def list_fault_labels(plan: FaultPlan) -> list[str]:
    """Return the names under which the plan's faults are counted, such as "kill:leader"."""
    labels = ([f"{one.kind}:{word}" for word in one.words] or [one.kind] for one in plan.faults)
    return [label for some in labels for label in some] or [format_plan(plan)]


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
        self.trials_by_plan = Counter(name for entry in entries for name in entry.plan_names[:1])
        self.interruptions: Counter[str] = Counter()
        """For each maintenance operation, the number of trials that had it together with a trigger."""
        self._tried: Counter[str] = Counter()
        self._wasted: Counter[str] = Counter()
        self._drawn: Counter[tuple[str, bool]] = Counter()
        """The number of trials with each workload and fault label, with and without a trigger."""
        self._drawn_kinds: set[str] = set()
        self._drawn_options: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
        """The options that trials have had, by workload and fault label."""
        self._has_appeared: dict[str, bool] = {}
        """For each log text at which a trial aimed, whether any such trial saw it."""
        known: set[str] = set()
        for entry in entries:
            plan = read_plan(entry)
            labels = list_fault_labels(plan)
            self._drawn.update((name, bool(plan.places)) for name in (entry.workload, *labels))
            self.interruptions.update(plan.list_words("maintenance") if plan.places else ())
            self._drawn_kinds.update(plan.kinds)
            for name in labels:
                self._drawn_options[entry.workload, name].update(entry.options)
            for run in entry.trial_runs[:1]:
                assert run.trial is not None
                choices = {entry.workload, *plan.kinds}
                self._tried.update(choices)
                if run.outcome in FAILED:
                    if known.issuperset(run.trial.symptoms):
                        self._wasted.update(choices)
                    known.update(run.trial.symptoms)
                for event in run.trial.events:
                    self.trials_by_event[event].append(entry)
                for text in (place.text for place in plan.places):
                    self._has_appeared[text] = self._has_appeared.get(text, False) or run.trial.aimed > 0

    def is_log_trigger_unseen(self, text: str) -> bool:
        """Return whether earlier trials waited for `text` in the nodes' logs, and none of them saw it.

        That can happen because log messages differ between the versions of a system.
        """
        return not self._has_appeared.get(text, True)

    def choose_trials_with_events(self, events: Mapping[str, str], random: Random) -> dict[str, EntryRecord]:
        """Return for each text of `events` a trial that logged it, and can take one more fault."""
        chosen = {}
        for event, text in events.items():
            plans = ((entry, read_plan(entry)) for entry in self.trials_by_event.get(event, ()))
            usable = [one for one, plan in plans if not (plan.is_pooled or plan.places or plan.faults[3:])]
            if usable and not self.is_log_trigger_unseen(text):
                chosen[text] = random.choice(usable)
        return chosen

    def count_trials(self, fault: str) -> int:
        """Return how many trials have had `fault`, one of `list_fault_labels`."""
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
        no earlier trial has run with this workload. `faults` has the trial's `list_fault_labels`.
        """
        untried = sum((workload, name) not in self._drawn_options for name in faults) / len(faults)
        return self.compute_novelty_weight(workload) * (1 + UNTRIED_PAIR_BONUS * untried)

    def draw_untried_setting(self, words: Sequence[str], workload: str, nemesis: str, random: Random) -> str:
        """Choose among `words`, the `--setting` options for the values of one setting.

        Prefer the value that has met the fewest of these faults under this workload. Some bugs need all
        three, and independent draws would repeat combinations before they have covered the others.
        """
        labels = list_fault_labels(parse_plan(nemesis))
        tried = [self._drawn_options.get((workload, name), ()) for name in labels]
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
