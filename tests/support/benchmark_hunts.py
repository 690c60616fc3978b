"""Writes made-up trials for the tests of the benchmarks that read a hunt's store."""

import json

from splitbrain.harness import store
from splitbrain.harness.store import night, trial_records
from splitbrain.harness.store.checklist import Cell
from splitbrain.harness.verdict import Evidence, Excuse, Verdict


def write_history(directory, faults):
    """Write a history with one fault for each word of the form KIND[:ACTION]@NODE."""
    events = []
    for word in faults.split():
        name, node = word.split("@")
        kind, _, action = name.partition(":")
        start, stop = {"nodes": [node]}, {"nodes": [node]}
        if action:
            start["action"], stop["fired"] = action, {node: {"request": "GET", "after": 0.0}}
        events += [(f"start-{kind}", node), (f"start-{kind}", start), (f"stop-{kind}", None)]
        events += [(f"stop-{kind}", stop)]
    lines = (
        {"index": index, "time": index * 10**9, "type": "info", "process": "nemesis", "f": f, "value": value}
        for index, (f, value) in enumerate(events)
    )
    (directory / "history.jsonl").write_text("".join(f"{json.dumps(line)}\n" for line in lines))


def write_trial(root, faults, anomaly, cell=None):
    """Write a run with the failure `queue:ANOMALY`, or a valid one, and return its entry."""
    directory = store.create_run_directory(root, "invariant")
    write_history(directory, faults)
    outcome, evidence = ("invalid", [Evidence(summary="", kind=anomaly)]) if anomaly else ("valid", [])
    verdict = Verdict(checker="queue", valid=outcome, summary="", evidence=evidence)
    results = store.Results(
        outcome=outcome, summary="stuck", verdicts=[verdict], problems=[], operations=1, counts={}, seconds=9
    )
    is_advisory = cell == Cell("db", "new address")
    if is_advisory:  # as the releases up to 0.7.0 stored it
        verdict.valid = results.outcome = "allowed"
        verdict.excuse = Excuse("exemption", "fixed-addresses", "It does not promise that.")
    store.write(directory / "verdicts.json", results)
    trial = trial_records.TrialRecord(symptoms=[], faults={}, aimed=0, events=[])
    run = night.RunRecord(folder=str(directory.relative_to(root)), outcome=results.outcome, trial=trial)
    names = {"system": "app.toml", "world": "netns", "workload": "invariant", "nemesis": "kill"}
    return night.EntryRecord(**names, seed=1, state="done", runs=[run], cell=cell, is_advisory=is_advisory)
