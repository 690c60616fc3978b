"""Searches the Raft or the gossip core for bugs in its own simulator, with random faults for each seed.

    python -m splitbrain.impl.bugs.search raft|gossip SEED [--count N] [--fault KIND] [--bug NAME] [--pdb]

At the first failure, it prints the seed, the broken rule, the message and its place as JSON. It then exits
with 1.
"""

from __future__ import annotations

import argparse
import json
import pdb
import sys
import traceback
from collections.abc import Callable, Collection
from functools import partial
from random import Random
from typing import Any

from splitbrain.impl.bugs import list_bugs
from splitbrain.impl.gossip import Gossip
from splitbrain.impl.raft import Raft
from splitbrain.impl.raft.types import MILLISECOND_NS
from splitbrain.impl.simulation.changes import ChangeLog
from splitbrain.impl.simulation.gossip.profile import simulate_pool
from splitbrain.impl.simulation.places import Violation, describe_crash, describe_place
from splitbrain.impl.simulation.raft.settings import draw_random_parameters, focus_on_faults
from splitbrain.impl.simulation.raft.simulation import Simulation


def simulate_cluster(seed: int, core: type[Raft] = Raft, kinds: Collection[str] = ()) -> None:
    """Inject faults for twenty election timeouts, and then require convergence. Raises PropertyViolated."""
    random = Random(f"{seed} swarm")
    parameters = draw_random_parameters(random)
    simulation = Simulation(
        seed, focus_on_faults(parameters, kinds, random) if kinds else parameters, core=core
    )
    simulation.run(2000 * MILLISECOND_NS)
    simulation.heal_and_check_liveness(5000 * MILLISECOND_NS)


_CORES: dict[str, Any] = {"raft": (Raft, simulate_cluster), "gossip": (Gossip, simulate_pool)}


def _find_place(error: Exception, core: Any, simulate: Callable[[Any], None]) -> dict[str, Any]:
    """Return the place of a failure.

    Only a failed seed records its changes, because that is slow.
    """
    if not isinstance(error, Violation):
        return describe_crash(error)
    changes = ChangeLog(None)
    try:
        simulate(changes.instrument(core))
    except Violation as again:
        error = again
    servers = [*getattr(error, "servers", ()), getattr(error, "observer", "")]
    return describe_place(error, "", changes.describe_causes(error, servers))


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("core", choices=_CORES)
    parser.add_argument("seed", type=int)
    parser.add_argument("--count", type=int, default=1, help="the number of consecutive seeds")
    parser.add_argument(
        "--fault", action="append", default=[], choices=("cut", "crash", "pause"), help="default: any mixture"
    )
    parser.add_argument("--bug", help="a known bug; one of another part changes nothing")
    parser.add_argument("--pdb", action="store_true", help="start a debugger at the failure")
    options = parser.parse_args(arguments)
    core, simulate = _CORES[options.core]
    if options.bug:
        if (part := list_bugs().get(options.bug)) is None:
            parser.error(f"there is no bug {options.bug!r}")
        core = part if issubclass(part, core) else core
    for seed in range(options.seed, options.seed + options.count):
        try:
            simulate(seed, core, options.fault)
        except Exception as error:
            traceback.print_exc()
            if options.pdb:
                pdb.post_mortem(getattr(error, "agent_traceback", None) or error.__traceback__)
            rule = error.name if isinstance(error, Violation) else type(error).__name__
            place = _find_place(error, core, partial(simulate, seed, kinds=options.fault))
            failure = {"seed": seed, "rule": rule, "message": str(error), "place": place}
            sys.stdout.write(json.dumps(failure) + "\n")
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
