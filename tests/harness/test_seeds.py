"""The main job's simulated depths, and the way from their failures to the code."""

import json
import re
import subprocess
import sys
import xml.etree.ElementTree as ElementTree
from itertools import islice, takewhile
from pathlib import Path

from splitbrain.harness.options import resolve
from splitbrain.harness.options.parsing import parse_run_options
from splitbrain.harness.options.rerun import build_rerun_command
from splitbrain.harness.simulation import quick
from splitbrain.harness.suite.causes import iter_cause_lines
from splitbrain.harness.suite.main_job import SIMULATED_DEPTHS
from splitbrain.harness.suite.seeds import Turn, build_plan, iter_turns
from tests.support import sessions

SUITE = Path(__file__).parents[2] / "harness" / "test_promises.py"
UUID = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
BROKEN = ("--nemesis=partition", "--seed=1", "--bug=AcknowledgesBeforeReplication")


def draw_records(count, *words):
    plan = build_plan(parse_run_options(["--nemesis=partition", *words]))
    workloads = quick.WORKLOADS
    return [plan.build_test_record(workloads[seed % len(workloads)], seed) for seed in range(count)]


def test_the_required_turns_come_first_and_have_every_depth():
    turns = [*islice(iter_turns(SIMULATED_DEPTHS, {}), 100)]
    required = [*takewhile(lambda turn: turn.is_required, turns)]
    assert [turn.depth for turn in required[:3]] == [*SIMULATED_DEPTHS]
    assert not any(turn.is_required for turn in turns[len(required) :])
    assert len({*turns}) == len(turns)


def test_a_failed_turn_is_repeated_first():
    assert next(iter_turns(["agents"], {"agents": 31})) == Turn("agents", 31, is_required=True)


def test_a_few_seeds_cover_the_clusters_the_reads_and_the_cuts():
    records = draw_records(14)
    assert {(len(one.nodes), one.servers) for one in records} == {(3, 3), (4, 3), (4, 4), (5, 5)}
    assert {one.reads for one in records} == {"consistent", "default", "stale"}
    assert len({one.nemesis for one in records}) >= 3
    assert not any("tls" in one.extra.get("features", "") for one in records)


def test_the_users_options_win_in_the_seeds():
    records = draw_records(5, "--nodes=3", "--time-limit=5", "--rate=7", "--nemesis=kill:leader")
    assert {(len(one.nodes), one.time_limit, one.rate, one.nemesis) for one in records} == {
        (3, 5, 7, "kill:leader")
    }


def test_a_seeds_command_repeats_it():
    for record in draw_records(7):
        again = parse_run_options([word for word in build_rerun_command(record) if word.startswith("--")])
        spec = resolve.build_spec(again, record.workload, again.nemesis)
        assert all(getattr(spec, field) == getattr(record, field) for field in spec.__struct_fields__)


def test_a_failed_seed_is_printed_once_with_its_place_and_is_repeated_by_lf(tmp_path):
    def run(*words):
        command = [sys.executable, "-m", "pytest", SUITE, "-o", f"cache_dir={tmp_path}/cache", *words]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)

    first = run(*BROKEN, "-k", "agents", "--junitxml=junit.xml")
    assert first.returncode == 1, first.stdout
    (title,) = re.findall(r"^FAILED .*", first.stdout, re.MULTILINE)
    assert re.fullmatch(r"FAILED  Broken invariant: .*  \(simulated, seed \d+\)", title)
    assert re.search(r"^  Where: n\d, impl/.*\.py:\d+ in \w+: ", first.stdout, re.MULTILINE)
    assert re.search(r"^  Before: n\d set .*, at impl/.*\.py:\d+ in ", first.stdout, re.MULTILINE)
    assert "unknown" not in first.stdout and len(first.stdout.splitlines()) <= 40
    stored = tmp_path / "store" / "latest"
    node_ids = re.findall(rf"({UUID}) at ", (stored / "nodes" / "n1" / "log").read_text())
    assert node_ids and not any(one in first.stdout for one in node_ids)
    # A request may have an ID of its own, as that of a policy.
    assert all(line.startswith("  For: ") for line in first.stdout.splitlines() if re.search(UUID, line))
    assert json.loads((stored / "violation.json").read_text())["rule"]
    assert "raise --" not in (stored / "report.html").read_text()
    assert all("Where: n" in (stored / name).read_text() for name in ("issue.md", "report.html"))
    values = [one.get("value") for one in ElementTree.parse(tmp_path / "junit.xml").iter("property")]
    assert "agents-partition: invalid" in [value.splitlines()[0] for value in values]
    assert not any(value.startswith("[") for value in values)

    again = run("--lf")
    assert title in again.stdout and "1 failed" in again.stdout, again.stdout


def test_a_core_that_fails_names_its_line_and_its_own_command(tmp_path):
    done = sessions.run(f"{SUITE}::test_promise[raft-core-partition]", *BROKEN[1:], cwd=tmp_path)
    assert done.returncode == 1, done.stdout
    assert re.search(r"Before: n\d .* at impl/.*\.py:\d+ in ", done.stdout)
    assert re.search(r"^raft-core has failed: seed \d+: [A-Z][\w -]+$", done.stdout, re.MULTILINE)
    assert re.search(r"Again: python -m \S+ raft \d+ --fault=cut --bug=\w+ --pdb", done.stdout)
    assert done.stdout.count("splitbrain.impl.bugs.search") == 1, done.stdout
    page = (tmp_path / "store" / "latest" / "report.html").read_text()
    assert "<dt>Workload</dt><dd>raft-core</dd>" in page
    for borrowed in ("<h2>Cluster</h2>", "<dt>Nodes</dt>", "<dt>Operations</dt>", "fault plan</summary>"):
        assert borrowed not in page


def test_a_core_that_passes_counts_its_seeds(tmp_path):
    done = sessions.run(f"{SUITE}::test_promise[gossip-core-partition]", "--seed=1", cwd=tmp_path)
    assert done.returncode == 0, done.stdout
    assert re.search(r"^gossip-core-partition +valid +10 seeds$", done.stdout, re.MULTILINE)


def test_a_printed_id_runs_alone(tmp_path):
    done = sessions.run(
        f"{SUITE}::test_promise[long-fork-kill]", "--world=sim", "--collect-only", cwd=tmp_path
    )
    assert "1 test collected" in done.stdout, done.stdout


def test_runs_with_one_key_are_counted_together_behind_the_simulated_one():
    def build_cause(key, seed, name):
        rank = [seed is None, seed is None, False]
        lines = [f"Expected: {name}", f"Seen: {name}"]
        return {
            "key": key,
            "title": key,
            "seed": seed,
            "rank": rank,
            "lines": lines,
            "again": name,
            "report": name,
            "test": name,
        }

    causes = [build_cause("loss", None, "a"), build_cause("stale", None, "b"), build_cause("loss", 7, "c")]
    assert [*iter_cause_lines([*causes, build_cause("loss", None, "d")])] == [
        "FAILED  loss  (simulated, seed 7; also in 2 real runs)",
        *("  Expected: c", "  Seen: c", "  Again: c", "  Report: c"),
        *("FAILED  stale  (in b)", "  Seen: b"),
    ]
