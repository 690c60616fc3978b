"""`proconsul version`: print the version."""

from __future__ import annotations

import json

from splitbrain.impl.commands._base import FORMAT, Command, Given, say
from splitbrain.impl.version import VERSION


def _version(given: Given) -> None:
    given.only(0)
    if given.json():  # HashiCorp's test fixture requests this format
        protocols = {"Default": 2, "Min": 2, "Max": 3}
        say(json.dumps({"Version": VERSION, "Revision": "", "Prerelease": "", "RPC": protocols}, indent=3))
    else:
        say(f"proconsul v{VERSION}")


COMMANDS = (Command("version", "Print the version", _version, flags=(FORMAT,)),)
