"""What earlier releases stored keeps its meaning under today's keys and judge."""

import json
import shutil
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from splitbrain import History
from splitbrain.harness import assembly, registry, run_metadata, store
from splitbrain.harness.campaigns.shrinking.script_extraction import find_first_anomaly_window
from splitbrain.harness.cli import main
from splitbrain.harness.recheck import load_stored_run
from splitbrain.harness.scenarios.scenario import Fault, Scenario, read, write
from splitbrain.harness.simulation.sweep import SweepPlan
from splitbrain.harness.store import signatures
from tests.support.releases import RELEASES

RUNS = RELEASES / "3d3b6103/stores/programs"
LOSS, ALLOWED_LOSS = "invariant-kill/20261231T232525", "invariant-kill/20261231T232919"
NAME = "The check “kept” failed: missing IDs"


@pytest.fixture
def copy_run(tmp_path):
    return lambda name: Path(shutil.copytree(RUNS / name, tmp_path / name))


def test_a_signature_has_the_english_names(copy_run):
    results = store.read_results(run := copy_run(LOSS))
    assert signatures.format_label(results) == "invalid: invariant"
    assert signatures.list_failure_signatures(results) == [NAME]
    assert signatures.shows_symptom(store.read_results(RUNS / ALLOWED_LOSS), f"{NAME} (allowed)")
    assert find_first_anomaly_window(History.read(run / "history.jsonl"), results, NAME)


@pytest.mark.parametrize(("version", "failure", "count"), [(7, None, 0), (7, "crashed", 1), (8, None, 1)])
def test_the_faults_of_an_old_pass_need_not_fire(version, failure, count, tmp_path):
    faults = [Fault(0.5, "start-kill", {"nodes": ["n1"]})]
    scenario = Scenario(version=version, failure=failure, workload="register", time_limit=1, faults=faults)
    write(scenario, tmp_path / "scenario.json")
    assert len(read(tmp_path / "scenario.json").build_test().nemesis.asked) == count


@pytest.mark.parametrize(
    ("version", "bounds", "outcome"),
    [(3, 0.8, "unknown"), (5, 0.8, "unknown"), (3, 3, "no liveness")],
)
def test_the_version_of_the_verdicts_selects_no_judge(copy_run, version, bounds, outcome):
    run = copy_run("register-overlap/20261231T231604")
    store.write_results(run, replace(store.read_results(run), format=version))
    events = [*map(json.loads, (run / "history.jsonl").read_text().splitlines())]
    step_ns = round(bounds * store.read_test_record(run).said.recovery_bound * 1e9 / 200)
    for number in range(1, 101):
        write = {"process": 999, "f": "write", "key": "last", "value": number, "node": "n1"}
        end = {"type": "fail", "code": "refused", "error": "busy"} if number % 20 else {"type": "ok"}
        for fields in {"type": "invoke"}, end:
            events.append({"index": len(events), "time": events[-1]["time"] + step_ns, **write, **fields})
    (run / "history.jsonl").write_text("".join(json.dumps(one) + "\n" for one in events))
    assert main(["check", str(run)]) == store.EXIT_CODES[outcome]


def test_a_check_gives_todays_verdict_and_shows_a_stored_one_that_differs(tmp_path, capsys):
    """Release 0.3.0 passed this run, although no check shows that its orders had an effect."""
    run = Path(shutil.copytree(RELEASES / "1ef762c/unproven-run", tmp_path / "a/b"))
    stored = (run / "verdicts.json").read_bytes()
    assert main(["check", str(run)]) == store.EXIT_CODES["unknown"]
    output = " ".join(capsys.readouterr().out.split())
    assert "No check shows that order had an effect" in output and "The stored verdict was valid: " in output
    assert (run / "verdicts.json").read_bytes() == stored


def test_a_check_does_not_mention_a_stored_verdict_that_agrees(copy_run, capsys):
    assert main(["check", str(copy_run(LOSS))]) == store.EXIT_CODES["invalid"]
    assert "stored verdict" not in capsys.readouterr().out


def test_a_run_of_format_3_takes_the_need_for_messages_from_its_system(tmp_path):
    record = SweepPlan(workloads=("echo",), system="maelstrom", nemesis="none").build_test_record("echo", 1)
    record = run_metadata.add_metadata_to_record(
        record, assembly.build_test(record), registry.create_world("sim")
    )
    fields = msgspec.to_builtins(record) | {"format": 3}
    del fields["said"]["works_without_messages"]
    (tmp_path / "test.json").write_text(json.dumps(fields))
    assert load_stored_run(tmp_path, untrusted=True).declared.works_without_messages
