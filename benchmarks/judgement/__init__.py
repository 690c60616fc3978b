"""Measures how often splitbrain passes a grossly broken system, or blames a correct one.

    python -m benchmarks.judgement --sample=1000 --jobs=2     so many broken systems, and their twins
    python -m benchmarks.judgement --sample=20 --real         on real processes, in the netns world
    python -m benchmarks.judgement --where bug=exits,hangs    only such cases; `--list` prints their names
    python -m benchmarks.judgement NAME...                    repeats cases, and keeps their runs
    python -m benchmarks.judgement --python=VENV/bin/python   measures the release that is installed there

It exits with 1 if a target is missed. `--seed` draws another sample. A fifth of a sample are pairs of an open
failure and a second bug (pairs.py). A virtual run costs one or two seconds of processor time.

Rules
-----
1. A case is a bug, an onset, a workload, an exemption, a doubt and a fault (cases.py). It is left out if the
   exemption may permit the bug.
2. Its twin is the same system without the bug. Both lose data, or exit, as their exemption permits.
3. No broken system may pass. One without a planted doubt must be red, and not `unknown`.
4. No twin may be blamed, and at most one in ten may be `unknown`. A twin whose only fault missed must be.
   A pass must say so if it did not test durability, lost writes in a graceful stop, or needed SIGKILL.
5. These outcomes follow from the case alone. The server's log confirms that the bug has acted, and a simple
   oracle that the twin has not misbehaved. A bug counts even if the run did not look for it.
6. The benchmark gives splitbrain a system file, options and a world, and reads `--json` and the stored run.

It has one server and one fault in a run. It does not cover replicas, Python adapters, replays, crash images
or saturated processors.
"""
