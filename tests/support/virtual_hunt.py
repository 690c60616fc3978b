"""A hunt in virtual time. Its trials do not run: each takes its planned time, and has a chosen outcome."""

from collections import Counter
from pathlib import Path

import pytest

from splitbrain.harness.campaigns.hunt.checklist import Checklist, read_last_tried
from splitbrain.harness.campaigns.hunt.experience import list_fault_labels
from splitbrain.harness.campaigns.hunt.images import ImageShare
from splitbrain.harness.campaigns.hunt.places import PlaceSearch
from splitbrain.harness.campaigns.hunt.planner import Planner
from splitbrain.harness.campaigns.hunt.search import Search
from splitbrain.harness.campaigns.hunt.session import create_hunt_record
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.campaigns.night.demands import OVERHEAD_SECONDS
from splitbrain.harness.store.night import RunRecord, read_plan
from splitbrain.harness.store.trial_records import ImageStatistics, TrialRecord


class VirtualHunt:
    def __init__(self, *options, budget=300, trials=None, checklist=None, seed=1, root=Path("store")):
        self.space = build_trial_space(["--world=netns", *options], is_local=False)
        self.record = create_hunt_record(self.space, budget, seed, trials, checklist=checklist)
        self.root, self.table, self.now = root, self.record.hunt.checklist, 0.0
        self.ends, self.idle_seconds = {}, 0.0
        self.resume()

    def resume(self):
        """Forget all that is not in the record."""
        space, record = self.space, self.record
        self.checklist = Checklist(space, record, read_last_tried(self.root, record.hunt))
        self.places = PlaceSearch(space, record, self.root, pytest.fail)
        search = Search(space, record, self.places, ImageShare(space, record))
        self.planner = Planner(
            space, record, checklist=self.checklist, search=record.hunt.has_search and search
        )

    @property
    def reasons(self):
        return {(cell.row, cell.column): cell.reason for cell in self.table.cells}

    def start(self, seconds=None):
        trial = self.planner.choose_trial(seconds or self.record.budget_seconds - self.now)
        if trial is None:
            return None
        trial.entry.state = "running"
        self.record.entries.append(trial.entry)
        return trial.entry

    def start_all(self, seconds=3600):
        """Start all cells of a hunt without a search."""
        return {
            (entry.cell.row, entry.cell.column): entry for entry in iter(lambda: self.start(seconds), None)
        }

    def compute_seconds(self, entry):
        """A recording uses its whole time for checks, as far as the budget allows."""
        images = read_plan(entry).images
        checks = images.duration - 2 * OVERHEAD_SECONDS if images else 0
        return min(self.planner.estimate_seconds(entry) + checks, self.record.budget_seconds - self.now)

    def end(self, entry, outcome="valid", seconds=None, **shown):
        plan = read_plan(entry)
        shown.setdefault("reached", [f"log:line {len(self.record.entries)}"])
        faults = dict.fromkeys(list_fault_labels(plan), 1)
        trial = TrialRecord(
            symptoms=["lost-write"] * (outcome == "invalid"), faults=faults, aimed=1, events=[], **shown
        )
        trial.images = ImageStatistics(places=9) if plan.images else None
        run = RunRecord(outcome=outcome, trial=trial, seconds=seconds or self.compute_seconds(entry))
        entry.state, entry.outcome, entry.runs = "done", outcome, [run]
        self.places.learn(entry)
        self.checklist.learn(entry)

    def run(self, slots, judge=lambda entry: "valid"):
        """Run the whole budget, and return the trials. `idle_seconds` is when a slot first stayed free."""
        running = []
        while True:
            while len(running) < slots and (entry := self.start()):
                running.append((self.now + (seconds := self.compute_seconds(entry)), seconds, entry))
            if len(running) < slots:
                self.idle_seconds = self.idle_seconds or self.now
            if not running:
                return self.record.entries
            running.sort(key=lambda one: one[0])
            self.now, seconds, entry = running.pop(0)
            self.record.spent_seconds = self.now
            self.end(entry, judge(entry), seconds)

    def compute_shares(self):
        """Return each plan's share of the slots' time."""
        seconds = Counter()
        for entry in self.record.entries:
            seconds[entry.plan_names[0]] += entry.runs[0].seconds
        return {name: part / seconds.total() for name, part in seconds.items()}


def describe(entry):
    return f"{entry.cell.column} on {entry.cell.row}" if entry.cell else "+".join(entry.plan_names)
