"""A Consul agent's own API: services, checks, anti-entropy, DNS, watches and the smaller endpoints.

Clients change a few services and checks of their own agents without regard for each other, and let TTLs
lapse. After the faults a run goes through these stages, because the slowest timers take over a minute:

1. Clients only read until the cluster has settled.
2. Changes resume, and the catalog must follow each of them. The examples run.
3. Clients read until critical services are reaped, watches have retried, and the periodic sync has repaired
   the catalog of the *quiet node*, on which nothing has changed since the faults.

The modules of `checkers.agent` describe the operations.
"""

from splitbrain.workloads.agent.workload import AgentWorkload

__all__ = ["AgentWorkload"]
