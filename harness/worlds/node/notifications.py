"""Receives and answers the system calls that a seccomp filter has trapped (seccomp_unotify(2))."""

from __future__ import annotations

import fcntl
import os
import re
import select
import socket
import struct
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

_RECEIVE, _SEND, _IS_VALID, _SET_FLAGS = 0xC0502100, 0xC0182101, 0x40082102, 0x40082104
_CONTINUE, _SYNC_WAKE_UP = 1, 1
_NOTIFICATION, _RESPONSE = struct.Struct("QI4xi12x6Q"), struct.Struct("QqiI")
_EMPTY_NOTIFICATION = bytes(_NOTIFICATION.size)
_ID, _CALL_SITE = slice(0, 8), slice(8, 36)
_PROCEED_AFTER_ID = _RESPONSE.pack(0, 0, 0, _CONTINUE)[_ID.stop :]

_ADD_DESCRIPTOR, _SET_NUMBER, _IMPOSSIBLE_NUMBER = 0x40182103, 1, 2**31 - 1

_BLOCKING_RECEIVE_KERNEL = (6, 11)
"""Before this version of Linux, a receive blocks forever once the filter's last process has exited."""


class Notification(NamedTuple):
    """A system call that waits for a response."""

    id: int
    thread: int
    number: int
    arguments: list[int]
    site: bytes
    """A key that consists of the thread, the call's number and address, and its first argument."""


@dataclass(slots=True)
class Allowance:
    """Permission for the next calls at one call site to proceed without inspection."""

    calls_left: int
    counts: list[int]
    """Each such call increments the last element."""


class Listener:
    """The receiving end of one filter. One thread receives, and any thread may respond."""

    def __init__(self, fd: int) -> None:
        self.fd = fd
        self._poll = select.poll()
        self._poll.register(fd, select.POLLIN)
        version = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))
        self._may_block = version >= _BLOCKING_RECEIVE_KERNEL
        with suppress(OSError):  # Linux 6.6 can switch between caller and listener on one core
            fcntl.ioctl(fd, _SET_FLAGS, _SYNC_WAKE_UP)

    @classmethod
    def accept(cls, source: socket.socket) -> Listener:
        """Wait for a listener's descriptor on the Unix socket `source`."""
        _, [(_, _, data)], _, _ = source.recvmsg(1, socket.CMSG_LEN(4), socket.MSG_CMSG_CLOEXEC)
        return cls(struct.unpack("i", data)[0])

    def close(self) -> None:
        os.close(self.fd)

    def receive(self, allowances: Mapping[bytes, Allowance], timeout: float | None) -> Notification | None:
        """Return the next call that has no allowance for its site, and let the others proceed.

        Return None after `timeout` seconds, or possibly sooner. Raises EOFError once no process has the
        filter.
        """
        must_poll = timeout is not None or not self._may_block
        fd, ioctl = self.fd, fcntl.ioctl
        # This loop runs for nearly every call, with cold processor caches, so it does as little as it can.
        while not must_poll or self._await_call(timeout):
            try:
                received = ioctl(fd, _RECEIVE, _EMPTY_NOTIFICATION)
            except (FileNotFoundError, InterruptedError):  # a signal, or the last process has exited
                self._await_call(0)
                break
            allowance = allowances.get(received[_CALL_SITE])
            if allowance is None or not allowance.calls_left:
                identifier, thread, number, *arguments = _NOTIFICATION.unpack(received)
                return Notification(identifier, thread, number, arguments, received[_CALL_SITE])
            allowance.calls_left -= 1
            allowance.counts[-1] += 1
            self._send(received[_ID] + _PROCEED_AFTER_ID)
            if timeout is not None:
                break
        return None

    def _await_call(self, timeout: float | None) -> bool:
        for _, events in self._poll.poll(None if timeout is None else timeout * 1000):
            if events & select.POLLIN:
                return True
            if events & select.POLLHUP:
                raise EOFError
        return False

    def respond(self, call: Notification, error: int = 0, result: int | None = None) -> None:
        """Make `call` fail with the errno `error`, or return `result`, or else proceed."""
        if error:
            self._make_wait_uninterruptible(call)
        self._send(_RESPONSE.pack(call.id, result or 0, -error, _CONTINUE * (not error and result is None)))

    def _make_wait_uninterruptible(self, call: Notification) -> None:
        """Keep a signal from discarding the response to `call`, as it could before Linux's cce436aafc2a.

        The caller's first wait is interruptible, and only a later one is not. A request to install a
        descriptor wakes it, and makes it wait again. This one fails with EBADF, and has no other effect.
        """
        request = struct.pack("QIIII", call.id, _SET_NUMBER, self.fd, _IMPOSSIBLE_NUMBER, 0)
        with suppress(OSError):
            while True:
                with suppress(InterruptedError):
                    fcntl.ioctl(self.fd, _ADD_DESCRIPTOR, request)
                    return

    def _send(self, response: bytes) -> None:
        while True:
            try:
                fcntl.ioctl(self.fd, _SEND, response)
            except InterruptedError:
                continue
            except FileNotFoundError:  # the caller was killed
                pass
            return

    def is_waiting(self, call: Notification) -> bool:
        """Return whether the caller is alive, and still waits for the response to `call`."""
        while True:
            try:
                fcntl.ioctl(self.fd, _IS_VALID, struct.pack("Q", call.id))
            except InterruptedError:
                continue
            except FileNotFoundError:
                return False
            return True
