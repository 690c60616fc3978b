"""Counts the thorough checks that come before the first crash image that shows a known bug.

    python -m benchmarks.image_order STORE                       # all recordings
    python -m benchmarks.image_order STORE redis --checks=30     # some of them
    python -m benchmarks.image_order OTHER --checkout=../release # the order of another source tree

It needs /dev/fuse and idle cores, because the quick checks that point to an image run beside the thorough
ones. A recording that the store has finished is only counted again.

Rules
-----
1. Each recording has a fixed seed, and the workload and the faults that its bugs need. So this measures the
   order within a recording, and not whether a hunt would make that recording.
2. The search is that of a run in a new store. It does not stop to confirm a failure.
3. Checks are counted in the order of their starts. Those of second crashes count, and the control does not.
4. A bug that none of the checks shows counts as `--checks` in the medians.
5. The bugs that are set aside are reported apart. Do not tune the order on them.
"""
