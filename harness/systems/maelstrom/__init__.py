"""The adapter for programs that speak Maelstrom's protocol, in any language: docs/tutorials/challenges.md.

    splitbrain test --system=maelstrom --agent=./broadcast.py --workload=set --nemesis=partition

The docstring of docs/examples/glomers/node.py has the protocol and the challenges.

Each node runs the program under a `relay`, which is its network. The `hub` in the harness connects the
relays with each `client` and with the `services`, and keeps a `journal` of all messages.
"""

from splitbrain.harness.systems.maelstrom.adapter import Maelstrom

__all__ = ["Maelstrom"]
