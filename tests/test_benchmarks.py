"""The benchmarks that start agents or simulate cores run: each in its smallest form, for nothing else does.

Those of checkers are left out, but for one that makes the histories of most. They compile kernels first, and
run what tests of checkers run.
"""

from __future__ import annotations

import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.support.privileges import require_real_processes

ROOT = Path(__file__).parents[1]

BENCHMARKS = {
    "election": ("benchmarks/election.py --servers=3 --kills=1", "write acknowledged"),
    "failover": ("benchmarks/failover.py --servers=3 --cuts=1", "any    median"),
    "partition": ("benchmarks/partition.py --rounds=1", "verified: 12 links"),
    "main_job": ("-m benchmarks.main_job --repeat=1 -- --workload=set --time-limit=4", "passed 1 of 1"),
    "links": ("benchmarks/links.py --packets=200 --only=corrupted", "an answer between n1 and n3 takes"),
    "kv": ("benchmarks/kv.py --servers=1 --connections=2 --seconds=0.1", "PUT"),
    "agents": ("benchmarks/agents.py --agents=4 --seconds=0.1 --kinds=proconsul", "all miss a dead one"),
    "services": ("benchmarks/services.py --nodes=5 --services=20 --seconds=0.2", "wakes a second"),
    "lists": ("benchmarks/lists.py --keys=200 --clients=1 --seconds=0.2 --pause=0", "PUT beside them"),
    "million": (
        "-m benchmarks.million --keys=1000 --services=20 --commands=proconsul",
        "restart of all",
    ),
    "gossip_scale": ("benchmarks/gossip_scale.py --agents=10 --seconds=2 --output={out}", "| 10"),
    "harms": ("-m benchmarks.harms leaks-sockets", "1 of 1 harms"),
    "hostile": ("-m benchmarks.hostile --inputs=100", "no findings"),
    "judgement": (
        "-m benchmarks.judgement --keep={out} --check drops-writes.early.set.none.none.kill"
        " drops-writes.early.set.none.none.kill.twin",
        "all targets met",
    ),
    "commands": ("-m benchmarks.commands help check-small", "| check-small | again |"),
    "run_loop": ("benchmarks/run_loop.py 500", "{"),
    "scale": ("benchmarks/scale.py --operations=1000 --runs=1", "simulated runs in one process"),
    "targets": ("-m benchmarks.targets small-checks --baseline=HEAD --rounds=1", "`elle-py` on six events"),
    "raft_seeds": ("-m benchmarks.raft_seeds --seeds=0:1", "0 failures in 1 seeds"),
    "soak": ("benchmarks/soak.py --minutes=0.05 --nemesis=none --nodes=1 --store={out}", "oldest agent"),
    "time_bounds": ("-m benchmarks.time_bounds timeout dns", "DNS queries for 1,000 instances"),
    "watched_calls": ("-m benchmarks.watched_calls --rate=20 --rounds=1", "Added to the median"),
    "zones": ("benchmarks/zones.py --operations=1000", "invalid"),
    "mutants": ("-m benchmarks.mutants --seeds=1 --only=AdvancesMatchIndexOnSend --output={out}", "| 22 |"),
}
"""Each with something that it prints when all went well."""
NEED_NETNS = ("failover", "harms", "main_job", "partition", "links", "soak", "watched_calls")


@pytest.mark.parametrize("name", BENCHMARKS)
@pytest.mark.nightly(keep=5)
def test_a_benchmark_runs(name: str, tmp_path: Path) -> None:
    if name in NEED_NETNS:
        require_real_processes()
    if name == "hostile" and find_spec("atheris") is None:
        pytest.skip("Atheris has no wheel for this platform")
    command, shows = BENCHMARKS[name]
    argv = [sys.executable, *command.format(out=tmp_path / "out").split()]
    done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert shows in done.stdout
