"""What runs many tests: nights, hunts, shrinking, and the reruns for `splitbrain keep`.

The code that makes one run, from `harness.execution` down, imports nothing from here.

Around the end of a hunt's budget, running trials are cut off (`harness.workers.cutoff`), and judged as far
as they have come (`harness.reading.judge.cutoff`). One that still misses work or service first finishes its
wait (`harness.run.last_wait`). `harness.reading.report.impact` measures what the clients saw of one fault on
one service, and `index.checklist` builds the table that every output shows.

`night.gate` stores whether each failure is new, open or back again. `night.cross_check` reruns an open
failure without its known faults, and `hunt.open_failures` keeps those faults out of most trials. `keeping`
writes a confirmed failure to `kept-failures/`, with paths that work in any checkout
(`harness.portable`). `harness.reading.kept.matching` has the rules that the gate, `keep` and proofs share.
"""
