"""Reduces a failure to a small case.

`search` finds the faults that a failure needs, for a hunt, `keep` and `splitbrain shrink`. A real run does
not repeat its timing, so it is rerun as a short script of faults. `shrink` minimizes a recorded scenario,
with its operations.
"""
