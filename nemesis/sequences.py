"""The targets in which each fault follows the last one closely, while the system still deals with that one.

`kill`, `power`, `pause` and `partition` take their names as a target, as in `--nemesis=kill:rolling`:

    rolling     The nodes are hit in rotation, each soon after the one before it is back. A node that has just
                caught up therefore has to lead, and to serve a node that is further behind.
    relapse     A node is hit and comes back. While it recovers, a brief second fault hits the same node, the
                leader, or all nodes.
    successive  Each leader is hit when its predecessor comes back. With `pause`, both are paused for a time,
                and then the predecessor wakes first.
    straggler   One node at a time stays out for several intervals. It misses the elections that other faults
                cause, and has to catch up from a leader that had to catch up itself.
"""

from __future__ import annotations

from splitbrain.nemesis.offers import NemesisOptions, TargetList, UnknownTarget

ROLLING, RELAPSE, SUCCESSIVE = SEQUENCES = ("rolling", "relapse", "successive")
STRAGGLER = "straggler"
"""A schedule that is useful only beside another fault, so it is not drawn among `SEQUENCES`."""

POSITION = "node-"
"""The prefix of a target that gives a node's position among the servers, counted from 1. A node's own name
takes precedence, so `node-#2` means the same, and cannot be a name."""
SUCCESSOR = "successor"
"""A target of `pause`: the present leader, in addition to the paused nodes."""
LATEST = "latest"
"""A target of `pause`: the nodes that the last pause added."""


def find_sequence(kind: str, options: NemesisOptions) -> TargetList | None:
    """Return the targets of the sequence that the options name, such as `rolling`, or None if they name none.

    Raises UnknownTarget if a sequence is combined with another target.
    """
    named = [word for word in options.words if word in (*SEQUENCES, STRAGGLER)]
    if not named:
        return None
    if len(set(options.words)) > 1:
        raise UnknownTarget(f"{named[0]} cannot be combined with other targets")
    prefix = POSITION + "#" * any(name.startswith(POSITION) for name in options.nodes)
    positions = [f"{prefix}{number}" for number in range(1, options.node_count + 1)]
    return TargetList(kind, positions, sequence=named[0])
