"""Crash images of a small server, from the command line to the replay of a failure."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness import store
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.store import places, repeats
from tests.support.privileges import require_fuse, require_syscall_faults

HERE = Path(__file__).parent
pytestmark = pytest.mark.timeout(900)


def splitbrain(directory, *words):
    command = [sys.executable, "-m", "splitbrain.harness.cli", *words]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)


def run(directory, *options):
    require_fuse()
    done = splitbrain(directory, "test", *options)
    stored = (directory / "store/latest").resolve()
    assert (stored / "verdicts.json").exists(), done.stdout + done.stderr
    assert not [*stored.glob("images-*"), *stored.glob("nodes/*/disk.journal")]
    return stored, store.read_results(stored)


def run_server(directory, mode, nemesis, more="", workload="register"):
    shutil.copy(HERE / "server.py", directory)
    (directory / "server.toml").write_text(more + (HERE / "server.toml").read_text())
    options = ["--system=server.toml", f"--workload={workload}", "--time-limit=3", f"--setting=MODE={mode}"]
    options += [f"--share={directory}"] * (mode == "ahead")  # its count must outlast the cluster
    return run(directory, *options, f"--nemesis={nemesis}")


def read_crash(directory):
    return list_injected_faults(History.read(directory / "history.jsonl"))[-1].record


def test_an_exit_is_found_named_and_replayed(tmp_path):
    stored, results = run_server(
        tmp_path, "in-place", "crash-images:kill[duration=300]", 'prepare = "touch prepared"\n'
    )
    assert results.outcome == "crashed"
    assert "touch prepared" in (stored / "issue.md").read_text()
    assert not any("during a fault" in one.summary for one in results.verdicts)
    assert "JSONDecodeError" in results.summary
    assert "after the resizing of `state.json` to 0 bytes and before the write of" in (
        (stored / "issue.md").read_text()
    )
    assert "2 of 2 reruns from the same files" in repeats.read(stored).describe()[0]
    assert splitbrain(tmp_path, "check", "--trust", str(stored)).returncode == store.EXIT_CODES["crashed"]

    file = shutil.move(stored / "crash.image", tmp_path)
    shutil.rmtree(tmp_path / "store")
    assert Path(file).stat().st_size < 20_000
    assert "add --trust" in splitbrain(tmp_path, "replay", file).stderr
    assert not (tmp_path / "store").exists()
    again = splitbrain(tmp_path, "replay", "--trust", file)
    assert "the failure returned" in again.stdout, again.stderr
    assert again.returncode == store.EXIT_CODES["crashed"]
    agent = "--agent=python3 {here}/server.py {data} {port} forgetful"
    assert "did not return" in splitbrain(tmp_path, "replay", "--trust", "--budget=1s", agent, file).stdout


@pytest.mark.alone  # its budget for images is in seconds, and must reach both bugs
def test_one_trial_reports_two_bugs_with_the_same_symptom(tmp_path):
    require_fuse()
    options = [f"--system={HERE}/server.toml", "--time-limit=3", "--setting=MODE=careless", "--trials=1"]
    done = splitbrain(tmp_path, "hunt", *options, "--nemesis=crash-images:kill[duration=30]", "--json")
    assert done.returncode == store.EXIT_CODES["invalid"], done.stderr
    warnings = set()
    for failure in json.loads(done.stdout)["hunts"][0]["failures"]:
        assert (failure["trials"], failure["repeats"]) == (1, 2)
        issue = (tmp_path / failure["run"] / "issue.md").read_text()
        at, warning = re.search(r"\[n1 at (-?[\d.]+) s\] .* the (\w+) was interrupted", issue).groups()
        assert float(at) + 1 >= float(re.search(r"At ([\d.]+) s, n1 was killed", issue)[1])
        again = splitbrain(tmp_path, *failure["command"].split()[1:])
        assert "the failure returned" in again.stdout, again.stderr
        warnings.add(warning)
    assert warnings == {"compaction", "backup"}
    assert "after a log line like" in (tmp_path / "store/nights/latest/index.html").read_text()


@pytest.mark.nightly
@pytest.mark.parametrize("mode", ["hanging", "exclusive"])
def test_a_server_that_does_not_start_or_cannot_write_has_failed(tmp_path, mode):
    _, results = run_server(tmp_path, mode, "crash-images:kill[duration=120]", "recovery = 3\n")
    assert results.outcome == "no liveness", results.summary


@pytest.mark.nightly
def test_a_correct_server_passes_and_its_places_are_remembered(tmp_path):
    _, results = run_server(
        tmp_path, "atomic", "kill[start=1 duration=0.3 times=1],crash-images[duration=30]"
    )
    assert results.outcome == "valid", results.summary
    assert results.verdicts[-1].details["quick"] > 0 < results.verdicts[-1].details["thorough"]
    (table,) = (tmp_path / "store/places").glob("*.json")
    assert "power:sync state.new, then replace state.json" in places.read_table(table).places


@pytest.mark.nightly
@pytest.mark.parametrize(("mode", "crash"), [("forgetful", "kill"), ("unsynced", "power")])
def test_a_silent_loss_is_found(tmp_path, mode, crash):
    stored, results = run_server(tmp_path, mode, f"crash-images:{crash}[duration=300]")
    assert results.outcome == "invalid", results.summary
    assert bool(read_crash(stored).lost) == (crash == "power")
    assert bool(read_crash(stored).needed) == (crash == "power")


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("mode", "more", "outcome", "note"),
    [
        ("unsynced", 'survives = ["kill"]\n', "valid", "promises no recovery from a power cut"),
        ("elsewhere", "", "unknown", "did not recover even from its last state"),
        ("ahead", "", "unknown", "did not recover even from its early states"),
        ("mapped", 'survives = ["kill"]\n', "valid", "mmap reach the journal late (counter)"),
    ],
)
def test_what_is_not_promised_or_not_recorded_is_no_failure(tmp_path, mode, more, outcome, note):
    stored, results = run_server(tmp_path, mode, "crash-images[duration=10]", more)
    assert (stored / "unconfirmed.image").exists() == (mode in ("elsewhere", "ahead"))
    assert results.outcome == outcome, results.summary
    assert note in " ".join(results.untested)


@pytest.mark.nightly
def test_an_exit_at_a_call_that_the_disk_refuses_is_in_doubt(tmp_path):
    stored, results = run_server(tmp_path, "refused", "crash-images", "recovery = 3\n")
    assert results.outcome == "unknown", results.summary
    assert "refused ioctl(FS_IOC_GETFLAGS) on n1" in results.summary
    assert splitbrain(tmp_path, "check", "--trust", str(stored)).returncode == store.EXIT_CODES["unknown"]


SANDBOX = """
import subprocess, sys
from splitbrain.harness.worlds import seccomp
seccomp.install_filter(seccomp.assemble_filter({}), seccomp.NEW_LISTENER)
sys.exit(subprocess.call([sys.executable, "-m", "splitbrain.harness.cli", "test", *sys.argv[1:]]))
"""


@pytest.mark.nightly
def test_without_a_seccomp_listener_a_missing_sync_is_red_and_the_limit_is_reported(tmp_path):
    require_fuse()
    require_syscall_faults()
    options = [f"--system={HERE}/server.toml", "--time-limit=3", "--setting=MODE=unsynced"]
    command = [sys.executable, "-c", SANDBOX, *options, "--nemesis=crash-images:power[duration=300]"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == store.EXIT_CODES["invalid"], done.stderr
    assert "`sync` and `syncfs`" in done.stdout


@pytest.mark.nightly
def test_a_mapped_scratch_file_hides_no_failure_of_a_kill(tmp_path):
    stored, results = run_server(tmp_path, "scratch", "crash-images:kill[duration=300]")
    assert results.outcome == "crashed", results.summary
    assert read_crash(stored).lost is None


@pytest.mark.nightly
def test_a_failure_that_depends_on_unseen_pages_is_in_doubt(tmp_path):
    _, results = run_server(tmp_path, "flagged", "crash-images:kill[duration=30]")
    assert results.outcome == "unknown", results.summary
    assert "through mmap" in results.summary


@pytest.mark.nightly
@pytest.mark.parametrize("bug", ["NeverSyncs", "RenamesBeforeSyncing", "AcknowledgesBeforeSync"])
def test_the_deliberate_bugs_of_proconsul_are_found(tmp_path, bug):
    options = f"--bug={bug}", "--nodes=3", "--workload=set", "--time-limit=4"
    stored, results = run(tmp_path, *options, "--nemesis=crash-images:power[duration=600]")
    assert results.outcome in store.FAILED, results.summary
    assert (stored / "crash.image").exists()


ADAPTER = """
from splitbrain.harness.systems.etcd import Etcd

