"""Checks of the rules that the modules of `impl.server` state, made while whole agents run in the simulator.

Each module lists its invariants, and `invariants` attaches them to an agent. They observe the calls between
an agent's parts, and keep their own records of messages and disk writes. They repeat the constants and
predicates of the code that they check, because a bug in a shared one would change the invariant too.
"""
