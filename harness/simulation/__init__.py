"""Tools built on deterministic simulation: replay, shrinking, sweeps over seeds, and Hypothesis strategies.

scenario    describes a run as data, and runs it
recording   extracts a scenario's phases and faults from a finished run
script      turns a scenario's operations into a generator
replay      runs a scenario in any world, and stores the run
shrink      minimizes a failing scenario
seeds       simulates one seed of a sweep
sweep       simulates many seeds on all cores, or on a cluster with `dask`
keep        stores a run of a sweep
words       formats a scenario as a timeline, or as a pytest test
strategies  provides Hypothesis strategies for scenarios and histories
"""
