"""What checkers may assume about the reads of a run."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.support.settings import is_lone_server


def must_reads_be_fresh(test: RunView) -> bool:
    """Return whether every read in this test must reflect all writes that were acknowledged before the read
    began."""
    return test.requires_fresh_reads and not may_read_from_stale_replica(test)


def may_read_from_stale_replica(test: RunView) -> bool:
    """Return whether `--reads=stale` excuses old results. It does not if one server promises fresh ones."""
    model = (test.promise and test.promise.model) or ""
    return test.options.reads == "stale" and not (
        is_lone_server(test.options) and model.startswith("linearizable")
    )


def must_server_reads_be_monotonic(test: RunView) -> bool:
    """Return whether this test requires that each server's successive reads never go back to an older state.

    The only exception is a test in the read mode "default" that does not require fresh reads. In that mode, a
    server forwards reads to the leader, which may have been deposed and have an older state.
    """
    return test.requires_fresh_reads or test.options.reads != "default"


def list_servers_with_monotonic_reads(test: RunView) -> Sequence[str]:
    """Return the servers whose reads must never go back in time, for a checker's `nodes` argument.

    If there are none, return `("",)`, because a checker takes an empty sequence to mean all nodes.
    """
    # Checkers take an empty sequence for all nodes, so the empty name stands for none.
    return test.nodes[: test.options.servers] if must_server_reads_be_monotonic(test) else ("",)
