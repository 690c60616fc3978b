"""`proconsul lock PREFIX COMMAND ...`: run a command while holding a lock, and stop it if the lock is lost.

With `-n`, that many commands may run at a time. Each holds its own key; the first key is the one that `consul
lock` uses. The session is renewed while the command runs. The lock counts as lost if renewal fails for a
whole TTL, or if the session no longer holds the key. (Consul: command/lock/lock.go.)
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Sequence

from splitbrain.impl.commands._base import (
    DONE,
    NOT_DONE,
    Arguments,
    Command,
    CommandFailed,
    Flag,
    InvalidUsage,
    print_error,
)
from splitbrain.impl.commands._client import HTTP_FLAGS, Client, ErrorResponse, NoResponse

TTL_SECONDS = 15
RENEW_SECONDS = 2.0
"""How often the session is renewed and the lock is verified."""
RETRY_SECONDS = 1.0
GRACE_SECONDS = 5.0
"""How long the command has between SIGTERM and SIGKILL."""
LOCK_FLAGS = 0x2DDCCBC058A50C18
"""The flags value that marks a key as a lock (Consul: api/lock.go)."""
COMMAND_FAILED = 2
"""The exit code if the child command fails and `-child-exit-code` is set."""


class Lock:
    """A distributed lock or semaphore, held by locking any one of `keys` with a session.

    With one key it is a lock. With n keys it is a semaphore for n holders.
    """

    def __init__(self, client: Client, keys: Sequence[str], name: str) -> None:
        """Create the session. Raises ErrorResponse or NoResponse."""
        self._client = client
        self._keys = keys
        self._key = ""
        session = {"Name": name, "TTL": f"{TTL_SECONDS}s"}
        self._session: str = client.request_json("PUT", "/v1/session/create", session)["ID"]
        self._last_contact = time.monotonic()

    def acquire(self, seconds: float) -> bool:
        """Try to lock one of the keys for up to `seconds` (0: forever), and return whether that succeeded.

        Raises ErrorResponse or NoResponse.
        """
        deadline = time.monotonic() + seconds
        while True:
            for key in self._keys:
                if self._client.request_json("PUT", f"/v1/kv/{key}", acquire=self._session, flags=LOCK_FLAGS):
                    self._key = key
                    return True
            if seconds and time.monotonic() >= deadline:
                return False
            time.sleep(RETRY_SECONDS)
            self._client.request_json("PUT", f"/v1/session/renew/{self._session}")

    def renew_session_and_check_lock(self) -> bool:
        """Renew the session, and return whether it still holds the lock.

        If the requests fail for a reason other than a missing session or key, the lock counts as held until
        one session TTL has passed since the cluster last responded successfully.
        """
        renew, key = f"/v1/session/renew/{self._session}", f"/v1/kv/{self._key}"
        try:
            renewed = self._client.send("PUT", renew, timeout=TTL_SECONDS).json
            pairs = self._client.send("GET", key, timeout=TTL_SECONDS, consistent="").json
        except (ErrorResponse, NoResponse) as error:
            if isinstance(error, ErrorResponse) and error.status == 404:  # the session, or the key, is gone
                return False
            return time.monotonic() - self._last_contact < TTL_SECONDS
        self._last_contact = time.monotonic()
        return bool(renewed) and bool(pairs) and pairs[0].get("Session") == self._session

    def release(self) -> None:
        """Release the key and destroy the session, so that other contenders need not wait for the TTL."""
        try:
            if self._key:
                self._client.request_json("PUT", f"/v1/kv/{self._key}", release=self._session)
            self._client.request_json("PUT", f"/v1/session/destroy/{self._session}")
        except (ErrorResponse, NoResponse) as error:
            print_error(
                f"cannot release the lock; it expires {2 * TTL_SECONDS} s after a leader is back: {error}"
            )


def _run_lock_command(arguments: Arguments) -> int:
    if len(arguments.words) < 2:
        raise InvalidUsage("give a key prefix, and a command to run")
    if arguments["n"] < 1:
        raise InvalidUsage("-n: expected 1 or more")
    timeout = arguments.get_duration_seconds("timeout") or arguments.get_duration_seconds("try")
    if timeout < 0:
        raise InvalidUsage("-timeout: it cannot be negative")
    prefix, *command = arguments.words
    first = f"{prefix.strip('/')}/.lock"
    keys = [first, *(f"{first}-{number}" for number in range(2, arguments["n"] + 1))]
    name = arguments["name"] or f"'{' '.join(command)}' under the lock '{prefix.lstrip('/')}'"
    lock = Lock(Client(arguments), keys, name)
    try:
        if not lock.acquire(timeout):
            raise CommandFailed(f"no lock on {prefix} after {timeout:g}s")
        succeeded = _run_while_locked(command, lock, arguments["shell"], arguments["pass-stdin"])
    finally:
        lock.release()
    if succeeded is None:
        return NOT_DONE
    return COMMAND_FAILED if arguments["child-exit-code"] and not succeeded else DONE


def _run_while_locked(command: Sequence[str], lock: Lock, shell: bool, pass_stdin: bool) -> bool | None:
    """Run `command` as a child process while holding `lock`, and forward signals to the child.

    Return whether the child succeeded. If the lock is lost, terminate the child and return None.
    """
    words = [os.environ.get("SHELL") or "/bin/sh", "-c", " ".join(command)] if shell else command
    held = {**os.environ, "CONSUL_LOCK_HELD": "true"}
    source = None if pass_stdin else subprocess.DEVNULL
    try:
        child = subprocess.Popen(words, stdin=source, start_new_session=True, env=held)
    except OSError as error:
        print_error(f"cannot run {words[0]}: {error.strerror}")
        return False
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, frame: os.killpg(child.pid, number))
    while True:
        try:
            code = child.wait(RENEW_SECONDS)
        except subprocess.TimeoutExpired:
            if lock.renew_session_and_check_lock():
                continue
            print_error("the lock is lost: ending the command")
            _terminate_child(child)
            return None
        if code:
            ended = f"exit status {code}" if code > 0 else f"signal: {signal.Signals(-code).name}"
            print_error(f"the command failed: {ended}")
        return code == 0


def _terminate_child(child: subprocess.Popen[bytes]) -> None:
    os.killpg(child.pid, signal.SIGTERM)
    try:
        child.wait(GRACE_SECONDS)
    except subprocess.TimeoutExpired:
        os.killpg(child.pid, signal.SIGKILL)
        child.wait()


COMMANDS = (
    Command(
        "lock",
        "Run a command while holding a lock",
        _run_lock_command,
        "PREFIX COMMAND [ARGUMENTS...]",
        "Runs a command on one machine at a time, and ends it if the lock is lost. The command has "
        "CONSUL_LOCK_HELD=true. Exits with 1 if there was no lock, or if it was lost.",
        (
            Flag("n", "The number of commands that may run at a time.", 1, "number"),
            Flag("timeout", "Give up if the lock is not acquired in this time. 0: never.", "0", "duration"),
            Flag("try", "Deprecated name of -timeout.", "0", "duration"),
            Flag("child-exit-code", "Exit with 2 if the command fails.", False),
            Flag("name", "The session's name. Default: derived from the command."),
            Flag("pass-stdin", "Pass standard input to the command.", False),
            Flag("shell", "Run the command in a shell (SHELL).", True),
            Flag(
                "monitor-retry",
                "Accepted and ignored: the lock counts as lost as soon as its session may have ended.",
                3,
                "number",
            ),
            Flag("verbose", "Accepted and ignored.", False),
            *HTTP_FLAGS,
        ),
    ),
)
