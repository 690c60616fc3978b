"""An entry that `keep` has written accepts its own loss of writes, and no larger one."""

import pytest

from splitbrain.harness.reading.kept.entries import read_entry
from splitbrain.harness.store.kept_tally import tally_kept_failures
from tests.support.commands import PYTEST, SPLITBRAIN, replace_in, require_programs, run
from tests.support.night_command import last
from tests.support.privileges import require_fuse

pytestmark = [pytest.mark.nightly, pytest.mark.usefixtures("real_processes")]

REDIS = """
command = '''sh {here}/repair.sh {data}
  redis-server --protected-mode no --dir {data} --appendonly yes --appendfsync everysec'''
nodes = 1
port = 6379
rate = 15
ready = { command = "redis-cli -e ping" }

[operations]
order = { command = "redis-cli -e sadd orders {id}" }

[checks]
within = "1s"
stored = { command = "redis-cli -e smembers orders", exactly_once = "order" }
"""
REPAIR = 'echo y | redis-check-aof --fix "$1"/appendonlydir/*.manifest >/dev/null; shift; exec "$@"'
"""Redis does not start if a power cut has left zeros in its log (docs/found/redis-log-zeros.md)."""
POWER_CUTS = "power[start=4 duration=0.5 times=1],power[start=8 duration=0.5 times=1]"
NIGHT = f'budget = "5min"\n[[runs]]\nsystem = "redis.toml"\nnemesis = "{POWER_CUTS}"\ntime-limit = 11\n'


def test_redis_may_lose_its_last_second_but_no_more(tmp_path):
    def expect(code, *command):
        done = run(command, tmp_path)
        print(done.stdout + done.stderr)
        assert done.returncode == code
        return done.stdout

    require_programs("redis-server", "redis-cli", "redis-check-aof")
    require_fuse()
    (tmp_path / "redis.toml").write_text(REDIS)
    (tmp_path / "repair.sh").write_text(REPAIR)
    (tmp_path / "night.toml").write_text(NIGHT)
    test = [*SPLITBRAIN, "test", "--system=redis.toml", f"--nemesis={POWER_CUTS}", "--time-limit=11"]
    assert any("missing IDs" in run(test, tmp_path).stdout for _ in range(5))  # a power cut may spare all
    options = "--trust", "--name=second", "--reason=everysec", "--runs=4", "--jobs=2", "--budget=5min"
    expect(0, *SPLITBRAIN, "keep", "store/latest", *options)
    assert read_entry(tmp_path / "kept-failures/second").routes[0].lost_before <= 2
    sightings = 0
    for _ in range(3):
        expect(0, *SPLITBRAIN, "night", "night.toml")
        sightings += len(tally_kept_failures([last(tmp_path)])[0].failed)
    assert sightings
    assert "1 xfailed" in expect(0, *PYTEST, "kept-failures/")
    replace_in(tmp_path / "redis.toml", "everysec", "no")
    assert "worse than the open failure second" in expect(1, *PYTEST, "kept-failures/")
