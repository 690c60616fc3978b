"""Coverage-guided fuzzing of proconsul: `python -m benchmarks.hostile --help`."""
