"""Simulation of many agents' cores in one process and in virtual time, with checks of their invariants.

`raft` and `gossip` simulate clusters of bare cores, orders of magnitude faster than real time, and check the
invariants at every step. `watch` checks complete agents that an external simulator runs, and `shell` has the
invariants of their I/O layer. A real agent does not use this package.
"""
