"""The replicated state machine.

Rules
-----
1. It is deterministic: the same commands at the same indexes produce the same state, byte for byte
   (`compute_digest`). It uses no clock, no randomness, no iteration over sets, and nothing that a restart
   changes.
2. A command is fully decoded and validated before it changes anything.
3. Queries are local, change nothing and never block. Watches signal when to repeat a query.

`store` has the tables, `watches` the change notifications, `requests` the base classes of queries and
commands, and `machine` combines them. `impl.features` defines the actual tables, queries and commands.
"""

from splitbrain.impl.state.errors import GarbledSnapshot, StateError
from splitbrain.impl.state.machine import StateMachine
from splitbrain.impl.state.requests import Command, IncrementalCommand, Query, Unsigned, encode_command
from splitbrain.impl.state.store import Store, TableSchema
from splitbrain.impl.state.watches import Watch, WatchRegistry

__all__ = [
    "Command",
    "GarbledSnapshot",
    "IncrementalCommand",
    "Query",
    "StateError",
    "StateMachine",
    "Store",
    "TableSchema",
    "Unsigned",
    "Watch",
    "WatchRegistry",
    "encode_command",
]
