"""The evidence for a pass: the proof that a violation could have been seen.

`requirement` has the base class, and `checker` the verdict. The other modules have one requirement each.
"""
