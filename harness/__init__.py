"""The test harness: histories, generators, worlds, adapters, the run loop and reports."""

from splitbrain.harness.kernels import sources as sources  # before any of them is loaded
