"""Statistics of a hunt's earlier trials, which influence how the next trial is drawn.

A hunt stops drawing a kind of fault that never takes effect. The system's time for a failover scales all
faults, and the hunt lengthens them if a failover turns out to take longer.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from random import Random

from splitbrain.harness.campaigns.hunt.speed import count_speed_factor_halvings, is_awaiting_first_result
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.faults.plan import FaultPlan
from splitbrain.harness.faults.plan_text import format_plan, parse_plan
from splitbrain.harness.run.aftermath import CLOCK_SET_BACK
from splitbrain.harness.store import FAILED, KEPT
from splitbrain.harness.store.night import EntryRecord, read_plan

WEIGHT_MIN = 0.25
"""A choice that always fails may still hide another bug."""
UNTRIED_PAIR_BONUS = 0.5
"""Many bugs need one workload with one fault, so a hunt should cover such pairs before it repeats them."""
UNTRIED_WEIGHT = 4.0
"""A slow system gets about 20 trials in ten minutes, and independent draws would leave out common faults."""
FUTILE_TRIALS = 3
"""A kind of fault is no longer drawn after so many trials without an effect, unless it ever had one."""

_MISSED_TRY = 0.4
"""The part of a try that a fault counts for if its trial has not tested it."""


def list_fault_labels(plan: FaultPlan) -> list[str]:
    """Return the names under which the plan's faults are counted, such as "kill:leader"."""
    labels = ([f"{one.kind}:{word}" for word in one.words] or [one.kind] for one in plan.faults)
    return [label for some in labels for label in some] or [format_plan(plan)]


def _list_features(entry: EntryRecord) -> list[str]:
    """Return the choices on which a failure may depend: plans, settings, and faults under the workload."""
    labels = list_fault_labels(read_plan(entry))
    settings = [word for word in entry.options if word.startswith("--setting=")]
    return [*entry.plan_names[:1], *settings, *labels, *(f"{entry.workload} {one}" for one in labels)]


def count_tries(entry: EntryRecord) -> dict[str, float]:
    """Return the tries that a trial counts for: of its named plan, and of each fault and operation."""
    plan = read_plan(entry)
    tries = dict.fromkeys([*plan.kinds, *list_fault_labels(plan)] if plan.faults else (), 1.0)
    for run in entry.trial_runs[:1]:
        tries = dict.fromkeys(tries, _MISSED_TRY)
        if run.trial and run.outcome in KEPT | FAILED:
            tries |= {name: 1.0 for label in run.trial.faults for name in (label, label.partition(":")[0])}
    plan_name = next(iter(entry.plan_names), "")
    lacks_images = any(run.trial and not run.trial.images for run in entry.trial_runs[:1])
    return tries | {plan_name: _MISSED_TRY if plan_name == CRASH_IMAGES.name and lacks_images else 1.0}


