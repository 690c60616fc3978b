"""Lets every library in this process reach nodes by their own addresses and names.

While a `Router` is registered, the C library's `connect` and `getaddrinfo` are replaced (`rebinding`). A TCP
socket that dials a node is connected over loopback instead, and the router carries its data. The socket stays
the same, so it keeps its options and its place in an event loop. All other calls pass through.

The kernel offers nothing that could be undone. A process with threads cannot enter a user namespace. A
seccomp filter would stay for all later tests and their children, disable `sudo` for them, and take the only
listener, which faults at system calls need.
"""

from __future__ import annotations

import ctypes
import errno
import os
import socket
import struct
import sys
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, partial
from ipaddress import IPv6Address
from typing import Any, Protocol, TypeVar, cast

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.real import rebinding

_Answer = TypeVar("_Answer")

LOOPBACK = "127.0.0.1"
MAPPED_PREFIX = "::ffff:"
"""The prefix with which an IPv6 socket dials an IPv4 address, as gRPC's do."""

_ACCEPT_SECONDS = 5.0
_INT, _POINTER = ctypes.c_int, ctypes.c_void_p
_CONNECT = ctypes.CFUNCTYPE(_INT, _INT, _POINTER, ctypes.c_uint32, use_errno=True)
_GETADDRINFO = ctypes.CFUNCTYPE(_INT, ctypes.c_char_p, _POINTER, _POINTER, _POINTER, use_errno=True)

Route = Callable[[Callable[[], socket.socket]], None]
"""A function that connects to a node, or raises OSError. It then calls its argument for the client's peer."""


class Router(Protocol):
    """The way to one cluster. Any thread may call its methods."""

    def find_address(self, name: str) -> str | None:
        """Return the IPv4 address of the node with this name, if there is one."""
        ...

    def find_route(self, address: str, port: int) -> Route | None:
        """Return the route to this destination, if it belongs to a node."""
        ...


_routers: list[Router] = []
_replacements = ExitStack()
_lock = threading.Lock()
_thread = threading.local()


@contextmanager
def intercept(router: Router) -> Iterator[None]:
    """Hand connections to `router` during the block. Raises OSError if this process does not allow it."""
    with _lock:
        if not _routers:
            _replacements.close()  # a forked process still has its parent's
            with ExitStack() as stack:
                for name, hook in _create_hooks().items():
                    stack.enter_context(rebinding.replace_function(name, hook))
                _replacements.push(stack.pop_all())
        _routers.append(router)
    try:
        yield
    finally:
        with _lock:
            _routers.remove(router)
            if not _routers:
                _replacements.close()


@contextmanager
def exempt_thread() -> Iterator[None]:
    """Leave the calling thread's connections alone during the block. The routers need the worlds' own."""
    was_exempt, _thread.is_exempt = getattr(_thread, "is_exempt", False), True
    try:
        yield
    finally:
        _thread.is_exempt = was_exempt


def find_route(address: str, port: int) -> Route | None:
    """Return the route that a TCP connection of the calling thread would take, or None for the usual one."""
    return _ask_routers(address, lambda router: router.find_route(address, port))


def _ask_routers(subject: str, ask: Callable[[Router], _Answer | None]) -> _Answer | None:
    if getattr(_thread, "is_exempt", False):
        return None
    answers = [answer for router in [*_routers] if (answer := ask(router))]
    if len(answers) > 1:
        raise SetupError(f"two open clusters have a node {subject}; close one, or use `cluster.address`")
    return answers[0] if answers else None


@cache
def _create_hooks() -> dict[str, Any]:
    """Return the replacements by name. They are never freed, because a thread may still be in one."""
    os.register_at_fork(after_in_child=_routers.clear)  # the child lacks the routers' threads
    connect = partial(_connect, _CONNECT(rebinding.find_function("connect")))
    look_up = partial(_look_up, _GETADDRINFO(rebinding.find_function("getaddrinfo")))
    return {
        "connect": _CONNECT(partial(_call_from_c, connect, -1)),
        "getaddrinfo": _GETADDRINFO(partial(_call_from_c, look_up, socket.EAI_FAIL)),
    }


