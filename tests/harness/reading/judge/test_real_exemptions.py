"""Exemptions on real processes: Redis's periodic flush, and a user's own faults."""

import json
import re
from pathlib import Path

import pytest

from tests.support.commands import SPLITBRAIN, get_only_run, require_programs, run, run_test
from tests.support.privileges import require_fuse

pytestmark = pytest.mark.usefixtures("real_processes")

REDIS = '''
command = "LAUNCHERredis-server --protected-mode no --dir {data} OPTIONS"
port = 6379
rate = 20
KEYS

[http]
write = "redis-cli -e set {key} {value}"
scan = """redis-cli -e eval "local found = redis.call('keys', ARGV[1]) \
  for i, key in ipairs(found) do found[i] = redis.call('get', key) end return found" 0 {prefix}*"""
'''
REPAIR = 'echo y | redis-check-aof --fix "$1"/appendonlydir/*.manifest >/dev/null; shift; exec "$@"'
"""See docs/found/redis-log-zeros.md."""
FAULTS = """
from splitbrain import Nemesis

class Flush(Nemesis):
    targets = ("one",)

    async def start(self, cluster, nodes):
        await cluster.run(nodes[0], ["redis-cli", "flushall"])

    async def stop(self, cluster, nodes):
        pass

class Declared(Flush):
    acts_like = ["kill"]

class Restart(Flush):
    async def start(self, cluster, nodes):
        await cluster.kill(nodes[0])
        await cluster.start(nodes[0], ["redis-server", "--protected-mode", "no"], {})
"""


def run_redis(directory, options, keys, *words, launcher=""):
    """Return the run's entry, after checking that its stored form gets the same outcome."""
    require_programs("redis-server", "redis-cli")
    text = REDIS.replace("LAUNCHER", launcher).replace("OPTIONS", options).replace("KEYS", keys)
    (directory / "redis.toml").write_text(text)
    found = get_only_run(run_test(directory, "--system=redis.toml", "--seed=1", *words))
    again = json.loads(run([*SPLITBRAIN, "check", "--json", found["path"]], directory).stdout)["runs"][0]
    assert again["outcome"] == found["outcome"]
    return found


def read_manuals_promise():
    """Return the promise for Redis with `everysec`, on which the manual's pages must agree."""
    docs = Path(__file__).parents[4] / "docs"
    [promise] = re.findall(r"everysec` keeps `(.*?)`", (docs / "reference/promises.md").read_text())
    assert f"promises.set = {promise}" in (docs / "judgement.md").read_text()
    return promise


@pytest.mark.nightly
@pytest.mark.parametrize(("fault", "outcome"), [("crash", "allowed"), ("power cut", "invalid")])
def test_the_manuals_promise_covers_a_kill_during_a_stalled_sync(tmp_path, fault, outcome):
    require_fuse()
    keys = f"nodes = 1\npromises.set = {read_manuals_promise().replace('crash', fault)}"
    faults = "--nemesis=disk:stalled[start=1 duration=6 times=1],kill[start=3.5 duration=1 times=1]"
    found = run_redis(tmp_path, "--appendonly yes --appendfsync everysec", keys, faults, "--time-limit=9")
    assert found["outcome"] == outcome, found["summary"]


@pytest.mark.parametrize(("sync", "outcomes"), [("everysec", ("valid", "allowed")), ("no", ("invalid",))])
def test_a_periodic_flush_bounds_the_loss_in_a_power_cut(tmp_path, sync, outcomes):
    require_fuse()
    keys = f"nodes = 1\npromises.set = {read_manuals_promise()}"
    faults = "--nemesis=power:all[start=6 every=7 duration=0.5]"
    (tmp_path / "repair.sh").write_text(REPAIR)
    options = f"--appendonly yes --appendfsync {sync}"
    found = run_redis(
        tmp_path, options, keys, faults, "--time-limit=22", launcher="sh {here}/repair.sh {data} "
    )
    assert found["outcome"] in outcomes, found["summary"]


@pytest.mark.parametrize(
    ("fault", "outcome"), [("Flush", "invalid"), ("Declared", "allowed"), ("Restart", "allowed")]
)
@pytest.mark.nightly(keep=1)
def test_an_own_fault_is_a_crash_only_if_it_says_so_or_ends_the_node(tmp_path, fault, outcome):
    (tmp_path / "mine.py").write_text(FAULTS)
    faults = f"--nemesis=mine:{fault}[start=1.5 duration=0.5 times=1]"
    found = run_redis(tmp_path, "", 'nodes = 1\npromises.set.unless = "crash"', faults, "--time-limit=3")
    assert found["outcome"] == outcome, found["summary"]
    assert ("acts_like" in found["summary"]) == (outcome == "invalid")


@pytest.mark.parametrize(("line", "outcome"), [("Ready to accept", "invalid"), ("DB loaded from", "allowed")])
def test_an_unsurvived_fault_excuses_only_later_log_lines(tmp_path, line, outcome):
    keys = f'nodes = 1\npromises = ["set"]\nsurvives = ["pause"]\nlogs.fail = ["{line}"]'
    faults = "--nemesis=kill:all[start=1 duration=0.2 times=1]"
    found = run_redis(tmp_path, "--appendonly yes", keys, faults, "--time-limit=2")
    assert found["outcome"] == outcome, found["summary"]
