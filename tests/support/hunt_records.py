"""Records of hunts whose trials have the outcomes that a test chooses."""

from itertools import count

from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.store import night, trial_records
from splitbrain.harness.store.checklist import Cell, ChecklistRecord, PlannedCell
from splitbrain.harness.store.impact import Exercise, Impact

DECLINED = "Every order was declined after the fault."
_NUMBERS = count()


def build_trial(outcome, *faults, cell=None, workload="set", is_open=False, has_missed=False, **fields):
    """Return a finished trial. A fault is a kind and its services, as in "kill api db"."""
    keys = {"unknown": ["lacks-evidence"], "invalid": ["lost-write"]}.get(outcome, [])
    hits = tuple((kind, tuple(services)) for kind, *services in map(str.split, faults))
    if cell:
        fields.setdefault("impact", Impact(requests=50, fault_seconds=5))
    trial = trial_records.TrialRecord(
        symptoms=keys,
        failures=[FailureRecord(symptom=key, evidence=DECLINED) for key in keys],
        faults={kind: 1 for kind, _ in hits},
        exercise=Exercise(faults=hits, services=("api", "db"), has_missed=has_missed),
        aimed=0,
        events=[],
        **fields,
    )
    standings = [Standing(key=key, status="open", name="old") for key in keys if is_open]
    folder = f"set/20270101T000000-{next(_NUMBERS)}"
    return night.EntryRecord(
        system="s",
        world="netns",
        workload=workload,
        nemesis=",".join(trial.faults) or "none",
        seed=1,
        state="done",
        cell=cell and Cell(*cell),
        runs=[night.RunRecord(folder=folder, outcome=outcome, trial=trial, standings=standings)],
    )


def build_hunt(*entries, planned=()):
    """Return a finished hunt. Its checklist has the entries' cells, and the `planned` ones."""
    tried = dict.fromkeys(entry.cell for entry in entries if entry.cell)
    cells = [*(PlannedCell(row=cell.row, column=cell.column) for cell in tried), *planned]
    checklist = ChecklistRecord(
        rows={cell.row: [] for cell in cells},
        columns={cell.column: "it is away" for cell in cells},
        cells=cells,
    )
    return night.NightRecord(
        started="2027-01-01T00:00:00+00:00",
        finished="2027-01-01T00:05:00+00:00",
        plan=night.PlanRecord(path=None, text=""),
        budget_seconds=300,
        versions={},
        entries=[*entries],
        hunt=night.HuntRecord(options=[], seed=1, checklist=checklist if cells else None),
    )
