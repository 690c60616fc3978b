"""`splitbrain check` gives a stored run the verdict that it had, from its directory and from its report."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from splitbrain import workloads
from splitbrain.harness import assembly, checker_assembly, cli, options, registry, run_metadata, store
from splitbrain.harness.history import History
from splitbrain.harness.options import resolve
from splitbrain.harness.recheck import load_stored_run
from splitbrain.harness.records import formats
from splitbrain.harness.run.checking import check_history_and_decide_outcome
from splitbrain.harness.run_view import build_stored_run
from splitbrain.harness.scenarios.replay import replay
from splitbrain.harness.scenarios.scenario import Fault, Scenario
from splitbrain.harness.scenarios.script import Invocation
from splitbrain.harness.simulation.sweep import SweepPlan
from tests.support.stored_runs import run_record

STORED = Path(__file__).parent / "stored"
"""Runs in each format of test.json. Those of format 1 are named after the release that wrote them."""

ADAPTER = """
from splitbrain import Promise
from splitbrain.harness.systems.memory.adapter import Memory

class Store(Memory):
    settings = None

    def promises(self, options):
        return {"set": Promise("Nothing is lost.", given=options.extra["cache_bypass"] != "on")}
"""

WRITES = [Invocation(0.1, 0, "write", "r0", 1), Invocation(0.2, 1, "read", "r0")]
ADDS = [Invocation(0.1, 0, "add", None, 1), Invocation(0.2, 1, "read")]
SCENARIOS = {
    "without final operations": {"workload": "register", "operations": WRITES, "final": False},
    "a stale set without final reads": {
        "workload": "set",
        "operations": ADDS,
        "final": False,
        "reads": "stale",
    },
    "a fault that hit no node": {
        "workload": "register",
        "operations": WRITES,
        "faults": [Fault(0.3, "start-kill", {"nodes": []})],
        "optional": ["kill"],
    },
    "only safety": {
        "workload": "register",
        "operations": [Invocation(0.1, 0, "read", "r0", None)],
        "safety_only": True,
    },
}


def run(root, *words):
    parsed = options.parse_options([*words, "--seed=1"])
    record = resolve.build_test_record(
        parsed, options.get_option_value(parsed, "workload"), options.get_option_value(parsed, "nemesis")
    )
    return run_record(record, resolve.build_world(parsed), root)


def assert_same_verdict(directory, capsys):
    stored = store.read_results(directory)
    for path in (directory, directory / "report.html"):
        capsys.readouterr()
        assert cli.main(["check", str(path)]) == store.EXIT_CODES[stored.outcome]
        assert capsys.readouterr().out.startswith(f"{path}: {stored.outcome}: {stored.summary}")
    test = load_stored_run(directory)
    history = History.read(directory / "history.jsonl")
    again = check_history_and_decide_outcome(
        history, checker_assembly.build_checkers(test), stored.problems, test.judging.safety_only
    )
    assert [(one.checker, one.valid, one.summary) for one in again.verdicts] == [
        (one.checker, one.valid, one.summary) for one in stored.verdicts
    ]


def downgrade(directory):
    """Rewrite test.json in format 1."""
    record = json.loads((directory / "test.json").read_text())
    del record["format"], record["judging"]
    (directory / "test.json").write_text(json.dumps(record))


@pytest.mark.parametrize("name", SCENARIOS)
def test_a_replay_keeps_its_verdict(name, tmp_path, capsys) -> None:
    scenario = Scenario(nodes=3, servers=3, concurrency=3, time_limit=0.5, **SCENARIOS[name])
    directory, _, _ = replay(scenario, "sim", tmp_path)
    assert_same_verdict(directory, capsys)
    downgrade(directory)
    assert_same_verdict(directory, capsys)


@pytest.mark.parametrize(
    "words",
    [
        "--nemesis=swarm",
        "--nemesis=broken-disk",
        "--nemesis=partition --reads=stale",
        "--nemesis=kill --moment=election --interval=1",
        "--bug=AppliesNondeterministically",
        "--agent=/nowhere",
    ],
)
def test_a_simulated_run_keeps_its_verdict(words, tmp_path, capsys) -> None:
    small = "--world=sim --workload=register --nodes=3 --rate=20 --time-limit=3"
    directory, _ = run(tmp_path, *small.split(), *words.split())
    assert_same_verdict(directory, capsys)


def test_a_promise_that_depends_on_a_hidden_setting_is_kept(tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "bypassing_store.py").write_text(ADAPTER)
    words = "--world=memory --system=bypassing_store:Store --workload=set --time-limit=0.3"
    directory, results = run(
        tmp_path, *words.split(), "--setting=fault=lose-writes", "--setting=cache_bypass=on"
    )
    assert (results.outcome, store.read_test_record(directory).extra["cache_bypass"]) == (
        "allowed",
        "(hidden)",
    )
    assert_same_verdict(directory, capsys)


def configuration(value):
    """Return a checker's configuration as plain data."""
    if isinstance(value, list | tuple):
        return [configuration(one) for one in value]
    if isinstance(value, dict):
        return {name: configuration(one) for name, one in value.items()}
    if hasattr(value, "__qualname__"):
        return value.__qualname__
    slots = [name for kind in type(value).__mro__ for name in getattr(kind, "__slots__", ())]
    names = [name for name in [*getattr(value, "__dict__", ()), *slots] if not name.startswith("__")]
    if names or hasattr(value, "__dict__"):
        return type(value), {name: configuration(getattr(value, name, None)) for name in names}
    return value


