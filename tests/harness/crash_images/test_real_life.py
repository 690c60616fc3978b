"""Recoveries that look right, and fail only when the workload goes on, or the server crashes again."""

import shutil
from pathlib import Path

import pytest

from splitbrain.harness import store
from splitbrain.harness.cli import main
from splitbrain.harness.crash_images.second_crashes import SecondCrashes
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from tests.support.commands import SPLITBRAIN, run
from tests.support.privileges import require_fuse, require_syscall_faults

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(900)]

STORE = """
command = "python3 -S {here}/log_server.py {data} {port} {MODE}"
port = 8000
nodes = 1
rate = 40
promises = ["set"]
settings.MODE = ["correct"]
maintenance.compaction = { request = "POST /compact" }
http.write = { request = "PUT /rows/{key}", body = "{value}" }
http.scan = { request = "GET /rows/{prefix}" }
operations.add = { request = "PUT /rows/id{id}", body = "{id}" }
checks.within = "0.3s"
checks.rows = { request = "GET /rows/id", exactly_once = "add" }
"""
RELAY = """
port = 8000
rate = 20
requests_to = ["relay"]
settings = { MODE = ["correct"], RECEIVER = ["correct"] }
operations.add = { request = "PUT /rows/id{id}", body = "{id}" }
checks.within = "2s"
checks.rows = { service = "receiver", request = "GET /rows/id", at_least_once = "add" }
service.receiver.command = "python3 -S {here}/log_server.py {data} {port} {RECEIVER}"
service.receiver.port = 8000
service.relay.command = "python3 -S {here}/log_server.py {data} {port} {MODE} {receiver}"
"""
UNSURVIVED, SPARED = 'service.receiver.survives = ["partition"]', 'services = ["relay"]'
RANDOM_SET = """
import random
from splitbrain import Operation
from splitbrain.workloads.set import Set

class RandomSet(Set):
    def generator(self, test):
        return lambda: Operation("add", random.getrandbits(40))

class NumberedSet(Set):
    count = 0

    async def open(self, test, cluster, node):
        client = await super().open(test, cluster, node)
        invoke = client.invoke

        async def invoke_with_own_number(operation):
            if operation.f != "add":
                return await invoke(operation)
            self.count += 1
            await invoke(Operation("add", self.count - 1))
            return operation.value

        client.invoke = invoke_with_own_number
        return client

class DeclaredNumberedSet(NumberedSet):
    continues_after_crash = False
"""
COMPACTION = "maintenance[start=0.5 every=0.5 duration=0.1],"


def run_system(directory, text, mode, workload, nemesis, *options):
    require_fuse()
    shutil.copy(Path(__file__).with_name("log_server.py"), directory)
    (directory / "log.toml").write_text(text)
    (directory / "own.py").write_text(RANDOM_SET)
    options = f"--workload={workload}", f"--setting=MODE={mode}", f"--nemesis={nemesis}", *options
    done = run([*SPLITBRAIN, "test", "--system=log.toml", "--time-limit=2", *options], directory)
    stored = (directory / "store/latest").resolve()
    assert (stored / "verdicts.json").exists(), done.stdout + done.stderr
    assert not [*stored.glob("images-*"), *stored.glob("nodes/*/disk.journal")]
    return stored, store.read_results(stored)


def list_crashes(stored):
    faults = list_injected_faults(History.read(stored / "history.jsonl"))
    return [fault.record for fault in faults if fault.kind == "crash-images"]


@pytest.mark.parametrize(
    ("mode", "workload", "faults", "crashes"),
    [
        ("reuses", "invariant", "", {1, 2}),
        ("drops", "own:RandomSet", "", {1, 2}),
        ("rewrites", "set", "", {2}),
        ("leftover", "set", COMPACTION, {2}),
    ],
)
def test_a_recovery_that_only_looks_right_fails(tmp_path, mode, workload, faults, crashes):
    stored, results = run_system(tmp_path, STORE, mode, workload, faults + "crash-images:kill[duration=120]")
    assert results.outcome == "invalid", results.summary
    assert len(list_crashes(stored)) in crashes
    again = run([*SPLITBRAIN, "replay", "--trust", stored / "crash.image"], tmp_path)
    assert "the failure returned" in again.stdout, again.stderr


