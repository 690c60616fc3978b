"""`proconsul watch`: run a handler whenever the result of a query changes.

Source: Consul, command/watch, api/watch.
"""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Sequence
from typing import Any

from splitbrain.impl.commands._base import (
    DONE,
    NOT_DONE,
    Arguments,
    Command,
    Flag,
    InvalidUsage,
    print_error,
    print_line,
)
from splitbrain.impl.commands._client import HTTP_FLAGS, TRUE, Client, ErrorResponse, NoResponse
from splitbrain.impl.watches.plan import WAIT_SECONDS, RunningWatchState, WatchPlan


def _run_watch_command(arguments: Arguments) -> int:
    named = {name: arguments[name] for name in ("type", "key", "prefix", "service", "state", "name")}
    try:
        plan = WatchPlan(
            **named, tag=tuple(arguments["tag"]), passingonly=arguments["passingonly"].lower() in TRUE
        )
    except ValueError as error:
        raise InvalidUsage(str(error)) from None
    client, cursor = Client(arguments), RunningWatchState(plan)
    client.request_json("GET", "/v1/status/leader")  # fail at once if no agent is running
    try:
        while True:
            try:
                index, body = _send_blocking_query(client, *cursor.build_request())
            except (ErrorResponse, NoResponse) as error:
                print_error(f"Watch errored: {error}")
                time.sleep(cursor.record_failure_and_get_delay())
                continue
            if not cursor.record_response(index, body):
                continue
            if not arguments.words:
                print_line(json.dumps(cursor.result, indent=4, ensure_ascii=False))
                return DONE
            if not _run_handler_command(arguments.words, arguments["shell"], cursor.result, index):
                return NOT_DONE
    except KeyboardInterrupt:
        return DONE


def _send_blocking_query(client: Client, path: str, query: dict[str, Any]) -> tuple[int, bytes]:
    """Send one blocking query, and return the response's X-Consul-Index and body.

    A 404 response that has an index, as for a missing key, is not an error. Its body is returned as empty.
    """
    try:
        answer = client.send("GET", path, timeout=WAIT_SECONDS * 1.2, **query)
    except ErrorResponse as error:
        if error.status == 404 and error.index:
            return error.index, b""
        raise
    return answer.index, answer.body


def _run_handler_command(words: Sequence[str], shell: bool, handler_input: Any, index: int) -> bool:
    command = [os.environ.get("SHELL") or "/bin/sh", "-c", " ".join(words)] if shell else list(words)
    environment = {**os.environ, "CONSUL_INDEX": str(index)}
    try:
        done = subprocess.run(
            command, input=json.dumps(handler_input).encode() + b"\n", env=environment, check=False
        )
    except OSError as error:
        print_error(f"cannot run {command[0]}: {error.strerror}")
        return False
    if done.returncode:
        print_error(f"the handler exited with status {done.returncode}")
    return done.returncode == 0


COMMANDS = (
    Command(
        "watch",
        "Run a command whenever a query's result changes",
        _run_watch_command,
        "[COMMAND...]",
        "Runs a command at once and after each change. The command gets the data as JSON on standard input, "
        "and the index in CONSUL_INDEX. Without a command, watch prints the data once and exits.",
        (
            Flag("type", "key, keyprefix, services, nodes, service, checks or event.", value="type"),
            Flag("key", "The key to watch, for -type=key.", value="key"),
            Flag("prefix", "The prefix to watch, for -type=keyprefix.", value="prefix"),
            Flag("service", "The service to watch, for -type=service and -type=checks.", value="name"),
            Flag("tag", "A tag of the service. May be given several times.", (), "tag"),
            Flag("passingonly", "true: only instances that pass their checks.", value="true|false"),
            Flag("state", "The check state to watch, for -type=checks.", value="state"),
            Flag("name", "The event name to watch, for -type=event.", value="name"),
            Flag("shell", "Run the command in a shell (SHELL).", True),
            *HTTP_FLAGS,
        ),
    ),
)
