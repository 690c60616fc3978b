"""Simulated clusters of Raft cores. `simulation` adds random clients and faults, which `settings`
configures."""
