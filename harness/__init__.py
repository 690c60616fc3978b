"""The test machine: histories, generators, worlds, systems under test, the run and its report."""

from splitbrain.harness.kernels import sources as sources  # before any of them is loaded
