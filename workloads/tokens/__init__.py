"""Consul's tokens under faults: clients create and revoke tokens, and try them on every kind of endpoint.

A token is created each second, and most are revoked a few seconds later. The first few expire instead, after
the shortest lifetime that Consul allows. Only client agents and secondary datacenters cache tokens, so run it
with `--servers` or `--datacenters`.

`checkers.agent.tokens` describes the operations. `ping` reads as administrator.
"""

from splitbrain.workloads.tokens.workload import TokensWorkload

__all__ = ["TokensWorkload"]
