"""`proconsul version`: print the version."""

from __future__ import annotations

import json

from splitbrain.impl.commands._base import FORMAT, Arguments, Command, print_line
from splitbrain.impl.version import VERSION


def _print_version(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    if arguments.is_json_format():  # HashiCorp's test fixture requests this format
        protocols = {"Default": 2, "Min": 2, "Max": 3}
        print_line(
            json.dumps({"Version": VERSION, "Revision": "", "Prerelease": "", "RPC": protocols}, indent=3)
        )
    else:
        print_line(f"proconsul v{VERSION}")


COMMANDS = (Command("version", "Print the version", _print_version, flags=(FORMAT,)),)
