"""Searches the Raft or the gossip core for bugs in its own simulator, with random faults for each seed.

    python -m splitbrain.impl.bugs.search raft|gossip SEED [--count N] [--bug NAME]

At the first failure, it prints the seed, the broken rule and the message as JSON, and exits with 1.
"""

from __future__ import annotations

import argparse
import json
import sys
import traceback
from random import Random
from typing import Any

from splitbrain.impl.bugs import list_bugs
from splitbrain.impl.gossip import Gossip
from splitbrain.impl.raft import Raft
from splitbrain.impl.raft.types import MILLISECOND_NS
from splitbrain.impl.simulation.gossip.profile import simulate_pool
from splitbrain.impl.simulation.raft.settings import draw_random_parameters
from splitbrain.impl.simulation.raft.simulation import Simulation


def simulate_cluster(seed: int, core: type[Raft] = Raft) -> None:
    """Inject faults for twenty election timeouts, and then require convergence. Raises PropertyViolated."""
    simulation = Simulation(seed, draw_random_parameters(Random(f"{seed} swarm")), core=core)
    simulation.run(2000 * MILLISECOND_NS)
    simulation.heal_and_check_liveness(5000 * MILLISECOND_NS)


_CORES: dict[str, Any] = {"raft": (Raft, simulate_cluster), "gossip": (Gossip, simulate_pool)}


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("core", choices=_CORES)
    parser.add_argument("seed", type=int)
    parser.add_argument("--count", type=int, default=1, help="the number of consecutive seeds")
    parser.add_argument("--bug", help="a known bug; one of another part changes nothing")
    options = parser.parse_args(arguments)
    core, simulate = _CORES[options.core]
    if options.bug:
        if (part := list_bugs().get(options.bug)) is None:
            parser.error(f"there is no bug {options.bug!r}")
        core = part if issubclass(part, core) else core
    for seed in range(options.seed, options.seed + options.count):
        try:
            simulate(seed, core)
        except Exception as error:
            traceback.print_exc()
            rule = getattr(error, "name", None) or type(error).__name__
            sys.stdout.write(json.dumps({"seed": seed, "rule": rule, "message": str(error)}) + "\n")
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
