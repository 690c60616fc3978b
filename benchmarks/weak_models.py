"""Compare elle-py with the definitions of the weak models and session guarantees, on small histories.

    python -m benchmarks.weak_models [--histories=100000] [--first-seed=0]

Each seed generates one history. The comparison continues until every model has seen `--histories` distinct
histories, not counting those without a dependency. Each disagreement is printed with its seed, and makes the
exit status 1.
"""

from __future__ import annotations

import argparse
import itertools
import sys
from collections import Counter
from random import Random

from splitbrain.checkers.elle.transactions import Workload
from tests.support.elle.agreement import MODELS, compared
from tests.support.elle.small_histories import executed, invented

WORKLOADS: tuple[Workload, ...] = ("list-append", "rw-register")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--histories", type=int, default=100_000)
    parser.add_argument("--first-seed", type=int, default=0)
    options = parser.parse_args()
    tried, invalid, wrong = Counter[str](), Counter[str](), Counter[str]()
    seen: set[str] = set()
    for seed in itertools.count(options.first_seed):
        models = [model for model in MODELS if tried[model] < options.histories]
        if not models:
            break
        if seed % 5000 == 0:
            print(f"seed {seed:,}: {tried[models[0]]:,} histories so far", file=sys.stderr)
        random = Random(seed)
        workload = random.choice(WORKLOADS)
        history = random.choice((executed, invented))(random, workload)
        events = str([(op.process, op.type, op.value) for op in history.ops])
        if events in seen:
            continue
        seen.add(events)
        for model, analysis, expected in compared(history, workload, models):
            tried[model] += 1
            invalid[model] += expected == "invalid"
            if analysis.valid != expected:
                wrong[model] += 1
                print(
                    f"seed {seed}: {model} is {expected}: {analysis.to_verdict().summary} {events}",
                    flush=True,
                )
    print("| model | histories | invalid by definition | disagreements |\n|---|---|---|---|")
    for model in MODELS:
        print(f"| {model} | {tried[model]:,} | {invalid[model]:,} | {wrong[model]} |")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
