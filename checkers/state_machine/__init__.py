"""Checks the responses of a system against a `StateMachine`.

Verifies
    that the operations on each key have an order that agrees with real time, and in which the model gives
    every recorded response. Each key is a separate instance of the model. If reads report a version
    (`VersionedValue`), equal reads with the same version must have the same response.

Does not verify
    anything across keys, or how old the response is of a call that may be stale. A version number
    in such a response, or within a set, is compared only with the numbers that were known at that state.

Algorithm and source
    G. Lowe, "Testing for Linearizability", CCPE 29(4), 2017; see `search`. Version numbers in responses, such
    as Raft indexes, show which write a read has seen; see `versions`.

Complexity
    Linear in the number of instances, and exponential in the concurrent operations on one. `ModelWorkload`
    bounds the length of an instance, and its writes with an open outcome.
"""

from splitbrain.checkers.state_machine.checker import EVIDENCE_MAX, UNANSWERED_CALLS_MAX, MatchesModel
from splitbrain.checkers.state_machine.machine import StateMachine

__all__ = ["EVIDENCE_MAX", "UNANSWERED_CALLS_MAX", "MatchesModel", "StateMachine"]
