"""Runs and nights as pytest tests."""

DIRECTORY = "splitbrain run"
"""The user property of a pytest report that holds the directory of its run."""

BRIEF = "splitbrain_brief"
"""The attribute of a pytest report that says how to show its runs without `-v`. It begins as a user property,
and is then moved, because `--junitxml` writes every property."""

CLUSTERS = "splitbrain_clusters"
"""The attribute of a pytest report that has the properties of the runs from `start_cluster`."""

RUNS = "splitbrain_runs"
"""The attribute of a pytest report that has each run's name, outcome and summary lines."""
