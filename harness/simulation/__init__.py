"""Tools built on deterministic simulation: replay, shrinking, sweeps over seeds, and Hypothesis strategies.

scenario    describes a run as data, and runs it
recording   extracts a scenario's phases and faults from a finished run
script      turns a scenario's operations into a generator
replay      runs a scenario in any world, and stores the run
shrink      minimizes a failing scenario
seeds       simulates one seed of a sweep
sweep       simulates many seeds on all cores, or on a cluster with `dask`
pool        starts the worker processes
stored_run  stores a run of a sweep
formatting  formats a scenario as a timeline, or as a pytest test
strategies  provides Hypothesis strategies for scenarios and histories

A real run does not repeat its timing, so it is shrunk to a script of faults instead:

fault_script       describes a script
candidates         proposes scripts
search             decides which script to try next, and which is the best
script_formatting  formats a script as text, or as a pytest test

`harness.hunt` reads the first script from the run, and runs scripts.
"""
