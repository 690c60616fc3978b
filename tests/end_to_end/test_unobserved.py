"""What did not happen cannot pass. Each broken system runs beside a correct one, in virtual time."""

import importlib
import json
from dataclasses import replace
from pathlib import Path
from urllib.parse import unquote

import msgspec
import pytest

from splitbrain.harness import cli, store
from splitbrain.harness.assembly import build_test
from splitbrain.harness.campaigns.shrinking.script_runs import repeat_script
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.runner import Run, run_and_check, write_record
from splitbrain.harness.scenarios.fault_script import FaultScript, ScriptStep
from splitbrain.harness.scenarios.scenario import Fault, Scenario, run_scenario
from splitbrain.harness.scenarios.script import Invocation
from splitbrain.workloads.invariant import _PAGE_PROBES

WORLD = "planted_world:Virtual"
KILL = "kill:n1[start=2 duration=1 times=1]"
ORDERS = '[operations]\norder = { request = "POST /value/{id}", body = "{id}", fail = 429 }\n[checks]\n'
LISTED = 'listed = { request = "GET /list/", exactly_once = "order" }\n'
STORE = """promises = ["register", "set", "counter", "queue"]
[http]
fail = 429
read = { request = "GET /value/{key}", missing = 404 }
write = { request = "PUT /value/{key}", body = "{value}" }
scan = { request = "GET /list/{prefix}" }
add = { request = "POST /counter/{key}", body = "{amount}" }
read_counter_value = { request = "GET /counter/{key}" }
enqueue = { request = "POST /queue/{queue}", body = "{element}" }
dequeue = { request = "POST /take/{queue}", missing = 404 }
[maintenance]
compaction = { request = "POST /compact" }
flush = { request = "GET /count/" }
"""


class Server:
    """A store with one unusual behaviour. Its data outlives its restarts."""

    start_seconds = 0.0

    def __init__(self, mode):
        self.mode, self.data, self.held, self.times = mode, {}, {}, []

    def start(self, behaviour, directory, now, *_, **__):
        self.now, self.started = now, now()
        if self.mode in ("forgets", "sweeps", "catches up"):
            self.held, self.data = self.data, {}
        return self

    def respond(self, method, path, body):
        kind, _, key = unquote(path[1:]).partition("/")
        age = self.now() - self.started
        if (self.mode == "sweeps" and age > 70 and body) or (self.mode == "catches up" and age > 1.5):
            self.data, self.held = self.held | self.data, {}
        if body:
            return self.write(kind, key, int(body))
        if kind == "compact":
            return (500, "broken") if self.mode == "cannot compact" else (200, "ok")
        if kind == "take":
            return (200, str(self.data[key].pop(0))) if self.data.get(key) else (404, "")
        values = [value for name, value in self.data.items() if name.startswith(key)]
        views = {"list": values, "count": len(values), "held": [*self.held.values()]}
        value = views.get(kind, self.data.get(key, 0 if kind == "counter" else None))
        return (404, "") if value is None else (200, json.dumps(value))

    def write(self, kind, key, value):
        self.times = [at for at in self.times if at > self.now() - 0.004] + [self.now()]
        if len(self.times) > 5 and self.mode in ("overflows", "refuses"):
            return (200, "ok") if self.mode == "overflows" else (429, "full")
        if kind == "queue":
            self.data.setdefault(key, []).append(value)
        else:
            self.data[key] = self.data.get(key, 0) + value if kind == "counter" else value
        return 200, "ok"