def _call_from_c(function: Callable[..., int], failure: int, *arguments: Any) -> int:
    """Call `function`. If it raises an exception, return `failure`, and raise it when Python next runs.

    ctypes would only print the exception, which may be Ctrl-C or pytest's timeout. The thread gets it from
    the result's destructor, because no Python code of this call runs after that.
    """
    try:
        return function(*arguments)
    except BaseException as error:
        if sys._getframe().f_back is None:  # in a library's own thread, Python never runs again
            traceback.print_exc()
        # PyThreadState_SetAsyncExc takes a class, so this one yields the existing instance.
        kind = type("Pending", (BaseException,), {"__new__": lambda _, error=error: error})
        thread = ctypes.c_ulong(threading.get_ident())
        deliver = partial(ctypes.pythonapi.PyThreadState_SetAsyncExc, thread, ctypes.py_object(kind))
        ctypes.set_errno(errno.ECONNABORTED)
        # A variable for the result would let the exception's traceback keep it alive.
        return cast(int, type("Failure", (int,), {"__del__": staticmethod(deliver)})(failure))


def _look_up(original: Callable[..., int], name: bytes | None, *arguments: int | None) -> int:
    text = (name or b"").decode(errors="replace")
    address = _ask_routers(text, lambda router: router.find_address(text))
    return original(address.encode() if address else name, *arguments)


def _connect(original: Callable[..., int], fd: int, pointer: int | None, length: int) -> int:
    destination = _decode_address(ctypes.string_at(pointer, length)) if pointer else None
    if destination is None or (route := find_route(*destination)) is None:
        return original(fd, pointer, length)
    try:
        with _borrow_socket(fd) as client:
            if not _is_unconnected_tcp(client):  # a program may call `connect` again to learn the result
                return original(fd, pointer, length)
            route(partial(_connect_to_new_peer, original, client))
    except OSError as error:
        is_refusal = isinstance(error, ConnectionRefusedError)  # that of an SSH tunnel has no errno
        ctypes.set_errno(errno.ECONNREFUSED if is_refusal else error.errno or errno.ENETUNREACH)
        return -1
    return 0


@contextmanager
def _borrow_socket(fd: int) -> Iterator[socket.socket]:
    # Without SOCK_NONBLOCK, Python would apply `setdefaulttimeout` to the caller's descriptor.
    sock = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK, fileno=fd)
    try:
        yield sock
    finally:
        sock.detach()


def _is_unconnected_tcp(sock: socket.socket) -> bool:
    with suppress(OSError):
        sock.getpeername()
        return False
    return sock.getsockopt(socket.SOL_SOCKET, socket.SO_TYPE) == socket.SOCK_STREAM


def _connect_to_new_peer(connect: Callable[..., int], client: socket.socket) -> socket.socket:
    """Connect `client` over loopback, and return the other end. No other socket can take its place."""
    with socket.create_server((LOOPBACK, 0)) as listener:
        listener.settimeout(_ACCEPT_SECONDS)
        address = _encode_loopback_address(client.family, listener.getsockname()[1])
        if connect(client.fileno(), address, len(address)) and ctypes.get_errno() != errno.EINPROGRESS:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        host, port, *_ = client.getsockname()
        while True:
            peer, source = listener.accept()
            if source == (host.removeprefix(MAPPED_PREFIX), port):
                break
            peer.close()
    connect(client.fileno(), address, len(address))  # ends the state "in progress" of a non-blocking socket
    return peer


def _decode_address(data: bytes) -> tuple[str, int] | None:
    """Return the host and port of a sockaddr_in or sockaddr_in6 (ip(7), ipv6(7)), or else None."""
    family, port = int.from_bytes(data[:2], sys.byteorder), int.from_bytes(data[2:4])
    if family == socket.AF_INET and len(data) >= 8:
        return socket.inet_ntoa(data[4:8]), port
    if family == socket.AF_INET6 and len(data) >= 24:
        address = IPv6Address(data[8:24])  # importing PySyncObj breaks `socket.inet_ntop`
        return str(address.ipv4_mapped or address), port
    return None


def _encode_loopback_address(family: int, port: int) -> bytes:
    start = struct.pack("H", family) + port.to_bytes(2)
    if family == socket.AF_INET:
        return start + socket.inet_aton(LOOPBACK) + bytes(8)
    return start + bytes(4) + socket.inet_pton(family, MAPPED_PREFIX + LOOPBACK) + bytes(4)