class TrialStatistics:
    """Statistics about a hunt's earlier trials, which guide the random choice of the next trial.

    For each workload and fault type, they count the trials that only repeated a known failure, or had no
    verdict. For each log event that the search space declares, they list the trials in which it occurred.
    """

    def __init__(self, entries: Sequence[EntryRecord] = ()) -> None:
        with_cells = entries
        trials = [(entry, run.trial) for entry in entries for run in entry.runs if run.trial]
        # A cell shows what the system is like, but its one fault is no try of the search.
        entries = [entry for entry in entries if entry.cell is None]
        self.trial_count, self.has_cells = len(with_cells), len(with_cells) > len(entries)
        self.slowdowns = count_speed_factor_halvings(entries)
        """How often the highest speed is halved, because faster trials came to no verdict."""
        self.may_speed_up = not is_awaiting_first_result(entries)
        self.trials_by_event: defaultdict[str, list[EntryRecord]] = defaultdict(list)
        self.trials_by_plan = Counter(name for entry in entries for name in entry.plan_names[:1])
        self.tries: defaultdict[str, float] = defaultdict(float)
        """The sums of `count_tries`."""
        self.workloads = {entry.workload for entry in entries}
        self.interruptions: Counter[str] = Counter()
        """For each maintenance operation, the number of trials that had it together with a trigger."""
        self._tried: Counter[str] = Counter()
        self._wasted: Counter[str] = Counter()
        self._drawn: Counter[tuple[str, bool]] = Counter()
        """The number of trials with each workload and fault label, with and without a trigger."""
        self._drawn_options: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
        """The options that trials have had, by workload and fault label."""
        self._has_appeared: dict[str, bool] = {}
        """For each log text at which a trial aimed, whether any such trial saw it."""
        self._effective: Counter[str] = Counter()
        self._idle: Counter[str] = Counter()
        """The number of trials in which each kind of fault had no effect."""
        files = {trial.has_files for _, trial in trials} - {None}
        self.has_files = any(files) if files else None
        """Whether the nodes write to their data directories; None until a trial has shown it."""
        self.loads = {entry.workload: trial.load for entry, trial in trials if trial.load}
        """The latest measurement under each workload."""
        self.longest_unserved_seconds = max((trial.takeover_wait_seconds for _, trial in trials), default=0.0)
        """The longest loss of a replica in which the others have not taken over."""
        self.has_clock_cost_a_verdict = any(
            run.outcome == "unknown" and run.trial and CLOCK_SET_BACK in run.trial.problems
            for entry in entries
            for run in entry.trial_runs
        )
        failed_cells = [entry for entry in with_cells if entry.cell and entry.outcome in FAILED]
        for counter in (self._tried, self._wasted):  # most faults would only show that failure again
            counter.update(entry.workload for entry in failed_cells)
        known: set[str] = set()
        for entry in entries:
            plan = read_plan(entry)
            labels = list_fault_labels(plan)
            self._drawn.update((name, bool(plan.places)) for name in (entry.workload, *labels))
            self.interruptions.update(plan.list_words("maintenance") if plan.places else ())
            for name, tries in count_tries(entry).items():
                self.tries[name] += tries
            for name in labels:
                self._drawn_options[entry.workload, name].update(entry.options)
            for run in entry.trial_runs[:1]:
                assert run.trial is not None
                choices = {entry.workload, *plan.kinds, *_list_features(entry)}
                effective = {name.partition(":")[0] for name in run.trial.faults} - {*run.trial.idle}
                self._effective.update(effective)
                if run.outcome not in FAILED and not run.trial.problems:  # the run was not cut short
                    # A fault that waits for a place says more about the place than about its kind.
                    free = [one for one in plan.faults if not (one.trigger.at or plan.moment)]
                    suspects = {one.kind for one in free if one.is_optional or run.outcome == "unknown"}
                    self._idle.update(suspects.union(run.trial.idle) - effective)
                self._tried.update(choices)
                if run.outcome in FAILED:
                    if known.issuperset(run.trial.symptoms) and not run.trial.images:
                        self._wasted.update(choices)
                    known.update(run.trial.symptoms)
                elif run.outcome not in KEPT:
                    self._wasted.update(choices)
                for event in run.trial.events:
                    self.trials_by_event[event].append(entry)
                for text in (place.text for place in plan.places):
                    self._has_appeared[text] = self._has_appeared.get(text, False) or run.trial.aimed > 0

    def is_log_trigger_unseen(self, text: str) -> bool:
        """Return whether earlier trials waited for `text` in the nodes' logs, and none of them saw it.

        That can happen because log messages differ between the versions of a system.
        """
        return not self._has_appeared.get(text, True)

    def has_missing_events(self, events: Iterable[str]) -> bool:
        """Return whether trials have ended without one of `events`."""
        return bool(self._tried) and any(event not in self.trials_by_event for event in events)

    def is_futile(self, kind: str) -> bool:
        """Return whether a kind cannot take effect. Operators' actions differ too much to say so."""
        is_idle = self._idle[kind] >= FUTILE_TRIALS and not self._effective[kind]
        return is_idle and not get_fault_kind(kind).operator_action

    def is_unreliable(self, kind: str) -> bool:
        """Return whether a kind of fault had no effect in more than a quarter of its trials."""
        return 3 * self._idle[kind] > self._effective[kind]

    def has_taken_effect(self, kind: str) -> bool:
        return self._effective[kind] > 0

    def has_only_missed(self, kind: str) -> bool:
        return self._idle[kind] > 0 and not self._effective[kind]

    def was_drawn(self, kind: str) -> bool:
        return self.tries[kind] > 0

    def compute_setting_weight(self, word: str, workload: str) -> float:
        """Return less than 1 if the trials with this `--setting` were wasted more than the workload's."""
        return min(1.0, self.compute_novelty_weight(word) / self.compute_novelty_weight(workload))

    def count_trials(self, fault: str) -> int:
        """Return how many trials have had `fault`, one of `list_fault_labels`."""
        return self._drawn[fault, False] + self._drawn[fault, True]

    def compute_novelty_weight(self, choice: str) -> float:
        """Return the factor, between WEIGHT_MIN and 1, by which to scale the weight of a workload or fault
        type.

        The factor shrinks as more of the trials that used `choice` only repeat known failures, or have
        no verdict.
        """
        return max(WEIGHT_MIN, 1 - self._wasted[choice] / (self._tried[choice] + 1))

    def compute_fault_weight(self, kind: str) -> float:
        """Return the factor by which to scale the probability of drawing a kind of fault."""
        return self.compute_novelty_weight(kind) if self.was_drawn(kind) else UNTRIED_WEIGHT

    def compute_workload_weight(self, workload: str, faults: Sequence[str]) -> float:
        """Return the factor by which to scale the probability of drawing `workload` for a trial.

        The factor starts at the lowest `compute_novelty_weight` of the workload, alone or with one of
        `faults`, the trial's `list_fault_labels`. It grows with the fraction of those that it has not met.
        """
        untried = sum((workload, name) not in self._drawn_options for name in faults) / len(faults)
        choices = workload, *(f"{workload} {name}" for name in faults)
        return min(map(self.compute_novelty_weight, choices)) * (1 + UNTRIED_PAIR_BONUS * untried)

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
