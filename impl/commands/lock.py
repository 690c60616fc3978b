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
    Command,
    Flag,
    Given,
    Refused,
    WrongCommand,
    complain,
)
from splitbrain.impl.commands._client import HTTP_FLAGS, Answered, Client, Silent

TTL_SECONDS = 15
LOOK_SECONDS = 2.0
"""How often the session is renewed and the lock is verified."""
RETRY_SECONDS = 1.0
GRACE_SECONDS = 5.0
"""How long the command has between SIGTERM and SIGKILL."""
LOCK_FLAGS = 0x2DDCCBC058A50C18
"""The flags value that marks a key as a lock (Consul: api/lock.go)."""
COMMAND_FAILED = 2
"""The exit code if the child command fails and `-child-exit-code` is set."""


class Lock:
    """A session that holds a lock on any one of several keys."""

    def __init__(self, client: Client, keys: Sequence[str], name: str) -> None:
        """Create the session. Raises Answered or Silent."""
        self._client = client
        self._keys = keys
        self._key = ""
        session = {"Name": name, "TTL": f"{TTL_SECONDS}s"}
        self._session: str = client.ask("PUT", "/v1/session/create", session)["ID"]
        self._heard = time.monotonic()

    def acquire(self, seconds: float) -> bool:
        """Try to lock one of the keys for up to `seconds` (0: forever), and return whether that succeeded.

        Raises Answered or Silent.
        """
        deadline = time.monotonic() + seconds
        while True:
            for key in self._keys:
                if self._client.ask("PUT", f"/v1/kv/{key}", acquire=self._session, flags=LOCK_FLAGS):
                    self._key = key
                    return True
            if seconds and time.monotonic() >= deadline:
                return False
            time.sleep(RETRY_SECONDS)
            self._client.ask("PUT", f"/v1/session/renew/{self._session}")

    def is_held(self) -> bool:
        """Renew the session, and return whether it still holds the key.

        While the cluster is unreachable, the lock is assumed held for one TTL after the last success.
        """
        renew, key = f"/v1/session/renew/{self._session}", f"/v1/kv/{self._key}"
        try:
            renewed = self._client.send("PUT", renew, patience=TTL_SECONDS).json
            pairs = self._client.send("GET", key, patience=TTL_SECONDS, consistent="").json
        except (Answered, Silent) as error:
            if isinstance(error, Answered) and error.status == 404:  # the session, or the key, is gone
                return False
            return time.monotonic() - self._heard < TTL_SECONDS
        self._heard = time.monotonic()
        return bool(renewed) and bool(pairs) and pairs[0].get("Session") == self._session

    def release(self) -> None:
        """Release the key and destroy the session, so that other contenders need not wait for the TTL."""
        try:
            if self._key:
                self._client.ask("PUT", f"/v1/kv/{self._key}", release=self._session)
            self._client.ask("PUT", f"/v1/session/destroy/{self._session}")
        except (Answered, Silent) as error:
            complain(f"the lock is free {2 * TTL_SECONDS} s after there is a leader again: {error}")


def _lock(given: Given) -> int:
    if len(given.words) < 2:
        raise WrongCommand("Key prefix and child command must be specified")
    if given["n"] < 1:
        raise WrongCommand("-n: Lock holder limit must be positive")
    patience = given.seconds("timeout") or given.seconds("try")
    if patience < 0:
        raise WrongCommand("-timeout: Timeout must be positive")
    prefix, *command = given.words
    first = f"{prefix.strip('/')}/.lock"
    keys = [first, *(f"{first}-{number}" for number in range(2, given["n"] + 1))]
    name = given["name"] or f"Consul lock for '{' '.join(command)}' at '{prefix.lstrip('/')}'"
    lock = Lock(Client(given), keys, name)
    try:
        if not lock.acquire(patience):
            raise Refused(f"no lock on {prefix} after {patience:g}s")
        succeeded = _guarded(command, lock, given["shell"], given["pass-stdin"])
    finally:
        lock.release()
    if succeeded is None:
        return NOT_DONE
    return COMMAND_FAILED if given["child-exit-code"] and not succeeded else DONE


def _guarded(command: Sequence[str], lock: Lock, shell: bool, pass_stdin: bool) -> bool | None:
    """Run the command, forwarding signals to it. Returns whether it succeeded, or None if the lock was
    lost."""
    words = [os.environ.get("SHELL") or "/bin/sh", "-c", " ".join(command)] if shell else command
    held = {**os.environ, "CONSUL_LOCK_HELD": "true"}
    source = None if pass_stdin else subprocess.DEVNULL
    try:
        child = subprocess.Popen(words, stdin=source, start_new_session=True, env=held)
    except OSError as error:
        complain(f"Error executing handler: {words[0]}: {error.strerror}")
        return False
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, frame: os.killpg(child.pid, number))
    while True:
        try:
            code = child.wait(LOOK_SECONDS)
        except subprocess.TimeoutExpired:
            if lock.is_held():
                continue
            complain("the lock is lost: ending the command")
            _end(child)
            return None
        if code:
            ended = f"exit status {code}" if code > 0 else f"signal: {signal.Signals(-code).name}"
            complain(f"Error running handler: {ended}")
        return code == 0


def _end(child: subprocess.Popen[bytes]) -> None:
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
        _lock,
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
            Flag("shell", "A shell (SHELL) runs the command.", True),
            Flag(
                "monitor-retry",
                "Accepted and ignored: the lock counts as lost as soon as its session may have ended.",
                3,
                "number",
            ),
            Flag("verbose", "Taken, and not needed.", False),
            *HTTP_FLAGS,
        ),
    ),
)
