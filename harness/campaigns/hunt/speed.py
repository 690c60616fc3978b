"""Chooses the speed of a hunt's trials (`--speed`).

Faster time lets a system with long timeouts have more trials. It also multiplies the processor time that a
second of a trial takes, and makes the machine seem slower. So only half of the trials have it.

A speed is drawn only in the world `netns`, for a system whose failover takes 10 s or more, and never for an
application.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from random import Random

from splitbrain.harness.records.options import SPEED_MAX
from splitbrain.harness.run.speed import accelerate_cluster
from splitbrain.harness.store import FAILED, KEPT
from splitbrain.harness.store.night import EntryRecord
from splitbrain.harness.workers import capacity
from splitbrain.harness.worlds import SetupError, World
from splitbrain.harness.worlds.guarded import open_guarded_directory
from splitbrain.nemesis.sampler import SLOW_FAILOVER_SECONDS

LONG_FAULT_SECONDS = SLOW_FAILOVER_SECONDS
"""The least `System.get_fault_duration_seconds` with which a hunt draws a speed."""
_FACTOR_PER_CORE = 2
_REAL_FAULT_SECONDS_MIN = 2.0
"""The real time that a failover must still have, because restarts and TCP's retransmissions do not shrink."""
_REAL_RATE_MAX = 500.0
"""Operations per real second. Each costs the nodes' tracers several stops."""
_TOLERATED_SHARE = 0.25


def compute_max_speed_factor(fault_seconds: float) -> int:
    """Return the highest `--speed` factor that a hunt's trials may use.

    `fault_seconds` is the system's usual fault duration (`System.get_fault_duration_seconds`). If that is
    below LONG_FAULT_SECONDS, the result is 1, the normal speed. Otherwise the factor is limited by the number
    of cores, and so that a fault still lasts `_REAL_FAULT_SECONDS_MIN` of real time.
    """
    if fault_seconds < LONG_FAULT_SECONDS:
        return 1
    affordable = _FACTOR_PER_CORE * capacity.count_usable_cores()
    return min(SPEED_MAX, affordable, int(fault_seconds / _REAL_FAULT_SECONDS_MIN))


def explain_unsupported_speedup(world: World) -> str | None:
    """Return the reason why `world` does not support `--speed`, or None if it does.

    To find out, this opens a cluster of one node and tries to speed up its time.
    """

    async def try_accelerating_cluster(directory: Path) -> None:
        cluster = await world.open(("n1",), directory, 0)
        try:
            await accelerate_cluster(cluster, 2)
        finally:
            await cluster.close()

    with open_guarded_directory() as directory:
        try:
            world.run(try_accelerating_cluster(Path(directory)))
        except SetupError as error:
            return str(error)
    return None


def count_speed_factor_halvings(entries: Iterable[EntryRecord]) -> int:
    """Return how many times to halve the hunt's maximum `--speed`, because sped-up trials were inconclusive.

    `entries` has the hunt's earlier trials. A fraction `_TOLERATED_SHARE` of the sped-up ones may be
    inconclusive. Beyond that fraction, every two inconclusive trials halve the speed once.
    """
    excess = 0.0
    for entry in entries:
        if entry.outcome is not None and any(word.startswith("--speed=") for word in entry.options):
            is_wasted = not entry.runs or entry.runs[0].outcome not in KEPT | FAILED
            excess = max(0.0, excess + is_wasted - _TOLERATED_SHARE)
    return int(excess / (2 * (1 - _TOLERATED_SHARE)))


def is_awaiting_first_result(entries: Iterable[EntryRecord]) -> bool:
    """Return whether a sped-up trial is under way, and none has come to a verdict at its speed.

    No second one should start then: a system that cannot run faster would fill the machine with them.
    """
    faster = [entry for entry in entries if any(word.startswith("--speed=") for word in entry.options)]
    has_worked = any(entry.runs and entry.runs[0].outcome in KEPT | FAILED for entry in faster)
    return not has_worked and any(entry.state == "running" for entry in faster)


def draw_speed(highest: int, slowdowns: int, rate: float, random: Random) -> int:
    """Draw the `--speed` factor of a trial with `rate` operations per second.

    Half of the draws give 1, the normal speed. The others give `highest`, halved `slowdowns` times, and
    capped so that the trial sends at most `_REAL_RATE_MAX` operations per real second.
    """
    return random.choice((1, max(1, min(highest >> slowdowns, int(_REAL_RATE_MAX / rate)))))
