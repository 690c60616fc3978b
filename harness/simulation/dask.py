"""Sweeps on more machines than this one: seeds are run by the workers of a Dask cluster.

Rules
-----
1. A worker gets some seeds at a time, and runs them in a process of its own: a simulated world takes the
   whole process.
2. What a worker that dies was at is given to another one by the scheduler. A result comes but once.
3. A seed that its process dies of is a failure, and the others go on.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from itertools import islice
from typing import Any

import msgspec

from splitbrain.harness.simulation.seeds import Plan, Seed, died, run_seed
from splitbrain.harness.workers import dask

_SEEDS_AT_ONCE = 16
"""So many that the start of a process does not matter, and so few that not much is done twice."""


class Share(msgspec.Struct):
    """What a worker gets."""

    plan: Plan
    work: list[tuple[str, int]]
    """Workloads and seeds."""


def run_all(address: str, plan: Plan, work: Iterator[tuple[str, int]]) -> Iterator[Seed]:
    """Run all seeds, and return each result as it comes. Raises `cluster.NoCluster`."""
    client = dask.connect(address)
    try:
        from distributed import as_completed

        results: Any = as_completed(loop=client.loop)  # type: ignore[no-untyped-call]
        waiting = 0
        while True:
            while waiting < 2 * dask.threads(client) and (share := [*islice(work, _SEEDS_AT_ONCE)]):
                results.add(client.submit(_do, msgspec.json.encode(Share(plan, share)), pure=False))
                waiting += 1
            if not waiting:
                return
            yield from msgspec.json.decode(next(results).result(), type=list[Seed])
            waiting -= 1
    finally:
        client.close()


# --- On the worker's machine -------------------------------------------------------------------------------


def _do(asked: bytes) -> bytes:
    """Run a `Share`; its seeds' results."""
    share = msgspec.json.decode(asked, type=Share)
    done: list[Seed] = []
    while left := share.work[len(done) :]:
        began = time.monotonic()
        process = subprocess.run(
            [sys.executable, "-P", "-m", "splitbrain.harness.simulation.dask"],
            input=msgspec.json.encode(Share(share.plan, left)),
            capture_output=True,
            env=os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
            check=False,
        )
        whole = process.stdout.rpartition(b"\n")[0]
        done += [msgspec.json.decode(line, type=Seed) for line in whole.splitlines()]
        if process.returncode != 0:
            said = process.stderr.decode(errors="replace").splitlines()[-1:] or ["it said nothing"]
            done.append(died(*share.work[len(done)], said[0], time.monotonic() - began))
    return msgspec.json.encode(done)


def _main() -> None:
    told = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    share = msgspec.json.decode(sys.stdin.buffer.read(), type=Share)
    for workload, seed in share.work:
        told.write(msgspec.json.encode(run_seed(share.plan, workload, seed)) + b"\n")
        told.flush()


if __name__ == "__main__":
    _main()
