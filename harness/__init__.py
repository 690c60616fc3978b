"""The test harness: histories, generators, worlds, adapters, the run loop and reports.

Start with the first page of docs/architecture.md. It follows one run through ten files, from `test.py` to
`judge/judgement.py`, and says what to change for a new fault, checker, workload or rule of the judge.
"""

from splitbrain.harness.support.kernels import sources as sources  # before any of them is loaded
