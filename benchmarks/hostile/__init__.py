"""Coverage-guided fuzzing.

`python -m benchmarks.hostile` fuzzes proconsul, and `python -m benchmarks.hostile.readers` the file readers.
"""
