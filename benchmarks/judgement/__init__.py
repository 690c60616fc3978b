"""Measures how often splitbrain passes a grossly broken system, or blames a correct one.

    python -m benchmarks.judgement --sample=1000 --jobs=2     so many broken systems, and their twins
    python -m benchmarks.judgement --outages --sample=1000    so many outages, and their twins (outages.py)
    python -m benchmarks.judgement --defaults --sample=200    the same without any given time (defaults.py)
    python -m benchmarks.judgement --sample=20 --real         on real processes, in the netns world
    python -m benchmarks.judgement --where bug=exits,hangs    only such cases; `--list` prints their names
    python -m benchmarks.judgement NAME...                    repeats cases, and keeps their runs
    python -m benchmarks.judgement --python=VENV/bin/python   measures the release that is installed there

It prints each wrong result at once, and exits with 1 if a target is missed. `--seed` draws another sample.
Without `--outages` or `--defaults`, a fifth of a sample are pairs of an open failure and a second bug
(pairs.py). With `--defaults`, a fifth are scripted tests (scripted.py). A virtual run costs about a second of
processor time, and writes a report only if it is kept.

Rules
-----
1. A case is a bug, an onset, a workload, an exemption, a doubt and a fault (cases.py). It is left out if the
   exemption may permit the bug.
2. Its twin is the same system without the bug. Both lose data, or exit, as their exemption permits.
3. No broken system may pass. One without a planted doubt must be red, and not `unknown`.
4. No twin may be blamed, and at most one in twenty may be `unknown`. A twin whose only fault missed must be.
   A pass must say so if it did not test durability, lost writes in a graceful stop, or needed SIGKILL.
5. These outcomes follow from the case alone. The server's log confirms that the bug has acted, and a simple
   oracle that the twin has not misbehaved. A bug counts even if the run did not look for it.
6. The benchmark gives splitbrain a system file, options and a world, and reads `--json` and the stored run.
7. An open failure that has not changed must not be red. A set-up that fails after the planted bug has acted
   counts as a rejection.

The judge's rules were developed with these kinds of bug known, so the benchmark is not blind.

Only `--outages` and `--defaults` have replicas. The benchmark does not cover Python adapters, replays, crash
images, clock faults or saturated processors.

Two kinds of bug can pass with some seeds. One loses a register's writes that no read observes. The other
fails a fifth of its requests, of which too few fail in a short run.
"""
