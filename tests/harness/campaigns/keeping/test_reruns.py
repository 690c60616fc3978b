"""A rerun without a verdict is no evidence, and a failure of the machine is no measurement."""

import errno
from contextlib import closing
from itertools import cycle
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.campaigns.keeping.candidates import Candidates
from splitbrain.harness.campaigns.keeping.experiments import ScriptExperiment, find_unsupported_fault
from splitbrain.harness.campaigns.keeping.images import ImageExperiment
from splitbrain.harness.campaigns.keeping.problem import Problem
from splitbrain.harness.campaigns.keeping.reruns import rerun_problem
from splitbrain.harness.campaigns.shrinking.candidates import Candidate
from splitbrain.harness.cli import main
from splitbrain.harness.execution.pool import Ended, ExperimentPool, Observation
from splitbrain.harness.faults.kinds.images import CrashImageRecord
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.run.recorder import UnwritableHistory
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.store import ProblemRecord, Results
from splitbrain.harness.store.errors import make_unwritable_error
from splitbrain.harness.workers.pool import JobGroup, JobResult, SomeJob
from splitbrain.harness.worlds.capabilities import DISK_JOURNAL
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.support import privileges

FULL = OSError(errno.ENOSPC, "No space left on device")
KILL = frozenset(["kill"])
SCENARIO = scenario.Scenario(workload="set", time_limit=1.0)
EXIT = ProblemRecord(kind="crash", message="n1 exited", at=1.5, code="exit", status="abort")


def write_run(root, outcome, *problems):
    record = resolve.build_test_record(parse_run_options(["--world=sim", "--seed=1"]), "set", "none")
    results = Results(
        outcome=outcome, summary="why", verdicts=[], problems=[*problems], operations=0, counts={}, seconds=3
    )
    directory = store.create_run_directory(root, record.name)
    store.write_test_record(directory, record)
    store.write_results(directory, results)
    (directory / "history.jsonl").touch()
    scenario.write(SCENARIO, directory / "scenario.json")
    return directory, results


@pytest.fixture
def keep(tmp_path, monkeypatch, capsys):
    """Run `keep` with a function in place of each rerun, and return the exit code and the output."""

    class InlineGroup(JobGroup[SomeJob]):
        def start(self, job):
            self.running[job.number] = ended = JobResult(job)
            job.run(ended.updates.append)

        def wait(self, seconds=None):
            return [self.running.popitem()[1]]

    def run(rerun):
        monkeypatch.setattr(ScriptExperiment, "run", lambda self, root, **_: rerun(root))
        code = main(["keep", str(failed), "--reason=x", "--trust", "--jobs=1", "--runs=2"])
        return code, "".join(capsys.readouterr())

    monkeypatch.setattr("splitbrain.harness.execution.pool.JobGroup", InlineGroup)
    monkeypatch.chdir(tmp_path)
    failed, _ = write_run(tmp_path / "store", "crashed", EXIT)
    return run


@pytest.mark.parametrize(
    ("run", "rate"),
    [
        (["unknown"], "not measured"),
        (["injection failed"], "not measured"),
        (["crashed", replace(EXIT, status="another")], "0 of 2 reruns"),
        (["valid"], "0 of 2 reruns"),
        (["crashed", EXIT], "2 of 2 reruns"),
    ],
)
def test_keep_states_a_rate_only_from_verdicts(keep, run, rate):
    code, output = keep(lambda root: write_run(root, *run))
    assert code == 0 and f"repeats: {rate}" in output
    assert ("Commit it" in output) == (rate != "not measured")


@pytest.mark.parametrize("sign", ["error", "history", "problem", "crash", "entry"])
def test_a_full_disk_keeps_nothing(keep, sign, monkeypatch):
    def refuse(*_):
        raise make_unwritable_error(Path("store"), FULL) from FULL

    def rerun(root):
        if sign == "error":
            refuse()
        if sign == "history":
            raise UnwritableHistory("history.jsonl")
        if sign == "problem":
            return write_run(root, "unknown", ProblemRecord(kind="store", message="use --store=DIR"))
        return write_run(root, "crashed", EXIT)

    if sign == "crash":
        monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=4096))
    if sign == "entry":
        monkeypatch.setattr(ScriptExperiment, "write", refuse)
    code, output = keep(rerun)
    assert code == 5 and not [*Path().glob("kept-failures/*")]
    assert "free some space" in output and "--store" not in output


@pytest.mark.parametrize(("other", "code"), [("unknown", 5), ("valid", 0)])
def test_failed_starts_keep_nothing_unless_a_rerun_has_a_verdict(keep, other, code):
    outcomes = cycle(["setup failed", other])
    assert keep(lambda root: write_run(root, next(outcomes)))[0] == code


def test_quick_failures_that_overtake_an_abandoned_measurement_do_not_raise_the_rate(monkeypatch):
    class SlowPool:
        slots, running, has_room = 3, 0, True

        def start(self, experiment):
            self.running += 1
            return self.running

        def wait(self, seconds):
            clock.monotonic = lambda: 1000.0
            return [Ended(number, Observation("invalid", "", {"lost-write": KILL}), 1) for number in (1, 3)]

        def describe_running(self):
            return "1 running"

    clock = SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr("splitbrain.harness.campaigns.shrinking.parallel.time", clock)
    candidates = Candidates([Candidate(ImageExperiment("record", CrashImageRecord(), Path()), (), 0.0)], True)
    problem = Problem(Path(), None, ["lost-write"], KILL)
    assert rerun_problem(problem, candidates, SlowPool(), 0, 3, print)[1] == (1, 1)


def test_the_pool_says_where_its_reruns_are(tmp_path):
    with closing(ExperimentPool(tmp_path, 1, is_known=False)) as pool:
        pool.start(ScriptExperiment(SCENARIO))
        assert pool.describe_running().startswith(("1 running at the start", "1 running in the"))


@pytest.mark.usefixtures("real_processes")
def test_an_image_needs_the_capabilities_of_this_machine(monkeypatch):
    forbidden = {}
    monkeypatch.setattr(Netns, "explain_missing_capabilities", lambda _: forbidden)
    record = resolve.build_test_record(
        parse_run_options(["--world=netns", "--seed=1"]), "set", "crash-images:kill"
    )
    image = ImageExperiment(record, CrashImageRecord(), Path())
    assert find_unsupported_fault(image) is None
    forbidden[DISK_JOURNAL] = "no access to /dev/fuse"
    assert "no access to /dev/fuse" in find_unsupported_fault(image)
    with pytest.raises(NemesisError):
        find_unsupported_fault(ImageExperiment(replace(record, speed=2), CrashImageRecord(), Path()))


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
def test_without_fuse_an_open_image_is_skipped_and_a_fixed_one_fails(project):
    privileges.require_fuse()
    project.plant(WRITES_IN_PLACE=True)
    project.test("crash-images:kill")
    project.keep("--reason=x", "--name=torn", "--runs=1")
    (project.path / "kept-failures" / "conftest.py").write_text(
        f"from {Netns.__module__} import Netns\n"
        f"Netns.explain_missing_capabilities = lambda _: {{{DISK_JOURNAL!r}: 'no device'}}\n"
    )
    output = project.pytest("-rs")
    assert "1 skipped" in output and "no device" in output
    project.declare_fixed("torn")
    assert "1 failed" in project.pytest()