@pytest.mark.parametrize("fields", [{}, {"reads": "stale"}, {"datacenters": 2, "nodes": 6, "servers": 3}])
def test_the_record_holds_all_that_the_checkers_of_any_system_and_workload_are_given(fields) -> None:
    compared = 0
    for system in registry.SYSTEMS:
        for workload in workloads.get_workload_class_paths():
            plan = SweepPlan(
                workloads=(workload,), system=system, nemesis="kill,pause", moment="election", **fields
            )
            record = plan.build_test_record(workload, 1)
            if record.datacenters > registry.create_system(system).datacenters_max:
                continue
            live = assembly.build_test(record)
            if live.promise is None:
                continue
            written = msgspec.json.encode(
                run_metadata.add_metadata_to_record(record, live, registry.create_world("sim"))
            )
            stored = build_stored_run(msgspec.json.decode(written, type=store.TestRecord), live.workload)
            assert configuration(checker_assembly.build_checkers(stored)) == configuration(
                checker_assembly.build_checkers(live)
            )
            compared += 1
    assert compared >= 5


@pytest.mark.parametrize("sample", sorted(path.name for path in STORED.iterdir()))
def test_a_run_of_each_format_keeps_its_verdict(sample, tmp_path, capsys) -> None:
    directory = shutil.copytree(STORED / sample, tmp_path / sample)
    code = store.EXIT_CODES[store.read_results(directory).outcome]
    assert cli.main(["check", str(directory)]) == code, capsys.readouterr().out


def test_the_check_of_a_built_in_workload_loads_no_loop_nemesis_world_or_adapter(tmp_path) -> None:
    words = "--world=sim --workload=register --nemesis=partition --nodes=3 --rate=20 --time-limit=3"
    directory, results = run(tmp_path, *words.split())
    program = "import sys; from splitbrain.harness import cli; cli.main(sys.argv[1:]); print(*sys.modules)"
    command = [sys.executable, "-c", program, "check", str(directory)]
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert output.startswith(f"{directory}: {results.outcome}:")
    loaded = {name.removeprefix("splitbrain.") for name in output.splitlines()[-1].split()}
    assert "workloads.register" in loaded
    assert not loaded & {
        "nemesis",
        "harness.execution",
        "harness.run.driver",
        "harness.worlds.sim",
        "harness.systems.proconsul",
        "harness.systems.recorded",
        "harness.systems.described.system",
    }


OWN_WORKLOAD = """
from splitbrain.checkers.availability import Availability
from splitbrain.workloads.set import Set

class Own(Set):
    def checkers(self, test):
        assert test.seed == 1
        return *super().checkers(test), Availability(test.system.get_max_recovery_seconds(test.options))
"""


@pytest.mark.parametrize("system", ["memory", "absent_store:Store"])
def test_a_users_workload_gets_a_whole_test_also_without_its_adapter(system, tmp_path, monkeypatch) -> None:
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "own_set.py").write_text(OWN_WORKLOAD)
    words = "--world=memory --system=memory --workload=own_set:Own --time-limit=0.3"
    directory, results = run(tmp_path, *words.split())
    record = store.read_test_record(directory)
    store.write_test_record(directory, msgspec.structs.replace(record, system=system))
    checkers = checker_assembly.build_checkers(load_stored_run(directory))
    again = check_history_and_decide_outcome(History.read(directory / "history.jsonl"), checkers, [])
    assert (again.outcome, again.summary) == (results.outcome, results.summary)


@pytest.mark.parametrize("nemesis", ["none", "kill,pause", "broken-disk", "all", "swarm"])
def test_a_record_of_format_1_gets_the_requested_faults_from_its_marks(nemesis, tmp_path) -> None:
    record = SweepPlan(workloads=("register",), nemesis=nemesis).build_test_record("register", 1)
    live = assembly.build_test(record)
    record = run_metadata.add_metadata_to_record(record, live, registry.create_world("sim"))
    store.write_test_record(tmp_path, record)
    downgrade(tmp_path)
    judging = load_stored_run(tmp_path, untrusted=True).judging
    assert sorted(judging.asked) == sorted(live.judging.asked)
    assert judging.safety_only == (nemesis == "broken-disk")


def test_a_newer_format_is_refused_with_the_remedy(tmp_path) -> None:
    (tmp_path / "test.json").write_text(json.dumps({"format": formats.TEST + 1, "nodes": 5}))
    with pytest.raises(
        store.StoreError, match=rf"format {formats.TEST + 1} is newer than {formats.TEST}.*upgrade"
    ):
        store.read_test_record(tmp_path)
