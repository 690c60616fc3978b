"""Collects the texts by which a reviewer measures whether a failure explains itself.

    python -m benchmarks.explanations OUTPUT            every case that has no text in OUTPUT yet
    python -m benchmarks.explanations OUTPUT --commands print the hunts' commands, and run nothing
    python -m benchmarks.explanations OUTPUT --splitbrain=/old/.venv/bin/splitbrain --pages

It needs root, and on PATH the programs of the examples SeaweedFS, Temporal, Celery and shop (docs/examples).

Rules
-----
1. Each case is a failure with a known cause. Its trial has the needed fault among harmless ones, and counts
   only if at least five faults took effect. Each hunt has one trial; a miss is repeated with the next seed.
2. The text is the `issue.md` beside the report that the hunt prints for the case's symptom. Version 0.3.0 has
   none, so `--pages` takes the visible text of that report, and does not wait for the reruns.
3. A reviewer gets one file of OUTPUT/texts, and nothing else. The files' names are shuffled, and words that
   give the answer away are masked. The files in systems/ have no comments, because a report embeds them, and
   only keys that 0.3.0 accepts.
4. A case is explained if the reviewer names all three parts of its answer in OUTPUT/key.json: the needed
   fault, the node or call, and what was lost or repeated. The key gives a node by its role, and the directory
   of the run in which to look it up.
"""