@pytest.fixture
def describe(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(Path(__file__).parents[2] / "benchmarks/judgement/planted")
    world = importlib.import_module("planted_world")

    def describe(mode, tables):
        if mode != "slow":
            monkeypatch.setattr(world, "Server", Server(mode).start)
        command = f"python3 server {{data}} none {world.Behaviour(has_queue=True).format()}"
        (file := tmp_path / "system.toml").write_text(
            f'command = "{command}"\nnodes = 1\nport = 80\n{tables}'
        )
        return str(file)

    return describe


@pytest.fixture
def directory(tmp_path):
    return store.create_run_directory(tmp_path / "store", "test")


@pytest.fixture
def run(describe, directory):
    def run(mode, tables, *words, workload="invariant", nemesis="none", known=()):
        common = [f"--system={describe(mode, tables)}", f"--world={WORLD}", "--seed=1", "--time-limit=6"]
        options = parse_run_options([*common, *words])
        record = resolve.build_test_record(options, workload, nemesis)
        test = replace(build_test(record), known_symptoms=frozenset(known))
        one = write_record(Run(record, test, resolve.build_world(options)), directory)
        store.write_results(directory, results := run_and_check(one, directory).results)
        assert cli.main(["check", str(directory)]) == store.EXIT_CODES[results.outcome]
        return results

    return run


@pytest.mark.parametrize(
    "workload",
    [
        "invariant",
        "register",
        "set",
        *(pytest.param(one, marks=pytest.mark.nightly) for one in ("counter", "queue")),
    ],
)
@pytest.mark.parametrize(("mode", "outcome"), [("overflows", "invalid"), ("refuses", "valid")])
def test_the_writes_that_measure_the_capacity_count(run, workload, mode, outcome):
    tables = ORDERS + LISTED if workload == "invariant" else STORE
    results = run(mode, tables, "--time-limit=2", "--concurrency=2", workload=workload)
    assert results.outcome == outcome, results.summary
    assert ("measured the capacity" in results.summary) == (mode == "overflows")


@pytest.mark.parametrize("mode", ["slow", "correct"])
def test_a_pass_at_a_lowered_rate_has_not_tested_overload(run, mode):
    results = run(mode, ORDERS + LISTED)
    assert results.outcome == "valid"
    assert any(one.startswith("Overload") for one in results.untested) == (mode == "slow")


@pytest.mark.parametrize(
    ("mode", "more", "known", "outcome", "words"),
    [
        ("sweeps", "", (), "valid", "The work was late"),
        ("sweeps", "", ["missing-ids:other"], "valid", "The work was late"),
        ("sweeps", 'held = { request = "GET /held" }', (), "unknown", "The work was late"),
        ("forgets", "", (), "invalid", "The work was not done within"),
        ("forgets", "", ["missing-ids:listed"], "invalid", "raise `within`"),
        ("sweeps", 'within = "20s"', (), "invalid", "raise `within`"),
    ],
)
def test_a_default_bound_tells_late_from_lost(run, mode, more, known, outcome, words):
    results = run(mode, ORDERS + LISTED + more, "--rate=20", nemesis=KILL, known=known)
    assert results.outcome == outcome and words in results.summary
    # Without overtime, one round of the probe shows that the listing is no page.
    assert (results.counts["trickle"]["ok"] == _PAGE_PROBES) == words.startswith("raise")


@pytest.mark.parametrize("mode", ["forgets", "catches up", "correct"])
def test_a_count_must_keep_what_it_had_before_a_fault(run, mode):
    results = run(
        mode, ORDERS + 'orders = { request = "GET /count/", grows = true }', "--rate=20", nemesis=KILL
    )
    assert results.outcome == ("unknown" if mode == "forgets" else "valid")
    assert ("fell from" in results.summary) == (mode == "forgets")


@pytest.mark.parametrize(("mode", "outcome"), [("cannot compact", "unknown"), ("correct", "valid")])
def test_a_maintenance_operation_that_always_fails_gives_no_pass(run, mode, outcome):
    results = run(mode, STORE, "--rate=10", "--interval=0.5", workload="register", nemesis="maintenance")
    assert results.outcome == outcome
    assert ("Each attempt at maintenance:compaction" in results.summary) == (outcome == "unknown")


def build_scenario(file, **fields):
    return Scenario(
        system=file, world=WORLD, workload="register", nodes=1, servers=1, concurrency=2, rate=5, **fields
    )


N1 = {"nodes": ["n1"]}
COMPACTION = N1 | {"condition": "compaction"}


@pytest.mark.parametrize(
    ("step", "name"),
    [
        (ScriptStep(1, "start-maintenance", COMPACTION), "maintenance (compaction)"),
        (ScriptStep(1, "start-kill", N1, moment="log:never"), "kill (at log:never)"),
        (ScriptStep(1, "start-pause", N1), None),
    ],
)
def test_each_fault_of_a_script_must_fire(describe, tmp_path, step, name):
    steps = [
        ScriptStep(1, "start-kill", N1),
        ScriptStep(0.5, "stop-kill"),
        step,
        ScriptStep(0.5, f"stop-{step.fault.kind}"),
    ]
    scenario = build_scenario(
        describe("cannot compact", STORE), time_limit=15, script=FaultScript("stale-read", steps)
    )
    [run] = repeat_script(scenario, tmp_path, seconds=15)
    assert f"Never fired: {name}." in run.failure if name else run.failure is None
    assert cli.main(["check", str(run.directory)]) == (2 if name else 0)


@pytest.mark.nightly
def test_a_run_that_missed_does_not_fail_a_script_that_fired_in_another(describe, tmp_path):
    steps = [ScriptStep(1, "start-maintenance", COMPACTION), ScriptStep(0.5, "stop-maintenance")]
    scenario = build_scenario(
        describe("correct", STORE), time_limit=30, script=FaultScript("stale-read", steps)
    )
    runs = repeat_script(scenario, tmp_path, seconds=60)
    assert next(runs).failure is None
    describe("cannot compact", STORE)
    assert not [*runs] and len(store.list_runs(tmp_path)) == 2


@pytest.mark.parametrize("mode", ["cannot compact", "correct"])
def test_each_fault_of_a_scenario_must_fire_unless_it_missed_when_it_was_recorded(describe, mode):
    faults = [
        Fault(0.5, "start-kill", N1),
        Fault(0.7, "stop-kill"),
        Fault(1, "start-maintenance", COMPACTION),
        Fault(1.2, "stop-maintenance"),
    ]
    operations = [Invocation(0.1, 0, "write", "x", 1), Invocation(1.5, 1, "read", "x")]
    played = run_scenario(
        build_scenario(describe(mode, STORE), time_limit=2, operations=operations, faults=faults)
    )
    assert (played.failure is None) == (mode == "correct")
    assert ("Never fired: maintenance (compaction)." in played.results.summary) == (mode != "correct")
    assert played.scenario.optional == ([] if mode == "correct" else ["maintenance (compaction)"])
    assert run_scenario(played.scenario).failure is None


@pytest.mark.parametrize(("left", "code"), [("unfinished", 2), ("lock", 2), ("images", 2), (None, 0)])
def test_a_run_without_verdicts_passes_only_if_it_had_finished(run, directory, left, code):
    run("correct", ORDERS + LISTED, "--rate=5")
    (directory / "verdicts.json").unlink()
    if left == "images":
        record = msgspec.structs.replace(store.read_test_record(directory), nemesis="crash-images")
        store.write_test_record(directory, record)
    elif left:
        (directory / left).touch()
    assert [cli.main(["check", str(directory)]) for _ in range(2)] == [code, code]


def test_clean_removes_the_scratch_files_of_a_killed_run_only(run, directory, tmp_path):
    run("correct", ORDERS + LISTED, "--rate=5")
    (images := directory / "images-1").mkdir()
    (journal := directory / "nodes/n1/disk.journal").touch()
    (foreign := tmp_path / "disk.journal").touch()
    (directory / "nodes/n2").symlink_to(tmp_path)
    command = ["clean", "--keep=3", str(tmp_path / "store")]
    with store.hold_run_lock(directory):
        assert cli.main(command) == 0 and images.exists() and journal.exists()
    assert cli.main(command) == 0 and not images.exists() and not journal.exists()
    assert foreign.exists() and (directory / "history.jsonl").exists()
