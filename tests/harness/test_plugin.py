"""`pytest harness/` as people run it, on the memory world."""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from splitbrain import workloads
from splitbrain.harness import cli, store
from splitbrain.harness.history import History
from splitbrain.harness.reading.report.formatting import describe_side, get_fault_statistics
from tests.support import sessions
from tests.support.privileges import require_root

ROOT = Path(__file__).resolve().parents[2]
SUITE = ROOT / "harness" / "test_promises.py"


def arguments(*options: str, store: Path) -> list[str]:
    return [str(SUITE), "--world=memory", "--system=memory", f"--store={store}", *options]


def run(*options: str, store: Path, expect: int = 0) -> sessions.Session:
    done = sessions.run(*arguments(*options, store=store), cwd=store.parent, environment={"COLUMNS": "200"})
    assert done.returncode == expect, done.stdout + done.stderr
    return done


def begin(*options: str, store: Path) -> subprocess.Popen[str]:
    """Begin a run, and return once it has recorded some operations."""
    process = subprocess.Popen(
        [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", *arguments(*options, store=store)],
        env={**os.environ, "COLUMNS": "200"},
        cwd=store.parent,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    history = store / "latest" / "history.jsonl"
    deadline = time.monotonic() + 30
    while not history.exists() or history.stat().st_size < 5000:
        assert process.poll() is None and time.monotonic() < deadline
        time.sleep(0.05)
    return process


def test_a_run_ends_with_a_verdict_a_report_and_everything_in_the_store(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    results = tmp_path / "results"
    options = ("-v", "--workload=set", "--nemesis=partition,kill", "--time-limit=1", "--seed=7")
    done = run(*options, store=results)
    directory = (results / "latest").resolve()
    assert f"splitbrain: memory in world memory, seed 7, results in {results}" in done.stdout
    assert re.search(r"^set-partition-kill  valid +[\d,]+ ops in .*/report.html$", done.stdout, re.M)
    assert (
        "main" in done.stdout and "heal" in done.stdout and "ops/s" in done.stdout
    )  # progress, shown meanwhile

    found = {path.name for path in directory.iterdir()}
    told = {"test.json", "verdicts.json", "report.html", "adapter.py"}
    assert found == {"history.jsonl", "history.columns", "nodes", "logs.js", *told}
    assert (directory / "nodes" / "n1" / "log").exists()
    record = store.read_test_record(directory)
    assert "--seed=7" in record.command and "--nemesis=partition,kill" in record.command
    assert [mark.name for mark in record.marks] == ["partition", "kill"]
    judged = store.read_results(directory)
    assert (judged.outcome, judged.problems) == ("valid", [])
    assert judged.operations == sum(sum(count.values()) for count in judged.counts.values()) > 0
    for fault in get_fault_statistics(judged)[:3]:  # the summary has the first ones, and the report all
        for side in (side for side in fault["sides"] if side["begun"]):
            assert f"{side['ok']} of {side['begun']} via {describe_side(side)}" in done.stdout
    assert f"  promise kept: {record.promise}\n" in done.stdout
    assert {fault["fault"] for fault in get_fault_statistics(judged)} == {"partition", "kill"}
    assert {verdict.checker for verdict in judged.verdicts} >= {"replicas", "faults"}

    # The stored run can be judged again, by itself or with its store.
    for path in (directory, results):
        assert cli.main(["check", str(path)]) == 0
        out = capsys.readouterr().out
        verdict, *outages, tested = out.splitlines()
        # Whether there is an outage depends on how the faults overlap. Its counts are those of one side.
        sides = [side for fault in get_fault_statistics(judged) for side in fault["sides"]]
        counts = [f" fault, {side['ok']} of {side['begun']} attempts" for side in sides]
        assert all(
            line.startswith("  outage: ") and any(one in line for one in counts) for line in outages
        ), out
        assert (
            ": valid" in verdict
            and "available for these operations after the last heal: add, read." in tested
        )


def test_a_broken_promise_fails_in_plain_words(tmp_path: Path) -> None:
    results = tmp_path / "results"
    options = ("--workload=set", "--time-limit=1", "--setting=fault=lose-writes")
    done = run(*options, store=results, expect=1)
    directory = (results / "latest").resolve()
    assert "set-none: invalid: " in done.stdout
    assert "Traceback" not in done.stdout and "def test_promise" not in done.stdout
    assert f"report: {directory / 'report.html'}" in done.stdout
    assert re.search(rf"^again:  .*pytest .* --again=results/set-none/{directory.name}$", done.stdout, re.M)
    assert store.read_test_record(directory).command[-1] == "--setting=fault=lose-writes"
    evidence = store.read_results(directory).verdicts[0].evidence
    assert evidence and evidence[0].summary in done.stdout
    assert cli.main(["check", str(directory)]) == 1


def test_a_run_stops_at_its_first_violation_if_it_is_told_to(tmp_path: Path) -> None:
    results = tmp_path / "results"
    options = ("--workload=register", "--setting=fault=lose-writes", "--time-limit=60")
    done = run(*options, "--stop-on-violation", store=results, expect=1)
    directory = (results / "latest").resolve()
    assert re.search(r"^Stopped at the first violation, event \d+: .* on key r\d", done.stdout, re.M)
    assert f"  n3  10.0.0.3  running  {directory / 'nodes' / 'n3'}" in done.stdout
    assert "cannot be entered" in done.stdout
    assert "--stop-on-violation" in store.read_test_record(directory).command
    judged = store.read_results(directory)
    assert (judged.outcome, [problem.kind for problem in judged.problems]) == ("invalid", ["violation"])
    assert {verdict.checker: verdict.valid for verdict in judged.verdicts}["linearizable"] == "invalid"


def test_a_workload_that_cannot_be_followed_says_so(tmp_path: Path) -> None:
    done = run("--workload=gossip", "--collect-only", "--stop-on-violation", store=tmp_path / "results")
    assert "splitbrain: gossip cannot be checked during the run: it is checked at the end" in done.stdout
    options = ("--workload=register", "--reads=stale", "--collect-only", "--stop-on-violation")
    done = run(*options, store=tmp_path / "results")
    assert "register cannot be checked during the run where reads may be stale" in done.stdout


@pytest.mark.parametrize(
    ("options", "tests"),
    [
        ([], [f"{name}-none" for name in workloads.DEFAULT]),
        (["--workload=all"], [f"{name}-none" for name in workloads.get_workload_class_paths()]),
        (["--workload=wr, set"], ["wr-none", "set-none"]),
        (
            ["--nightly"],  # a night plans only what the memory system supports
            [
                f"{name}-{nemesis}-memory"
                for name in (
                    *("register", "set", "session", "append", "wr", "bank", "long-fork", "queue"),
                    *("revisions", "inserts", "counter", "ids", "gossip"),
                )
                for nemesis in ("all", "swarm", "partition,kill", "partition", "kill", "pause", "none")
            ],
        ),
    ],
)
def test_the_quick_workloads_run_where_none_is_named_and_all_of_them_at_night(
    options: list[str], tests: list[str], tmp_path: Path
) -> None:
    listed = run("--collect-only", "-q", *options, store=tmp_path / "results").stdout
    assert sorted(re.findall(r"\[(.*)\]", listed)) == sorted(tests)


def test_a_system_that_does_not_come_up_fails_with_the_reason(tmp_path: Path) -> None:
    done = run("--workload=set", "--setting=fault=nonsense", store=tmp_path / "results", expect=1)
    assert "set-none: setup failed: the memory system knows no fault 'nonsense'" in done.stdout


@pytest.mark.parametrize(
    ("option", "complaint"),
    [
        (
            "--workload=registers",
            "no workload 'registers'; there are register, set, session, watch, lock, mutex,",
        ),
        ("--nemesis=partition,flood", "no nemesis 'flood'; there are none, partition, network, clock,"),
        ("--system=moon", "no system 'moon'; there are proconsul, consul, "),
        (
            "--workload=set,watch",
            "--workload=watch: memory makes no promise for watch with --reads=consistent",
        ),
        ("--servers=6", "--servers=6: there are only 5 nodes"),
        (
            "--system=proconsul",
            "--system=proconsul cannot run in --world=memory: the memory world and the",
        ),
    ],
)
def test_a_wrong_command_line_is_told_before_anything_runs(
    option: str, complaint: str, tmp_path: Path
) -> None:
    results = tmp_path / "results"
    done = run(option, store=results, expect=pytest.ExitCode.USAGE_ERROR)
    assert f"ERROR: {complaint}" in done.stderr
    assert not results.exists()


def test_a_store_that_cannot_be_written_is_one_clear_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    done = run("--workload=set", store=tmp_path / "file", expect=5)
    assert f"cannot write the store at {tmp_path / 'file'}" in done.stdout
    assert "Traceback" not in done.stdout


def test_a_store_that_fills_up_during_the_run_still_ends_with_the_verdict(tmp_path: Path) -> None:
    require_root("mounts a small disk")
    small = tmp_path / "small"
    small.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=100k", "tmpfs", small], check=True)
    try:
        options = ("--workload=set", "--time-limit=30", "--rate=2000", "--setting=fault=lose-writes")
        done = run("-v", *options, store=small / "results", expect=1)
        directory = (small / "results" / "latest").resolve()
        assert "Traceback" not in done.stdout + done.stderr
        assert f"run was cut short: {directory}/history.jsonl: No space left on device; free" in done.stdout
        assert re.search(rf"^set-none +invalid +[1-9][\d,]* ops in .* {directory}$", done.stdout, re.M)
    finally:
        subprocess.run(["umount", small], check=True)


def test_what_is_not_promised_and_not_asked_for_by_name_is_skipped_aloud(tmp_path: Path) -> None:
    (tmp_path / "modest.py").write_text(
        "from splitbrain.harness.systems.memory.adapter import Memory\n"
        "class Modest(Memory):\n"
        "    name = 'modest'\n"
        "    def promises(self, options):\n"
        "        return {}\n"
    )
    results = tmp_path / "results"
    for options, names in (
        ((), workloads.DEFAULT),
        (("--workload=all",), workloads.get_workload_class_paths()),
    ):
        done = run("--system=modest:Modest", *options, store=results)
        for name in names:
            why = f"modest makes no promise for {name} with --reads=consistent; it promises nothing at all"
            assert f"splitbrain: skipping {name}: {why}\n" in done.stdout
            assert re.search(rf"^{name}-none +skipped: {why}$", done.stdout, re.M)
        assert f"{len(names)} skipped" in done.stdout and not results.exists()


SHORT = ("--world=sim", "--system=proconsul", "--nodes=3", "--time-limit=4", "--seed=1", "--rate=20")


def test_a_run_goes_past_a_time_limit_that_is_too_short_for_its_workload(tmp_path: Path) -> None:
    done = run(*SHORT, "--nemesis=partition", "-kgossip", store=tmp_path / "results")
    assert "1 passed" in done.stdout and "so the run went past its time limit" in done.stdout


def test_a_workload_stays_unknown_if_the_users_faults_are_too_short(tmp_path: Path) -> None:
    options = (*SHORT, "--nemesis=partition", "--fault-duration=1", "-kgossip")
    assert "gossip-partition: unknown" in run(*options, store=tmp_path / "results", expect=1).stdout


@pytest.mark.parametrize(
    "options",
    [
        ["--nemesis=none"],
        ["--nemesis=clock"],
        ["--nemesis=kill:one", "--time-limit=30", "--interval=28", "--fault-duration=25"],
        ["--nemesis=kill:one[start=1 duration=25]", "--time-limit=30"],
    ],
)
def test_a_short_time_limit_skips_nothing_that_it_can_decide(tmp_path: Path, options: list[str]) -> None:
    assert "skipping" not in run(*SHORT, *options, "--collect-only", store=tmp_path / "results").stdout


def test_ctrl_c_heals_judges_and_writes_the_report(tmp_path: Path) -> None:
    results = tmp_path / "results"
    process = begin("--workload=set", "--nemesis=partition", "--time-limit=60", store=results)
    process.send_signal(signal.SIGINT)
    out, _ = process.communicate(timeout=30)
    assert process.returncode == pytest.ExitCode.INTERRUPTED, out
    directory = (results / "latest").resolve()
    assert f"interrupted; set-partition so far: valid, see {directory}" in out
    assert (directory / "report.html").exists()
    judged = store.read_results(directory)
    assert [problem.kind for problem in judged.problems] == ["interrupted"]
    nemesis = History.read(directory / "history.jsonl").nemesis
    assert [end is not None for begin, end in nemesis if begin.f == "stop-partition"][-1]


def test_the_history_of_a_killed_run_can_still_be_checked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    results = tmp_path / "results"
    process = begin("--workload=register", "--nemesis=kill", "--time-limit=60", store=results)
    process.kill()
    process.communicate(timeout=30)
    directory = (results / "latest").resolve()
    assert not (directory / "verdicts.json").exists()
    assert cli.main(["check", str(directory)]) == 2
    assert f"{directory}: unknown: The run did not finish" in capsys.readouterr().out
    # Now it has what the run would have left.
    verdicts = {verdict.checker: verdict.valid for verdict in store.read_results(directory).verdicts}
    assert verdicts["linearizable"] == "valid"
    assert (directory / "report.html").exists()


# --- In other people's pytest ------------------------------------------------------------------------------

BROKEN = "--world=memory --system=memory --workload=set --time-limit=1 --setting=fault=lose-writes"
PYTEST = f"{sys.executable} -m pytest"


def shell(command: str, folder: Path) -> subprocess.CompletedProcess[str]:
    """A command line as one types it."""
    return subprocess.run(
        shlex.split(command),
        env={**os.environ, "COLUMNS": "200"},
        cwd=folder,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def test_a_suite_that_does_not_ask_for_the_plugin_has_none_of_it(tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text(
        "def pytest_addoption(parser):\n"
        "    for name in ('seed', 'nodes', 'store', 'rate'):\n"
        "        parser.addoption(f'--{name}')\n"
    )
    (tmp_path / "test_theirs.py").write_text(
        "import sys\n"
        "def test_theirs(request):\n"
        "    assert request.config.getoption('--seed') == 'theirs'\n"
        "    assert not {'harness', 'impl', 'numba'} & set(sys.modules)\n"
    )
    done = shell(f"{PYTEST} --seed=theirs", tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "splitbrain" not in done.stdout


@pytest.mark.parametrize(
    "command",
    [
        pytest.param(f"{PYTEST} {SUITE.parent} {BROKEN}", marks=pytest.mark.nightly),  # the README does it
        pytest.param(f"{PYTEST} -n 1 {SUITE} {BROKEN}", marks=pytest.mark.nightly),
        pytest.param(
            f"{PYTEST} -p splitbrain.harness.plugin --pyargs splitbrain.harness {BROKEN}",
            marks=pytest.mark.nightly,
        ),
        f"{PYTEST} theirs {BROKEN}",
        pytest.param(
            f"{sys.executable} -m splitbrain.harness.cli test -q {BROKEN}", marks=pytest.mark.nightly
        ),
    ],
    ids=["folder", "xdist", "pyargs", "their-suite", "splitbrain-test"],
)
@pytest.mark.nightly(keep=2)
def test_however_it_is_started_a_run_has_header_summary_and_a_command_that_repeats_it(
    command: str, tmp_path: Path
) -> None:
    (tmp_path / "theirs").mkdir()
    (tmp_path / "theirs" / "conftest.py").write_text('pytest_plugins = ["splitbrain.harness.plugin"]\n')
    (tmp_path / "theirs" / "test_theirs.py").write_text(
        "def test_ours(splitbrain_promise):\n    splitbrain_promise.run()\n"
    )
    done = shell(command, tmp_path)
    assert done.returncode == pytest.ExitCode.TESTS_FAILED, done.stdout + done.stderr
    seed = store.read_test_record(tmp_path / "store" / "latest").seed
    assert done.stdout.count(f"splitbrain: memory in world memory, seed {seed}, results in {tmp_path}/") == 1
    assert len(re.findall(r"^set-none +invalid +store/.*/report.html$", done.stdout, re.M)) == 1

    # On CI pytest repeats it in its summary.
    (again,) = set(re.findall("^again:  (.*)$", done.stdout, re.M))
    listed = shell(f"{again} --collect-only", tmp_path)
    assert listed.returncode == 0, listed.stdout + listed.stderr
    assert f"seed {seed}," in listed.stdout and "[set-none]" in listed.stdout


@pytest.mark.nightly
def test_workers_of_xdist_share_one_seed_and_a_wrong_command_line_is_told_once(tmp_path: Path) -> None:
    options = "--world=memory --system=memory --time-limit=1"
    done = shell(f"{PYTEST} -n 2 {SUITE} {options} --workload=set,register", tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr
    runs = [store.read_test_record(directory) for directory in store.list_runs(tmp_path / "store")]
    assert sorted(run.name for run in runs) == ["register-none", "set-none"]
    assert len({run.seed for run in runs}) == 1
    assert done.stdout.count(f"splitbrain: memory in world memory, seed {runs[0].seed}, results in") == 1
    assert len(re.findall(r"^(?:register|set)-none +valid ", done.stdout, re.M)) == 2

    wrong = shell(f"{PYTEST} -n 2 {SUITE} {options} --workload=watch", tmp_path)
    assert wrong.returncode == pytest.ExitCode.USAGE_ERROR
    assert (wrong.stdout + wrong.stderr).count(
        "memory makes no promise for watch with --reads=consistent"
    ) == 1
    assert "Traceback" not in wrong.stdout + wrong.stderr


def test_a_suite_that_is_found_by_collection_runs_with_defaults(tmp_path: Path) -> None:
    """`pytest .`: the options were parsed before `harness/conftest.py` was read."""
    (tmp_path / "harness").symlink_to(SUITE.parent)
    done = shell(f"{PYTEST} -p no:cacheprovider --collect-only -q .", tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "[register-none]" in done.stdout and "seed " in done.stdout