def test_a_failure_of_two_crashes_is_told_checked_again_and_kept(tmp_path):
    stored, results = run_system(tmp_path, STORE, "buries", "set", "crash-images:kill[duration=120]")
    assert results.outcome == "invalid", results.summary
    assert (stored / "issue.md").read_text().count("n1 was killed (SIGKILL)") == 2
    assert run([*SPLITBRAIN, "check", "--trust", stored], tmp_path).returncode == store.EXIT_CODES["invalid"]
    kept = run([*SPLITBRAIN, "keep", "--trust", "--reason=test", stored], tmp_path)
    assert [*tmp_path.glob("kept-failures/*/crash.image")], kept.stdout + kept.stderr


@pytest.mark.parametrize("workload", ["set", "invariant", "own:RandomSet"])
def test_the_correct_twin_passes(tmp_path, workload):
    _, results = run_system(tmp_path, STORE, "correct", workload, COMPACTION + "crash-images[duration=20]")
    assert results.outcome == "valid", results.summary
    assert "a recovery had been crashed again" in " ".join(results.tested)


@pytest.mark.parametrize(
    ("protection", "mode", "receiver", "images", "outcome"),
    [
        (SPARED, "correct", "correct", "[duration=15]", "valid"),
        (UNSURVIVED, "correct", "volatile", "[duration=5]", "unknown"),
        (UNSURVIVED, "hasty", "correct", ":kill[duration=120]", "invalid"),
        (SPARED, "unsynced", "correct", ":power[duration=120]", "invalid"),
    ],
    ids=["correct", "volatile", "hasty", "unsynced"],
)
def test_a_protected_service_is_spared(tmp_path, protection, mode, receiver, images, outcome):
    require_syscall_faults()
    arguments = mode, "invariant", f"crash-images{images}", f"--setting=RECEIVER={receiver}"
    stored, results = run_system(tmp_path, RELAY + protection, *arguments)
    assert results.outcome == outcome, results.summary
    assert "What receiver had only in memory" in " ".join(results.untested)
    if outcome == "invalid":
        assert {(crash.nodes, crash.protected) for crash in list_crashes(stored)} == {
            (("relay",), ("receiver",))
        }
        again = run([*SPLITBRAIN, "replay", "--trust", stored / "crash.image"], tmp_path)
        assert "the failure returned" in again.stdout, again.stderr


@pytest.mark.parametrize(("name", "outcome"), [("NumberedSet", "unknown"), ("DeclaredNumberedSet", "valid")])
def test_a_workload_whose_clients_share_a_counter_must_declare_that(tmp_path, name, outcome):
    _, results = run_system(tmp_path, STORE, "correct", f"own:{name}", "crash-images[duration=5]")
    assert results.outcome == outcome, results.summary
    assert ("continues_after_crash" in results.summary) == (outcome == "unknown")


def test_one_recorded_recovery_shows_an_exit_at_its_last_place(tmp_path, monkeypatch):
    require_fuse()
    monkeypatch.chdir(tmp_path)
    shutil.copy(Path(__file__).with_name("log_server.py"), tmp_path)
    Path("log.toml").write_text(STORE)
    turns = iter([True])
    monkeypatch.setattr(SecondCrashes, "take_turn", lambda *_: next(turns, False))
    words = ["--setting=MODE=stamps", "--time-limit=2", "--nemesis=crash-images:kill[duration=120]"]
    main(["test", "--system=log.toml", "--workload=set", *words])
    results = store.read_results(stored := tmp_path / "store/latest")
    assert results.outcome == "crashed" and "the version is missing" in results.summary
    assert len(list_crashes(stored)) == 2
