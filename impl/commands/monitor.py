"""`proconsul monitor`: stream an agent's log.

Source: Consul, command/monitor.
"""

from __future__ import annotations

import http.client

from splitbrain.impl.commands._base import DONE, NOT_DONE, Arguments, Command, Flag, print_error, print_line
from splitbrain.impl.commands._client import CLIENT_FLAGS, Client


def _stream_agent_logs(arguments: Arguments) -> int:
    arguments.require_positional_arguments(0)
    as_json = "" if arguments["log-json"] else None
    query = {"loglevel": arguments["log-level"], "logjson": as_json}
    try:
        with Client(arguments).open_response_stream("GET", "/v1/agent/monitor", timeout=None, **query) as log:
            for line in log:
                print_line(line.rstrip(b"\n"))
    except KeyboardInterrupt:
        return DONE
    except (OSError, http.client.HTTPException):
        pass
    print_error("\nthe log has ended: the agent has probably stopped")
    return NOT_DONE


COMMANDS = (
    Command(
        "monitor",
        "Follow the agent's log",
        _stream_agent_logs,
        about="Streams the agent's log. The level may be more detailed than the agent's own.",
        flags=(
            Flag("log-level", "trace, debug, info, warn or error.", "INFO", "level"),
            Flag("log-json", "Print one JSON object per line.", False),
            *CLIENT_FLAGS,
        ),
    ),
)
