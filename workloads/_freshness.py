"""What checkers may assume about the reads of a run."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.test import Test


def has_fresh_reads(test: Test) -> bool:
    """Whether every read must show all that was acknowledged before it began."""
    return test.fresh and test.options.reads != "stale"


def has_ordered_servers(test: Test) -> bool:
    """Return whether successive reads at one server must never show an older state.

    They may show one if the server forwards them to a leader that may have been deposed.
    """
    return test.fresh or test.options.reads != "default"


def ordered_servers(test: Test) -> Sequence[str]:
    """Return the servers at which reads must never go back to an older state, for a checker's `nodes`."""
    # Checkers take an empty sequence for all nodes, so the empty name stands for none.
    return test.nodes[: test.options.servers] if has_ordered_servers(test) else ("",)
