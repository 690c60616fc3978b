"""The blind mode of `benchmarks.simulated_mutants`."""

from types import SimpleNamespace

from benchmarks import blind_search
from benchmarks.blind_bugs import BUGS, NEEDS_REAL_PROCESSES
from splitbrain.harness.simulation.seeds import SeedResult
from splitbrain.impl.bugs import list_bugs


def test_the_list_has_24_known_bugs():
    assert len({*BUGS}) == 24
    assert {*BUGS, NEEDS_REAL_PROCESSES} <= list_bugs().keys()


def test_a_search_continues_where_its_limit_ended_it(tmp_path, monkeypatch):
    seen, clock = [], SimpleNamespace(seconds=0.0)

    def run_seed(plan, workload, seed):
        seen.append((workload, seed))
        clock.seconds += 10
        outcome = {2: "unknown", 4: "invalid"}.get(len(seen), "valid")
        shown = None if outcome == "valid" else outcome
        return SeedResult(workload, seed, outcome, shown, "why", None, 0, {}, 0.0, 0.0)

    monkeypatch.setattr(blind_search, "run_seed", run_seed)
    monkeypatch.setattr(blind_search, "os", SimpleNamespace(times=lambda: (0, 0, clock.seconds, 0)))
    for limit in (25, 100):
        clock.seconds = 0.0
        blind_search.search("", 1, limit, tmp_path / "progress.json")
    done = blind_search.read_progress(tmp_path / "progress.json")
    assert (done.runs, done.cpu_seconds, len(done.unknown), len({*seen})) == (4, 40, 1, 4)
    assert "invalid" in done.failure
