"""Divides a command's processor time by process and by phase, for `commands` and `whole_hunt`.

`sampler` follows the processes, also those in PID namespaces. `site/sitecustomize.py` makes the measured
checkout log its phases, which works from 0.8.0 on. `table` combines the two.

The machine must be idle. Its remaining busy time is shown as "not sampled": that is the kernel's own work,
and the last moments of each process. A client program that only greets, before the cluster starts, counts
among the helpers.
"""
