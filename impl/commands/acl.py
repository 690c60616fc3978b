"""`proconsul acl bootstrap` and `acl set-agent-token`. The other `acl` commands have their own modules.

Source: Consul, command/acl/bootstrap, command/acl/agenttokens.
"""

from __future__ import annotations

from splitbrain.impl.commands._acl import (
    call_with_error_prefix,
    make_command_group,
    print_acl_object,
    read_text_argument,
)
from splitbrain.impl.commands._base import FORMAT, Arguments, Command, CommandFailed, print_line
from splitbrain.impl.commands._client import HTTP_FLAGS, Client
from splitbrain.impl.commands.acl_token import format_token

KINDS = {
    "default": "default",
    "agent": "agent",
    "recovery": "agent_recovery",
    "replication": "replication",
    "config_file_service_registration": "config_file_service_registration",
}


def _bootstrap_acls(arguments: Arguments) -> None:
    source = arguments.require_positional_arguments(0, 1)
    body = None
    if source:
        secret = read_text_argument(source[0] if source[0] == "-" else f"@{source[0]}").strip()
        body = {"BootstrapSecret": secret}
    client = Client(arguments)
    made = call_with_error_prefix(
        "cannot bootstrap", lambda: client.request_json("PUT", "/v1/acl/bootstrap", body)
    )
    del made["ID"]  # a duplicate of SecretID
    print_acl_object(arguments, made, format_token)


def _set_agent_token(arguments: Arguments) -> None:
    kind, source = arguments.require_positional_arguments(2)
    if kind not in KINDS:
        raise CommandFailed("Unknown token type")
    client, token = Client(arguments), read_text_argument(source)
    path = f"/v1/agent/token/{KINDS[kind]}"
    call_with_error_prefix(
        f'''cannot set the agent's "{kind}" token''',
        lambda: client.request_json("PUT", path, {"Token": token}),
    )
    print_line(f'''The agent's "{kind}" token is set''')


COMMANDS = (
    make_command_group("acl", "Manage access control"),
    Command(
        "acl bootstrap",
        "Create the first management token",
        _bootstrap_acls,
        "[FILE]",
        "Creates the initial management token. Its secret can come from a file, or from standard input (-).",
        (FORMAT, *HTTP_FLAGS),
    ),
    Command(
        "acl set-agent-token",
        "Set a token that the agent itself uses",
        _set_agent_token,
        "TYPE TOKEN",
        f"Types are {', '.join(KINDS)}. The token can be in a file (@FILE) or come from standard input (-).",
        HTTP_FLAGS,
    ),
)
