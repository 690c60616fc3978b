"""A store without a failover passes a hunt, unless it declares one."""

import json
from pathlib import Path

import pytest

from splitbrain.checkers.faults import FaultEffectiveness
from splitbrain.harness.reading.judge.cells import accept_missing_failover
from splitbrain.harness.reading.judge.hunts import judge_hunt
from splitbrain.harness.reading.judge.judgement import judge_run
from splitbrain.harness.verdict import Verdict
from tests.harness.run.primary_store import ANY_ONE, write_file
from tests.support.absences import NODES, build_history, down, lose
from tests.support.commands import SPLITBRAIN, run
from tests.support.hunt_records import build_hunt, build_trial


@pytest.mark.parametrize(
    ("outage_begin", "other", "outcome"),
    [(3, "valid", "valid"), (3, "unknown", "unknown"), (3, "invalid", "invalid"), (0, "valid", "unknown")],
)
def test_only_the_doubt_about_the_outage_is_dropped(outage_begin, other, outcome):
    history = build_history(lose("kill", "n1", 3, 13), down(outage_begin, 13.5))
    faults = FaultEffectiveness(asked=[frozenset({"kill"})], servers=NODES, nodes=NODES).check(history)
    results = judge_run(history, [faults, Verdict(checker="mine", valid=other, summary="")], [])
    assert faults.valid == "unknown" and "`without = []`" in faults.summary
    accept_missing_failover(results, history)
    assert results.outcome == outcome


@pytest.mark.parametrize(
    ("attempts", "outcome"),
    [(["valid"], "valid"), (["unknown"], "unknown"), (["unknown", "valid"], "valid")],
)
def test_a_hunt_too_short_to_repeat_a_missing_failover_does_not_pass(attempts, outcome):
    others = [build_trial("valid", "kill", cell=(node, "crash")) for node in ("n2", "n3")]
    primary = [build_trial(one, "kill", cell=("n1", "crash"), was_unserved=True) for one in attempts]
    assert judge_hunt(build_hunt(*others, *primary)).outcome == outcome


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize(("keys", "codes"), [("", {0}), ('failover = "4s"', {2}), (ANY_ONE, {2, 3})])
def test_the_absence_of_the_primary_is_an_outage_in_the_table(keys, codes, tmp_path):
    options = [f"--system={write_file(tmp_path, keys)}", "--nodes=3", "--trials=1", "--json"]
    done = run([*SPLITBRAIN, "hunt", *options, "--budget=2min"], Path(tmp_path))
    assert done.returncode in codes, done.stderr
    cells = json.loads(done.stdout)["hunts"][0]["checklist"]["cells"]
    [cell] = [cell for cell in cells if cell["attempts"]]
    assert (cell["row"], cell["column"], cell["status"] == "passed") == ("each node", "cut off", not keys)
    assert keys or ("requests hung, back in" in cell["text"] and "no other node took over" in cell["text"])
