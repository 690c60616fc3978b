"""What the scheduler begins, and when; on machines that need no time."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import IO

import pytest

from splitbrain.harness import store
from splitbrain.harness.campaigns.night import scheduler
from splitbrain.harness.campaigns.night.scheduler import Scheduler
from splitbrain.harness.campaigns.night.work import EntryJob
from splitbrain.harness.reading.index import claims
from splitbrain.harness.store import night_files
from splitbrain.harness.store.night import EntryRecord, NightRecord, PlanRecord, RunRecord
from splitbrain.harness.workers.pool import Worker
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker.compose_file import find_compose_command


class Done:
    """Is done with its entry at once, with the outcome that the nemesis is called by."""

    def __init__(self, job: EntryJob, over: Callable[[], None]) -> None:
        reading, self._writing = os.pipe()
        self.stdout: IO[bytes] = os.fdopen(reading, "rb", buffering=0)
        self._told: list[EntryRecord] = [job.entry]
        self._over = over
        os.close(self._writing)

    def receive_update(self) -> EntryRecord | None:
        if not self._told:
            return None
        entry = self._told.pop()
        entry.outcome = "invalid" if entry.nemesis == "kill" else "valid"
        entry.state, entry.runs = "done", [RunRecord(outcome=entry.outcome)]
        return entry

    def confirm_update_saved(self) -> None:
        pass

    def interrupt(self) -> None:
        pass

    def wait_for_exit(self) -> str | None:
        self.stdout.close()
        self._over()
        return None


class Machines:
    def __init__(self, room: int = 1) -> None:
        self._room = room
        self.begun: list[str] = []
        self.at_work = 0
        self.at_most = 0

    def get_concurrency_limit(self) -> int:
        return self._room

    def start_worker(self, job: EntryJob, output: Path) -> Worker:
        self.begun.append(f"{job.entry.workload} {job.entry.nemesis} {job.entry.world}")
        self.at_work += 1
        self.at_most = max(self.at_most, self.at_work)
        return Done(job, self._over)

    def _over(self) -> None:
        self.at_work -= 1


def entry(workload: str, nemesis: str = "none", world: str = "netns", *options: str) -> EntryRecord:
    return EntryRecord(
        system="proconsul", world=world, workload=workload, nemesis=nemesis, options=[*options], seed=1
    )


def night(
    root: Path, machines: Machines, *entries: EntryRecord, seconds: float = 3600.0
) -> list[EntryRecord]:
    planned = NightRecord(
        started=store.format_current_time(),
        plan=PlanRecord(path=None, text=""),
        budget_seconds=seconds,
        versions={},
        entries=[*entries],
    )
    return list(Scheduler(night_files.create_night(root, planned), root, machines).run_entries())


def test_what_failed_on_real_processes_is_looked_for_in_the_simulator_next(tmp_path: Path) -> None:
    machines = Machines()
    planned = [entry("set", "kill"), entry("wr"), entry("wr", "swarm", "sim"), entry("set", "swarm", "sim")]
    over = night(tmp_path, machines, *planned)
    assert machines.begun == ["set kill netns", "set swarm sim", "wr none netns", "wr swarm sim"]
    assert [one.because for one in over] == ["", "failed on real processes", "", ""]


def test_a_simulated_run_goes_on_beside_a_real_one(tmp_path: Path) -> None:
    """It takes whatever time the processors have left. Two of them would keep all real ones waiting."""
    machines = Machines(room=2)
    night(
        tmp_path, machines, *(entry(one, "swarm", "sim") for one in ("set", "wr")), entry("set"), entry("wr")
    )
    assert machines.begun[:2] == ["set swarm sim", "set none netns"]


def test_no_run_begins_that_would_not_be_over_in_time(tmp_path: Path) -> None:
    machines = Machines()
    planned = [
        entry("set", "none", "netns", "--time-limit=600"),
        entry("set", "none", "netns", "--time-limit=10"),
    ]
    over = night(tmp_path, machines, *planned, seconds=60)
    assert [(one.options, one.state) for one in over] == [
        (["--time-limit=10"], "done"),
        (["--time-limit=600"], "skipped"),
    ]
    assert over[1].reason == "the night's time budget ran out"


def test_two_runs_never_share_a_host(tmp_path: Path) -> None:
    def on(*hosts: str) -> EntryRecord:
        return entry("set", "none", "ssh", f"--hosts={','.join(hosts)}")

    machines = Machines(room=4)
    night(tmp_path, machines, on("a", "b"), on("b", "c"), on("c", "a"))
    assert machines.at_most == 1
    machines = Machines(room=4)
    night(tmp_path, machines, on("a", "b"), on("b", "c"), on("c", "d"))
    assert machines.at_most == 2


@pytest.mark.parametrize(
    ("network", "at_once"), [("{}", 3), ("{ipam: {config: [{subnet: 10.9.0.0/24}]}}", 1)]
)
def test_runs_of_a_compose_project_overlap_unless_they_share_something(tmp_path, network, at_once):
    try:
        find_compose_command()
    except SetupError as error:
        pytest.skip(str(error))
    file = tmp_path / "compose.yaml"
    file.write_text(f"services: {{db: {{image: redis}}}}\nnetworks: {{default: {network}}}")
    machines = Machines(room=4)
    night(tmp_path, machines, *(entry("set", "none", "docker", f"--compose={file}") for _ in range(3)))
    assert machines.at_most == at_once


def test_nothing_begins_on_a_disk_that_is_nearly_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scheduler, "_FREE_DISK_BYTES", 1 << 60)
    machines = Machines()
    with pytest.raises(store.StoreError, match="too few for another run"):
        night(tmp_path, machines, entry("set"))
    assert not machines.begun
    (folder,) = night_files.list_nights(tmp_path)
    assert [one.state for one in night_files.read(folder).entries] == ["planned"]


def test_no_sweep_takes_a_worker_while_a_claim_waits(tmp_path: Path) -> None:
    machines = Machines(room=2)
    first = [entry(test.workload, test.nemesis, "netns", *test.options) for test in claims.TESTS[:3]]
    night(tmp_path, machines, *first, entry("set", "swarm", "sim"))
    assert machines.begun[3:] == ["set swarm sim"]