class Remembering(Etcd):
    async def install(self, cluster, options, node):
        self.token = "learned in the set-up"
        await super().install(cluster, options, node)
    async def start(self, cluster, options, node):
        assert self.token
        await super().start(cluster, options, node)
"""


@pytest.mark.nightly
@pytest.mark.skipif(not shutil.which("etcd"), reason="needs etcd")
def test_a_users_adapter_has_its_attributes_in_both_checks(tmp_path):
    (tmp_path / "own.py").write_text(ADAPTER)
    options = "--system=own:Remembering", "--nodes=1", "--workload=register", "--time-limit=2"
    _, results = run(tmp_path, *options, "--nemesis=crash-images[duration=5]")
    assert results.outcome == "valid", results.summary
    assert results.verdicts[-1].details["quick"] > 0 < results.verdicts[-1].details["thorough"]


MODEL = """
from splitbrain import ModelWorkload, StateMachine, rule

class Cell(StateMachine):
    def __init__(self): self.value = None
    @rule(value=lambda draw: draw.number)
    def put(self, value): self.value = value
    @rule(final=True)
    def get(self): return self.value

class Client:
    def __init__(self, keys): self.keys = keys
    async def put(self, prefix, value): await self.keys.write(prefix, value)
    async def get(self, prefix): return await self.keys.read(prefix)
    async def close(self): await self.keys.close()

class Cells(ModelWorkload):
    name, model = "cells", Cell
    async def open_client(self, test, cluster, node):
        return Client(await test.open_system_client(cluster, node, "read", "write"))
"""


@pytest.mark.nightly
def test_a_users_model_reads_the_instances_from_before_the_crash(tmp_path):
    (tmp_path / "cells.py").write_text(MODEL)
    _, results = run_server(tmp_path, "forgetful", "crash-images:kill[duration=120]", workload="cells:Cells")
    assert results.outcome == "invalid", results.summary
