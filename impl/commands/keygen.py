"""`proconsul keygen`: generate a key for gossip encryption.

Source: Consul, command/keygen.
"""

from __future__ import annotations

import secrets
from base64 import b64encode

from splitbrain.impl.commands._base import Command, Given, say


def _keygen(given: Given) -> None:
    given.only(0)
    say(b64encode(secrets.token_bytes(32)).decode())


COMMANDS = (
    Command(
        "keygen",
        "Create a key for gossip encryption",
        _keygen,
        about="Creates a 32-byte key for the agents' `encrypt` setting.",
    ),
)
