"""What a run stores about itself, and the plain definitions that both wings share.

The running wing (worlds, adapters, nemeses, workloads, the loop) writes these records. The reading wing
(checkers, judge, reports, the index) knows a run only through them, so it needs neither the adapter nor the
system file. Nothing here imports either wing.

This file imports nothing, because nodes load some of these modules with the standard library alone.
"""
