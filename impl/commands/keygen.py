"""`proconsul keygen`: generate a key for gossip encryption.

Source: Consul, command/keygen.
"""

from __future__ import annotations

import secrets
from base64 import b64encode

from splitbrain.impl.commands._base import Arguments, Command, print_line


def _print_new_gossip_key(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    print_line(b64encode(secrets.token_bytes(32)).decode())


COMMANDS = (
    Command(
        "keygen",
        "Create a key for gossip encryption",
        _print_new_gossip_key,
        about="Creates a 32-byte key for the agents' `encrypt` setting.",
    ),
)
