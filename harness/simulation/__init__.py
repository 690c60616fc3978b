"""Tools built on deterministic simulation: sweeps over seeds, and Hypothesis strategies."""
